"""The state machine of a shard's log: services, instances, sessions, subscriptions. Pure."""
