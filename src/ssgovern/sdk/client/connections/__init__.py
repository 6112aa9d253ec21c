"""The client's session: addresses, connections, the shard map, credentials and retries."""
