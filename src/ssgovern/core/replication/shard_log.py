"""The in-memory suffix of one shard's log: entries that may be sent, compared or truncated.

Older entries are reflected only in the shard's state and snapshots. The same object is kept across
role changes between replica and primary.

Invariants: revisions are contiguous from `base` to `tail`; epochs never decrease.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence

from ssgovern.core.replication.messages import LogItem
from ssgovern.model import LogPosition, ShardId


def _epoch_of(entry: LogItem) -> int:
    return entry.epoch


class ShardLog:
    """One shard's log in memory. It holds the entries after `base`, which is the position of the
    last compacted entry.
    """

    __slots__ = ("_entries", "base", "shard")

    def __init__(self, shard: ShardId, base: LogPosition, entries: Sequence[LogItem] = ()) -> None:
        self.shard = shard
        self.base = base
        self._entries: list[LogItem] = list(entries)

    def __repr__(self) -> str:
        return f"<ShardLog shard={self.shard} base={self.base} tail={self.tail}>"

    @property
    def tail(self) -> LogPosition:
        """Position of the last entry."""
        if self._entries:
            last = self._entries[-1]
            return LogPosition(last.epoch, last.revision)
        return self.base

    @property
    def tail_revision(self) -> int:
        return self.base.revision + len(self._entries)

    def ends_at(self, position: LogPosition) -> bool:
        """Whether the log ends exactly at `position`."""
        if not self._entries:
            return position == self.base
        last = self._entries[-1]
        return last.revision == position.revision and last.epoch == position.epoch

    def maybe_extend(self, epoch: int, revision: int, entries: Sequence[LogItem]) -> bool:
        """Append entries if the log ends exactly at this position; return whether it does."""
        last = self._entries[-1] if self._entries else self.base
        if last.revision != revision or last.epoch != epoch:
            return False
        self._entries += entries
        return True

    def position_at(self, revision: int) -> LogPosition | None:
        """Return the position of a revision, or None if it is outside `[base, tail]`."""
        index = revision - self.base.revision - 1
        if 0 <= index < len(self._entries):
            return LogPosition(self._entries[index].epoch, revision)
        return self.base if index == -1 else None

    def entries(self, after: int, count_max: int, bytes_max: int) -> list[LogItem]:
        """Return the entries that follow revision `after`, up to the count and size limits.

        The first entry is included even if it alone exceeds `bytes_max`.
        """
        start = after - self.base.revision
        assert start >= 0, f"{self!r}: entries after {after} are gone"
        chosen = self._entries[start : start + count_max]
        size_bytes = 0
        for index, entry in enumerate(chosen):
            size_bytes += len(entry.body)
            if index and size_bytes > bytes_max:
                del chosen[index:]
                break
        return chosen

    def between(self, after: int, up_to: int) -> list[LogItem]:
        """Return the entries in `(after, up_to]`, which must be in memory."""
        start = after - self.base.revision
        assert start >= 0, f"{self!r}: entries after {after} are gone"
        return self._entries[start : up_to - self.base.revision]

    def last_up_to(self, limit: LogPosition) -> LogPosition | None:
        """Return the last position whose epoch and revision are each at most those of `limit`.

        This is the last point at which two diverged logs can match (KIP-279). Returns None if that
        position is before `base`.
        """
        base = self.base
        if limit.epoch < base.epoch or limit.revision < base.revision:
            return None
        of_epoch = bisect_right(self._entries, limit.epoch, key=_epoch_of)
        return self.position_at(min(base.revision + of_epoch, limit.revision))

    def append(self, entry: LogItem) -> None:
        self._entries.append(entry)

    def extend(self, entries: Sequence[LogItem]) -> None:
        self._entries += entries

    def truncate(self, keep: int) -> None:
        """Remove the entries after revision `keep`."""
        assert keep >= self.base.revision, f"{self!r}: cannot truncate to {keep}"
        del self._entries[keep - self.base.revision :]

    def release(self, up_to: int) -> None:
        """Compact the log up to and including a revision."""
        position = self.position_at(up_to)
        if position is not None:
            del self._entries[: up_to - self.base.revision]
            self.base = position

    def reset(self, base: LogPosition) -> None:
        """Empty the log and continue from a snapshot's position."""
        self._entries.clear()
        self.base = base

    def validate(self) -> None:
        """Assert every invariant. For tests and the simulator."""
        before = self.base
        for entry in self._entries:
            assert entry.revision == before.revision + 1, self
            assert entry.epoch >= before.epoch, self
            before = LogPosition(entry.epoch, entry.revision)
