"""A client's arithmetic of shared limits. Its driver is `shared_limits.py` in `sdk/calls/`."""
