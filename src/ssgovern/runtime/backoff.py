"""Exponential backoff with jitter.

Pure. Pauses grow by a factor up to a maximum. Each is drawn from the upper half of its range, so
clients that lost the same node do not reconnect in lockstep, and no pause is close to zero.
"""

from __future__ import annotations

from ssgovern.runtime import Rng


class Backoff:
    """The pauses between retries. Call `reset` after a lasting success.

    Without `rng` there is no jitter, which suits a retry that no other process makes too.
    """

    __slots__ = ("_factor", "_first_s", "_most_s", "_pause_s", "_rng")

    def __init__(
        self, rng: Rng | None = None, *, first_s: float, most_s: float, factor: float = 2.0
    ) -> None:
        assert 0.0 < first_s <= most_s, "the first pause must be positive and at most the maximum"
        assert factor >= 1.0, "pauses do not shrink"
        self._rng = rng
        self._first_s = first_s
        self._most_s = most_s
        self._factor = factor
        self._pause_s = first_s

    def __repr__(self) -> str:
        return f"<Backoff next<={self._pause_s:g}s most={self._most_s:g}s>"

    def next_pause_s(self, most_s: float | None = None) -> float:
        """Return the next pause and lengthen the one after it. `most_s` replaces the maximum."""
        most_s = most_s or self._most_s
        pause_s = min(most_s, self._pause_s)
        self._pause_s = pause_s * self._factor
        return pause_s if self._rng is None else self._rng.uniform(pause_s / 2, pause_s)

    def reset(self) -> None:
        """Start again with the shortest pause."""
        self._pause_s = self._first_s
