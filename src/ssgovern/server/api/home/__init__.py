"""A node as the home of native clients: it relays their subscriptions and waits (ADR 100)."""
