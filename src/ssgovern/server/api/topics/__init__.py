"""The node's cache of topics, for native clients, polling programs and other products' ports."""
