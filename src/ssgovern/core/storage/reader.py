"""Read WAL segments in chunks and check how they end. Shared by recovery and inspection.

Invariants:
- Memory use is bounded by one chunk plus the largest record.
- A segment ends at the next segment's base LSN. Any bytes after that were copied to the next
  segment or never acknowledged.
- The search after a damaged record takes linear time and checksums a bounded number of bytes.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from ssgovern import limits
from ssgovern.core.storage.format import (
    RECORD_HEADER_BYTES,
    SEGMENT_HEADER_BYTES,
    SYNCED_LSN_OFFSET,
    SegmentHeader,
    WalRecord,
    decode_segment_header,
    parse_records,
    plausible_shard,
    record_length,
    salt_of,
)
from ssgovern.errors import CorruptionError
from ssgovern.model import SHARDS
from ssgovern.runtime import Disk

CHUNK_BYTES: Final = 256 << 10
_PREFIX: Final = "wal-"
_SUFFIX: Final = ".log"
_NAME: Final = re.compile(r"wal-([0-9a-f]{16})\.log")
_CHECKSUM_BYTES_MAX: Final = 256 << 20
_LSN_BYTES: Final = 8


def segment_name(sequence: int) -> str:
    return f"{_PREFIX}{sequence:016x}{_SUFFIX}"


def is_segment_leftover(name: str, suffix: str) -> bool:
    """Whether `name` is a temporary segment file ending in `suffix`."""
    return name.endswith(suffix) and _NAME.fullmatch(name.removesuffix(suffix)) is not None


class SegmentFile(NamedTuple):
    """A segment file on disk. `end_lsn` is the next segment's base LSN, or None for the last."""

    name: str
    header: SegmentHeader
    file_bytes: int
    end_lsn: int | None


class Piece(NamedTuple):
    """Records read in one step, and their exact bytes, which begin at `lsn`."""

    records: list[WalRecord]
    lsn: int
    encoded: bytes


def find_segments(disk: Disk) -> list[SegmentFile]:
    """Return all segments in order. Raises CorruptionError, ConfigError."""
    found: list[SegmentFile] = []
    for name in reversed(disk.names()):
        match = _NAME.fullmatch(name)
        if match is None:
            continue
        header = decode_segment_header(disk.read(name, 0, SEGMENT_HEADER_BYTES), name)
        following = found[-1].header if found else None
        if header.sequence != int(match[1], 16):
            raise CorruptionError(
                f"the header says segment {header.sequence}", segment=name, offset=0, shard=None
            )
        if following is not None and header.sequence + 1 != following.sequence:
            raise CorruptionError(
                f"the segment after this one is missing, the next is {following.sequence}",
                segment=name,
                offset=0,
                shard=None,
            )
        end_lsn = None if following is None else following.base_lsn
        found.append(SegmentFile(name, header, disk.size(name), end_lsn))
    found.reverse()
    return found


