"""The version of this distribution."""

__version__ = "0.10.0.dev0"
