"""A replica's side of one shard's log.

Pure: batches come in as events; disk writes and replies leave as effects. Fencing is enforced here:
messages from an older epoch are always rejected.

Effects are performed in order, so a reply is sent only after the preceding `Persist` is durable.
The driver may sync several batches together before it calls `on_persisted`.

Invariants: `committed <= tail`; the epoch never decreases; committed entries are never truncated.
Only a snapshot that has `replaces` set overwrites committed entries, and no such snapshot is sent
with `ACKS_ALL`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from ssgovern.core.replication.messages import (
    Appended,
    AppendEntries,
    Apply,
    Assigned,
    Effect,
    Fenced,
    Install,
    InstallSnapshot,
    LogItem,
    Mismatch,
    Persist,
    Send,
)
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.model import LogPosition, NodeId, ShardId

STORY_LINES = 32


class _PendingWrite:
    """A `Persist` in flight, with the state to roll back to if the write fails."""

    __slots__ = ("committed", "end", "mark", "promised")

    def __init__(self, mark: int, end: int, promised: int, committed: int) -> None:
        self.mark = mark
        self.end = end
        self.promised = promised
        self.committed = committed


class ReplicaLog:
    """The replica's state machine for one shard. It tracks the epoch, log and commit position."""

    __slots__ = (
        "_cut",
        "_pending",
        "_promised",
        "_story",
        "_synced",
        "_writes",
        "committed",
        "epoch",
        "log",
        "node",
        "node_epoch",
        "persisted",
        "shard",
        "version",
    )

    def __init__(
        self, node: NodeId, node_epoch: int, epoch: int, log: ShardLog, committed: int
    ) -> None:
        """Start from persisted state.

        `epoch` is the highest epoch promised on disk. Every entry of `log` must be durable.
        """
        assert epoch >= log.tail.epoch, f"shard {log.shard}: promised {epoch}, holds {log.tail}"
        self.shard: ShardId = log.shard
        self.node = node
        self.node_epoch = node_epoch
        self.epoch = epoch
        """The highest epoch seen; older ones are rejected."""
        self.log = log
        self.committed = committed
        self.version = 0
        """The highest version of this shard's row in the shard map that the replica has seen."""
        self._promised = epoch
        """The highest epoch that this replica has promised to follow. The promise is either on disk
        or in a pending write.
        """
        self._synced = log.tail_revision
        """The log on disk matches the log in memory up to this revision."""
        self._cut = 0
        """The sequence number of the latest write that truncates entries on disk. Each `Persist`
        effect carries such a number in its field `mark`.
        """
        self._writes = 0
        self.persisted = 0
        """The sequence number of the latest write (`Persist` effect) that has completed."""
        self._pending: deque[_PendingWrite] = deque()
        self._story: deque[str] = deque(maxlen=STORY_LINES)

    def __repr__(self) -> str:
        return (
            f"<ReplicaLog shard={self.shard} epoch={self.epoch} tail={self.log.tail} "
            f"committed={self.committed}>"
        )

    @property
    def promised(self) -> int:
        """The highest epoch promised. The promise is durable once all pending writes complete."""
        return self._promised

    @property
    def on_disk(self) -> int | None:
        """The revision up to which the log on disk matches the log in memory, or None while a
        truncation has not been written yet.

        Until the truncation is written, the disk still holds the discarded entries, and a WAL
        record that names a revision could refer to one of them.
        """
        return None if self._cut > self.persisted else self._synced

    @property
    def write_number(self) -> int:
        """The sequence number of the latest write (`Persist` effect) that this replica has
        requested.
        """
        return self._writes

    def story(self) -> list[str]:
        """Return recent notable events, oldest first."""
        return list(self._story)

    # --- events ----------------------------------------------------------------------------

    def on_assigned(self, event: Assigned) -> list[Effect]:
        """Adopt the epoch that the controller granted and reject older ones from now on."""
        self.version = max(self.version, event.version)
        return self._adopt(event.epoch) if event.epoch > self.epoch else []

    def on_append(self, event: AppendEntries) -> list[Effect]:
        if event.epoch < self.epoch:
            return self._refuse(event.source, event.epoch)
        # Adopting an epoch is a promise to reject older ones. It must be durable before any reply,
        # even one that rejects this batch.
        effects = self._adopt(event.epoch)

        entries = event.entries
        held = event.prev.revision + len(entries)
        # Fast path: a batch that starts at our tail needs no comparison.
        if not self.log.ends_at(event.prev):
            unknown = self._missing_entries(event)
            if isinstance(unknown, Send):
                return [*effects, unknown]
            entries = unknown
        if entries:
            effects.append(self._append(entries))
        effects.append(self._appended(event.source, held))
        # Commit only up to `held`, the end of this batch. Our log is known to match the primary's
        # up to there, but later entries may come from another primary.
        committed = min(event.committed, held)
        if committed > self.committed:
            effects.append(self._commit(committed))
        return effects

    def on_run(
        self, epoch: int, after: int, committed: int, entries: Sequence[LogItem]
    ) -> Sequence[LogItem] | None:
        """Accept a run that continues this log in the promised epoch; return the entries to apply.

        This is a faster form of `on_append` that creates no effect objects. The driver must write
        `entries` as if they were the `Persist` numbered `write_number`, acknowledge them, and then
        apply the returned entries. If the result is None, nothing has changed, and the driver must
        pass the run to `on_append`.
        """
        if not epoch == self.epoch == self._promised:
            return None
        if not self.log.maybe_extend(epoch, after, entries):
            return None
        before, held = self.committed, after + len(entries)
        if entries:
            self._writes += 1
            self._pending.append(_PendingWrite(self._writes, held, epoch, before))
        if committed > held:
            committed = held
        if committed <= before:
            return ()
        self.committed = committed
        return self.log.between(before, committed)

    def on_snapshot(self, event: InstallSnapshot) -> list[Effect]:
        """Replace the log with a snapshot, unless the log already contains its position."""
        if event.epoch < self.epoch:
            return self._refuse(event.source, event.epoch)
        effects = self._adopt(event.epoch)
        position = event.position
        floor = self._floor()
        if event.replaces != floor:
            if self.log.position_at(position.revision) == position:
                # The log already covers the snapshot; keep any later entries.
                effects.append(self._appended(event.source, position.revision))
                if position.revision > self.committed:
                    effects.append(self._commit(position.revision))
                return effects
            if position.revision <= floor.revision:
                # Ignore a stale snapshot. Our commit position has already reached its position.
                return effects
        self._story.append(f"snapshot at {position} replaces {self.log!r}")
        if self._pending:
            # Our promise to reject older epochs may be in a pending write, which can still fail.
            # Installing the snapshot clears `_pending`, after which such a failure could not be
            # rolled back. So write the promise again.
            self._promised = self._pending[0].promised
            effects = self._adopt(self.epoch)
        self.log.reset(position)
        self.committed = self._synced = position.revision
        self._pending.clear()
        return [*effects, Install(event), self._appended(event.source, position.revision)]

    def on_persisted(self, mark: int) -> None:
        """Record that the `Persist` numbered `mark` and all earlier ones are durable."""
        if mark > self.persisted:
            self.persisted = mark
        pending = self._pending
        while pending and pending[0].mark <= mark:
            self._synced = pending.popleft().end

    def on_append_failed(self) -> None:
        """Roll back every pending `Persist` after a failed write.

        The driver discards those writes and all later effects. If an `Install` is among them, the
        driver must rebuild this object from disk. A truncation that was done in memory but never
        reached the disk is harmless, because the truncated entries were uncommitted and later
        appends overwrite them.
        """
        if not self._pending:
            return
        first = self._pending[0]
        self._pending.clear()
        self._cut = 0
        self.log.truncate(self._synced)
        self.committed = first.committed
        self._promised = first.promised
        self._story.append(f"disk write failed and the tail was rolled back to {self.log.tail}")

    def release(self, retain: int, expired: int = 0) -> None:
        """Compact the log to its last `retain` entries, and up to the revision `expired`.

        Entries that are uncommitted, or that a rollback would make uncommitted again, are kept too.
        """
        safe = self._pending[0].committed if self._pending else self.committed
        self.log.release(min(safe, max(expired, self.log.tail_revision - retain)))

    # --- internals -------------------------------------------------------------------------

    def _floor(self) -> LogPosition:
        floor = self.log.position_at(self.committed)
        assert floor is not None, f"{self!r}: its own commit position is not in its log"
        return floor

    def _hint(self, prev: LogPosition) -> LogPosition:
        """Return the last position at which our log may match a log that contains `prev`."""
        log = self.log
        limit = LogPosition(prev.epoch, min(prev.revision - 1, log.tail_revision))
        return log.last_up_to(limit) or log.base

    def _missing_entries(self, event: AppendEntries) -> Sequence[LogItem] | Send:
        """Return the entries missing from this log, or a mismatch reply if it lacks `prev`."""
        prev, entries = event.prev, event.entries
        floor = self._floor()
        if prev.revision < floor.revision:
            # The batch begins before our commit position. Committed entries are never compared or
            # truncated, so skip them; the batch only has to match our log at the commit position.
            skipped = floor.revision - prev.revision
            if skipped > len(entries) or entries[skipped - 1].epoch != floor.epoch:
                return self._mismatch(event, floor, floor)
            entries = entries[skipped:]
        elif self.log.position_at(prev.revision) != prev:
            # Equal revisions would not be enough: two primaries may have given the same
            # revision to different entries. The epoch in `prev` tells them apart.
            return self._mismatch(event, self._hint(prev), floor)
        return entries[self._first_missing(entries) :]

    def _first_missing(self, entries: Sequence[LogItem]) -> int:
        """Return the index of the first entry that this log does not have."""
        log = self.log
        for index, entry in enumerate(entries):
            position = log.position_at(entry.revision)
            if position is None or position.epoch != entry.epoch:
                return index
        return len(entries)

    def _append(self, entries: Sequence[LogItem]) -> Persist:
        """Append entries after the matching prefix, truncating any conflicting suffix."""
        log = self.log
        keep = entries[0].revision - 1
        cut = keep < log.tail_revision
        if cut:
            if keep < self._synced:
                self._cut = self._writes + 1
            self._story.append(f"truncated {log.tail_revision - keep} entries after {keep}")
            log.truncate(keep)
            self._synced = min(self._synced, keep)
            for write in self._pending:
                write.end = min(write.end, keep)
        log.extend(entries)
        return self._persist(0, keep if cut else None, entries)

    def _commit(self, revision: int) -> Apply:
        entries = self.log.between(self.committed, revision)
        self.committed = revision
        return Apply(self.shard, entries)

    def _refuse(self, source: NodeId, epoch: int) -> list[Effect]:
        self._story.append(f"rejected epoch {epoch} of node {source}: now at {self.epoch}")
        return [*self._adopt(self.epoch), Send(source, Fenced(self.shard, self.node, self.epoch))]

    def _adopt(self, epoch: int) -> list[Effect]:
        if epoch > self.epoch:
            self._story.append(f"adopted epoch {epoch}, was {self.epoch}")
            self.epoch = epoch
        if self._promised >= self.epoch:
            return []
        return [self._persist(self.epoch, None, ())]

    def _persist(self, epoch: int, keep: int | None, entries: Sequence[LogItem]) -> Persist:
        self._writes += 1
        self._pending.append(
            _PendingWrite(self._writes, self.log.tail_revision, self._promised, self.committed)
        )
        self._promised = max(self._promised, epoch)
        return Persist(self.shard, epoch, keep, entries, self._writes)

    def _appended(self, target: NodeId, held: int) -> Send:
        return Send(
            target,
            Appended(self.shard, self.node, self.node_epoch, self.epoch, held, self.version),
        )

    def _mismatch(self, event: AppendEntries, hint: LogPosition, floor: LogPosition) -> Send:
        return Send(
            event.source,
            Mismatch(
                *(self.shard, self.node, self.node_epoch, self.epoch),
                event.prev,
                hint,
                floor,
                self.version,
            ),
        )

    def validate(self) -> None:
        """Assert every invariant. For tests and the simulator."""
        self.log.validate()
        tail = self.log.tail_revision
        assert self.log.base.revision <= self.committed <= tail, self
        assert self._synced <= tail, self
        assert self.epoch >= self.log.tail.epoch, self
        ends = [write.end for write in self._pending]
        assert all(end <= tail for end in ends), (self, ends)
