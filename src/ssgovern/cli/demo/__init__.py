"""`ss-govern demo`: a demonstration with real processes."""
