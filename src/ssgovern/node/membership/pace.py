"""Detects that this node is slow."""

from __future__ import annotations

from typing import Final

LOOK_S: Final = 0.5
"""Interval between checks."""

_SLOW_LOOKS: Final = 8
"""The node is slow once failed checks outnumber passed ones by this many."""
_MISSED_MAX: Final = 4
"""At most this many consecutive missed checks count."""
_TRUSTED_LOOKS: Final = 60
"""A slow node has recovered after this many passed checks in a row."""


class Pace:
    """Detects a slow node from periodic checks of its disk and event loop. Pure.

    One long event loop stall is not enough; repeated stalls are.
    """

    __slots__ = ("_at", "_behind", "_doubted")

    def __init__(self) -> None:
        self._at: float | None = None
        self._behind = 0
        self._doubted = 0

    @property
    def is_slow(self) -> bool:
        return self._doubted > 0

    def look(self, busy_since: float | None, missed: int = 0) -> None:
        """Record a check. `busy_since`: start of the disk write in progress, if any."""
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
