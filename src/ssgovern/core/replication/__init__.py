"""Replication of one shard's log: the pure primary and replica state machines."""
