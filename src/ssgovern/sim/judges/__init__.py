"""Judges: they compare what clients observed with what the log committed."""
