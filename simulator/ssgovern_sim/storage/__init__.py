"""Crash fuzz of the WAL and the snapshots."""
