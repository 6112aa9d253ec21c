"""Protocol-independent parts for serving the clients of other registries."""
