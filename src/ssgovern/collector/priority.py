"""Keeps the console usable while the collector is overloaded."""

from __future__ import annotations

import math
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic  # noqa: TID251 - the writer's thread has no event loop

_YIELDED_SHARE, _YIELDED_S_MAX = 0.2, 3.0
_NEXT_QUERY_S = 0.1
"""A page sends its next query within this time."""


class QueryPriority:
    """Makes an overloaded writer pause while a node's query runs, for a share of its time.

    The writer's thread would otherwise take half of the core, and delay every step of the event
    loop by holding the interpreter's lock.
    """

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._running = 0
        self._credit_s, self._credited_s, self._ended_s = _YIELDED_S_MAX, -math.inf, -math.inf

    @contextmanager
    def query(self) -> Iterator[None]:
        """Run a query inside this block."""
        self._running += 1
        try:
            yield
        finally:
            with self._changed:
                self._running, self._ended_s = self._running - 1, monotonic()
                self._changed.notify()

    def let_pass(self) -> None:
        """Block the writer's thread while queries run, unless they have used up their share."""
        while True:
            with self._changed:
                now_s = monotonic()
                earned_s = _YIELDED_SHARE * (now_s - self._credited_s)
                credit_s = min(self._credit_s + earned_s, _YIELDED_S_MAX)
                wanted_s = math.inf if self._running else self._ended_s + _NEXT_QUERY_S - now_s
                if wanted_s <= 0 or credit_s < _NEXT_QUERY_S:
                    return
                self._changed.wait(min(wanted_s, credit_s))
                self._credited_s = monotonic()
                self._credit_s = credit_s - (self._credited_s - now_s)
