"""The configuration part of the SDK."""
