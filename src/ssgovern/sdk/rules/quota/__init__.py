"""A client's arithmetic of shared limits. Its driver is `calls/limiters/shared_limits.py`."""
