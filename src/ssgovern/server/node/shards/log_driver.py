"""The node's write-ahead log: the queue in front of it, batches, syncs and marks.

One batch holds this node's proposals as a primary and its other writes (a replica's entries, epoch
promises and truncations), so they share one sync. While one batch is being written, new records
collect for the next. The shard host runs the loop (`wait`, `next_batch`, `persist`) and acts on the
results.

A full disk rejects the batch and everything queued behind it; the next proposal tries again. Any
other disk error stops the node, because the file's content is then unknown (fsyncgate).

Invariants:
- Only one call on the `Wal` runs at a time, except for the release of old segments.
- The records of a shard are written in the order in which they were queued, also across a change of
  role. A role change waits for everything queued before it (`after_all`).
- The first entry of an epoch is synced before any entry of that epoch commits (ADR 4).
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from ssgovern import limits
from ssgovern.compiled import twin
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.proposals import NO_WAITER, Proposal, Waiter
from ssgovern.core.replication.replicated import ReplicatedPrimary
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.core.storage.format import ENTRY, LogEntry, committed_record
from ssgovern.core.storage.wal import Wal
from ssgovern.errors import (
    DiskFullError,
    OutcomeUnknownError,
    OverloadedError,
    ShuttingDownError,
    SsGovernError,
)
from ssgovern.model import ORIGIN, LogPosition, NodeId, Outcome, ShardId
from ssgovern.server.node.metrics.histogram import Histogram
from ssgovern.wire.records import Record, encode_record

log = logging.getLogger("ssgovern.log")

_MARK_AFTER_S = 1.0
_BATCHES = (1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0)
_WRITES_S = (0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 2.5)


class Write:
    """Records to write, with callbacks for success and for a full disk."""

    __slots__ = ("entries", "on_refused", "on_written", "size_bytes")

    def __init__(
        self,
        entries: Sequence[LogEntry],
        on_written: Callable[[], None],
        on_refused: Callable[[], None],
    ) -> None:
        self.entries: list[LogEntry] = []
        self.on_written = on_written
        self.on_refused = on_refused
        self.size_bytes = 0
        self.add(entries)

    def add(self, entries: Sequence[LogEntry]) -> None:
        """Append records to this write. Allowed only while no other write is queued behind it."""
        self.entries += entries
        for entry in entries:
            self.size_bytes += len(entry.body)


class LogBatch:
    """The content of one write to the log and, after `LogDriver.persist`, its result."""

    __slots__ = ("committed", "deposed", "proposals", "refused", "tails", "writes")

    def __init__(self, proposals: list[Proposal], writes: list[Write]) -> None:
        self.proposals = proposals
        self.writes = writes
        self.tails = _tails(proposals)
        """The last revision proposed in this batch, by shard."""
        self.refused = False
        self.committed: list[Proposal] = []
        """The proposals that were committed by this write, because the local disk was the last copy
        that they were waiting for.
        """
        self.deposed: list[ShardId] = []
        """Shards whose primary must step down, because the disk rejected entries that had already
        been sent to replicas.
        """


class LogDriver:
    """Owns the `Wal`, and implements the `Proposer` interface through which services write.

    With `sync_interval_s`, batches commit without a sync and the log is synced at that interval.
    A power cut may then lose the writes acknowledged since the last sync.
    """

    __slots__ = (
        "_after",
        "_closing",
        "_drained",
        "_epoch_starts",
        "_epochs_refused",
        "_exclusive",
        "_failpoint",
        "_loop",
        "_node_id",
        "_noted",
        "_primaries",
        "_proposals_done",
        "_proposals_writing",
        "_queue",
        "_sync_interval_s",
        "_uncommitted",
        "_uncommitted_bytes",
        "_unmarked_since",
        "_unsynced_since",
        "_waiting",
        "_wal",
        "_wal_lock",
        "_writes",
        "_writes_done",
        "_writes_queued",
        "batch_sizes",
        "batches",
        "busy_since",
        "clock",
        "entries",
        "last_write_s",
        "refusals",
        "write_times",
        "writes_refused",
    )

    def __init__(
        self,
        wal: Wal,
        primaries: Mapping[ShardId, ReplicatedPrimary],
        node_id: NodeId,
        *,
        failpoint: Callable[[str], None],
        sync_interval_s: float | None = None,
        exclusive: bool = False,
    ) -> None:
        """`exclusive` is true on a node without peers; see `HostedShards.exclusive`."""
        self._exclusive = exclusive
        self._primaries = primaries
        self._node_id = node_id
        self._queue: deque[Proposal] = deque()
        self._uncommitted = 0
        self._uncommitted_bytes = 0
        self._epoch_starts: dict[ShardId, Record] = {}
        """The record that starts each shard's new epoch, until that record is on disk."""
        self._epochs_refused = False
        """Whether the records in `_epoch_starts` could not be written because the disk was full. If
        so, they are queued again before any new proposal.
        """
        self._writes: deque[Write] = deque()
        self._after: deque[tuple[int, int, Callable[[], None]]] = deque()
        self._proposals_writing = 0
        """Proposals in the batch that is being written."""
        self._proposals_done = 0
        self._writes_queued = self._writes_done = 0
        self._noted: dict[ShardId, LogPosition] = {}
        """For each shard, the last commit position that was queued to be written to the WAL."""
        self._wal = wal
        self._wal_lock = asyncio.Lock()
        self._failpoint = failpoint
        self._sync_interval_s = sync_interval_s
        self._loop = asyncio.get_running_loop()
        self._waiting: asyncio.Future[None] | None = None
        self._closing = False
        self._drained = asyncio.Event()
        self.busy_since: float | None = None
        """Start time of the disk write in progress, if any."""
        self._unsynced_since: float | None = None
        self._unmarked_since: float | None = None
        self.writes_refused = ""
        """Why the last write was refused; empty while writes work."""
        self.refusals = 0
        """How many batches a full disk has rejected."""
        self.entries = 0
        self.batches = 0
        self.last_write_s = 0.0
        self.clock: Callable[[], float] = self._loop.time
        self.batch_sizes = Histogram(_BATCHES)
        self.write_times = Histogram(_WRITES_S)
        """Time to write each batch, including any sync."""

    @property
    def wal_size(self) -> tuple[int, int]:
        """Bytes and segments of the log on disk."""
        return self._wal.size_bytes, len(self._wal.segments)

    @property
    def free_bytes(self) -> int:
        """Approximate free disk space for the log."""
        return self._wal.free_bytes

    @property
    def is_stuck(self) -> bool:
        """Whether the current disk write has exceeded `limits.DISK_STUCK_MS`."""
        since = self.busy_since
        return since is not None and self._loop.time() - since > limits.DISK_STUCK_MS / 1000.0

    @property
    def uncommitted(self) -> tuple[int, int]:
        """The number of uncommitted entries and their total size in bytes."""
        return self._uncommitted, self._uncommitted_bytes

    # --- queueing --------------------------------------------------------------------------

    @twin()
    def check_capacity(self, entries: int, size_bytes: int) -> None:
        """Raise unless this many entries and bytes may be proposed now."""
        if self._closing:
            raise ShuttingDownError("this node is stopping")
        if self._epoch_starts and self._exclusive and self.writes_refused:
            # This is a single node that was started on a full disk, so it cannot write the records
            # that begin its epochs. A cluster node never gets here: `ShardPlacement` rejects the
            # write earlier, with an error that clients retry.
            raise DiskFullError(self.writes_refused)
        if (
            self._uncommitted + entries > limits.UNCOMMITTED_ENTRIES_MAX
            or self._uncommitted_bytes + size_bytes > limits.UNCOMMITTED_BYTES_MAX
        ):
            raise OverloadedError(
                f"{self._uncommitted} entries are already uncommitted; try again in a moment"
            )

    @twin(Proposal, ReplicatedPrimary, ShardLog, encode_record=encode_record)
    def propose(self, shard: ShardId, record: Record, waiter: Waiter) -> Proposal:
        """Queue a record; its waiter is answered later, never from this call."""
        if self._epochs_refused:
            self.retry_epochs()
        body = encode_record(record)
        proposal = self._primaries[shard].propose(body, record, waiter)
        self._queue.append(proposal)
        self._uncommitted += 1
        self._uncommitted_bytes += len(body)
        self._wake()
        return proposal

    def begin_epoch(self, shard: ShardId, record: Record) -> None:
        """Queue the first entry of a new primary's epoch."""
        self._epoch_starts.pop(shard, None)
        self.propose(shard, record, NO_WAITER)
        self._epoch_starts[shard] = record

    def retry_epochs(self) -> None:
        """Requeue the epoch start records that were rejected because the disk was full."""
        self._epochs_refused = False
        for shard, record in list(self._epoch_starts.items()):
            primary = self._primaries.get(shard)
            if primary is None or primary.deposed:
                del self._epoch_starts[shard]
            elif not primary.has_begun:
                self.propose(shard, record, NO_WAITER)

    def write(self, write: Write) -> None:
        """Queue records. `completions` later yields the write's `on_written` or `on_refused`."""
        self._writes.append(write)
        self._writes_queued += 1
        self._wake()

    def is_last(self, write: Write) -> bool:
        """Return whether a write is still queued, and last in the queue."""
        return bool(self._writes) and self._writes[-1] is write

    def after_all(self, done: Callable[[], None]) -> None:
        """Schedule `done` for when everything queued so far has been written or rejected.

        The callback is yielded by `completions`.
        """
        self._after.append(
            (
                self._proposals_done + len(self._queue) + self._proposals_writing,
                self._writes_queued,
                done,
            )
        )
        self._wake()

    def note_committed(self, states: Iterable[ShardState]) -> None:
        """Queue WAL records for the commit positions that have changed since the last call.

        After a restart, recovery applies the entries up to these positions before the node rejoins
        the cluster. If a full disk rejects the records, recovery applies fewer entries, and the
        rest are applied after startup.
        """
        moved = {
            state.shard: state.position
            for state in states
            if state.position != self._noted.get(state.shard, ORIGIN)
        }
        if moved:
            self._noted.update(moved)
            records = [committed_record(shard, position) for shard, position in moved.items()]
            self.write(Write(records, _ignore, _ignore))

    def inherit(self, proposals: Sequence[Proposal]) -> None:
        """Add the entries inherited from a previous primary to the uncommitted totals."""
        self._uncommitted += len(proposals)
        self._uncommitted_bytes += _body_bytes(proposals)

    def forget(self, proposals: Sequence[Proposal]) -> None:
        """Stop counting proposals as uncommitted, for example when their outcome is unknown."""
        self._uncommitted -= len(proposals)
        self._uncommitted_bytes -= _body_bytes(proposals)

    def committed(self, proposals: Sequence[Proposal]) -> None:
        """Count proposals as committed."""
        self.forget(proposals)
        self.entries += len(proposals)

    # --- the write loop --------------------------------------------------------------------

    async def wait(self) -> bool:
        """Wait for something to write, syncing when due. Return False once the log is drained.

        Raises StorageFailedError.
        """
        while True:
            # Check for a due sync even if work is queued: under load the queue is never empty.
            await self._maybe_sync()
            if self._has_work():
                return True
            if self._closing:
                self._drained.set()
                return False
            # Use a bare future and a timer. Waiting on an event with a timeout would make each
            # request to an otherwise idle node 10 % slower.
            self._waiting = self._loop.create_future()
            due = self._next_due()
            timer = None if due is None else self._loop.call_at(due, self._wake)
            await self._waiting
            if timer is not None:
                timer.cancel()
            if self._has_work():
                return True

    def next_batch(self) -> LogBatch:
        """Remove the next batch from the queue. The caller must `persist` it."""
        batch = LogBatch(self._next_proposals(), self._next_writes() if self._writes else [])
        self._proposals_writing = len(batch.proposals)
        return batch

    async def persist(self, batch: LogBatch) -> None:
        """Write a batch and record the result in it. Raises StorageFailedError.

        Proposals that a full disk rejects are answered here.
        """
        entries = _log_entries(batch.proposals)
        for write in batch.writes:
            entries += write.entries
        try:
            if entries:
                await self._append(entries)
        except DiskFullError as error:
            self._refuse(batch, error)
        else:
            self._commit(batch)

    def completions(self, batch: LogBatch) -> Iterator[Callable[[], None]]:
        """Yield the callbacks that are due after a batch, in the order in which to run them."""
        for write in batch.writes:
            yield write.on_refused if batch.refused else write.on_written
        after = self._after
        while after and after[0][0] <= self._proposals_done and after[0][1] <= self._writes_done:
            yield after.popleft()[2]

    async def drain(self) -> None:
        """Accept no new requests, write the queue, sync, and end the write loop."""
        self._closing = True
        self._wake()
        await self._drained.wait()

    def _has_work(self) -> bool:
        return bool(self._queue or self._writes or self._after)

    def _next_proposals(self) -> list[Proposal]:
        queue = self._queue
        if len(queue) <= limits.BATCH_ENTRIES_MAX:
            everything = list(queue)
            if _body_bytes(everything) <= limits.BATCH_BYTES_MAX:
                queue.clear()
                return everything
        batch: list[Proposal] = []
        size_bytes = 0
        while queue and len(batch) < limits.BATCH_ENTRIES_MAX:
            size_bytes += len(queue[0].body)
            if batch and size_bytes > limits.BATCH_BYTES_MAX:
                break
            batch.append(queue.popleft())
        return batch

    def _next_writes(self) -> list[Write]:
        writes: list[Write] = []
        size_bytes = 0
        while self._writes:
            size_bytes += self._writes[0].size_bytes
            if writes and size_bytes > limits.BATCH_BYTES_MAX:
                break
            writes.append(self._writes.popleft())
        return writes

    async def _append(self, entries: Sequence[LogEntry]) -> None:
        """Write one batch. Raises DiskFullError (nothing was written), StorageFailedError."""
        # Always sync an epoch's first entry. If a power cut lost it, the node would reuse the epoch
        # and assign the same log positions to different entries.
        sync = self._sync_interval_s is None or bool(self._epoch_starts)
        started = self.clock()
        self._failpoint("log.before_write")
        self.busy_since = self._loop.time()
        try:
            async with self._wal_lock:
                await self._wal.append(entries, sync=sync)
        finally:
            self.busy_since = None
        self._failpoint("log.after_write")
        now = self._loop.time()
        self.last_write_s = self.clock() - started
        self.write_times.observe(self.last_write_s)
        self.batch_sizes.observe(len(entries))
        if sync:
            self._unsynced_since, self._unmarked_since = None, now
        else:
            # Each record states how far the log has been synced. So the records just written make a
            # separate record for that purpose (a mark) unnecessary.
            self._unmarked_since = None
            if self._unsynced_since is None:
                self._unsynced_since = now
        self.writes_refused = ""

    def _count_done(self, batch: LogBatch) -> None:
        self._proposals_writing = 0
        self._proposals_done += len(batch.proposals)
        self._writes_done += len(batch.writes)

    def _commit(self, batch: LogBatch) -> None:
        self._count_done(batch)
        if not batch.proposals:
            return
        self.batches += 1
        committed = batch.committed
        for shard, revision in batch.tails.items():
            committed += self._primaries[shard].on_persisted(self._node_id, revision)
        self.committed(committed)
        if self._epoch_starts:
            for shard in batch.tails:
                self._epoch_starts.pop(shard, None)

    def _refuse(self, batch: LogBatch, error: DiskFullError) -> None:
        if not self.writes_refused:
            log.error("writes are refused until there is space again: %s", error)
        self.writes_refused = str(error)
        self.refusals += 1
        # Reject the queued records too, because they depend on the rejected batch.
        batch.refused = True
        batch.proposals += self._queue
        batch.writes += self._writes
        self._queue.clear()
        self._writes.clear()
        self._count_done(batch)
        self._epochs_refused = bool(self._epoch_starts)

        rejected: list[tuple[Proposal, SsGovernError]] = []
        for shard in dict.fromkeys(proposal.shard for proposal in batch.proposals):
            primary = self._primaries[shard]
            was_deposed = bool(primary.deposed)
            withdrawn = primary.on_append_failed(self._node_id)
            reason: SsGovernError = error
            if primary.deposed:
                # Replicas may already have these entries, so the next primary may commit them.
                reason = OutcomeUnknownError(
                    f"the disk of shard {shard}'s primary is full and the entry was on its way "
                    "to replicas: it may or may not be committed"
                )
            self.forget(withdrawn)
            rejected += [(proposal, reason) for proposal in withdrawn]
            if primary.deposed and not was_deposed:
                batch.deposed.append(shard)
        # Answer only after every shard is rolled back: a waiter may propose again right away.
        for proposal, reason in rejected:
            proposal.answer(Outcome(error=reason))

    def _wake(self) -> None:
        waiting = self._waiting
        if waiting is not None and not waiting.done():
            waiting.set_result(None)

    def _next_due(self) -> float | None:
        if self._unsynced_since is not None and self._sync_interval_s is not None:
            return self._unsynced_since + self._sync_interval_s
        return None if self._unmarked_since is None else self._unmarked_since + _MARK_AFTER_S

    async def _maybe_sync(self) -> None:
        now = self._loop.time()
        interval = self._sync_interval_s
        if self._unsynced_since is not None and interval is not None:
            if now >= self._unsynced_since + interval or self._closing:
                await self.sync()
                self._unmarked_since = now
        elif self._unmarked_since is not None and now >= self._unmarked_since + _MARK_AFTER_S:
            self._unmarked_since = None
            self.busy_since = now
            try:
                async with self._wal_lock:
                    await self._wal.mark()
            except DiskFullError:
                # Harmless: the next batch also records how far the log was synced.
                log.warning("no disk space to record that the log was synced")
            finally:
                self.busy_since = None

    # --- for snapshots ---------------------------------------------------------------------

    async def sync(self) -> None:
        """Sync pending writes. Does nothing in the mode that syncs every batch."""
        if self._sync_interval_s is None:
            return
        async with self._wal_lock:
            # Check while holding the lock, so that this call also waits for a sync that is in
            # progress.
            if self._unsynced_since is not None:
                self._unsynced_since = None
                await self._wal.sync()

    async def begin_segment(self) -> None:
        """Start a new segment, so that `release` can remove the current one.

        Raises DiskFullError.
        """
        async with self._wal_lock:
            await self._wal.roll()

    def holding(self, snapshotted: Mapping[int, LogPosition]) -> set[int]:
        """Return the shards that still need entries in old WAL segments, and so keep those segments
        from being removed.
        """
        return self._wal.holding(snapshotted)

    async def write_again(self, entries: Callable[[], Sequence[LogEntry]]) -> int:
        """Copy entries that are already in the WAL to its end. Return the number of the first
        segment that may hold one of the copies.

        `entries` returns the entries to copy, and is called while no write is in progress. For each
        shard, it must return either no entry or all the entries after the shard's snapshot. Raises
        DiskFullError, StorageFailedError.
        """
        async with self._wal_lock:
            return await self._wal.write_again(entries())

    async def release(
        self, snapshotted: Mapping[int, LogPosition], *, before: int | None = None
    ) -> int:
        """Remove segments that snapshots have made superfluous; return the bytes freed."""
        return await self._wal.release(snapshotted, before=before)


@twin(Proposal)
def _body_bytes(proposals: Sequence[Proposal]) -> int:
    size_bytes = 0
    for proposal in proposals:
        size_bytes += len(proposal.body)
    return size_bytes


@twin(Proposal)
def _tails(proposals: list[Proposal]) -> dict[ShardId, int]:
    return {proposal.shard: proposal.revision for proposal in proposals}


@twin(LogEntry, Proposal, ENTRY=ENTRY)
def _log_entries(proposals: list[Proposal]) -> list[LogEntry]:
    # Hot path: skips the named tuple's constructor, which is written in Python.
    new = tuple.__new__
    return [new(LogEntry, (p.shard, p.epoch, p.revision, p.body, ENTRY)) for p in proposals]


def _ignore() -> None:
    """Do nothing: the write's outcome does not matter."""
