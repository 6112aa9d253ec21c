"""Shares a limited number of places among namespaces and services. Pure.

An owner gets another place only while it has few compared with the places that are still free. So
it needs no fixed quota, and always leaves room for smaller owners. Network switches share their
buffers in this way (Choudhury and Hahne, "Dynamic queue length thresholds").
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable

NAMESPACE_FACTOR = 9
"""A namespace may have this many times the free places, which is at most 90 % of all."""


class SharedRoom:
    """Counts the places in use. One service can have at most half of them."""

    def __init__(self, places: int) -> None:
        self._free = places
        self._used = Counter[str | tuple[str, str]]()

    def used_by(self, namespace: str, service: str) -> int:
        """Return the number of a service's places."""
        return self._used[namespace, service]

    def take(self, namespace: str, service: str) -> bool:
        """Give a service a place if it may have one, and return whether it got it."""
        used, free = self._used, self._free
        if used[namespace, service] >= free or used[namespace] >= NAMESPACE_FACTOR * free:
            return False
        used[namespace] += 1
        used[namespace, service] += 1
        self._free -= 1
        return True

    def release(self, namespace: str, service: str) -> None:
        """Free one of a service's places."""
        self._free += 1
        for owner in (namespace, (namespace, service)):
            self._used[owner] -= 1
            if not self._used[owner]:
                del self._used[owner]


def in_turns[T](items: Iterable[T], owner_of: Callable[[T], Hashable]) -> list[T]:
    """Return the first item of each owner, then the second of each, and so on."""
    seen = Counter[Hashable]()

    def turn(item: T) -> int:
        seen[owner := owner_of(item)] += 1
        return seen[owner]

    return sorted(items, key=turn)
