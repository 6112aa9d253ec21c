"""A node's external interfaces: the native protocol and HTTP."""
