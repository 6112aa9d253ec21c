"""ZooKeeper's frames and records. Pure.

Invariant: malformed bytes raise RemoteProtocolError and nothing else; a length is checked before
memory is spent on it.
"""

from __future__ import annotations

import struct
from collections.abc import Collection
from enum import IntEnum
from typing import NamedTuple

from ssgovern.errors import RemoteProtocolError

INT, LONG = struct.Struct(">i"), struct.Struct(">q")
PASSWORD_BYTES = 16
ANY_VERSION = -1
_HEADER, _STAT = struct.Struct(">iiqi"), struct.Struct(">qqqqiiiqiiq")
_ZXID = 1
"""Shards share no order of changes, so every response carries the same transaction number."""
_EVENT_XID, _CONNECTED = -1, 3


class Op(IntEnum):
    """The requests that the port serves."""

    CLOSE = -11
    CREATE = 1
    DELETE = 2
    EXISTS = 3
    GET_DATA = 4
    SET_DATA = 5
    GET_ACL = 6
    GET_CHILDREN = 8
    SYNC = 9
    PING = 11
    GET_CHILDREN2 = 12
    CREATE2 = 15
    CHECK_WATCHES = 17
    REMOVE_WATCHES = 18
    CREATE_CONTAINER = 19
    AUTH = 100
    SET_WATCHES = 101
    SET_WATCHES2 = 105
    ADD_WATCH = 106


class Code(IntEnum):
    """The outcome of a request."""

    OK = 0
    UNIMPLEMENTED = -6
    BAD_ARGUMENTS = -8
    NO_NODE = -101
    NO_AUTH = -102
    BAD_VERSION = -103
    NODE_EXISTS = -110
    NOT_EMPTY = -111
    AUTH_FAILED = -115
    NO_WATCHER = -121


class WatchEvent(IntEnum):
    """The change that fires a watch."""

    CREATED = 1
    DELETED = 2
    CHANGED = 3
    CHILDREN = 4


class RequestRefusedError(Exception):
    """A request ends with an error code. The protocol carries no text, so `reason` is logged."""

    def __init__(self, code: Code, reason: str = "") -> None:
        super().__init__(reason)
        self.code = code
        self.reason = reason


class Znode(NamedTuple):
    """A node of the tree, as a client sees it."""

    data: bytes = b""
    version: int = 0
    revision: int = 1
    changed_at_ms: int = 0
    owner: int = 0
    """The session of an ephemeral node; 0 for a persistent one."""
    children: int = 0
    children_digest: int = 0
    """Stands in for the children's version: Curator lists them again only if that differs."""

    def stat(self) -> bytes:
        """Encode the node's `Stat`."""
        at_ms, digest = self.changed_at_ms, self.children_digest
        return _STAT.pack(
            *(1, self.revision, at_ms, at_ms, self.version, digest, 0),
            *(self.owner, len(self.data), self.children, digest),
        )


class FrameParser:
    """Splits a connection's bytes into frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def receive_data(self, data: bytes) -> None:
        """Store received bytes."""
        self._buffer += data

    def starts_with(self, word: bytes) -> bool:
        """Whether the unparsed bytes start with a four-letter command."""
        return self._buffer.startswith(word)

    def next_frame(self, bytes_max: int) -> bytes | None:
        """Return the next complete frame, if there is one."""
        buffer = self._buffer
        if len(buffer) < INT.size:
            return None
        (size,) = INT.unpack_from(buffer)
        if not 0 <= size <= bytes_max:
            raise RemoteProtocolError(f"a frame of {size} bytes: at most {bytes_max} are allowed")
        end = INT.size + size
        if len(buffer) < end:
            return None
        frame = bytes(buffer[INT.size : end])
        del buffer[:end]
        return frame


class RecordReader:
    """Reads the fields of one frame, in order."""

    def __init__(self, frame: bytes) -> None:
        self._frame = frame
        self._at = 0

    def _take(self, size: int) -> bytes:
        start, self._at = self._at, self._at + size
        if size < 0 or self._at > len(self._frame):
            raise RemoteProtocolError("a field does not fit into its frame")
        return self._frame[start : self._at]

    def int32(self) -> int:
        """Read a number of four bytes."""
        return int.from_bytes(self._take(4), signed=True)

    def int64(self) -> int:
        """Read a number of eight bytes."""
        return int.from_bytes(self._take(8), signed=True)

    def flag(self) -> bool:
        """Read a boolean."""
        return self._take(1) != b"\0"

    def buffer(self) -> bytes:
        """Read bytes; null is empty."""
        size = self.int32()
        return b"" if size == -1 else self._take(size)

    def text(self) -> str:
        """Read a string; null is empty."""
        try:
            return self.buffer().decode()
        except UnicodeDecodeError:
            raise RemoteProtocolError("a string is not UTF-8") from None

    def texts(self) -> list[str]:
        """Read a list of strings."""
        return [self.text() for _ in range(self.int32())]

    def skip_acl(self) -> None:
        """Read past an access control list."""
        for _ in range(self.int32()):
            self.int32()
            self.buffer()
            self.buffer()


class Handshake(NamedTuple):
    """A client's first frame. The session id is 0 unless the client resumes a session."""

    timeout_ms: int
    session_id: int
    password: bytes


def read_handshake(frame: bytes) -> Handshake:
    """Decode a first frame, ignoring the protocol version and the client's last `zxid`."""
    reader = RecordReader(frame)
    reader.int32()
    reader.int64()
    return Handshake(reader.int32(), reader.int64(), reader.buffer())


def buffer(value: bytes) -> bytes:
    """Encode bytes, or a frame."""
    return INT.pack(len(value)) + value


def text(value: str) -> bytes:
    """Encode a string."""
    return buffer(value.encode())


def texts(values: Collection[str]) -> bytes:
    """Encode a list of strings."""
    return INT.pack(len(values)) + b"".join(map(text, values))


def accepted(timeout_ms: int, session_id: int, password: bytes) -> bytes:
    """Encode the response to a handshake."""
    return buffer(struct.pack(">iiq", 0, timeout_ms, session_id) + buffer(password) + b"\0")


def response(xid: int, body: bytes = b"", code: Code = Code.OK) -> bytes:
    """Encode the response to a request."""
    return _HEADER.pack(_HEADER.size - INT.size + len(body), xid, _ZXID, code) + body


def notification(event: WatchEvent, path: str) -> bytes:
    """Encode the frame that fires a watch."""
    return response(_EVENT_XID, INT.pack(event) + INT.pack(_CONNECTED) + text(path))


EXPIRED = accepted(0, 0, bytes(PASSWORD_BYTES))
OPEN_ACL = INT.pack(1) + INT.pack(31) + text("world") + text("anyone")
