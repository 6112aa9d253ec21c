"""Shows rules to Sentinel and Dubbo as configuration items.

Only `serving.py` and `sources.py` do I/O.

Invariant: a rule that a library would apply to other calls, or in another way, is left out whole.
"""
