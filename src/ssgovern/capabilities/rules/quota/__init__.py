"""Rate limits that several processes share. The client's driver is `sdk/shared_limits.py`."""
