"""`ss-govern rules` and `ss-govern switch`."""
