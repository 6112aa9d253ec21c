"""Applies limits to calls and requests, in one process or shared by many."""
