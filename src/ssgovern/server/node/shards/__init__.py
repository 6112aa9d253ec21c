"""The shards that a node hosts: their roles, replication, the WAL, snapshots and recovery."""
