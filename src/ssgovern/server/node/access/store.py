"""A single node's users, tokens and roles: one file in its data directory.

The file is replaced atomically (write, fsync, rename). A cluster keeps this state in the metadata
log instead. When a cluster is founded, it imports the file of the founding node, and of no other.
`access.founding_file` has the same format.
"""

from __future__ import annotations

import binascii
from pathlib import Path

from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState
from ssgovern.core.controller.access_codec import change_from_wire, change_to_wire
from ssgovern.core.storage.files import is_disk_full
from ssgovern.errors import (
    ConfigError,
    CorruptionError,
    DiskFullError,
    InvalidArgumentError,
    StorageFailedError,
    UnsupportedVersionError,
)
from ssgovern.runtime import Disk
from ssgovern.wire.codec import decode, encode
from ssgovern.wire.pb import access_pb2

FILE = "access"
_TEMPORARY = FILE + ".tmp"
_MAGIC = b"ss-govern access "
_FORMAT = b"1"


def load(disk: Disk) -> AccessState:
    """Return the stored state, or an empty one if there is no file.

    Raises CorruptionError or UnsupportedVersionError if the file is unreadable. Ignoring such a
    file would admit everyone or lock everyone out.
    """
    return _parse(disk.read(FILE)) if FILE in disk.names() else EMPTY_ACCESS


def founding_access(path: str) -> AccessState:
    """Return the state in `access.founding_file`, if that is set. Raises ConfigError."""
    try:
        return _parse(Path(path).read_bytes()) if path else EMPTY_ACCESS
    except OSError as error:
        problem = f"cannot be read: {error.strerror}"
    except CorruptionError:
        problem = "is damaged: copy it again from what `ss-govern cluster init` wrote"
    raise ConfigError(f"access.founding_file = {path!r}: {problem}", key="access.founding_file")


def _parse(content: bytes) -> AccessState:
    head, _, rest = content.partition(b"\n")
    if not head.startswith(_MAGIC):
        raise _corrupt("not an access file")
    if head != _MAGIC + _FORMAT:
        raise UnsupportedVersionError(
            f"the file {FILE} was written by a newer version: start that one"
        )
    checksum, _, body = rest.partition(b"\n")
    if checksum != _checksum(body):
        raise _corrupt("its checksum is wrong")
    try:
        return EMPTY_ACCESS.changed(change_from_wire(decode(access_pb2.AccessChanged, body)))
    except InvalidArgumentError as error:
        raise _corrupt(error.message) from error


def content_of(state: AccessState) -> bytes:
    """Return the bytes of a file that holds `state`."""
    body = encode(change_to_wire(state.whole()))
    return b"\n".join((_MAGIC + _FORMAT, _checksum(body), body))


async def save(disk: Disk, state: AccessState) -> None:
    """Replace the stored state atomically. Raises DiskFullError, StorageFailedError."""
    try:
        if _TEMPORARY in disk.names():
            await disk.remove(_TEMPORARY)
        await disk.append(_TEMPORARY, [content_of(state)], sync=True)
        await disk.rename(_TEMPORARY, FILE)
        await disk.sync_directory()
    except OSError as error:
        if is_disk_full(error):
            raise DiskFullError(f"no space for the file {FILE}: nothing was changed") from error
        raise StorageFailedError(f"cannot write the file {FILE}: {error.strerror}") from error


def _checksum(body: bytes) -> bytes:
    return b"%08x" % binascii.crc32(body)


def _corrupt(why: str) -> CorruptionError:
    return CorruptionError(why, segment=FILE, offset=0, shard=None)
