"""The node's HTTP interface: health checks, metrics, the open API and the console."""
