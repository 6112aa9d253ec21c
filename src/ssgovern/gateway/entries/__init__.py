"""The gateway's way in: entries as listeners, a route table and secrets (ADR 52)."""
