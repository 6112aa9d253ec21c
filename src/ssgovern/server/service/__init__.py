"""The registry's operations, shared by the native protocol and the HTTP API."""
