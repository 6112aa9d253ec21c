"""Cluster metadata: membership, shard placement, primaries and epochs. Pure.

`log` is the interface of the metadata log, `state` is the result of replaying it, and `controller`
decides which records to append.
"""
