"""The byte format of a WAL segment: a header followed by records. Pure; bodies are opaque.

A log sequence number (LSN) is a byte offset into the stream of all records. Segment headers are not
counted, so a record keeps its LSN and its exact bytes when copied to another segment. All integers
are big-endian.

    segment header   envelope of: 16s node identity | u64 sequence | u64 base LSN | u64 synced LSN
    record           u32 crc of the rest | u32 body length | u64 synced LSN | u8 kind
                     u16 shard | u32 epoch | u64 revision | body

Invariants:
- A record's CRC is seeded with a per-node salt plus the record's LSN, so a record is invalid if it
  comes from another node or offset, or lies in another record's body.
- `synced LSN` is how much of the log was durable when the record was written. Recovery uses it to
  distinguish lost data from a torn tail.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable
from typing import Final, NamedTuple

from ssgovern import limits
from ssgovern.compiled import twin
from ssgovern.core.storage.envelope import (
    CRC_MASK,
    IDENTITY_BYTES,
    decode_envelope,
    encode_envelope,
    envelope_bytes,
)
from ssgovern.errors import LimitExceededError
from ssgovern.model import LogPosition

FORMAT_VERSION: Final = 1

ENTRY: Final = 1
"""An entry of a shard's log."""
EPOCH: Final = 2
"""A promise to reject older epochs of the shard. No body."""
MARK: Final = 3
"""Carries only a synced LSN, to prove that earlier records were durable. Has no shard."""
CUT: Final = 4
"""Truncates or restarts the shard's log at this position: see `cut_record`. No body."""
COMMITTED: Final = 5
"""The shard's log is committed up to this position. No body."""
KIND_NAMES: Final = {
    ENTRY: "entry",
    EPOCH: "epoch",
    MARK: "mark",
    CUT: "cut",
    COMMITTED: "committed",
}

_MAGIC: Final = b"SSGOVWAL"
_HEADER: Final = struct.Struct(">16sQQQ")
_CRC: Final = struct.Struct(">I")
_RECORD: Final = struct.Struct(">IIQBHIQ")
_RECORD_AFTER_CRC: Final = struct.Struct(">IQBHIQ")

SEGMENT_HEADER_BYTES: Final = envelope_bytes(_HEADER)
RECORD_HEADER_BYTES: Final = _RECORD.size


class LogEntry(NamedTuple):
    """A record to append. `kind` defaults to an entry of a shard's log."""

    shard: int
    epoch: int
    revision: int
    body: bytes
    kind: int = ENTRY


class WalRecord(NamedTuple):
    """A record read back from the WAL."""

    lsn: int
    synced_lsn: int
    kind: int
    shard: int
    epoch: int
    revision: int
    body: bytes

    @property
    def position(self) -> LogPosition:
        return LogPosition(self.epoch, self.revision)

    @property
    def end_lsn(self) -> int:
        return self.lsn + RECORD_HEADER_BYTES + len(self.body)


class SegmentHeader(NamedTuple):
    """The decoded header of a WAL segment.

    `synced_lsn` is the end of the records that were synced before the segment was renamed into
    place.
    """

    identity: bytes
    sequence: int
    base_lsn: int
    synced_lsn: int


class Parsed(NamedTuple):
    """The records decoded from a buffer, and the number of bytes that they took up.

    `damaged` is true if the bytes after `consumed` are invalid rather than merely incomplete.
    """

    records: list[WalRecord]
    consumed: int
    damaged: bool


def epoch_promise(shard: int, epoch: int, revision: int = 0) -> LogEntry:
    """Return a record that promises to reject epochs of `shard` below `epoch`."""
    return LogEntry(shard, epoch, revision, b"", EPOCH)


def cut_record(shard: int, epoch: int, keep: int) -> LogEntry:
    """Return a record that makes the log of `shard` end at position `(epoch, keep)`.

    If the log contains that position, later entries are discarded. Otherwise the whole log is
    replaced by a snapshot at that position, which must already be durable. A cut at position (0, 0)
    empties the shard.
    """
    return LogEntry(shard, epoch, keep, b"", CUT)


