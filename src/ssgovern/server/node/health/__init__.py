"""A node's own facts, and its collection of all nodes' facts (ADR 64)."""
