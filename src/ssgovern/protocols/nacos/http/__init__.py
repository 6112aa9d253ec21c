"""The HTTP port: versions 1, 2 and 3 of the Nacos API."""
