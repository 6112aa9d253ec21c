"""Read as much as possible from a damaged WAL and snapshots, and find the affected shards.

Nothing is written. Unlike recovery, salvage continues past damage. It resumes at the next record if
the damaged one has a plausible length, and otherwise at the next segment.

An unreadable range is a **hole**, in which any shard may have lost entries. A shard has lost
nothing if its revisions continue without a gap after the hole, or if its snapshot covers the gap.
In a cluster, the epoch must also be the same on both sides of the hole, because records in the hole
may have overwritten earlier entries.

A shard that lost entries keeps only its log before the hole. The caller decides what to do with it.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import NamedTuple

from ssgovern.core.storage.envelope import check_identity
from ssgovern.core.storage.format import (
    COMMITTED,
    ENTRY,
    EPOCH,
    MARK,
    RECORD_HEADER_BYTES,
    SEGMENT_HEADER_BYTES,
    SegmentHeader,
    WalRecord,
    decode_segment_header,
    parse_records,
    plausible_shard,
    record_length,
    salt_of,
)
from ssgovern.core.storage.reader import SegmentFile, SegmentReader, segment_name
from ssgovern.core.storage.replay import ShardReplay
from ssgovern.core.storage.snapshot import LIST, SnapshotFile, listed_shards, snapshot_named
from ssgovern.errors import CorruptionError
from ssgovern.model import ORIGIN, SHARDS, LogPosition
from ssgovern.runtime import Disk

_SEGMENT = re.compile(r"wal-([0-9a-f]{16})\.log")


class Hole(NamedTuple):
    """Bytes of the log that cannot be read, or a segment that is missing."""

    segment: str
    offset: int
    what: str


class BadSnapshot(NamedTuple):
    name: str
    shard: int
    position: LogPosition
    what: str


@dataclass(slots=True)
class ShardSalvaged:
    """The salvaged data of one shard. `doubt` describes a possible loss, or is empty."""

    shard: int
    snapshot: SnapshotFile | None
    entries: list[WalRecord] = field(default_factory=list)
    """The contiguous entries after the snapshot."""
    doubt: str = ""

    @property
    def position(self) -> LogPosition:
        if self.entries:
            return self.entries[-1].position
        return ORIGIN if self.snapshot is None else self.snapshot.position


@dataclass(slots=True)
class Salvage:
    """The salvaged contents of a node's log and snapshots."""

    shards: list[ShardSalvaged]
    segments: list[str] = field(default_factory=list)
    holes: list[Hole] = field(default_factory=list)
    bad_snapshots: list[BadSnapshot] = field(default_factory=list)
    promises: dict[int, int] = field(default_factory=dict)
    sequence: int = 0
    """The sequence number of the last segment."""
    end_lsn: int = 0
    """An upper bound for all LSNs in the log."""

    @property
    def is_damaged(self) -> bool:
        return bool(self.holes or self.bad_snapshots or self.in_doubt())

    def in_doubt(self) -> list[ShardSalvaged]:
        """Return the shards that may have lost data."""
        return [shard for shard in self.shards if shard.doubt]

    @property
    def epoch_max(self) -> int:
        """The highest epoch found in any of the salvaged files."""
        return max([0, *self.promises.values(), *(s.position.epoch for s in self.shards)])


class _ShardSalvager:
    """Replays one shard's entries, continuing past the unreadable parts of the log."""

    __slots__ = ("_only_grows", "_replay", "_snapshot", "broken", "doubt")

    def __init__(self, shard: int, snapshot: LogPosition, *, only_grows: bool) -> None:
        self._only_grows = only_grows
        self._snapshot = snapshot
        self._replay = ShardReplay(shard, snapshot)
        self.doubt = ""
        self.broken = False

    def on_hole(self, hole: Hole) -> None:
        if not self.doubt:
            self.doubt = f"may have had entries in {hole.segment} at {hole.offset}: {hole.what}"

    def on_record(self, record: WalRecord) -> None:
        if self.broken:
            return
        if self.doubt:
            self._on_record_after_hole(record)
            return
        try:
            self._replay.on_record(record)
        except CorruptionError as error:
            self._break(error.message)

    def _on_record_after_hole(self, record: WalRecord) -> None:
        tail = self._replay.tail
        if record.kind != ENTRY:
            self._break(f"{self.doubt}; later records cannot be used")
            return
        follows = record.epoch == tail.epoch or (self._only_grows and record.epoch > tail.epoch)
        if record.revision == tail.revision + 1 and follows:
            self.doubt = ""
            self._replay.on_record(record)
        elif tail.revision < record.revision <= self._snapshot.revision + 1:
            # The snapshot covers the gap.
            self.doubt = ""
            self._replay = ShardReplay(self._replay.shard, self._snapshot)
            self._replay.on_record(record)
        else:
            self._break(
                f"entry {record.position!r} follows {tail!r}, the entries in between are lost"
            )

    def _break(self, why: str) -> None:
        self.broken = True
        self.doubt = why

    def entries(self) -> list[WalRecord]:
        try:
            return list(self._replay.entries())
        except CorruptionError as error:
            self._break(error.message)
            return []


