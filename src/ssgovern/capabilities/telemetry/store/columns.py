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

from ssgovern.capabilities.telemetry.store.database import Connection

Column = Sequence[Any]

_FORMATS: dict[type, bytes] = {int: b"l", bool: b"C", str: b"U", bytes: b"Z"}
"""Arrow's codes for 64-bit integers, single bytes, and texts and blobs with 64-bit offsets."""
_STRUCT = b"+s"


class ArrowSchema(ctypes.Structure):
    """The interface's description of a column, or of a batch of columns."""

    _fields_ = (
        *((name, c_char_p) for name in ("format", "name", "metadata")),
        *((name, c_int64) for name in ("flags", "n_children")),
        *((name, c_void_p) for name in ("children", "dictionary", "release", "private_data")),
    )


class ArrowArray(ctypes.Structure):
    """The interface's values of a column, or of a batch of columns."""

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
"""The result of `ctypes.cast` holds a reference to the callback, so the callback stays alive."""
_capsule = ctypes.PYFUNCTYPE(ctypes.py_object, c_void_p, c_char_p, c_void_p)(
    ("PyCapsule_New", ctypes.pythonapi)
)


def _pointers(structures: Sequence[ctypes.Structure]) -> ctypes.Array[c_void_p]:
    return (c_void_p * len(structures))(*map(addressof, structures))


@cache
def _fields(types: tuple[type, ...]) -> tuple[ctypes.Array[c_void_p], list[ArrowSchema]]:
    """Return pointers to descriptions of columns, and the descriptions themselves."""
    fields = [
        ArrowSchema(_FORMATS[each], b"c%d" % index, release=_RELEASE_SCHEMA)
        for index, each in enumerate(types)
    ]
    return _pointers(fields), fields


def _buffers(kind: type, column: Column) -> list[bytes]:
    if kind is int:
        return [struct.pack(f"{len(column)}q", *column)]
    if kind is bool:
        return [bytes(column)]
    if kind is bytes:
        values = b"".join(column)
    elif (text := "".join(column)).isascii():
        values = text.encode()
    else:
        return _buffers(bytes, [each.encode() for each in column])
    return [struct.pack(f"{len(column) + 1}q", 0, *accumulate(map(len, column))), values]


class ColumnBatch:
    """Columns of one length, which DuckDB reads through Arrow's PyCapsule interface."""

    def __init__(self, types: tuple[type, ...], columns: Sequence[Column]) -> None:
        [self._length] = set(map(len, columns))
        self._fields = _fields(types)
        # An Arrow array's first buffer marks its null values. These columns have none.
        self._buffers = [
            (c_char_p * 3)(None, *_buffers(kind, column))
            for kind, column in zip(types, columns, strict=True)
        ]
        self._arrays = [
            self._array(each, 2 if kind in (int, bool) else 3)
            for kind, each in zip(types, self._buffers, strict=True)
        ]
        self._children, self._no_nulls = _pointers(self._arrays), (c_char_p * 1)()
        self._schemas: list[ArrowSchema] = []
        self._exports: list[ArrowArray] = []

    def _array(self, buffers: ctypes.Array[c_char_p], count: int) -> ArrowArray:
        return ArrowArray(
            self._length, n_buffers=count, buffers=addressof(buffers), release=_RELEASE_ARRAY
        )

    def __arrow_c_schema__(self) -> object:
        schema = ArrowSchema(_STRUCT, b"", n_children=len(self._arrays), release=_RELEASE_SCHEMA)
        schema.children = addressof(self._fields[0])
        self._schemas.append(schema)
        return _capsule(addressof(schema), b"arrow_schema", None)

    def __arrow_c_array__(self, requested_schema: object = None) -> tuple[object, object]:
        array = self._array(self._no_nulls, 1)
        array.n_children, array.children = len(self._arrays), addressof(self._children)
        array.private_data = addressof(array)
        self._exports.append(array)
        _unreleased[array.private_data] = self
        return self.__arrow_c_schema__(), _capsule(addressof(array), b"arrow_array", None)

    def release_unread(self) -> None:
        """Release the exports left by a failed statement. DuckDB releases the ones it has taken."""
        for array in self._exports:
            if array.release:
                _release_array(ctypes.pointer(array))


def append_columns(
    connection: Connection, table: str, types: tuple[type, ...], columns: Sequence[Column]
) -> None:
    """Append columns of one length to a table within the current transaction."""
    if not (columns and columns[0]):
        return
    batch = ColumnBatch(types, columns)
    try:
        connection.from_arrow(batch).insert_into(table)
    finally:
        batch.release_unread()
