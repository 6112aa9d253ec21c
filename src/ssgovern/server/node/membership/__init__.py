"""A node's membership in its cluster: identity, session, lease, metadata and hand-over."""
