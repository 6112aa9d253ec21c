"""The version of this distribution."""

__version__ = "0.7.0"
