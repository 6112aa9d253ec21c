"""TLS on a node's ports, and certificates."""
