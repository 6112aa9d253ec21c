"""Hands items from the application's threads to the reporter's, without ever waiting."""

from __future__ import annotations

from collections import deque
from itertools import count


class BoundedInbox[T]:
    """A queue that any thread may add to and one thread takes from.

    When it is full, new items are dropped and counted.
    """

    def __init__(self, items_max: int) -> None:
        self._items: deque[T] = deque()
        self._items_max = items_max
        # Dropped items are counted with `next(self._drops)`, which is atomic, unlike `+=`. The only
        # way to read this counter is to call `next` too, which also adds one. So `take` keeps in
        # `_drawn` the value that it left behind, and subtracts that the next time.
        self._drops = count()
        self._drawn = 0

    def put(self, item: T) -> None:
        """Add an item, or count it as dropped."""
        if len(self._items) < self._items_max:
            self._items.append(item)
        else:
            self.count_dropped()

    def count_dropped(self) -> None:
        """Count an item that is not added."""
        next(self._drops)

    def take(self) -> tuple[list[T], int]:
        """Return the items, and how many were dropped since the last call."""
        items = [self._items.popleft() for _ in range(len(self._items))]
        drawn = next(self._drops)
        dropped, self._drawn = drawn - self._drawn, drawn + 1
        return items, dropped
