"""Runs a shared limit in the simulator or in real processes, and compares it with one bucket."""
