"""A node's metrics, for Prometheus and for the console's charts."""
