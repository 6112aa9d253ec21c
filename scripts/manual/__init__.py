"""Builds the manual's site from the Markdown in docs/ and from the code: `make site`."""