def committed_record(shard: int, position: LogPosition) -> LogEntry:
    """Return a record of the commit position of `shard`."""
    return LogEntry(shard, *position, b"", COMMITTED)


def salt_of(identity: bytes) -> int:
    """Return a node's CRC salt."""
    assert len(identity) == IDENTITY_BYTES, f"an identity has {IDENTITY_BYTES} bytes"
    return zlib.crc32(identity)


def encode_segment_header(header: SegmentHeader) -> bytes:
    return encode_envelope(_MAGIC, FORMAT_VERSION, _HEADER.pack(*header))


def decode_segment_header(encoded: bytes, name: str) -> SegmentHeader:
    """Decode the header of the segment file `name`. Raises CorruptionError or ConfigError."""
    fields = decode_envelope(encoded, _MAGIC, FORMAT_VERSION, _HEADER.size, name=name, shard=None)
    return SegmentHeader(*_HEADER.unpack(fields))


@twin()
def encode_records(entries: Iterable[LogEntry], lsn: int, synced_lsn: int, salt: int) -> bytes:
    """Encode `entries` as the bytes of the log from `lsn` on.

    Raises LimitExceededError for a body above `limits.WAL_RECORD_BYTES_MAX`.
    """
    # This is a node's hottest loop, at 0.6 us per 200-byte record. It collects the parts in a list
    # and joins them at the end. In measurements, that was faster than concatenation, `pack_into` or
    # a bytearray.
    parts: list[bytes] = []
    add = parts.append
    pack, pack_crc, crc32 = _RECORD_AFTER_CRC.pack, _CRC.pack, zlib.crc32
    body_bytes_max = limits.WAL_RECORD_BYTES_MAX
    seed = salt + lsn
    for shard, epoch, revision, body, kind in entries:
        length = len(body)
        if length > body_bytes_max:
            raise LimitExceededError(
                f"an entry of {length} bytes exceeds the log's limit of {body_bytes_max}",
                limit="WAL_RECORD_BYTES_MAX",
            )
        header = pack(length, synced_lsn, kind, shard, epoch, revision)
        add(pack_crc(crc32(body, crc32(header, seed & CRC_MASK))))
        add(header)
        add(body)
        seed += RECORD_HEADER_BYTES + length
    return b"".join(parts)


def parse_records(buffer: bytes, lsn: int, salt: int) -> Parsed:
    """Decode records from the start of `buffer`, whose first byte is at `lsn`. Never raises."""
    records: list[WalRecord] = []
    add = records.append
    make, unpack, crc32 = WalRecord._make, _RECORD.unpack_from, zlib.crc32
    body_bytes_max = limits.WAL_RECORD_BYTES_MAX
    view = memoryview(buffer)
    seed = salt + lsn
    position, size = 0, len(buffer)
    last_header = size - RECORD_HEADER_BYTES
    while position <= last_header:
        crc, length, synced_lsn, kind, shard, epoch, revision = unpack(buffer, position)
        body = position + RECORD_HEADER_BYTES
        end = body + length
        if end > size:
            return Parsed(records, position, length > body_bytes_max)
        if crc32(view[position + 4 : end], (seed + position) & CRC_MASK) != crc:
            return Parsed(records, position, damaged=True)
        add(make((lsn + position, synced_lsn, kind, shard, epoch, revision, buffer[body:end])))
        position = end
    return Parsed(records, position, damaged=False)


def record_length(header: bytes) -> int:
    """Return the length in bytes that a record's header claims for the whole record."""
    return RECORD_HEADER_BYTES + int(_RECORD.unpack_from(header)[1])


def plausible_shard(header: bytes, lsn: int, shards: int) -> int | None:
    """Return the shard named in a damaged record, or None if its header is implausible."""
    if len(header) < RECORD_HEADER_BYTES:
        return None
    _, length, synced_lsn, kind, shard, _, _ = _RECORD.unpack_from(header)
    sane = (
        length <= limits.WAL_RECORD_BYTES_MAX
        and synced_lsn <= lsn
        and kind in (ENTRY, EPOCH, CUT, COMMITTED)
        and shard < shards
    )
    return int(shard) if sane else None


SYNCED_LSN_OFFSET: Final = 8
"""Offset of the synced LSN within a record, used to search for records after damage."""
