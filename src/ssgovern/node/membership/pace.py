"""Whether a node keeps up with its work, as far as it can see that itself.

Pure: it is told at every look since when the disk has been at its write, and how many looks were
missed because the node's loop stood still. One long standstill proves nothing; to stand still
again and again does.
"""

from __future__ import annotations

from typing import Final

LOOK_S: Final = 0.5
"""From one look to the next."""

_SLOW_LOOKS: Final = 8
"""So many more looks found the node behind than found it well: it is slow."""
_MISSED_MAX: Final = 4
"""More missed looks in a row count as so many."""
_TRUSTED_LOOKS: Final = 60
"""A slow node keeps up again after so many looks that found it well."""


class Pace:
    """One node, looked at every `LOOK_S`."""

    __slots__ = ("_at", "_behind", "_doubted")

    def __init__(self) -> None:
        self._at: float | None = None
        self._behind = 0
        self._doubted = 0

    @property
    def is_slow(self) -> bool:
        return self._doubted > 0

    def look(self, busy_since: float | None, missed: int = 0) -> None:
        """`busy_since`: when the write began that the disk is at; None: it is at none."""
        behind = min(missed, _MISSED_MAX)
        if busy_since is not None and busy_since == self._at:
            behind += 1
        self._at = busy_since
        self._behind = self._behind + behind if behind else max(0, self._behind - 1)
        if self._behind >= _SLOW_LOOKS or (behind and self.is_slow):
            self._behind = 0
            self._doubted = _TRUSTED_LOOKS
        elif self.is_slow:
            self._doubted -= 1
