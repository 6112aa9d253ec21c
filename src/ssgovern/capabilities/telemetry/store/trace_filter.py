"""A Bloom filter of the trace ids in a file that is no longer written.

A statement costs milliseconds for each file, so a search by id asks only the files that may hold
the trace. DuckDB builds the filter in one scan. It lives in memory only.
"""

from __future__ import annotations

from ssgovern import limits
from ssgovern.capabilities.telemetry.store.database import Connection

_BITS_PER_ROW = 4
"""Bits per row in each of the two bitmaps.

This gives at most 5 % false positives, unless the bitmaps reach their maximum size.
"""
_POSITIVE = (1 << 63) - 1


class TraceFilter:
    """Two bitmaps, indexed by the trace id modulo two coprime numbers."""

    def __init__(self, reader: Connection, alias: str) -> None:
        ids = " union all ".join(
            f"select xor(trace_hi, trace_lo) & {_POSITIVE} as id from {alias}.{table}"
            for table in ("spans", "logs")
        )
        [(rows,)] = reader.execute(f"select count(*) from ({ids})").fetchall()
        bits = 8 * min(rows * _BITS_PER_ROW // 8 + 64, limits.TELEMETRY_FILTER_BYTES_MAX // 2)
        self._divisors = bits - 1, bits - 3
        columns = (f"bitstring_agg(id % {each}, 0, {bits - 1})::blob" for each in self._divisors)
        [bitmaps] = reader.execute(f"select {', '.join(columns)} from ({ids})").fetchall()
        self._bitmaps: list[bytes] = [each or bytes(bits // 8) for each in bitmaps]

    def may_hold(self, hi: int, lo: int) -> bool:
        """Whether the file may have spans or logs of a trace, given the two halves of its id."""
        bits = (((hi ^ lo) & _POSITIVE) % each for each in self._divisors)
        return all(
            bitmap[bit >> 3] & 0x80 >> (bit & 7)
            for bitmap, bit in zip(self._bitmaps, bits, strict=True)
        )
