"""Exposes rules to Sentinel and Dubbo as configuration items.

Only `derived_items.py` and `sources.py` do I/O.

Invariant: if a library cannot apply a rule exactly, the whole rule is left out.
"""
