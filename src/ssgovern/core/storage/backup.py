"""The backup file format: the states of many shards and a manifest.

Chunks are opaque. A backup is neither encrypted nor tied to a node, so access to the file must be
restricted.

    header    envelope of: 16s backup id
    piece     u32 crc of the rest | u32 length | u8 kind | body; kinds:
                1 start of a shard: u16 shard | u32 epoch | u64 revision
                2 a chunk of its state
                3 the manifest, JSON; the last piece
                4 users, tokens and roles; the first piece if present (not in format 1)
    trailer   u64 offset of the manifest | u32 crc

Invariants:
- A file under its final name is complete and durable: it is written under a temporary name, synced
  and renamed. An existing file is never replaced.
- CRCs are seeded with the header's CRC plus the offset, so a piece from another backup or offset is
  invalid. The manifest lists each shard's size, chunk count and SHA-256. A file without manifest
  and trailer is rejected.
- Memory use is bounded by the largest piece.
"""

from __future__ import annotations

import hashlib
import json
import re
import struct
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from ssgovern import limits
from ssgovern.core.storage.envelope import (
    IDENTITY_BYTES,
    decode_envelope,
    encode_envelope,
    envelope_bytes,
    header_crc,
    salted_crc,
)
from ssgovern.core.storage.files import (
    TEMPORARY_SUFFIX,
    is_disk_full,
    pin_names,
    remove_if_there,
    storage_failed,
)
from ssgovern.errors import ConfigError, CorruptionError, DiskFullError, SsGovernError
from ssgovern.model import SHARDS, LogPosition
from ssgovern.runtime import Disk

FORMAT_VERSION: Final = 2
_OLDEST_VERSION: Final = 1

_MAGIC: Final = b"SSGOVBAK"
_HEADER: Final = struct.Struct(">16s")
_CRC: Final = struct.Struct(">I")
_PIECE: Final = struct.Struct(">IIB")
_PIECE_AFTER_CRC: Final = struct.Struct(">IB")
_SHARD: Final = struct.Struct(">HIQ")
_TRAILER: Final = struct.Struct(">QI")
_OFFSET: Final = struct.Struct(">Q")
_HEADER_BYTES: Final = envelope_bytes(_HEADER)

_BEGIN: Final = 1
_CHUNK: Final = 2
_MANIFEST: Final = 3
_ACCESS: Final = 4


_LEFTOVER: Final = re.compile(r".+\.([0-9a-f]{32})" + re.escape(TEMPORARY_SUFFIX), re.DOTALL)


async def remove_leftovers(disk: Disk, is_being_written: Callable[[str], bool]) -> None:
    """Remove the temporary files of all interrupted backups, on a best-effort basis.

    `is_being_written` returns whether a running backup is still writing the named file; such a file
    is kept. A file without a backup header is always kept, so the callback need not recognize a
    backup that has not written its header yet.
    """
    for name in disk.names():
        match = _LEFTOVER.fullmatch(name)
        # The directory may hold unrelated files, so check the header as well as the name.
        if match is None or not _begins_backup(disk, name, bytes.fromhex(match[1])):
            continue
        if not is_being_written(name):
            with suppress(OSError):
                await disk.remove(name)


def _begins_backup(disk: Disk, name: str, backup_id: bytes) -> bool:
    try:
        header = disk.read(name, 0, _HEADER_BYTES)
        fields = decode_envelope(
            header, _MAGIC, FORMAT_VERSION, _HEADER.size, name=name, shard=None, oldest=0
        )
    except SsGovernError, FileNotFoundError:
        return False
    return fields == _HEADER.pack(backup_id)


class ShardSaved(NamedTuple):
    """The manifest entry of a shard."""

    shard: int
    position: LogPosition
    chunks: int
    size_bytes: int
    sha256: str
    instances: int


