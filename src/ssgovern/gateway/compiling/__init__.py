"""Compiles rules and instances into xDS resources. Pure; `compiler.py` is the way in."""
