"""Positions in the log of one shard."""

from __future__ import annotations

from typing import NamedTuple


class LogPosition(NamedTuple):
    """The position of an entry in a shard's log. `(0, 0)` precedes all entries.

    Two logs that contain the same position are identical up to it.
    """

    epoch: int
    revision: int

    def __repr__(self) -> str:
        return f"{self.epoch}/{self.revision}"


ORIGIN = LogPosition(0, 0)