class AccessSaved(NamedTuple):
    """The manifest entry of the users, tokens and roles."""

    users: int
    tokens: int
    roles: int
    size_bytes: int
    sha256: str

    def document(self) -> dict[str, object]:
        """Return the JSON form stored in the file."""
        return {
            "users": self.users,
            "tokens": self.tokens,
            "roles": self.roles,
            "bytes": self.size_bytes,
            "sha256": self.sha256,
        }


@dataclass(frozen=True, slots=True)
class Manifest:
    """A backup's metadata and table of contents."""

    backup_id: bytes
    taken_at_ms: int
    cluster_id: bytes
    source: str
    """A human-readable description of where the backup was taken."""
    program: str
    shards: tuple[ShardSaved, ...] = ()
    epoch_max: int = 0
    """The highest shard epoch known to the node or cluster that was backed up."""
    cluster: Mapping[str, object] = field(default_factory=dict)
    """The source cluster's nodes, for display, and its settings; may be empty."""
    access: AccessSaved | None = None
    access_missing: str = ""
    """The reason why the backup lacks users, tokens and roles, if any. Always empty in format 1."""
    left_out: tuple[str, ...] = ()
    """The capabilities whose data the backup lacks, for want of the right to read it."""

    @property
    def instances(self) -> int:
        return sum(saved.instances for saved in self.shards)

    @property
    def size_bytes(self) -> int:
        return sum(saved.size_bytes for saved in self.shards)

    def document(self) -> dict[str, object]:
        """Return the JSON form stored in the file."""
        return {
            "format": FORMAT_VERSION,
            "backup_id": self.backup_id.hex(),
            "taken_at_ms": self.taken_at_ms,
            "cluster_id": self.cluster_id.hex(),
            "source": self.source,
            "program": self.program,
            "epoch_max": self.epoch_max,
            "cluster": dict(self.cluster),
            "access": None if self.access is None else self.access.document(),
            "access_missing": self.access_missing,
            **({"left_out": list(self.left_out)} if self.left_out else {}),
            "shards": [
                {
                    "shard": saved.shard,
                    "epoch": saved.position.epoch,
                    "revision": saved.position.revision,
                    "chunks": saved.chunks,
                    "bytes": saved.size_bytes,
                    "sha256": saved.sha256,
                    "instances": saved.instances,
                }
                for saved in self.shards
            ],
        }


class _Tally:
    """The running count, size and hash of a shard's chunks."""

    def __init__(self, shard: int, position: LogPosition) -> None:
        self.shard = shard
        self.position = position
        self.chunks = 0
        self.size_bytes = 0
        self._digest = hashlib.sha256()

    def add(self, chunk: bytes) -> None:
        self.chunks += 1
        self.size_bytes += len(chunk)
        self._digest.update(len(chunk).to_bytes(4, "big"))
        self._digest.update(chunk)

    def saved(self, instances: int) -> ShardSaved:
        return ShardSaved(
            self.shard,
            self.position,
            self.chunks,
            self.size_bytes,
            self._digest.hexdigest(),
            instances,
        )


