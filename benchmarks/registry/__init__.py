"""Cases of the registry and of configuration, on one node and in a cluster."""
