"""The pure machines of a node. They have no clock, socket, disk, thread or randomness."""
