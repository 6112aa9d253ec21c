"""`migrate import-users`: brings Nacos's users, roles, grants and token key into a cluster."""
