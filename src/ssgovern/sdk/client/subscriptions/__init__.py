"""Discovery: subscriptions, their feeds from nodes, the cache on disk and the balancer."""
