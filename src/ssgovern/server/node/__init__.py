"""A node: its drivers, their assembly, and its lifecycle from recovery to shutdown."""
