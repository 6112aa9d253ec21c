"""The version of this distribution."""

__version__ = "0.3.1.dev0"
