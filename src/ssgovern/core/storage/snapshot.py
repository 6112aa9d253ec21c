"""Snapshot files, each with the whole state of one shard at one log position.

Chunks are opaque. Snapshots have their own directory (`Disk`), so their syncs do not delay the
WAL's.

    file name   shard-<3 digits>-<epoch, 8 hex digits>-<revision, 16 hex digits>.snap
    header      envelope of: 16s node identity | u16 shard | u32 epoch | u64 revision
    chunk       u32 crc of the rest | u32 length | bytes
    footer      u32 crc of the rest | u32 0xffffffff | u32 chunks | u64 bytes of all chunks

The file `shards` lists the shards that have a snapshot: an envelope of 16s node identity and a
32-byte bitmap.

Invariants:
- A file under its final name is complete and durable. Damage therefore raises `CorruptionError`; it
  is never treated as a torn write or an empty state.
- CRCs are seeded with the header's CRC plus the offset, so a chunk from another snapshot or offset
  is invalid.
- An older snapshot is removed only after the newer one and its directory entry are durable.
- WAL segments are released only after `shards` is written, so a missing snapshot is detected and
  raises `CorruptionError`.
"""

from __future__ import annotations

import re
import struct
import zlib
from collections.abc import Iterable, Iterator
from typing import Final

from ssgovern import limits
from ssgovern.core.storage.envelope import (
    check_identity,
    decode_envelope,
    encode_envelope,
    envelope_bytes,
    header_crc,
    salted_crc,
)
from ssgovern.core.storage.files import (
    TEMPORARY_SUFFIX,
    create_durably,
    pin_names,
    remove_if_there,
    storage_failed,
)
from ssgovern.errors import CorruptionError
from ssgovern.model import SHARDS, LogPosition
from ssgovern.runtime import Disk

FORMAT_VERSION: Final = 1

_MAGIC: Final = b"SSGOVSNP"
_HEADER: Final = struct.Struct(">16sHIQ")
_CRC: Final = struct.Struct(">I")
_CHUNK: Final = struct.Struct(">II")
_FOOTER: Final = struct.Struct(">IIIQ")
_FOOTER_MARK: Final = 0xFFFFFFFF
_NAME: Final = re.compile(r"shard-(\d{3,5})-([0-9a-f]{8})-([0-9a-f]{16})\.snap")

HEADER_BYTES: Final = envelope_bytes(_HEADER)
LIST: Final = "shards"
_LIST_MAGIC: Final = b"SSGOVLST"
_LIST_FIELDS: Final = struct.Struct(f">16s{SHARDS // 8}s")


def snapshot_name(shard: int, position: LogPosition) -> str:
    return f"shard-{shard:03d}-{position.epoch:08x}-{position.revision:016x}.snap"


def encode_snapshot(
    identity: bytes, shard: int, position: LogPosition, chunks: Iterable[bytes]
) -> Iterator[bytes]:
    """Yield the bytes of a snapshot file, grouped into write-sized pieces."""
    header = encode_envelope(_MAGIC, FORMAT_VERSION, _HEADER.pack(identity, shard, *position))
    salt = header_crc(header)
    parts = [header]
    offset, part_bytes, chunk_count, chunk_bytes = HEADER_BYTES, HEADER_BYTES, 0, 0
    for chunk in chunks:
        length = len(chunk).to_bytes(4, "big")
        crc = zlib.crc32(chunk, salted_crc(length, salt, offset))
        parts += (_CRC.pack(crc), length, chunk)
        offset += _CHUNK.size + len(chunk)
        part_bytes += _CHUNK.size + len(chunk)
        chunk_count += 1
        chunk_bytes += len(chunk)
        if part_bytes >= limits.SNAPSHOT_CHUNK_BYTES:
            yield b"".join(parts)
            parts, part_bytes = [], 0
    footer = _FOOTER.pack(0, _FOOTER_MARK, chunk_count, chunk_bytes)[_CRC.size :]
    parts += (_CRC.pack(salted_crc(footer, salt, offset)), footer)
    yield b"".join(parts)


