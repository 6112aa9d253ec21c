"""The commands `ss-govern gateway` and `ss-govern proxy`."""
