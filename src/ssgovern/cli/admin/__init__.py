"""Commands for a node's operators: status, sessions, events, audit and access."""
