"""Rules in the HTTP API."""
