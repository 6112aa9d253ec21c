"""Starts other projects' real servers."""
