"""Imports the optional libraries, with an error that names the package to install."""

from __future__ import annotations

from importlib import import_module
from types import ModuleType

_PACKAGES = {
    "aiohttp": "'aiohttp>=3.12'",
    "grpc": "grpcio",
    "httpx": "httpx",
    "httpx2": "httpx2",
    "requests": "'requests>=2.32.2'",
}


def require(*names: str, needed_by: str) -> ModuleType:
    """Return the first of these libraries that is installed. Raises ModuleNotFoundError."""
    for name in names:
        try:
            return import_module(name)
        except ModuleNotFoundError as error:
            if error.name != name:
                raise
    raise ModuleNotFoundError(
        f"{needed_by} needs {' or '.join(names)}: pip install {_PACKAGES[names[0]]}", name=names[0]
    )
