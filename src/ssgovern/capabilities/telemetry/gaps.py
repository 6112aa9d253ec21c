"""Remembers when counts of calls may be incomplete, so that no verdict rests on them. Pure."""

from __future__ import annotations

HELD_MS = 10_000
"""A sender holds the counts of a call for up to this long."""
_PERIODS_MAX = 100


class CountGaps:
    """The latest periods whose counts may be missing. One thread adds, and any may read."""

    def __init__(self) -> None:
        self.periods: tuple[tuple[int, int], ...] = ()
        """Each is (since_ms, until_ms)."""

    def add(self, now_ms: int, lasted_ms: int = 0) -> None:
        """Note that requests have not arrived now, or for some time until now."""
        earlier, since_ms = self.periods, now_ms - lasted_ms - HELD_MS
        if earlier and since_ms <= earlier[-1][1]:
            earlier, since_ms = earlier[:-1], min(since_ms, earlier[-1][0])
        self.periods = (*earlier[1 - _PERIODS_MAX :], (since_ms, now_ms))
