"""`cluster init`: the files of a secure cluster. `files/` holds the units and scripts."""
