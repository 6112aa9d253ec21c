"""Rate limits that several processes share.

The client's driver is `sdk/calls/limiters/shared_limits.py`.
"""
