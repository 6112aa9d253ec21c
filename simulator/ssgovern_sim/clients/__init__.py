"""Simulated clients: programs that use the SDK, and clients that speak the protocol directly."""
