"""Atomic releases: a two-phase commit across shards."""