class BackupWriter:
    """Writes one backup, shard by shard. Call `begin` first and `finish` or `abort` last."""

    def __init__(self, disk: Disk, name: str, backup_id: bytes) -> None:
        assert len(backup_id) == IDENTITY_BYTES, f"an id has {IDENTITY_BYTES} bytes"
        self._disk = disk
        self._name = name
        # Include the id, so that concurrent backups with the same name use different temporary
        # files.
        self._temporary = f"{name}.{backup_id.hex()}{TEMPORARY_SUFFIX}"
        self.backup_id = backup_id
        self._salt = 0
        self._offset = 0
        self._tally: _Tally | None = None
        self._shard_at = 0
        self.saved: list[ShardSaved] = []
        """The manifest entries of the shards that have been written completely."""
        self.access: AccessSaved | None = None

    async def begin(self) -> None:
        """Create the temporary file. Raises ConfigError if the final name already exists."""
        self._refuse_to_replace()
        header = encode_envelope(_MAGIC, FORMAT_VERSION, _HEADER.pack(self.backup_id))
        self._salt = header_crc(header)
        try:
            await remove_if_there(self._disk, self._temporary)
        except OSError as error:
            raise storage_failed(f"removing {self._temporary}", error) from error
        await self._write(header)

    async def add_access(self, encoded: bytes, *, users: int, tokens: int, roles: int) -> None:
        """Add users, tokens and roles. Must precede the first shard."""
        assert self._offset == _HEADER_BYTES, "access data must be the first piece"
        digest = hashlib.sha256(encoded).hexdigest()
        self.access = AccessSaved(users, tokens, roles, len(encoded), digest)
        await self._piece(_ACCESS, encoded)

    async def begin_shard(self, shard: int, position: LogPosition) -> None:
        """Start writing a shard's state. Pass its chunks to `add`, then call `end_shard`."""
        assert self._tally is None, "the previous shard is unfinished"
        self._tally = _Tally(shard, position)
        self._shard_at = self._offset
        await self._piece(_BEGIN, _SHARD.pack(shard, *position))

    async def add(self, chunk: bytes) -> None:
        """Append a chunk of the current shard's state."""
        assert self._tally is not None, "no shard was begun"
        self._tally.add(chunk)
        await self._piece(_CHUNK, chunk)

    async def drop_shard(self) -> None:
        """Discard the unfinished shard, if there is one."""
        if self._tally is None:
            return
        self._tally = None
        try:
            await self._disk.truncate(self._temporary, self._shard_at)
        except OSError as error:
            raise storage_failed(f"truncating {self._temporary}", error) from error
        self._offset = self._shard_at

    @property
    def size_bytes(self) -> int:
        """The number of bytes written so far."""
        return self._offset

    def end_shard(self, instances: int) -> ShardSaved:
        """Mark the current shard as complete."""
        assert self._tally is not None, "no shard was begun"
        saved = self._tally.saved(instances)
        self._tally = None
        self.saved.append(saved)
        return saved

    async def finish(self, manifest: Manifest) -> int:
        """Write the manifest, sync and rename the file, and return its size."""
        assert self._tally is None, "the last shard is unfinished"
        at = self._offset
        document = json.dumps(manifest.document(), indent=1, ensure_ascii=True)
        await self._piece(_MANIFEST, document.encode())
        begins = _OFFSET.pack(at)
        crc = salted_crc(begins, self._salt, self._offset)
        await self._write(_TRAILER.pack(at, crc))
        try:
            await self._disk.sync(self._temporary)
            self._refuse_to_replace()
            await self._disk.rename(self._temporary, self._name)
        except OSError as error:
            raise storage_failed(f"writing {self._name}", error) from error
        await pin_names(self._disk)
        return self._offset

    async def abort(self) -> None:
        """Abort the backup and remove its temporary file."""
        try:
            await remove_if_there(self._disk, self._temporary)
        except OSError as error:
            raise storage_failed(f"removing {self._temporary}", error) from error

    async def _piece(self, kind: int, body: bytes) -> None:
        if len(body) > limits.BACKUP_PIECE_BYTES_MAX:
            raise ConfigError(
                f"a backup piece of {len(body)} bytes exceeds the limit of "
                f"{limits.BACKUP_PIECE_BYTES_MAX}"
            )
        head = _PIECE_AFTER_CRC.pack(len(body), kind)
        crc = zlib.crc32(body, salted_crc(head, self._salt, self._offset))
        await self._write(_CRC.pack(crc) + head + body)

    async def _write(self, encoded: bytes) -> None:
        try:
            await self._disk.append(self._temporary, (encoded,), sync=False)
        except OSError as error:
            if is_disk_full(error):
                raise DiskFullError(f"no space left to write {self._name}") from error
            raise storage_failed(f"writing {self._name}", error) from error
        self._offset += len(encoded)

    def _refuse_to_replace(self) -> None:
        if self._name in self._disk.names():
            raise ConfigError(f"{self._name} already exists: a backup never overwrites a file")


