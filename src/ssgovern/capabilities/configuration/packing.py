"""Packs superseded versions into shared blocks, to limit heap fragmentation. Pure; memory only.

A version is allocated among the short-lived buffers of requests, and leaves a hole beside it that
is too small for the next version: a quarter of the heap with versions of 1 KB. Packing frees these
allocations. In an item's list of versions, one block stands in the place of each of its members.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import accumulate, count
from struct import Struct

BLOCK_VERSIONS = 4
"""A block holds versions 1 to 4, or 5 to 8, and so on."""

_HEADER = Struct(f"<x{BLOCK_VERSIONS + 1}H")
"""A zero byte, with which no protobuf message begins, and the offsets around the members."""
_BLOCK_BYTES_MAX = 32 << 10
"""Beside longer versions the holes are negligible."""


def pack_superseded(stored: list[bytes]) -> None:
    """Pack the versions before the last one. The last one must be the first of a new block."""
    members = stored[-1 - BLOCK_VERSIONS : -1]
    offsets = list(accumulate(map(len, members), initial=_HEADER.size))
    if len(members) == BLOCK_VERSIONS and offsets[-1] <= _BLOCK_BYTES_MAX:
        block = b"".join((_HEADER.pack(*offsets), *members))
        stored[-1 - BLOCK_VERSIONS : -1] = [block] * BLOCK_VERSIONS


def unpack(stored: bytes, number: int) -> bytes:
    """Return an encoded version from its element of the list, whether that is a block or not."""
    if stored[0]:
        return stored
    offsets, index = _HEADER.unpack_from(stored), (number - 1) % BLOCK_VERSIONS
    return stored[offsets[index] : offsets[index + 1]]


def unpack_all(stored: Sequence[bytes], oldest: int) -> Iterator[bytes]:
    """Yield the encoded versions of a list whose first version is number `oldest`."""
    return map(unpack, stored, count(oldest))
