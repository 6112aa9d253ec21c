"""Finds, starts and supervises Envoy."""
