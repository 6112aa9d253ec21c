"""The collector process: its ports, its queue, and its answers to queries."""
