"""Simulation of the control path alone: the drivers of Raft, controller and membership."""
