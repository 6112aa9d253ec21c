"""What nodes and commands check before a document is published. Clients do not import it."""
