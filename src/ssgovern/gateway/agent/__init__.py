"""The agent: an ordinary client of the nodes that keeps a proxy's configuration current."""
