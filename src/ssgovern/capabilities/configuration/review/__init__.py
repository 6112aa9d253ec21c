"""The warnings about a change, which a node computes in the same way for every door (ADR 84)."""
