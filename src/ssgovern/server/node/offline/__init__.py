"""Work on the data directory of a stopped node: backup, restore, check and repair."""
