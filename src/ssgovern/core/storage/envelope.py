"""The header shared by all files of a data directory, in every format version.

    8s magic | u32 format version | u32 crc of these 12 bytes | fields | u32 crc of all before

Invariant: the layout of the first 16 bytes never changes, so an older release reports "newer
format" instead of "damaged". The fields are opaque here.
"""

from __future__ import annotations

import struct
import zlib
from typing import Final

from ssgovern.errors import ConfigError, CorruptionError

IDENTITY_BYTES: Final = 16
CRC_MASK: Final = 0xFFFF_FFFF
_PREFIX: Final = struct.Struct(">8sI")
_CRC: Final = struct.Struct(">I")
_FIELDS_OFFSET: Final = _PREFIX.size + _CRC.size


def salted_crc(data: bytes | memoryview, salt: int, offset: int) -> int:
    """Return a checksum that holds only at this offset of a file with this salt."""
    return zlib.crc32(data, (salt + offset) & CRC_MASK)


def envelope_bytes(fields: struct.Struct) -> int:
    """Return the length of a header with these fields."""
    return _FIELDS_OFFSET + fields.size + _CRC.size


def encode_envelope(magic: bytes, version: int, fields: bytes) -> bytes:
    prefix = _PREFIX.pack(magic, version)
    checked = prefix + _CRC.pack(zlib.crc32(prefix)) + fields
    return checked + _CRC.pack(zlib.crc32(checked))


def decode_envelope(
    encoded: bytes,
    magic: bytes,
    version: int,
    fields_bytes: int,
    *,
    name: str,
    shard: int | None,
    oldest: int | None = None,
) -> bytes:
    """Validate a header and return its fields. Raises CorruptionError, ConfigError.

    `name` and `shard` appear in errors. `oldest` is the lowest accepted format version and defaults
    to `version`.
    """
    end = _FIELDS_OFFSET + fields_bytes
    prefix = encoded[: _PREFIX.size]
    damaged = CorruptionError("damaged header", segment=name, offset=0, shard=shard)
    if len(encoded) < _FIELDS_OFFSET or prefix[: len(magic)] != magic:
        raise damaged
    if _CRC.unpack_from(encoded, _PREFIX.size)[0] != zlib.crc32(prefix):
        raise damaged
    found_version = _PREFIX.unpack(prefix)[1]
    if not (version if oldest is None else oldest) <= found_version <= version:
        raise ConfigError(
            f"{name} is written in format {found_version}, this program reads format {version}: "
            "start the program that wrote it, or a newer one",
            file=name,
        )
    if len(encoded) < end + _CRC.size:
        raise damaged
    if _CRC.unpack_from(encoded, end)[0] != zlib.crc32(encoded[:end]):
        raise damaged
    return encoded[_FIELDS_OFFSET:end]


def header_crc(encoded: bytes) -> int:
    """Return the checksum at the end of an encoded header."""
    return int.from_bytes(encoded[-_CRC.size :], "big")


def check_identity(found: bytes, expected: bytes, *, name: str) -> None:
    """Raise ConfigError if a file was written by another node."""
    if found != expected:
        raise ConfigError(
            f"{name} was written by node {found.hex()}, this is node {expected.hex()}: "
            "the data directory belongs to another node",
            file=name,
        )
