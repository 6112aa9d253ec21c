"""Keeps a governor supplied with instances and rules."""
