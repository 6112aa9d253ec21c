"""Passes rows to DuckDB as columns, which is three times as fast as appending single values.

The columns follow Arrow's C data interface, which needs no Arrow library:
https://arrow.apache.org/docs/format/CDataInterface.html. No value may be None. Invariant: a buffer
lives until DuckDB has released the batch that points to it.
"""

from __future__ import annotations

import ctypes
import struct
from collections.abc import Sequence
from ctypes import CFUNCTYPE, POINTER, addressof, c_char_p, c_int64, c_void_p
from functools import cache
from itertools import accumulate
from typing import Any

from ssgovern.collector.ingest.span_table import Column, IndexedColumn
from ssgovern.collector.store.database import Connection

_FORMATS: dict[type, bytes] = {int: b"l", float: b"g", bool: b"C", str: b"U", bytes: b"Z"}
"""Arrow's codes for 64-bit numbers, single bytes, and texts and blobs with 64-bit offsets."""
_STRUCT = b"+s"


class ArrowSchema(ctypes.Structure):
    """The struct with which the Arrow C data interface describes a column or a batch of columns."""

    _fields_ = (
        *((name, c_char_p) for name in ("format", "name", "metadata")),
        *((name, c_int64) for name in ("flags", "n_children")),
        *((name, c_void_p) for name in ("children", "dictionary", "release", "private_data")),
    )


class ArrowArray(ctypes.Structure):
    """The struct in which the Arrow C data interface passes the values of a column or a batch of
    columns.
    """

    _fields_ = (
        *((name, c_int64) for name in ("length", "null_count", "offset", "n_buffers")),
        ("n_children", c_int64),
        *((name, c_void_p) for name in ("buffers", "children", "dictionary", "release")),
        ("private_data", c_void_p),
    )


_unreleased: dict[int, ColumnBatch] = {}
"""Batches that DuckDB has read and may still reference, keyed by their `private_data`."""


def _release_schema(schema: Any) -> None:
    schema[0].release = None


def _release_array(array: Any) -> None:
    array[0].release = None
    _unreleased.pop(array[0].private_data, None)


_RELEASE_SCHEMA = ctypes.cast(CFUNCTYPE(None, POINTER(ArrowSchema))(_release_schema), c_void_p)
_RELEASE_ARRAY = ctypes.cast(CFUNCTYPE(None, POINTER(ArrowArray))(_release_array), c_void_p)
"""Pointers to the callbacks that release a schema and an array. Each pointer keeps its callback
alive, because the result of `ctypes.cast` holds a reference to its argument.
"""
_capsule = ctypes.PYFUNCTYPE(ctypes.py_object, c_void_p, c_char_p, c_void_p)(
    ("PyCapsule_New", ctypes.pythonapi)
)


def _pointers(structures: Sequence[ctypes.Structure]) -> ctypes.Array[c_void_p]:
    return (c_void_p * len(structures))(*map(addressof, structures))


@cache
def _field(position: int, kind: type, *, is_indexed: bool = False) -> ArrowSchema:
    """Return the Arrow description of a column.

    The `cache` decorator also keeps the result alive, because C structs point to it.
    """
    field = ArrowSchema(_FORMATS[int if is_indexed else kind], b"c%d" % position)
    field.release = _RELEASE_SCHEMA
    if is_indexed:
        field.dictionary = addressof(_field(position, kind))
    return field


def _buffers(kind: type, column: Sequence[Any]) -> list[bytes]:
    if isinstance(column, memoryview):
        assert (kind, column.format) == (int, "q"), "only numbers are packed beforehand"
        return [column.tobytes()]
    if kind in (int, float):
        return [struct.pack(f"{len(column)}{'q' if kind is int else 'd'}", *column)]
    if kind is bool:
        return [bytes(column)]
    if kind is bytes:
        values = b"".join(column)
    elif (text := "".join(column)).isascii():
        values = text.encode()
    else:
        return _buffers(bytes, [value.encode() for value in column])
    return [struct.pack(f"{len(column) + 1}q", 0, *accumulate(map(len, column))), values]


def _array(length: int, buffers: ctypes.Array[c_char_p]) -> ArrowArray:
    return ArrowArray(
        length, n_buffers=len(buffers), buffers=addressof(buffers), release=_RELEASE_ARRAY
    )


class ColumnBatch:
    """Columns of one length, which DuckDB reads through Arrow's PyCapsule interface."""

    def __init__(self, types: tuple[type, ...], columns: Sequence[Column]) -> None:
        [self._length] = set(map(len, columns))
        self._held: list[object] = []
        """Keeps alive the buffers and dictionaries to which the Arrow arrays have raw pointers."""
        self._fields = _pointers([
            _field(position, kind, is_indexed=isinstance(column, IndexedColumn))
            for position, (kind, column) in enumerate(zip(types, columns, strict=True))
        ])  # fmt: skip
        self._arrays = list(map(self._column, types, columns, strict=False))
        self._children, self._no_nulls = _pointers(self._arrays), (c_char_p * 1)()
        self._schemas: list[ArrowSchema] = []
        self._exports: list[ArrowArray] = []

    def _column(self, kind: type, column: Column) -> ArrowArray:
        if isinstance(column, IndexedColumn):
            array, dictionary = self._column(int, column.indexes), self._column(kind, column.values)
            array.dictionary = addressof(dictionary)
            self._held.append(dictionary)
            return array
        contents = _buffers(kind, column)
        # An Arrow array's first buffer marks its null values. These columns have none.
        buffers = (c_char_p * (1 + len(contents)))(None, *contents)
        self._held.append(buffers)
        return _array(len(column), buffers)

    def __arrow_c_schema__(self) -> object:
        schema = ArrowSchema(_STRUCT, b"", n_children=len(self._arrays), release=_RELEASE_SCHEMA)
        schema.children = addressof(self._fields)
        self._schemas.append(schema)
        return _capsule(addressof(schema), b"arrow_schema", None)

    def __arrow_c_array__(self, requested_schema: object = None) -> tuple[object, object]:
        array = _array(self._length, self._no_nulls)
        array.n_children, array.children = len(self._arrays), addressof(self._children)
        array.private_data = addressof(array)
        self._exports.append(array)
        _unreleased[array.private_data] = self
        return self.__arrow_c_schema__(), _capsule(addressof(array), b"arrow_array", None)

    def release_unread(self) -> None:
        """Release the exported arrays that DuckDB never took, because a statement failed."""
        for array in self._exports:
            if array.release:
                _release_array(ctypes.pointer(array))


def append_columns(
    connection: Connection, table: str, types: tuple[type, ...], columns: Sequence[Column]
) -> None:
    """Append rows to a table within the current transaction. The rows are given as columns of equal
    length.
    """
    if not (columns and columns[0]):
        return
    batch = ColumnBatch(types, columns)
    try:
        # DuckDB finds the variable by its name. A relation would be bound twice.
        connection.execute(f"insert into {table} from batch")
    finally:
        batch.release_unread()
