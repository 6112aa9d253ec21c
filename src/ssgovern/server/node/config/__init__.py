"""The node's configuration file: its keys, how it is loaded and how it is checked."""
