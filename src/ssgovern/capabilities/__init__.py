"""Capabilities, one per folder: each has all its layers, from state machine to console pages."""
