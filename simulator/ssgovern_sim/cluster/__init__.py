"""Simulation of production nodes: scenarios, faults, checkers and planted bugs."""