class Backup:
    """Reads a backup. The manifest is verified on opening, and shards as they are read."""

    def __init__(self, disk: Disk, name: str) -> None:
        """Open a backup and verify its manifest.

        Raises CorruptionError for an invalid file, or ConfigError for a newer format.
        """
        self._disk = disk
        self._name = name
        self.size_bytes = disk.size(name)
        header = disk.read(name, 0, _HEADER_BYTES)
        fields = decode_envelope(
            header,
            _MAGIC,
            FORMAT_VERSION,
            _HEADER.size,
            name=name,
            shard=None,
            oldest=_OLDEST_VERSION,
        )
        (self._backup_id,) = _HEADER.unpack(fields)
        self._salt = header_crc(header)
        self._manifest_at = self._find_manifest()
        self.manifest = self._read_manifest()

    def access(self) -> bytes | None:
        """Return the encoded users, tokens and roles, if present. Raises CorruptionError."""
        saved = self.manifest.access
        if saved is None:
            return None
        kind, encoded = self._read_piece(_HEADER_BYTES)
        if kind != _ACCESS:
            raise self._corruption(_HEADER_BYTES, "users, tokens and roles are missing")
        if (len(encoded), hashlib.sha256(encoded).hexdigest()) != (saved.size_bytes, saved.sha256):
            raise self._corruption(
                _HEADER_BYTES, "users, tokens and roles do not match the manifest"
            )
        return encoded

    def shards(self) -> Iterator[tuple[ShardSaved, Iterator[bytes]]]:
        """Yield each shard with its chunks, which must be consumed before the next shard.

        A shard is verified against the manifest only at its last chunk. Raises CorruptionError.
        """
        offset = _HEADER_BYTES
        if self.manifest.access is not None:
            offset += _PIECE.size + self.manifest.access.size_bytes
        for saved in self.manifest.shards:
            kind, body = self._read_piece(offset)
            if kind != _BEGIN or len(body) != _SHARD.size:
                raise self._corruption(offset, "a shard is missing", saved.shard)
            shard, epoch, revision = _SHARD.unpack(body)
            if (shard, LogPosition(epoch, revision)) != (saved.shard, saved.position):
                raise self._corruption(offset, "shard does not match the manifest", shard)
            offset += _PIECE.size + len(body)
            cursor = _ChunkCursor(offset)
            yield saved, self._chunks(saved, cursor)
            assert cursor.done, "the previous shard's chunks were not consumed"
            offset = cursor.offset
        if offset != self._manifest_at:
            raise self._corruption(offset, "there is more than the manifest names")

    def verify(self) -> None:
        """Read the whole backup, and raise CorruptionError if any of it is damaged."""
        self.access()
        for _, chunks in self.shards():
            for _ in chunks:
                pass

    def _chunks(self, saved: ShardSaved, cursor: _ChunkCursor) -> Iterator[bytes]:
        tally = _Tally(saved.shard, saved.position)
        for _ in range(saved.chunks):
            kind, chunk = self._read_piece(cursor.offset)
            if kind != _CHUNK:
                raise self._corruption(cursor.offset, "a chunk is missing", saved.shard)
            tally.add(chunk)
            cursor.offset += _PIECE.size + len(chunk)
            cursor.done = tally.chunks == saved.chunks
            if cursor.done and tally.saved(saved.instances) != saved:
                raise self._corruption(
                    cursor.offset, "content does not match the manifest", saved.shard
                )
            yield chunk

    def _find_manifest(self) -> int:
        offset = self.size_bytes - _TRAILER.size
        trailer = self._disk.read(self._name, max(0, offset), _TRAILER.size)
        if offset < _HEADER_BYTES or len(trailer) != _TRAILER.size:
            raise self._corruption(0, "the backup is cut short")
        at, crc = _TRAILER.unpack(trailer)
        valid = salted_crc(_OFFSET.pack(at), self._salt, offset) == crc
        if not valid or not _HEADER_BYTES <= at <= offset - _PIECE.size:
            raise self._corruption(offset, "the backup is cut short, or its end is damaged")
        return int(at)

    def _read_manifest(self) -> Manifest:
        kind, body = self._read_piece(self._manifest_at)
        if kind != _MANIFEST:
            raise self._corruption(self._manifest_at, "the manifest is missing")
        if self._manifest_at + _PIECE.size + len(body) + _TRAILER.size != self.size_bytes:
            raise self._corruption(self._manifest_at, "something follows the manifest")
        try:
            manifest = _manifest_of(json.loads(body))
        except (ValueError, KeyError, TypeError) as error:
            raise self._corruption(self._manifest_at, f"not a manifest: {error}") from error
        if manifest.backup_id != self._backup_id:
            raise self._corruption(self._manifest_at, "the manifest of another backup")
        return manifest

    def _read_piece(self, offset: int) -> tuple[int, bytes]:
        head = self._disk.read(self._name, offset, _PIECE.size)
        if len(head) < _PIECE.size:
            raise self._corruption(offset, "the backup is cut short")
        crc, length, kind = _PIECE.unpack(head)
        if length > min(limits.BACKUP_PIECE_BYTES_MAX, self.size_bytes - offset - _PIECE.size):
            raise self._corruption(offset, "a piece is longer than the backup")
        body = self._disk.read(self._name, offset + _PIECE.size, length)
        expected = zlib.crc32(body, salted_crc(head[_CRC.size :], self._salt, offset))
        if len(body) != length or crc != expected:
            raise self._corruption(offset, "a piece is damaged")
        return kind, body

    def _corruption(self, offset: int, message: str, shard: int | None = None) -> CorruptionError:
        error = CorruptionError(message, segment=self._name, offset=offset, shard=shard)
        error.fields = {**error.fields, "backup": self._name}
        return error


