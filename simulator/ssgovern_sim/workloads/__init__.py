"""The clients and ledgers of the built-in capabilities."""