def salvage(
    wal: Disk, snapshots: Disk, identity: bytes, *, clustered: bool, has_log: bool = False
) -> Salvage:
    """Read all undamaged data from a node's WAL and snapshots.

    Set `clustered` for a node of a cluster, where replication may have overwritten entries. A
    missing log counts as damage if `has_log` is set or there are snapshots. Like recovery, this
    function needs enough memory for all entries that are newer than the snapshots.

    Raises ConfigError for files of a newer release or another node.
    """
    found = Salvage([])
    good = _read_snapshots(snapshots, identity, found)
    salvagers = [
        _ShardSalvager(
            shard, good[shard].position if shard in good else ORIGIN, only_grows=not clustered
        )
        for shard in range(SHARDS)
    ]
    _read_log(wal, identity, found, salvagers)
    if (good or has_log) and not found.segments:
        _note_hole(found, salvagers, Hole("wal", 0, "there is no log any more"))
    lost = {bad.shard: bad for bad in found.bad_snapshots}
    for shard, salvager in enumerate(salvagers):
        # Call `entries()` first, because it sets `doubt` if a gap follows the snapshot.
        entries = salvager.entries()
        left = ShardSalvaged(shard, good.get(shard), entries, salvager.doubt)
        bad = lost.get(shard)
        if bad is not None and not left.doubt and left.position.revision < bad.position.revision:
            left.doubt = f"its snapshot {bad.name} is damaged, and the log does not cover it"
        found.shards.append(left)
    return found


def _read_snapshots(disk: Disk, identity: bytes, found: Salvage) -> dict[int, SnapshotFile]:
    good: dict[int, SnapshotFile] = {}
    listed: list[int] = []
    try:
        listed = listed_shards(disk, identity)
    except CorruptionError as error:
        # Only the list of snapshots is damaged, and it holds no shard data. Report it as a bad
        # snapshot of an empty log (position ORIGIN), so that no shard is suspected of having lost
        # entries.
        found.bad_snapshots.append(BadSnapshot(LIST, 0, ORIGIN, error.message))
    for name in disk.names():
        named = snapshot_named(name)
        if named is None or named[0] >= SHARDS:
            continue
        shard, position = named
        try:
            file = SnapshotFile(disk, identity, name)
            file.verify()
        except CorruptionError as error:
            found.bad_snapshots.append(BadSnapshot(name, shard, position, error.message))
        else:
            # File names sort by log position, so this keeps the newest valid snapshot.
            good[shard] = file
    seen = {*good, *(bad.shard for bad in found.bad_snapshots)}
    for shard in listed:
        if shard not in seen:
            what = f"the snapshot of shard {shard} is missing"
            found.bad_snapshots.append(BadSnapshot(LIST, shard, LogPosition(0, 1), what))
    return good


def _read_log(disk: Disk, identity: bytes, found: Salvage, salvagers: list[_ShardSalvager]) -> None:
    headers = _read_headers(disk, identity, found, salvagers)
    proven_lsn = 0
    expected = 0
    for number, (name, header) in enumerate(headers):
        if expected and header.sequence != expected:
            missing = segment_name(expected)
            _note_hole(found, salvagers, Hole(missing, 0, "the segment is missing or unreadable"))
        expected = header.sequence + 1
        following = headers[number + 1][1] if number + 1 < len(headers) else None
        ends = following is not None and following.sequence == expected
        end_lsn = following.base_lsn if following is not None and ends else None
        file = SegmentFile(name, header, disk.size(name), end_lsn)
        proven_lsn = max(proven_lsn, header.synced_lsn)
        proven_lsn = _read_segment(disk, file, found, salvagers, proven_lsn)
    if found.sequence >= expected > 0:
        unreadable = segment_name(found.sequence)
        _note_hole(found, salvagers, Hole(unreadable, 0, "the header is damaged"))


