"""The extension module that is built from `c/`. Use it through `ssgovern.compiled`."""

from collections.abc import Callable, Mapping
from typing import Any

SOURCE_DIGEST: str
"""`sources.source_digest()` at the time of the build."""

def pair(
    name: str, reference: Callable[..., Any], owner: type | None, shared: Mapping[str, object], /
) -> Callable[..., Any]:
    """Return the twin of a function, or of a method of `owner`.

    Raises TypeError or KeyError if the twin is unknown or `shared` does not match its needs.
    """

def enable(wanted: bool, /) -> bool:
    """Switch all twins on or off; return the previous setting."""

def counts() -> dict[str, tuple[int, int]]:
    """Return how many calls each twin has handled and declined."""
