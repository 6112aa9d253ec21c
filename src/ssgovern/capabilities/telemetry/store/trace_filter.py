"""A Bloom filter of the trace ids in a file that is no longer written.

A statement costs milliseconds for each file, so a search by id asks only the files that may hold
the trace. DuckDB builds the filter in one scan. A saved filter is only a cache: one that is
missing, damaged or made from another number of rows is built again.
"""

from __future__ import annotations

import struct
import zlib
from pathlib import Path

from ssgovern import limits
from ssgovern.capabilities.telemetry.store.database import Connection

_BITS_PER_ROW = 4
"""Bits per row in each of the two bitmaps.

This gives at most 5 % false positives, unless the bitmaps reach their maximum size.
"""
_POSITIVE = (1 << 63) - 1
_HEAD = struct.Struct(">8sQI")
"""The format's name, the number of rows and the CRC-32 of the bitmaps, which follow."""
_FORMAT = b"ssgtrac1"


class TraceFilter:
    """Two bitmaps of one size, indexed by the trace id modulo two coprime numbers."""

    def __init__(self, rows: int, bitmaps: bytes) -> None:
        self._rows = rows
        self._bitmaps = bitmaps

    @classmethod
    def build(cls, reader: Connection, alias: str, rows: int) -> TraceFilter:
        """Scan an attached file that has this many spans and logs."""
        ids = " union all ".join(
            f"select xor(trace_hi, trace_lo) & {_POSITIVE} as id from {alias}.{table}"
            for table in ("spans", "logs")
        )
        bits = _bits_for(rows)
        columns = (f"bitstring_agg(id % {each}, 0, {bits - 1})::blob" for each in _divisors(bits))
        [bitmaps] = reader.execute(f"select {', '.join(columns)} from ({ids})").fetchall()
        return cls(rows, b"".join(each or bytes(bits // 8) for each in bitmaps))

    @classmethod
    def load(cls, path: Path, rows: int) -> TraceFilter | None:
        """Return the saved filter of a file with this many rows, or None if it is unusable."""
        try:
            with path.open("rb") as file:
                head, bitmaps = file.read(_HEAD.size), file.read(2 * _bits_for(rows) // 8)
        except OSError:
            return None
        found = cls(rows, bitmaps)
        return found if head == found._head() else None

    def save(self, path: Path) -> None:
        """Write the filter without a sync, because `load` detects damage. Raises OSError."""
        path.write_bytes(self._head() + self._bitmaps)

    def _head(self) -> bytes:
        return _HEAD.pack(_FORMAT, self._rows, zlib.crc32(self._bitmaps))

    def may_hold(self, hi: int, lo: int) -> bool:
        """Whether the file may have spans or logs of a trace, given the two halves of its id."""
        id_, bits = (hi ^ lo) & _POSITIVE, 8 * len(self._bitmaps) // 2
        first, second = _divisors(bits)
        wanted = id_ % first, bits + id_ % second
        return all(self._bitmaps[bit >> 3] & 0x80 >> (bit & 7) for bit in wanted)


def _bits_for(rows: int) -> int:
    return 8 * min(rows * _BITS_PER_ROW // 8 + 64, limits.TELEMETRY_FILTER_BYTES_MAX // 2)


def _divisors(bits: int) -> tuple[int, int]:
    return bits - 1, bits - 3
