"""Imports the optional libraries, with an error that names the package and version to install."""

from __future__ import annotations

import re
from importlib import import_module
from types import ModuleType

MINIMUMS = {
    "aiohttp": ("aiohttp", "3.14.4"),
    "grpc": ("grpcio", "1.84.0"),
    "httpx": ("httpx", "0.25.2"),
    "httpx2": ("httpx2", "2.0.0"),
    "redis": ("redis", "5.0.0"),
    "requests": ("requests", "2.30.0"),
}
"""For each module, its package and the oldest version with which the hooks work."""


def require(*names: str, needed_by: str) -> ModuleType:
    """Return the first of these libraries that is installed and new enough.

    Raises ModuleNotFoundError if none is installed, and ImportError if they are too old.
    """
    too_old: list[ImportError] = []
    for name in names:
        try:
            library = import_module(name)
        except ModuleNotFoundError as error:
            if error.name != name:
                raise
            continue
        package, oldest = MINIMUMS[name]
        if _release(library.__version__) >= _release(oldest):
            return library
        message = (
            f"{needed_by} needs {package} {oldest} or later, but {library.__version__} is "
            f"installed: {_install(name)}"
        )
        too_old.append(ImportError(message, name=name))
    if too_old:
        raise too_old[0]
    raise ModuleNotFoundError(
        f"{needed_by} needs {' or '.join(names)}: {_install(names[0])}", name=names[0]
    )


def _install(name: str) -> str:
    return "pip install '{}>={}'".format(*MINIMUMS[name])


def _release(version: str) -> list[int]:
    """Return the first three numbers of a version. A pre-release counts as its release."""
    numbers = re.split(r"[^\d.]", version)[0].strip(".").split(".")
    return [int(number or 0) for number in (*numbers, "", "")][:3]
