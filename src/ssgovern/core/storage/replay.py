"""Rebuild one shard's log from its WAL records.

Pure. Given the records in WAL order, it returns the commit position and the entries after the
shard's snapshot. A record does one of four things. It appends an entry, replaces the entries from a
given revision on, truncates the log, or restarts the log at a snapshot that was installed. Entries
are opaque.

If log and snapshot conflict, the snapshot wins. Such a conflict means that the node crashed after
it installed the snapshot, but before the record that restarts the log was on disk. With `ACKS_ALL`,
committed entries never conflict. If a shard has two snapshots on disk, the one at the higher
position is used.

Invariants: the rebuilt log has contiguous revisions and non-decreasing epochs. Epochs may decrease
between WAL records, because an entry can be overwritten by one from an older epoch.
"""

from __future__ import annotations

from ssgovern.core.storage.format import COMMITTED, CUT, ENTRY, LogEntry, WalRecord, cut_record
from ssgovern.errors import CorruptionError
from ssgovern.model import ORIGIN, LogPosition


class ShardReplay:
    """Replays the WAL records of one shard."""

    __slots__ = (
        "_base",
        "_base_epoch",
        "_begun",
        "_committed",
        "_epochs",
        "_kept",
        "_last",
        "shard",
        "snapshot",
    )

    def __init__(self, shard: int, snapshot: LogPosition = ORIGIN) -> None:
        """Start a replay. `snapshot` is the position of the shard's snapshot, or ORIGIN if none."""
        self.shard = shard
        self.snapshot = snapshot
        self._begun = False
        self._base = 0
        self._base_epoch: int | None = 0
        """The epoch of the entry at revision `_base`, or None if its WAL segment was removed."""
        self._epochs: list[int] = []
        """The epoch of each entry after `_base`."""
        self._kept: list[WalRecord] = []
        """The replayed entries that come after both revision `_base` and the snapshot."""
        self._last: WalRecord | None = None
        self._committed = ORIGIN

    def __repr__(self) -> str:
        return (
            f"<ShardReplay shard={self.shard} snapshot={self.snapshot!r} base={self._base} "
            f"tail={self.tail!r}>"
        )

    @property
    def tail(self) -> LogPosition:
        """The position at which the log ends. Its epoch is 0 if the epoch is unknown."""
        epoch = self._epochs[-1] if self._epochs else self._base_epoch
        return LogPosition(epoch or 0, self._base + len(self._epochs))

    def on_record(self, record: WalRecord) -> None:
        """Replay the next record. Raises CorruptionError if it contradicts earlier ones."""
        self._last = record
        if record.kind == ENTRY:
            self._on_entry(record)
        elif record.kind == CUT:
            self._on_cut(record.position)
        elif record.kind == COMMITTED:
            self._committed = record.position

    def _on_entry(self, record: WalRecord) -> None:
        epoch, revision = record.epoch, record.revision
        if not self._begun:
            self._restart(revision - 1, None)
        end = self._base + len(self._epochs)
        if revision <= end:
            if revision > self._base and self._epoch_at(revision) == epoch:
                # This entry is a duplicate written by `Wal.write_again`, so it must not truncate
                # the entries after it.
                return
            self._truncate(revision - 1)
        elif revision != end + 1:
            # The revisions have a gap, which has two possible causes. Either entries were lost, or
            # a crash interrupted `Wal.write_again` while it was copying old entries to the end of
            # the WAL. In the second case, a complete copy of the entries follows. `_has_snapshot`
            # tells the two cases apart later.
            self._restart(revision - 1, None)
        if epoch < self.tail.epoch:
            raise self._corruption(f"entry {record.position!r} follows {self.tail!r}")
        self._epochs.append(epoch)
        if revision > self.snapshot.revision:
            self._kept.append(record)

    def _on_cut(self, position: LogPosition) -> None:
        if self._begun and self._epoch_at(position.revision) == position.epoch:
            self._truncate(position.revision)
        else:
            self._restart(position.revision, position.epoch)

    def _restart(self, base: int, epoch: int | None) -> None:
        self._begun = True
        self._base = base
        self._base_epoch = epoch if base else 0
        self._epochs.clear()
        self._kept.clear()

    def _truncate(self, keep: int) -> None:
        if keep < self._base:
            # The truncation reaches back into a segment that has already been removed, so none of
            # the entries replayed so far survives.
            self._restart(keep, None)
            return
        del self._epochs[keep - self._base :]
        del self._kept[max(0, keep - max(self._base, self.snapshot.revision)) :]

    def _epoch_at(self, revision: int) -> int | None:
        index = revision - self._base - 1
        if index == -1:
            return self._base_epoch
        return self._epochs[index] if 0 <= index < len(self._epochs) else None

    def entries(self) -> list[WalRecord]:
        """Return the entries after the snapshot. Call after the last record.

        Raises CorruptionError if there is a gap between the snapshot and the log.
        """
        return self._kept if self._has_snapshot() else []

    def committed(self) -> int:
        """Return the highest revision known to be committed, at least that of the snapshot.

        A commit record is ignored if its position is no longer in the log.
        """
        epoch, revision = self._committed
        is_here = self._has_snapshot() and self._epoch_at(revision) == epoch
        return max(revision, self.snapshot.revision) if is_here else self.snapshot.revision

    def missing_cut(self) -> LogEntry | None:
        """Return the cut record that a crash left unwritten after a snapshot was installed.

        A cut record says that the shard's log now continues from the snapshot. The caller must
        write it before anything else for the shard, because new entries follow the snapshot, not
        the old log. The result is None if no such record is missing.
        """
        if not self._begun or self._has_snapshot():
            return None
        return cut_record(self.shard, *self.snapshot)

    def _has_snapshot(self) -> bool:
        """Whether the replayed log agrees with the snapshot, so that its later entries are valid.

        The result is False if the snapshot is ahead of the log or conflicts with it. The snapshot
        then replaces the log.
        """
        snapshot, tail = self.snapshot, self.tail
        if snapshot.revision > tail.revision:
            return False
        if snapshot.revision < self._base:
            if tail.epoch < snapshot.epoch:
                return False
            raise self._corruption(
                f"the log begins with {self._base + 1}, its snapshot ends at {snapshot!r}: the "
                "entries in between, or a newer snapshot, are missing"
            )
        epoch = self._epoch_at(snapshot.revision)
        if epoch is None:
            # The log does not show which epoch it had at the snapshot's revision, so check the next
            # entry instead. That entry continues the snapshot only if its epoch is at least the
            # snapshot's.
            return bool(self._kept) and self._kept[0].epoch >= snapshot.epoch
        return epoch == snapshot.epoch

    def _corruption(self, message: str) -> CorruptionError:
        offset = 0 if self._last is None else self._last.lsn
        return CorruptionError(message, segment="wal", offset=offset, shard=self.shard)
