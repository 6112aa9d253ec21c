"""Many timers that are cheap to set and cancel. Pure: the caller supplies the time."""

from __future__ import annotations

from collections.abc import Hashable
from heapq import heappop, heappush
from itertools import islice

_SLOT_MS = 250


class Timers[K: Hashable]:
    """At most one timer for each key. A timer is never early, and at most one slot late."""

    def __init__(self) -> None:
        self._slot_of: dict[K, int] = {}
        self._slots: dict[int, dict[K, None]] = {}
        self._heap: list[int] = []

    def __bool__(self) -> bool:
        return bool(self._slots)

    def set(self, key: K, at_ms: float) -> None:
        """Set or move a key's timer."""
        slot = int(at_ms) // _SLOT_MS + 1
        if self._slot_of.get(key) == slot:
            return
        self.cancel(key)
        if slot not in self._slots:
            self._slots[slot] = {}
            heappush(self._heap, slot)
        self._slots[slot][key] = None
        self._slot_of[key] = slot

    def cancel(self, key: K) -> None:
        """Remove a key's timer, if it has one."""
        if (slot := self._slot_of.pop(key, None)) is not None:
            keys = self._slots[slot]
            del keys[key]
            if not keys:
                # A dict keeps its largest table until it is cleared.
                keys.clear()
            if not self._slot_of:
                self._slot_of.clear()

    def take_due(self, now_ms: float, count_max: int) -> list[K]:
        """Remove and return the keys whose time has come, earliest first."""
        due: list[K] = []
        while self._heap and self._heap[0] * _SLOT_MS <= now_ms and len(due) < count_max:
            keys = self._slots[self._heap[0]]
            for key in list(islice(keys, count_max - len(due))):
                self.cancel(key)
                due.append(key)
            if not keys:
                del self._slots[heappop(self._heap)]
        return due
