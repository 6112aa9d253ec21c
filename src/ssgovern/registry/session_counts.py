"""How many sessions there are, and how many of them lost their connection.

Counted with every change, so that nobody has to walk through 100,000 sessions to tell whether
many went at once. Knows no time.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from ssgovern.model import SHARDS, ShardId

if TYPE_CHECKING:
    from ssgovern.registry.sessions import Session


def _none() -> list[int]:
    return [0] * SHARDS


@dataclass(slots=True)
class SessionCounts:
    """Session counts per shard, and of *owners*: clients (not leases) that may own instances.

    Updated on every change, so that detecting a mass disconnect needs no scan of all sessions.
    """

    per_shard: list[int] = field(default_factory=_none)
    """How many sessions may own instances in each shard."""
    leases_per_shard: list[int] = field(default_factory=_none)
    """Leases per shard."""
    closed_per_shard: list[int] = field(default_factory=_none)
    """Sessions per shard that lost their connection and have not reconnected."""
    owners: int = 0
    connected: int = 0
    """Owners that have a connection."""
    closed: int = 0
    """Owners that lost their connection and have not reconnected. A node restart does not count."""

    def __repr__(self) -> str:
        return (
            f"<SessionCounts owners={self.owners} connected={self.connected} closed={self.closed}>"
        )

    def add(self, session: Session, shards: int, by: int = 1) -> None:
        """Count a session in `shards`, and as an owner if those are all of its shards.

        `by=-1` subtracts it; do that before changing the session.
        """
        if not shards:
            return
        is_closed = session.closed_at_ms is not None
        if shards == session.shards and not session.is_lease:
            self.owners += by
            self.connected += by * (session.connection is not None)
            self.closed += by * is_closed
        count_shards(self.per_shard, shards, by)
        if session.is_lease:
            count_shards(self.leases_per_shard, shards, by)
        if is_closed:
            count_shards(self.closed_per_shard, shards, by)

    def remove(self, session: Session, shards: int) -> None:
        """Undo `add`. To be called before the session changes."""
        self.add(session, shards, -1)


def shards_of(mask: int) -> Iterator[ShardId]:
    """Yield the shards whose bits are set."""
    while mask:
        low = mask & -mask
        yield ShardId(low.bit_length() - 1)
        mask ^= low


def count_shards(per_shard: list[int], mask: int, by: int) -> None:
    """Add `by` to each shard whose bit is set."""
    while mask:
        low = mask & -mask
        per_shard[low.bit_length() - 1] += by
        mask ^= low