def _read_headers(
    disk: Disk, identity: bytes, found: Salvage, salvagers: list[_ShardSalvager]
) -> list[tuple[str, SegmentHeader]]:
    headers: list[tuple[str, SegmentHeader]] = []
    file_bytes = 0
    for name in disk.names():
        match = _SEGMENT.fullmatch(name)
        if match is None:
            continue
        found.segments.append(name)
        found.sequence = max(found.sequence, int(match[1], 16))
        file_bytes += disk.size(name)
        try:
            header = decode_segment_header(disk.read(name, 0, SEGMENT_HEADER_BYTES), name)
        except CorruptionError as error:
            if not headers:
                _note_hole(found, salvagers, Hole(name, 0, error.message))
            continue
        check_identity(header.identity, identity, name=name)
        headers.append((name, header))
        found.end_lsn = max(found.end_lsn, header.base_lsn, header.synced_lsn)
    # `end_lsn` must lie beyond every record, but the LSNs in a segment with an unreadable header
    # are unknown. Adding the sizes of all files makes it large enough in any case.
    found.end_lsn += file_bytes
    return headers


def _read_segment(
    disk: Disk, file: SegmentFile, found: Salvage, salvagers: list[_ShardSalvager], proven_lsn: int
) -> int:
    reader = SegmentReader(disk, file)
    while (piece := reader.next_piece()) is not None:
        proven_lsn = _deliver(piece.records, found, salvagers, proven_lsn)
    try:
        reader.check_end(proven_lsn)
    except CorruptionError as error:
        _note_hole(found, salvagers, Hole(file.name, error.offset, error.message))
        proven_lsn = _read_past_damage(disk, file, reader.lsn, found, salvagers, proven_lsn)
    return proven_lsn


def _read_past_damage(
    disk: Disk,
    file: SegmentFile,
    lsn: int,
    found: Salvage,
    salvagers: list[_ShardSalvager],
    proven_lsn: int,
) -> int:
    """Try to continue reading after a damaged record, using its length field to skip it.

    This works only if a valid record follows at that place.
    """
    base_lsn, salt = file.header.base_lsn, salt_of(file.header.identity)
    end_lsn = base_lsn + file.file_bytes - SEGMENT_HEADER_BYTES
    if file.end_lsn is not None:
        end_lsn = min(end_lsn, file.end_lsn)
    encoded = disk.read(file.name, lsn - base_lsn + SEGMENT_HEADER_BYTES, end_lsn - lsn)
    while encoded:
        head = encoded[:RECORD_HEADER_BYTES]
        if plausible_shard(head, lsn, SHARDS) is None:
            return proven_lsn
        step = record_length(head)
        lsn, encoded = lsn + step, encoded[step:]
        parsed = parse_records(encoded, lsn, salt)
        if not parsed.records:
            continue
        proven_lsn = _deliver(parsed.records, found, salvagers, proven_lsn)
        lsn, encoded = lsn + parsed.consumed, encoded[parsed.consumed :]
        rest_is_empty = not encoded.rstrip(b"\0")
        if rest_is_empty:
            return proven_lsn
        offset = lsn - base_lsn + SEGMENT_HEADER_BYTES
        _note_hole(found, salvagers, Hole(file.name, offset, "a record is damaged"))
    return proven_lsn


def _deliver(
    records: list[WalRecord], found: Salvage, salvagers: list[_ShardSalvager], proven_lsn: int
) -> int:
    for record in records:
        proven_lsn = max(proven_lsn, record.synced_lsn)
        if record.kind == MARK or record.shard >= SHARDS:
            continue
        epoch = max(found.promises.get(record.shard, 0), record.epoch)
        found.promises[record.shard] = epoch
        if record.kind not in (EPOCH, COMMITTED):
            salvagers[record.shard].on_record(record)
    return proven_lsn


def _note_hole(found: Salvage, salvagers: list[_ShardSalvager], hole: Hole) -> None:
    found.holes.append(hole)
    for salvager in salvagers:
        salvager.on_hole(hole)
