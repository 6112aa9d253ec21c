"""Cases of the collector and its senders."""
