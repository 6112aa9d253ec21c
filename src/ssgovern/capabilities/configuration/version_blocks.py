"""Packs superseded versions into shared in-memory blocks, to limit heap fragmentation. Pure.

Each version is allocated on the heap between short-lived request buffers. When those buffers are
freed, they leave holes that are too small for the next version. With 1 KB versions, the holes take
up a quarter of the heap. Packing copies several versions into one block and frees the originals. An
item's list of versions then holds that same block at the index of each packed version.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import accumulate, count
from struct import Struct

BLOCK_VERSIONS = 4
"""Number of versions per block. A block holds versions 1 to 4, or 5 to 8, and so on."""

_HEADER = Struct(f"<x{BLOCK_VERSIONS + 1}H")
"""A block's header: a zero byte, each version's start offset, and the end offset.

No protobuf message starts with a zero byte, so that byte distinguishes a block from a version.
"""
_BLOCK_BYTES_MAX = 32 << 10
"""Maximum block size. Larger versions stay unpacked, as they cause little fragmentation."""


def pack_superseded(stored: list[bytes]) -> None:
    """Pack the `BLOCK_VERSIONS` versions that precede the newest one.

    Call this only when the newest version's number starts a new block (5, 9, and so on).
    """
    members = stored[-1 - BLOCK_VERSIONS : -1]
    offsets = list(accumulate(map(len, members), initial=_HEADER.size))
    if len(members) == BLOCK_VERSIONS and offsets[-1] <= _BLOCK_BYTES_MAX:
        block = b"".join((_HEADER.pack(*offsets), *members))
        stored[-1 - BLOCK_VERSIONS : -1] = [block] * BLOCK_VERSIONS


def unpack(stored: bytes, number: int) -> bytes:
    """Return version `number` from `stored`, which is a block or the encoded version itself."""
    if stored[0]:
        return stored
    offsets, index = _HEADER.unpack_from(stored), (number - 1) % BLOCK_VERSIONS
    return stored[offsets[index] : offsets[index + 1]]


def unpack_all(stored: Sequence[bytes], oldest: int) -> Iterator[bytes]:
    """Yield each encoded version in an item's list. `oldest` is the number of the first."""
    return map(unpack, stored, count(oldest))
