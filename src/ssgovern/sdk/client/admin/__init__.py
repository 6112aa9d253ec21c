"""Requests of operators: lists, sessions, events, audit, access and cluster changes."""
