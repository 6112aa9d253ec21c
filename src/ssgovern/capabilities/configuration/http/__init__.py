"""The HTTP API for configuration items."""
