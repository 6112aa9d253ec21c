"""A node's write-ahead log, shared by all its shards.

It orders writes and syncs and tracks durability. Entries are opaque, and the caller decides when to
sync, mark or release.

Invariants:
- After `append(sync=True)` returns, the batch survives a power cut.
- After `DiskFullError`, no record of the batch is in the log, even after a crash. The log remains
  usable.
- After `StorageFailedError`, the state on disk is unknown and every later call fails. A failed sync
  is never retried, because the retry would succeed without writing (fsyncgate).
- A segment is created only after the previous one is synced. The file and its directory entry are
  durable before its first append.

One task owns a `Wal`. Only `release` may run concurrently with other calls, but not with another
`release`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import ClassVar, NamedTuple

from ssgovern import limits
from ssgovern.compiled import twin
from ssgovern.core.storage.files import is_disk_full, storage_failed
from ssgovern.core.storage.format import CUT, ENTRY, EPOCH, MARK, LogEntry, encode_records, salt_of
from ssgovern.core.storage.recovery import (
    LogState,
    OnProgress,
    OnRecord,
    WalRecovery,
    WalSegment,
    open_segment,
)
from ssgovern.errors import DiskFullError, LimitExceededError, StorageFailedError
from ssgovern.model import ORIGIN, LogPosition
from ssgovern.runtime import Disk

_MARK = (LogEntry(0, 0, 0, b"", MARK),)


class SegmentSize(NamedTuple):
    sequence: int
    size_bytes: int


class Wal:
    """The log of a node, recovered and open for appending. Made by `Wal.recover`."""

    recovery: ClassVar[type[WalRecovery]] = WalRecovery

    def __init__(self, disk: Disk, state: LogState, *, segment_bytes: int) -> None:
        self._disk = disk
        self._state = state
        self._segment_bytes = segment_bytes
        self._salt = salt_of(state.identity)
        self._data_end_lsn = state.end_lsn
        self._failure: StorageFailedError | None = None
        self._busy = False
        self._reserved = ("", 0)
        """The name of the most recently preallocated segment file, and its preallocated size."""
        self._deferred: tuple[LogEntry, ...] = ()
        """Entries that could not be written because the disk was full. They are written ahead of
        the next batch."""

    @classmethod
    async def recover(
        cls,
        disk: Disk,
        *,
        identity: bytes,
        on_record: OnRecord,
        on_progress: OnProgress | None = None,
        segment_bytes: int = limits.WAL_SEGMENT_BYTES,
    ) -> Wal:
        """Replay the log on `disk`, or create one, and open it for appending.

        `on_record` receives every record except MARKs, in order, and must handle overwrites and
        cuts (`ShardReplay`). The records are durable only once this returns. `on_progress` is
        awaited after each chunk (about 1,000 records) so that other tasks can run. `identity` is 16
        bytes unique to the node.

        Raises CorruptionError if durable bytes are damaged (no segment is changed), ConfigError for
        the log of another node or a newer release, StorageFailedError. A full disk normally only
        makes appends fail; it raises DiskFullError here if there is no log yet or the file system
        is copy-on-write.
        """
        state = await cls.recovery(disk, identity, on_record, on_progress).run()
        return cls(disk, state, segment_bytes=segment_bytes)

    def __repr__(self) -> str:
        state = self._state
        return (
            f"<Wal segments={len(state.segments)} end={state.end_lsn} synced={state.synced_lsn}"
            f"{'' if self._failure is None else ' failed'}>"
        )

    @property
    def size_bytes(self) -> int:
        return sum(segment.file_bytes for segment in self._state.segments)

    @property
    def segments(self) -> tuple[SegmentSize, ...]:
        return tuple(
            SegmentSize(segment.sequence, segment.file_bytes) for segment in self._state.segments
        )

    @property
    def free_bytes(self) -> int:
        """The approximate free space on the disk."""
        return self._disk.free_bytes()

    @property
    def end_lsn(self) -> int:
        """The LSN just past the last appended record."""
        return self._state.end_lsn

    @property
    def last_synced_lsn(self) -> int:
        """The LSN below which all records are durable."""
        return self._state.synced_lsn

    @property
    def proven_lsn(self) -> int:
        """The LSN up to which the log itself proves that it was synced.

        Damage below this LSN is data loss, not an unfinished write.
        """
        return self._state.proven_lsn

    @property
    def promises(self) -> Mapping[int, int]:
        """The highest epoch promised for each shard; older epochs must be rejected."""
        return self._state.promises

    async def append(self, entries: Sequence[LogEntry], *, sync: bool = True) -> None:
        """Append one batch. With `sync`, return once it and all earlier batches are durable.

        Raises DiskFullError (nothing changed), StorageFailedError, LimitExceededError.
        """
        await self._run_exclusive(lambda: self._append(entries, sync=sync))

    async def append_first(self, entries: Sequence[LogEntry]) -> None:
        """Append entries that later ones depend on, or defer them if the disk is full.

        This must be the first append after recovery. Deferred entries are written with the next
        batch. If the node crashes before that, the next recovery must derive them again. Raises
        StorageFailedError.
        """
        try:
            await self.append(entries)
        except DiskFullError:
            self._deferred = tuple(entries)

    async def write_again(self, entries: Sequence[LogEntry]) -> int:
        """Copy entries that are still needed to the end of the log, to free older segments.

        For each shard included, `entries` must hold every entry after that shard's snapshot.
        Returns the sequence number of the oldest segment that may hold the copies. Raises like
        `append`.
        """
        sequence = self._state.segments[-1].sequence
        await self.append(entries)
        return sequence

    async def sync(self) -> None:
        """Make all appended records durable. Raises StorageFailedError."""
        await self._run_exclusive(self._sync)

    async def roll(self) -> None:
        """Begin a new segment, so that `release` can remove the current one.

        Raises DiskFullError (nothing changed), StorageFailedError.
        """
        await self._run_exclusive(self._roll)

    async def mark(self) -> None:
        """Append a record which proves that the last batch was synced. It is not synced itself.

        Without this record, damage to that batch looks like a torn write. Does nothing if a later
        record already proves the batch durable. Call when the log has been idle for a while.
        """
        await self._run_exclusive(self._mark)

    def holding(self, snapshotted: Mapping[int, LogPosition]) -> set[int]:
        """Return the shards whose entries prevent closed segments from being deleted.

        The result is empty if the oldest segment can be deleted already.
        """
        closed = self._state.segments[:-1]
        if not closed or _covers(snapshotted, closed[0]):
            return set()
        return {
            shard
            for segment in closed
            for shard, last in segment.last.items()
            if snapshotted.get(shard, ORIGIN) < last
        }

    async def release(
        self, snapshotted: Mapping[int, LogPosition], *, before: int | None = None
    ) -> int:
        """Remove the leading segments whose entries are all in durable snapshots.

        `snapshotted` maps each shard to its snapshot's position. That must be a position of this
        log, or of an installed snapshot whose `cut_record` is durable. Segments are removed oldest
        first, so a record that discards entries is never removed while those entries are still on
        disk. The last segment is kept, and so are all segments with a sequence number of `before`
        or higher.

        Returns the bytes freed. Raises StorageFailedError.
        """
        freed_bytes = 0
        segments = self._state.segments
        if self._deferred:
            # Release nothing while entries are still unwritten because the disk was full. One of
            # them may be the record that restarts a shard's log at an installed snapshot, and that
            # record must be durable first.
            return 0
        # Decide where to stop before the first await, because `snapshotted` does not cover the
        # entries that are appended while this method runs.
        end = segments[-1].sequence if before is None else min(before, segments[-1].sequence)
        while segments[0].sequence < end and _covers(snapshotted, segments[0]):
            self._refuse_if_failed()
            oldest = segments[0]
            try:
                await self._disk.remove(oldest.name)
                # Sync each removal, so that a power cut cannot leave a gap between segments.
                await self._disk.sync_directory()
            except OSError as error:
                self._failure = storage_failed(f"removing {oldest.name}", error)
                raise self._failure from error
            del segments[0]
            freed_bytes += oldest.file_bytes
        return freed_bytes

    async def _run_exclusive(self, work: Callable[[], Awaitable[None]]) -> None:
        self._refuse_if_failed()
        if self._busy:
            raise StorageFailedError("another call on the log is under way or was cancelled")
        # If the call is cancelled, the file's length is unknown, so `_busy` stays set and later
        # writes fail.
        self._busy = True
        try:
            await work()
        except StorageFailedError as failure:
            self._failure = failure
            raise
        except DiskFullError, LimitExceededError:
            self._busy = False
            raise
        self._busy = False

    def _refuse_if_failed(self) -> None:
        if self._failure is not None:
            raise StorageFailedError(f"the log is closed: {self._failure.message}")

    async def _append(self, entries: Sequence[LogEntry], *, sync: bool) -> None:
        entries = [*self._deferred, *entries] if self._deferred else entries
        if not entries:
            if sync:
                await self._sync()
            return
        state = self._state
        if state.is_closed or state.segments[-1].file_bytes >= self._segment_bytes:
            await self._roll()
        await self._write(entries, sync=sync)
        self._deferred = ()
        last = _note_ends(entries, state.promises)
        for shard, position in last.items():
            state.segments[-1].last[shard] = LogPosition(*position)
        self._data_end_lsn = state.end_lsn

    async def _sync(self) -> None:
        state = self._state
        if state.synced_lsn == state.end_lsn:
            return
        segment = state.segments[-1]
        try:
            await self._disk.sync(segment.name)
        except OSError as error:
            raise storage_failed(f"syncing {segment.name}", error) from error
        state.synced_lsn = state.end_lsn

    async def _mark(self) -> None:
        state = self._state
        if state.proven_lsn < min(state.synced_lsn, self._data_end_lsn) and not state.is_closed:
            await self._write(_MARK, sync=False)

    async def _roll(self) -> None:
        await self._sync()
        await open_segment(self._disk, self._state)

    async def _write(self, entries: Sequence[LogEntry], *, sync: bool) -> None:
        state = self._state
        segment = state.segments[-1]
        name = segment.name
        encoded = encode_records(entries, state.end_lsn, state.synced_lsn, self._salt)
        try:
            if self._reserved < (name, segment.file_bytes + len(encoded)):
                await self._reserve(segment, segment.file_bytes + len(encoded))
            await self._disk.append(name, (encoded,), sync=sync)
        except OSError as error:
            if not is_disk_full(error):
                raise storage_failed(f"writing {name}", error) from error
            await self._take_back(segment, error)
            raise DiskFullError(f"no space left to write {name}") from error
        state.proven_lsn = max(state.proven_lsn, state.synced_lsn)
        segment.file_bytes += len(encoded)
        state.end_lsn += len(encoded)
        if sync:
            state.synced_lsn = state.end_lsn

    async def _reserve(self, segment: WalSegment, size: int) -> None:
        """Preallocate file space ahead of the writes, a step at a time.

        This helps because a sync is faster if the file's length has not changed.
        """
        # Do not preallocate beyond the segment's maximum size, because that would be wasted.
        size = max(size, min(size + limits.WAL_RESERVE_BYTES, self._segment_bytes))
        self._reserved = (segment.name, size)
        await self._disk.reserve(segment.name, size)

    async def _take_back(self, segment: WalSegment, cause: OSError) -> None:
        """Durably truncate a partly written batch, so that rejected entries cannot reappear."""
        try:
            self._reserved = (segment.name, segment.file_bytes)
            await self._disk.truncate(segment.name, segment.file_bytes)
            await self._disk.sync(segment.name)
        except OSError as error:
            raise storage_failed(f"truncating {segment.name} after {cause}", error) from error
        self._state.synced_lsn = self._state.end_lsn


@twin(ENTRY=ENTRY)
def _note_ends(entries: Sequence[LogEntry], promises: dict[int, int]) -> dict[int, tuple[int, int]]:
    """Add a batch's promises to `promises`; return each shard's log position after the batch."""
    last: dict[int, tuple[int, int]] = {}
    for shard, epoch, revision, _, kind in entries:
        if kind in (ENTRY, CUT):
            last[shard] = epoch, revision
        elif kind == EPOCH:
            promises[shard] = max(epoch, promises.get(shard, 0))
    return last


def _covers(snapshotted: Mapping[int, LogPosition], segment: WalSegment) -> bool:
    return all(snapshotted.get(shard, ORIGIN) >= last for shard, last in segment.last.items())