class SegmentReader:
    """Reads one segment up to its last valid record.

    After `next_piece()` returns None, `lsn` is the end of that record and `leftover_bytes` is the
    number of invalid bytes after it (0 for a clean end).
    """

    def __init__(self, disk: Disk, segment: SegmentFile, *, chunk_bytes: int = CHUNK_BYTES) -> None:
        base_lsn = segment.header.base_lsn
        self._disk = disk
        self._name = segment.name
        self._base_lsn = base_lsn
        self._salt = salt_of(segment.header.identity)
        self._chunk_bytes = chunk_bytes
        self._end_lsn = segment.end_lsn
        self._end_offset = segment.file_bytes
        if segment.end_lsn is not None:
            logical_end = segment.end_lsn - base_lsn + SEGMENT_HEADER_BYTES
            self._end_offset = min(segment.file_bytes, logical_end)
        self._read_offset = SEGMENT_HEADER_BYTES
        self._buffer = b""
        self._stopped = False
        self.lsn = base_lsn

    @property
    def offset(self) -> int:
        """The file offset of `lsn`."""
        return self.lsn - self._base_lsn + SEGMENT_HEADER_BYTES

    @property
    def leftover_bytes(self) -> int:
        return self._end_offset - self.offset

    def written_leftover_bytes(self) -> int:
        """Return `leftover_bytes` without trailing zeros, which are preallocated space."""
        for start in range(self._end_offset, self.offset, -self._chunk_bytes):
            first = max(start - self._chunk_bytes, self.offset)
            if written := _written_bytes(self._disk.read(self._name, first, start - first)):
                return first + written - self.offset
        return 0

    def next_piece(self) -> Piece | None:
        """Read the next chunk of the segment and return its records, or None at the end.

        If the chunk lies in the middle of a long record, the returned piece may be empty.
        """
        wanted = min(self._chunk_bytes, self._end_offset - self._read_offset)
        if self._stopped or wanted <= 0:
            return None
        chunk = self._disk.read(self._name, self._read_offset, wanted)
        self._read_offset += len(chunk)
        buffer = self._buffer + chunk
        lsn = self.lsn
        parsed = parse_records(buffer, lsn, self._salt)
        self._buffer = buffer[parsed.consumed :]
        self._stopped = parsed.damaged or not chunk
        self.lsn += parsed.consumed
        return Piece(parsed.records, lsn, buffer[: parsed.consumed])

    def check_end(self, proven_lsn: int) -> None:
        """Check the bytes after the last valid record, once all records have been read.

        `proven_lsn` is the LSN up to which the log is known to have been synced. Raises
        CorruptionError if durable bytes are damaged or missing. A clean end is accepted, and so is
        a write that a crash left incomplete.
        """
        if self._end_lsn is not None:
            if self.lsn != self._end_lsn:
                raise self._corruption("a record that was durable is damaged or missing")
        elif self.lsn < proven_lsn:
            raise self._corruption("a record that was durable is damaged or missing")
        elif self.written_leftover_bytes() and self._find_proof() is not None:
            raise self._corruption("a record is damaged that a later one proves durable")

    def _corruption(self, message: str) -> CorruptionError:
        header = self._disk.read(self._name, self.offset, RECORD_HEADER_BYTES)
        return CorruptionError(
            message,
            segment=self._name,
            offset=self.offset,
            shard=plausible_shard(header, self.lsn, SHARDS),
        )

    def _find_proof(self) -> WalRecord | None:
        """Search past the damage for a record that proves that the damaged bytes were durable.

        Each record stores the LSN up to which the log had been synced when the record was written.
        A record is a proof if that LSN lies between the damage and the record itself. A regular
        expression quickly finds bytes that could encode an LSN in that range.

        Crafted bodies could cause many false matches, so the search checksums only a limited number
        of bytes. If it reaches that limit, it raises CorruptionError, because it is then unknown
        whether the damaged bytes were durable.
        """
        first, end = self.offset + 1, self._end_offset
        damage_lsn = self.lsn
        may_be_proof = _above(damage_lsn, upto=self._base_lsn + end)
        checksum_bytes_left = _CHECKSUM_BYTES_MAX
        for start in range(first, end, self._chunk_bytes):
            seen = self._disk.read(self._name, start, self._chunk_bytes + _LSN_BYTES - 1)
            # Cut off the preallocated zeros at the end of the segment. A low LSN starts with zero
            # bytes, so the pattern would match at every position among those zeros. Keep a few of
            # them, because they may be the last bytes of a real LSN.
            seen = seen[: _written_bytes(seen) + _LSN_BYTES - 1]
            for match in may_be_proof.finditer(seen):
                at = match.start()
                offset = start + at - SYNCED_LSN_OFFSET
                synced_lsn = int.from_bytes(seen[at : at + _LSN_BYTES], "big")
                if not damage_lsn < synced_lsn <= self._lsn_at(offset) or offset < first:
                    continue
                encoded = self._candidate(offset, end)
                checksum_bytes_left -= len(encoded)
                if checksum_bytes_left < 0:
                    raise self._corruption("too damaged to determine whether it was durable")
                records = parse_records(encoded, self._lsn_at(offset), self._salt).records
                if records:
                    return records[0]
        return None

    def _lsn_at(self, offset: int) -> int:
        return offset - SEGMENT_HEADER_BYTES + self._base_lsn

    def _candidate(self, offset: int, end: int) -> bytes:
        header = self._disk.read(self._name, offset, RECORD_HEADER_BYTES)
        if len(header) < RECORD_HEADER_BYTES:
            return b""
        length = record_length(header)
        if length > limits.WAL_RECORD_BYTES_MAX + RECORD_HEADER_BYTES or offset + length > end:
            return b""
        return self._disk.read(self._name, offset, length)


def _written_bytes(chunk: bytes) -> int:
    """Return the length without trailing zeros."""
    # Most chunks are all zeros, and comparing is far faster than stripping.
    return 0 if chunk == bytes(len(chunk)) else len(chunk.rstrip(b"\0"))


def _above(lsn: int, *, upto: int) -> re.Pattern[bytes]:
    """Return a pattern that matches every encoded LSN above `lsn`, up to and including `upto`.

    The pattern may also match some LSNs outside that range.
    """
    low = (lsn + 1).to_bytes(_LSN_BYTES, "big")
    high = upto.to_bytes(_LSN_BYTES, "big")
    same = 0
    while same < _LSN_BYTES - 1 and low[same] == high[same]:
        same += 1
    prefix = re.escape(low[:same])
    first, last = re.escape(low[same : same + 1]), re.escape(high[same : same + 1])
    # Use a lookahead, so that overlapping matches are found too.
    return re.compile(b"(?=" + prefix + b"[" + first + b"-" + last + b"])", re.DOTALL)
