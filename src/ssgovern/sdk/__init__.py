"""The code that runs in users' programs. It imports nothing of a server."""
