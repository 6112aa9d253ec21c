"""Validation of content by syntax, JSON Schema and the formats of other capabilities."""
