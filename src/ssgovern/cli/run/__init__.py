"""`ss-govern run`: run a program and keep it registered."""
