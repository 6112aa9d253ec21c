"""The move from a whole Nacos: its reader, the bridge that carries it, and the end of the move."""
