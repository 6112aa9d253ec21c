"""The HTTP port: connections, their limits, routing, authentication and proxies."""
