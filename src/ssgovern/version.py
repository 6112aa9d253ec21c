"""The version of this distribution."""

__version__ = "0.5.1.dev0"
