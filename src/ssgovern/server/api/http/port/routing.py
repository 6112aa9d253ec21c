"""Maps paths to operations. Pure.

In a pattern, a segment in braces matches any non-empty segment and captures it by name. Segments
are compared still encoded, so an encoded slash never splits one. Invariant: a literal segment takes
precedence over a capture.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

_ANY = ""
"""The trie key for a `{name}` segment.

It cannot collide, since literal segments are never empty.
"""
_CACHED_PATHS_MAX = 1024
_CACHED_PATH_CHARS_MAX = 256


class RouteMatch[T](NamedTuple):
    """A matched route."""

    by_method: Mapping[str, T]
    names: Mapping[str, str]
    """The captured segments, still encoded."""


class _Place[T]:
    __slots__ = ("by_method", "names", "next")

    def __init__(self) -> None:
        self.next: dict[str, _Place[T]] = {}
        self.by_method: dict[str, T] = {}
        self.names: tuple[str, ...] = ()


class Routes[T]:
    """A routing table that matches request paths against patterns."""

    def __init__(self) -> None:
        self._root: _Place[T] = _Place()
        self._cached_match = lru_cache(_CACHED_PATHS_MAX)(self._match)

    def add(self, method: str, pattern: str, target: T) -> None:
        """Add a route. Patterns of the same shape must use the same capture names."""
        place = self._root
        names = []
        for part in pattern.split("/")[1:]:
            if part.startswith("{"):
                names.append(part[1:-1])
                part = _ANY
            place = place.next.setdefault(part, _Place())
        assert method not in place.by_method, f"{method} {pattern} is there twice"
        assert place.names in ((), tuple(names)), f"{pattern}: other names than {place.names}"
        place.names = tuple(names)
        place.by_method[method] = target
        self._cached_match.cache_clear()

    def find(self, raw_path: str) -> RouteMatch[T] | None:
        """Return the route that matches a path, or None."""
        if len(raw_path) > _CACHED_PATH_CHARS_MAX:
            return self._match(raw_path)
        return self._cached_match(raw_path)

    def _match(self, raw_path: str) -> RouteMatch[T] | None:
        place = self._root
        values = []
        for part in raw_path.split("/")[1:]:
            following = place.next.get(part) if part else None
            if following is None:
                following = place.next.get(_ANY)
                if following is None or not part:
                    return None
                values.append(part)
            place = following
        if not place.by_method:
            return None
        return RouteMatch(place.by_method, dict(zip(place.names, values, strict=True)))
