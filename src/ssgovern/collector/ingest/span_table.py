"""Holds the spans of one request, in groups, until they are stored.

The spans' numeric fields are packed into bytes, so that storing the spans does not have to create a
Python object for each number.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from operator import mul
from typing import Any

SpanRow = tuple[int, int, int, int, int, int, str, int, int, bool, str, str, str, bytes]
"""One span, as a plain tuple, because a named tuple costs more.

The fields are start_us, trace_hi, trace_lo, span, parent, emitter, name, kind, duration_us, failed,
peer, route, lane, and the encoded OTLP `Span`.
"""
SpanRun = tuple[int, int, bool, str, str, str, bytes | bytearray, list[str], list[bytes]]
"""A group of spans, as a tuple of nine values.

The first six values are the same for all of the spans: emitter, kind, failed, peer, route and lane.
The remaining three values are sequences with one element for each span: the numbers packed with
`SPAN_NUMBERS`, the names, and the encoded spans.
"""

START, TRACE_HI, TRACE_LO, SPAN, PARENT, DURATION = range(_NUMBERS := 6)
SPAN_NUMBERS = struct.Struct(f"{_NUMBERS}q")
_pack_index = struct.Struct("q").pack


def column_of(numbers: bytes | bytearray, position: int) -> memoryview:
    """Return one field, such as `PARENT`, of all spans, as a view into their packed numbers."""
    return memoryview(numbers).cast("q")[position::_NUMBERS]


@dataclass(frozen=True, slots=True)
class IndexedColumn:
    """A column stored as a list of values, plus each row's index into that list."""

    values: Sequence[Any]
    indexes: memoryview

    def __len__(self) -> int:
        return len(self.indexes)

    def __iter__(self) -> Iterator[Any]:
        return map(self.values.__getitem__, self.indexes)


Column = Sequence[Any] | IndexedColumn


class SpanTable:
    """Spans in no particular order. Iterating yields rows."""

    __slots__ = ("_count", "runs")

    def __init__(self) -> None:
        self.runs: list[SpanRun] = []
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[SpanRow]:
        return zip(*span_columns([self]), strict=True)

    def add(self, run: SpanRun) -> None:
        """Add a run of spans."""
        self.runs.append(run)
        self._count += len(run[-1])

    def append(self, row: SpanRow) -> None:
        """Add one span."""
        emitter, name, kind, duration_us, failed, peer, route, lane, encoded = row[5:]
        numbers = SPAN_NUMBERS.pack(*row[:5], duration_us)
        self.add((emitter, kind, failed, peer, route, lane, numbers, [name], [encoded]))


def span_columns(tables: Iterable[SpanTable]) -> list[Column]:
    """Return the spans of several tables column by column, in the order of `SpanRow`'s fields.

    Return an empty list if the tables have no spans.
    """
    runs = [run for table in tables for run in table.runs]
    if not runs:
        return []
    *shared, packed, names, encodings = zip(*runs, strict=True)
    numbers, each_index = b"".join(packed), map(_pack_index, range(len(runs)))
    indexes = memoryview(b"".join(map(mul, each_index, map(len, names), strict=False))).cast("q")
    emitters, kinds, failed, peers, routes, lanes = (
        IndexedColumn(values, indexes) for values in shared
    )
    return [
        *(column_of(numbers, offset) for offset in (START, TRACE_HI, TRACE_LO, SPAN, PARENT)),
        *(emitters, list(chain.from_iterable(names)), kinds, column_of(numbers, DURATION)),
        *(failed, peers, routes, lanes, list(chain.from_iterable(encodings))),
    ]
