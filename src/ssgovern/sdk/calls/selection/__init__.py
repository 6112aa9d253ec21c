"""Selects the instance for a call, by lanes, routes, health and load."""
