"""`ss-govern migrate check`: what a move would break, and how the two sides differ."""
