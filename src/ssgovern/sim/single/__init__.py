"""Simulation of a single node."""
