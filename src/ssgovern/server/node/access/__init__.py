"""Access control on a node: where users and tokens are stored, passwords, the audit log."""