async def write_snapshot(
    disk: Disk, identity: bytes, shard: int, position: LogPosition, chunks: Iterable[bytes]
) -> int:
    """Durably write a snapshot, remove the shard's older ones, and return its size.

    `chunks` is consumed a little at a time, between the writes. So a generator that encodes a
    frozen state does not stall the event loop. The shard's log entries up to `position` must be
    durable or no longer needed.

    Raises DiskFullError (nothing changed), StorageFailedError.
    """
    name = snapshot_name(shard, position)
    size = await create_durably(disk, name, encode_snapshot(identity, shard, position, chunks))
    try:
        for other in disk.names():
            parsed = snapshot_named(other)
            if parsed is not None and parsed[0] == shard and parsed[1] < position:
                await remove_if_there(disk, other)
    except OSError as error:
        raise storage_failed(f"removing snapshots older than {name}", error) from error
    return size


class SnapshotFile:
    """Reads a snapshot. The header is verified on opening, and chunks as they are read."""

    __slots__ = ("_disk", "_salt", "name", "position", "shard", "size_bytes")

    def __init__(self, disk: Disk, identity: bytes, name: str) -> None:
        header = disk.read(name, 0, HEADER_BYTES)
        self._disk = disk
        self.name = name
        self.size_bytes = disk.size(name)
        self.shard, self.position = _check_header(header, identity, name)
        self._salt = header_crc(header)
        if snapshot_name(self.shard, self.position) != name:
            raise self._corruption(0, f"the header says {self.shard} at {self.position!r}")

    def __repr__(self) -> str:
        return f"<SnapshotFile shard={self.shard} at={self.position!r}>"

    def chunks(self) -> Iterator[bytes]:
        """Yield the chunks in order, using blocking reads.

        CorruptionError may be raised even after the last chunk, so exhaust the iterator before
        trusting the state.
        """
        offset, chunk_count, chunk_bytes = HEADER_BYTES, 0, 0
        while True:
            head = self._disk.read(self.name, offset, _CHUNK.size)
            if len(head) < _CHUNK.size:
                raise self._corruption(offset, "the snapshot is cut short")
            crc, length = _CHUNK.unpack(head)
            if length == _FOOTER_MARK:
                break
            if offset + length > self.size_bytes:
                raise self._corruption(offset, "a chunk is longer than the snapshot")
            chunk = self._disk.read(self.name, offset + _CHUNK.size, length)
            expected = zlib.crc32(chunk, salted_crc(head[_CRC.size :], self._salt, offset))
            if len(chunk) != length or crc != expected:
                raise self._corruption(offset, "a chunk is damaged")
            yield chunk
            offset += _CHUNK.size + length
            chunk_count += 1
            chunk_bytes += length
        footer = self._disk.read(self.name, offset, _FOOTER.size + 1)
        valid = (
            len(footer) == _FOOTER.size
            and _CRC.unpack_from(footer)[0] == salted_crc(footer[_CRC.size :], self._salt, offset)
            and _FOOTER.unpack(footer)[2:] == (chunk_count, chunk_bytes)
        )
        if not valid:
            raise self._corruption(offset, "the end of the snapshot is damaged")

    def verify(self) -> None:
        """Read the whole snapshot, and raise CorruptionError if any of it is damaged."""
        for _ in self.chunks():
            pass

    def _corruption(self, offset: int, message: str) -> CorruptionError:
        return CorruptionError(message, segment=self.name, offset=offset, shard=self.shard)


