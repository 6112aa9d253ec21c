"""Bloom filters of the trace ids in a file that is no longer written.

The filters avoid DuckDB queries, which are expensive: a query takes milliseconds for each file, and
reads a block of 256 KiB for each row group that it scans. So a search by id first tests whether a
file may hold the trace at all, and then which *stretches* (ranges of consecutive rows) may hold it.

DuckDB builds the filters in one scan. Saved filters are only a cache: they are built again if they
are missing, damaged or made from another number of rows.
"""

from __future__ import annotations

import re
import struct
import zlib
from pathlib import Path

from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.store.database import Connection

_BITS_PER_ROW = 4
"""Bits per row in each bitmap.

A pair of bitmaps gives at most 5 % false positives, unless the bitmaps reach their maximum size.
"""
_BITMAPS = 4
_STRETCH_ROWS = 8_192
_RANGES_MAX = 16
_POSITIVE = (1 << 63) - 1
_HEAD = struct.Struct(">8sQI")
"""The header of a saved filter: format name, number of rows, and CRC-32 of the bitmaps."""
_FORMAT = b"ssgtrac2"


class TraceFilter:
    """Tells whether a file may hold a trace, and in which stretches of its rows.

    The filter consists of two Bloom filters, each made of two bitmaps. A trace id selects one
    position in each bitmap: the id modulo that bitmap's number of positions. The two bitmaps of a
    Bloom filter have coprime numbers of positions.

    The first Bloom filter has one bit at each position, and tells whether the file may hold the
    trace. The second has one bit for each stretch at each position, and tells which stretches may
    hold the trace.
    """

    def __init__(self, rows: int, bitmaps: bytes) -> None:
        self._rows = rows
        self._bitmaps = bitmaps
        self._layout = _layout_for(rows)

    @classmethod
    def build(cls, reader: Connection, alias: str, rows: int) -> TraceFilter:
        """Build the filter by scanning the database file that is attached as `alias`.

        `rows` is the number of spans and logs in that file.
        """
        ids = " union all ".join(
            f"select xor(trace_hi, trace_lo) & {_POSITIVE} as id, rowid as row from {alias}.{table}"
            for table in ("spans", "logs")
        )
        bits = _bits_for(rows)
        columns = (
            f"bitstring_agg(id % {positions} * {width}"
            f" + least(row // {_STRETCH_ROWS}, {width - 1}), 0, {bits - 1})::blob"
            for positions, width in _layout_for(rows)
        )
        [bitmaps] = reader.execute(f"select {', '.join(columns)} from ({ids})").fetchall()
        return cls(rows, b"".join(bitmap or bytes(bits // 8) for bitmap in bitmaps))

    @classmethod
    def load(cls, path: Path, rows: int) -> TraceFilter | None:
        """Load a saved filter; None if it is missing, damaged or not made for `rows` rows."""
        try:
            with path.open("rb") as file:
                head, bitmaps = file.read(_HEAD.size), file.read(_BITMAPS * _bits_for(rows) // 8)
        except OSError:
            return None
        found = cls(rows, bitmaps)
        return found if head == found._head() else None

    def save(self, path: Path) -> None:
        """Write the filter without a sync, because `load` detects damage. Raises OSError."""
        path.write_bytes(self._head() + self._bitmaps)

    def _head(self) -> bytes:
        return _HEAD.pack(_FORMAT, self._rows, zlib.crc32(self._bitmaps))

    def ranges_of(self, hi: int, lo: int) -> list[range]:
        """Return the ranges of `rowid` that may hold a trace, given the two halves of its id.

        The ranges do not overlap, and apply to both spans and logs.
        """
        id_ = (hi ^ lo) & _POSITIVE
        if not (self._bits(0, id_) and self._bits(1, id_)):
            return []
        marks = f"{self._bits(2, id_) & self._bits(3, id_):0{self._layout[-1][1]}b}"
        ranges = [
            range(
                match.start() * _STRETCH_ROWS,
                # The last stretch has all remaining rows.
                match.end() * _STRETCH_ROWS if match.end() < len(marks) else _POSITIVE,
            )
            for match in re.finditer("1+", marks)
        ]
        return ranges if len(ranges) <= _RANGES_MAX else [range(ranges[0].start, ranges[-1].stop)]

    def _bits(self, bitmap: int, id_: int) -> int:
        """Return the bits that one bitmap holds for a trace id, as an integer.

        Bitmaps 0 and 1 yield a single bit. Bitmaps 2 and 3 yield one bit for each stretch of rows,
        and the highest of these bits stands for the first stretch.
        """
        positions, width = self._layout[bitmap]
        first = bitmap * 8 * len(self._bitmaps) // _BITMAPS + id_ % positions * width
        end = first + width
        found = int.from_bytes(self._bitmaps[first // 8 : (end + 7) // 8])
        return found >> (-end % 8) & ((1 << width) - 1)


def _bits_for(rows: int) -> int:
    """Return the size of one bitmap."""
    return 8 * min(rows * _BITS_PER_ROW // 8 + 64, limits.TELEMETRY_FILTER_BYTES_MAX // _BITMAPS)


def _layout_for(rows: int) -> list[tuple[int, int]]:
    """Return the shape of each bitmap: its number of positions, and the bits per position."""
    bits = _bits_for(rows)
    stretches = min(rows // _STRETCH_ROWS + 1, bits // 64)
    return [(bits // width - less, width) for width in (1, stretches) for less in (1, 2)]
