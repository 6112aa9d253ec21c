"""The node: the program that `ss-govern server` runs."""
