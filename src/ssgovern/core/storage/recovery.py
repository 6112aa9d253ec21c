"""Crash recovery of the WAL: replay its records and prepare it for appending.

Handles both process crashes and power cuts. Records are opaque and are passed to a callback in
order. Correctness depends on the order of these steps:

1. Sync the directory before reading or removing anything (`files.pin_names`).
2. Replay all segments but the last. Each was synced before its successor was created, so any damage
   in them is data loss.
3. Replay the last segment. Damage below the highest synced LSN of any record, including records
   after the damage, is data loss. Other damage is a torn tail that was never acknowledged as
   durable, and is truncated.
4. Copy the records not proven durable (or all of a small segment) to a new, synced file and
   continue there. The old file cannot be trusted: after a failed sync, the page cache shows bytes
   that are not on disk, and a later sync succeeds without writing them. One rename completes this
   step, so an earlier crash repeats recovery from the same bytes.
5. If there is no space for that file, rewrite those records in place and sync them. The next batch
   that fits starts a new segment (`LogState.is_closed`).

Data loss raises `CorruptionError` and leaves every segment unchanged.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import ClassVar, NamedTuple

from ssgovern.core.storage.envelope import check_identity
from ssgovern.core.storage.files import (
    TEMPORARY_SUFFIX,
    create_durably,
    is_disk_full,
    pin_names,
    remove_if_there,
    storage_failed,
)
from ssgovern.core.storage.format import (
    COMMITTED,
    CUT,
    ENTRY,
    EPOCH,
    MARK,
    SEGMENT_HEADER_BYTES,
    SegmentHeader,
    WalRecord,
    encode_records,
    encode_segment_header,
    epoch_promise,
    parse_records,
    salt_of,
)
from ssgovern.core.storage.reader import (
    CHUNK_BYTES,
    Piece,
    SegmentFile,
    SegmentReader,
    find_segments,
    is_segment_leftover,
    segment_name,
)
from ssgovern.errors import CorruptionError, DiskFullError
from ssgovern.model import ORIGIN, LogPosition
from ssgovern.runtime import Disk


class RecoveryProgress(NamedTuple):
    segment: str
    bytes_done: int
    bytes_total: int
    records: int


@dataclass(slots=True)
class WalSegment:
    """A WAL segment that has not been released.

    `last` tells when the segment can be released. For each shard with entries or cut records
    (truncations) in this segment, it holds the position at which the shard's log ended after those
    records were written.

    The shard no longer needs the segment once it has a snapshot of the same log at or after that
    position. The segment may also hold entries of the shard beyond that position, but those entries
    have been truncated or replaced.
    """

    sequence: int
    base_lsn: int
    file_bytes: int
    last: dict[int, LogPosition] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return segment_name(self.sequence)

    def on_recovered(self, kind: int, shard: int, position: LogPosition) -> None:
        """Update `last` after recovery has read an entry, or a cut record (a truncation of the
        log).

        Only a cut moves `last` backwards. An entry at a lower position leaves `last` unchanged,
        because the entry may be a copy made by `Wal.write_again`. If a crash interrupted the
        copying, the original entries after that position are still valid.
        """
        if kind == CUT or position > self.last.get(shard, ORIGIN):
            self.last[shard] = position


@dataclass(slots=True)
class LogState:
    """The state of the whole WAL. `promises` maps each shard to the highest epoch promised."""

    identity: bytes
    segments: list[WalSegment] = field(default_factory=list)
    promises: dict[int, int] = field(default_factory=dict)
    end_lsn: int = 0
    synced_lsn: int = 0
    proven_lsn: int = 0
    """The LSN (offset in the WAL) up to which recovery can prove that the log is durable. Records
    state how far the log had been synced when they were written, and this is the highest such
    value.
    """
    is_closed: bool = False
    """Whether the last segment was left by an earlier process.

    If so, that segment is durable, and the next append must start a new segment.
    """


OnRecord = Callable[[WalRecord], None]
OnProgress = Callable[[RecoveryProgress], Awaitable[None]]


async def open_segment(
    disk: Disk, state: LogState, *, tail: Sequence[bytes] = (), replace_last: bool = False
) -> None:
    """Durably create the next segment, or replace the last one, and add it to `state`.

    The segment starts with `tail`, the encoded last records of the log. Each item of `tail` must
    hold whole records. After them come the shards' current epoch promises, except those that `tail`
    already holds. Repeating the promises lets them survive the removal of older segments.

    Raises DiskFullError (nothing changed), StorageFailedError.
    """
    salt = salt_of(state.identity)
    previous = state.segments[-1].sequence if state.segments else 0
    sequence = previous if replace_last else previous + 1
    base_lsn = lsn = state.end_lsn - sum(map(len, tail))
    segment = WalSegment(sequence, base_lsn, 0)
    promises = dict(state.promises)
    for encoded in tail:
        for record in parse_records(encoded, lsn, salt).records:
            if record.kind in (ENTRY, CUT):
                segment.on_recovered(record.kind, record.shard, record.position)
            elif record.kind == EPOCH and promises.get(record.shard) == record.epoch:
                del promises[record.shard]
        lsn += len(encoded)
    entries = [epoch_promise(shard, epoch) for shard, epoch in sorted(promises.items())]
    carried = encode_records(entries, lsn, base_lsn, salt)
    end_lsn = lsn + len(carried)
    header = encode_segment_header(SegmentHeader(state.identity, sequence, base_lsn, end_lsn))
    segment.file_bytes = await create_durably(disk, segment.name, (header, *tail, carried))
    if replace_last:
        del state.segments[-1]
    state.segments.append(segment)
    state.end_lsn = state.synced_lsn = state.proven_lsn = end_lsn
    state.is_closed = False


class WalRecovery:
    """Replays the log on `disk` and prepares it for appending.

    The records passed to `on_record` are durable only once `run` returns.
    """

    chunk_bytes: ClassVar[int] = CHUNK_BYTES
    rewrite_bytes_max: ClassVar[int] = 1 << 20

    def __init__(
        self, disk: Disk, identity: bytes, on_record: OnRecord, on_progress: OnProgress | None
    ) -> None:
        self._disk = disk
        self._state = LogState(identity)
        self._on_record = on_record
        self._on_progress = on_progress
        self._bytes_done = 0
        self._bytes_total = 0
        self._records = 0
        self._kept: deque[bytes] = deque()
        self._kept_bytes = 0

    async def run(self) -> LogState:
        await pin_names(self._disk)
        await _remove_leftovers(self._disk)
        files = find_segments(self._disk)
        for file in files:
            check_identity(file.header.identity, self._state.identity, name=file.name)
        self._bytes_total = sum(file.file_bytes for file in files)
        for file in files:
            await self._replay(file)
        await self._settle_end()
        return self._state

    async def _settle_end(self) -> None:
        """Continue the log in a file that this recovery has written and synced.

        The old file is not reused even if all its records are durable. It may have been truncated
        without a sync, and a power cut could undo that truncation and bring old bytes back.
        """
        if not self._state.segments:
            await open_segment(self._disk, self._state)
            return
        try:
            await self._settle_in_new_file()
        except DiskFullError:
            await self._settle_in_place()

    async def _settle_in_new_file(self) -> None:
        state, kept = self._state, self._kept
        kept_from = state.end_lsn - self._kept_bytes
        if kept_from == state.segments[-1].base_lsn:
            # The whole last segment is small enough to be copied, so replace it with the copy.
            # Otherwise frequent restarts would pile up small segments.
            await open_segment(self._disk, state, tail=kept, replace_last=True)
            return
        while kept and kept_from + len(kept[0]) <= state.proven_lsn:
            kept_from += len(kept.popleft())
        if kept and kept_from < state.proven_lsn:
            kept[0] = kept[0][state.proven_lsn - kept_from :]
        await open_segment(self._disk, state, tail=kept)

    async def _settle_in_place(self) -> None:
        """Make the last segment durable in place and close it.

        Its preallocated space is freed to make room for the next segment. A power cut may undo
        that, which is harmless because bytes past the end of a closed segment are ignored.

        Raises StorageFailedError, or DiskFullError on a copy-on-write file system.
        """
        state, last = self._state, self._state.segments[-1]
        file_bytes = SEGMENT_HEADER_BYTES + state.end_lsn - last.base_lsn
        offset = file_bytes - sum(map(len, self._kept))
        try:
            await self._disk.rewrite(last.name, offset, tuple(self._kept))
            await self._disk.truncate(last.name, file_bytes)
            await self._disk.sync(last.name)
        except OSError as error:
            if is_disk_full(error):
                raise DiskFullError(f"no space left to write {last.name} again") from error
            raise storage_failed(f"writing {last.name} again", error) from error
        last.file_bytes = file_bytes
        state.synced_lsn = state.end_lsn
        state.is_closed = True

    async def _replay(self, file: SegmentFile) -> None:
        state = self._state
        segment = WalSegment(file.header.sequence, file.header.base_lsn, file.file_bytes)
        state.segments.append(segment)
        state.proven_lsn = max(state.proven_lsn, file.header.synced_lsn)
        reader = SegmentReader(self._disk, file, chunk_bytes=self.chunk_bytes)
        while (piece := reader.next_piece()) is not None:
            self._deliver(piece, segment)
            if file.end_lsn is None:
                self._keep(piece)
            await self._report(segment.name, self._bytes_done + reader.offset)
        self._bytes_done += file.file_bytes
        self._check_end(reader)
        state.end_lsn = reader.lsn

    def _keep(self, piece: Piece) -> None:
        """Buffer the bytes that `_settle_end` will copy to a new segment.

        These are the records not proven durable, or all records if the segment is small.

        They are buffered because reading them again might return different, unchecked bytes. After
        a failed sync, the page cache holds bytes that are not on disk, and the kernel can evict
        them at any time.
        """
        kept = self._kept
        kept.append(piece.encoded)
        self._kept_bytes += len(piece.encoded)
        end_lsn = piece.lsn + len(piece.encoded)
        while (
            self._kept_bytes > self.rewrite_bytes_max
            and end_lsn - self._kept_bytes + len(kept[0]) <= self._state.proven_lsn
        ):
            self._kept_bytes -= len(kept.popleft())

    def _check_end(self, reader: SegmentReader) -> None:
        reader.check_end(self._state.proven_lsn)

    def _deliver(self, piece: Piece, segment: WalSegment) -> None:
        promises, deliver = self._state.promises, self._on_record
        proven_lsn = self._state.proven_lsn
        for record in piece.records:
            _, synced_lsn, kind, shard, epoch, revision, _ = record
            if synced_lsn > proven_lsn:
                proven_lsn = synced_lsn
            if kind in (ENTRY, CUT):
                segment.on_recovered(kind, shard, LogPosition(epoch, revision))
            elif kind == EPOCH:
                promises[shard] = max(epoch, promises.get(shard, 0))
            elif kind == MARK:
                continue
            elif kind != COMMITTED:
                raise CorruptionError(
                    f"a record of unknown kind {kind}",
                    segment=segment.name,
                    offset=record.lsn - segment.base_lsn + SEGMENT_HEADER_BYTES,
                    shard=shard,
                )
            deliver(record)
        self._state.proven_lsn = proven_lsn
        self._records += len(piece.records)

    async def _report(self, segment: str, bytes_done: int) -> None:
        if self._on_progress is not None:
            progress = RecoveryProgress(segment, bytes_done, self._bytes_total, self._records)
            await self._on_progress(progress)


async def _remove_leftovers(disk: Disk) -> None:
    try:
        for name in disk.names():
            if is_segment_leftover(name, TEMPORARY_SUFFIX):
                await remove_if_there(disk, name)
    except OSError as error:
        raise storage_failed("removing leftovers", error) from error
