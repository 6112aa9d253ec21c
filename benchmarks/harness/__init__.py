"""Starts servers, applies load, measures and reports, for all cases."""
