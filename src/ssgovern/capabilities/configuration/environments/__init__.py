"""Compares the configuration of two environments by key, and promotes keys between them."""
