"""The clients and the generated data with which cases load a server."""
