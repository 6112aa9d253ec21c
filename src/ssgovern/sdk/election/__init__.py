"""A process's part in electing its service's leader."""
