"""Compares the new version with the old one; start at `judge`. Pure."""
