"""Tables and caches whose keys come from senders.

Instance ids and addresses keep changing, so a bound on the size is not enough: with it alone, a
quiet collector would grow for weeks. Entries therefore also end with time.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import cast

_cache_clears: list[Callable[[], None]] = []


class RecentTable[K, V]:
    """A table of at most `most` keys, which forgets those that were used longest ago.

    It has room for at least the `most // 2` keys that were read or written last.
    """

    def __init__(self, most: int) -> None:
        self._half = most // 2
        self._new: dict[K, V] = {}
        self._old: dict[K, V] = {}
        self._old_since_s: int | None = None
        """No key of `_old` was used after this time. None until the next `expire`."""

    def __len__(self) -> int:
        return len(self._new.keys() | self._old.keys())

    def get(self, key: K) -> V | None:
        """Return a key's value, or None."""
        value = self._new.get(key)
        if value is None and (value := self._old.pop(key, None)) is not None:
            self.put(key, value)
        return value

    def put(self, key: K, value: V) -> None:
        """Set a key's value."""
        if len(self._new) >= self._half:
            self._old, self._new, self._old_since_s = self._new, {}, None
        self._new[key] = value

    def expire(self, now_s: int, idle_s: int) -> None:
        """Forget keys after one to two times `idle_s` without use. Call this regularly."""
        if self._old_since_s is None or now_s < self._old_since_s:
            self._old_since_s = now_s
        elif now_s - self._old_since_s >= idle_s:
            self._old, self._new, self._old_since_s = self._new, {}, now_s


def sender_cache[**P, R](most: int) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Like `lru_cache`, for a function whose arguments may differ for every process."""

    def decorate(function: Callable[P, R]) -> Callable[P, R]:
        cached = lru_cache(most)(function)
        _cache_clears.append(cached.cache_clear)
        return cast("Callable[P, R]", cached)

    return decorate


def clear_sender_caches() -> None:
    """Empty every `sender_cache`. The senders that still run soon fill them again."""
    for clear in _cache_clears:
        clear()
