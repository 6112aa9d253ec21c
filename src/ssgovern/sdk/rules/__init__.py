"""The language of traffic rules, which the SDK shares with nodes and the gateway. Pure."""
