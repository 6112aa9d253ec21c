"""Runs the manual's commands and the programs that several tests share."""
