"""Read-only inspection of a WAL, for troubleshooting.

Works on live, copied and damaged logs. It applies the same checks as recovery, but reports
corruption instead of raising.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum
from typing import NamedTuple

from ssgovern.core.storage.format import KIND_NAMES, SEGMENT_HEADER_BYTES, SegmentHeader, WalRecord
from ssgovern.core.storage.reader import SegmentFile, SegmentReader, find_segments
from ssgovern.errors import CorruptionError
from ssgovern.runtime import Disk


class LogEnding(Enum):
    """How the log ends."""

    CLEAN = "clean"
    TORN = "torn"
    """The log ends in invalid bytes that were never confirmed as synced. Recovery cuts them off."""
    CORRUPT = "corrupt"
    """Durable bytes are damaged. Recovery fails."""


class SegmentSeen(NamedTuple):
    name: str
    header: SegmentHeader
    file_bytes: int


class RecordSeen(NamedTuple):
    segment: str
    offset: int
    record: WalRecord

    @property
    def kind_name(self) -> str:
        return KIND_NAMES.get(self.record.kind, f"unknown({self.record.kind})")


class EndSeen(NamedTuple):
    """The last item of an inspection, which reports how the log ends.

    `offset` is where the readable part of `segment` ends.
    """

    ending: LogEnding
    segment: str
    offset: int
    message: str


def inspect_wal(disk: Disk) -> Iterator[SegmentSeen | RecordSeen | EndSeen]:
    """Yield all segments and records in order, then one `EndSeen`. Changes nothing.

    Stops at the first damage. Raises ConfigError if a newer release wrote the log.
    """
    try:
        files = find_segments(disk)
    except CorruptionError as error:
        yield EndSeen(LogEnding.CORRUPT, error.segment, error.offset, error.message)
        return
    end = EndSeen(LogEnding.CLEAN, "", 0, "there is no log")
    proven_lsn = 0
    for file in files:
        yield SegmentSeen(file.name, file.header, file.file_bytes)
        proven_lsn = max(proven_lsn, file.header.synced_lsn)
        reader = SegmentReader(disk, file)
        while (piece := reader.next_piece()) is not None:
            for record in piece.records:
                proven_lsn = max(proven_lsn, record.synced_lsn)
                offset = record.lsn - file.header.base_lsn + SEGMENT_HEADER_BYTES
                yield RecordSeen(file.name, offset, record)
        end = _classify_end(reader, file, proven_lsn)
        if end.ending is LogEnding.CORRUPT:
            break
    yield end


def _classify_end(reader: SegmentReader, file: SegmentFile, proven_lsn: int) -> EndSeen:
    try:
        reader.check_end(proven_lsn)
    except CorruptionError as error:
        return EndSeen(LogEnding.CORRUPT, file.name, error.offset, error.message)
    if torn_bytes := reader.written_leftover_bytes():
        message = f"{torn_bytes} bytes of an interrupted write"
        return EndSeen(LogEnding.TORN, file.name, reader.offset, message)
    return EndSeen(LogEnding.CLEAN, file.name, reader.offset, "ends with a whole record")