class _ChunkCursor:
    """The read position within a shard's chunks."""

    __slots__ = ("done", "offset")

    def __init__(self, offset: int) -> None:
        self.offset = offset
        self.done = False


def _manifest_of(fields: dict[str, object]) -> Manifest:
    found: list[ShardSaved] = []
    lines = fields["shards"]
    cluster = fields["cluster"]
    left_out = fields.get("left_out", [])
    if not isinstance(left_out, list):
        raise TypeError("left_out is no list")
    if not isinstance(lines, list) or not isinstance(cluster, dict):
        raise TypeError("no list of shards")
    for line in lines:
        saved = ShardSaved(
            _number(line, "shard"),
            LogPosition(_number(line, "epoch"), _number(line, "revision")),
            _number(line, "chunks"),
            _number(line, "bytes"),
            str(line["sha256"]),
            _number(line, "instances"),
        )
        if saved.shard >= SHARDS or not saved.chunks or (found and saved.shard <= found[-1].shard):
            raise ValueError(f"shard {saved.shard} is out of order")
        if saved.position.epoch > limits.EPOCH_MAX or saved.position.revision > limits.REVISION_MAX:
            raise ValueError(f"the position of shard {saved.shard} is out of range")
        found.append(saved)
    return Manifest(
        bytes.fromhex(str(fields["backup_id"])),
        _number(fields, "taken_at_ms"),
        bytes.fromhex(str(fields["cluster_id"])),
        str(fields["source"]),
        str(fields["program"]),
        tuple(found),
        _number(fields, "epoch_max"),
        cluster,
        _access_of(fields.get("access")),
        str(fields.get("access_missing", "")),
        tuple(map(str, left_out)),
    )


def _access_of(line: object) -> AccessSaved | None:
    if line is None:
        return None
    if not isinstance(line, dict):
        raise TypeError("invalid entry for users, tokens and roles")
    return AccessSaved(
        _number(line, "users"),
        _number(line, "tokens"),
        _number(line, "roles"),
        _number(line, "bytes"),
        str(line["sha256"]),
    )


def _number(fields: Mapping[str, object], name: str) -> int:
    value = fields[name]
    if type(value) is not int or value < 0:
        raise ValueError(f"{name} is not a non-negative integer")
    return value
