"""Turns the bodies of requests into rows. Pure: the time is handed in."""
