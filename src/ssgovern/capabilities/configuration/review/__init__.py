"""The warnings about a change, which a node computes alike for every interface (ADR 84)."""
