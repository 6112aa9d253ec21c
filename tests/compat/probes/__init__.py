"""Proves each field of a traffic rule with each enforcer."""