async def load_snapshots(disk: Disk, identity: bytes) -> list[SnapshotFile]:
    """Return the newest snapshot of each shard, sorted by shard, and remove leftover files.

    Raises CorruptionError for a damaged header or missing snapshot, ConfigError for a snapshot of
    another node or a newer release, StorageFailedError. Chunks are verified when read.
    """
    await pin_names(disk)
    newest: dict[int, tuple[LogPosition, str]] = {}
    superseded: list[tuple[int, str]] = []
    leftovers: list[str] = []
    for name in disk.names():
        if name.endswith(TEMPORARY_SUFFIX) and snapshot_named(name.removesuffix(TEMPORARY_SUFFIX)):
            leftovers.append(name)
        if (parsed := snapshot_named(name)) is None:
            continue
        shard, position = parsed
        # File names sort by shard, epoch and revision, so a shard's newest snapshot comes last.
        if shard in newest:
            superseded.append((shard, newest[shard][1]))
        newest[shard] = (position, name)
    for shard in listed_shards(disk, identity):
        if shard not in newest:
            raise CorruptionError("a snapshot is missing", segment=LIST, offset=0, shard=shard)
    found = {shard: SnapshotFile(disk, identity, newest[shard][1]) for shard in sorted(newest)}
    try:
        for name in leftovers:
            await remove_if_there(disk, name)
        for shard, name in superseded:
            # Verify the newer snapshot before deleting the older one, which is the only fallback.
            found[shard].verify()
            await remove_if_there(disk, name)
    except OSError as error:
        raise storage_failed("removing old snapshots", error) from error
    return list(found.values())


def has_snapshots(disk: Disk) -> bool:
    """Whether any snapshot or the `shards` file exists."""
    return any(name == LIST or snapshot_named(name) is not None for name in disk.names())


async def list_shards(disk: Disk, identity: bytes, shards: Iterable[int]) -> None:
    """Record which shards have a snapshot. Raises DiskFullError, StorageFailedError."""
    mask = sum(1 << shard for shard in shards)
    fields = _LIST_FIELDS.pack(identity, mask.to_bytes(SHARDS // 8, "little"))
    await create_durably(disk, LIST, (encode_envelope(_LIST_MAGIC, FORMAT_VERSION, fields),))


def listed_shards(disk: Disk, identity: bytes) -> list[int]:
    """Return the shards listed in the `shards` file. Raises CorruptionError, ConfigError."""
    if LIST not in disk.names():
        return []
    fields = decode_envelope(
        disk.read(LIST), _LIST_MAGIC, FORMAT_VERSION, _LIST_FIELDS.size, name=LIST, shard=None
    )
    found_identity, listed = _LIST_FIELDS.unpack(fields)
    check_identity(found_identity, identity, name=LIST)
    mask = int.from_bytes(listed, "little")
    return [shard for shard in range(SHARDS) if mask >> shard & 1]


async def remove_snapshots(disk: Disk, shard: int, *, but: LogPosition | None = None) -> None:
    """Durably remove a shard's snapshots, except the one at position `but`.

    The caller must first write the cut record that restarts the shard's log in the WAL. Raises
    StorageFailedError.
    """
    names = [(name, snapshot_named(name)) for name in disk.names()]
    gone = [name for name, parsed in names if parsed and parsed[0] == shard and parsed[1] != but]
    try:
        for name in gone:
            await remove_if_there(disk, name)
        if gone:
            await disk.sync_directory()
    except OSError as error:
        raise storage_failed(f"removing the snapshots of shard {shard}", error) from error


def snapshot_named(name: str) -> tuple[int, LogPosition] | None:
    """Parse a snapshot's file name into shard and position, or return None."""
    match = _NAME.fullmatch(name)
    if match is None:
        return None
    return int(match[1]), LogPosition(int(match[2], 16), int(match[3], 16))


def _check_header(header: bytes, identity: bytes, name: str) -> tuple[int, LogPosition]:
    parsed = snapshot_named(name)
    fields = decode_envelope(
        header,
        _MAGIC,
        FORMAT_VERSION,
        _HEADER.size,
        name=name,
        shard=None if parsed is None else parsed[0],
    )
    found_identity, shard, epoch, revision = _HEADER.unpack(fields)
    check_identity(found_identity, identity, name=name)
    return shard, LogPosition(epoch, revision)
