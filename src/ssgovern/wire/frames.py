"""Frames of the native protocol: `u32 length | u8 kind | u8 flags | u16 type | u32 request id`.

Integers are big-endian, and `length` does not count its own four bytes. This module does no I/O.
The size limit is checked on the header, before the body is buffered. Buffering and parsing are
separate calls, as in h11.
"""

from __future__ import annotations

import struct
from binascii import crc32
from collections.abc import Callable
from enum import IntEnum

from ssgovern import limits
from ssgovern.errors import RemoteProtocolError, Retry

HEADER = struct.Struct("!IBBHI")
_LENGTH_BYTES = 4
_REST_BYTES = HEADER.size - _LENGTH_BYTES
_CHECKSUM_BYTES = 4

PROTOCOL_VERSION_MIN = 1
PROTOCOL_VERSION_MAX = 1

FLAG_MORE = 1
"""The body continues in the next frame with the same kind and request id."""


class Kind(IntEnum):
    """The role of a frame in an exchange."""

    REQUEST = 1
    RESPONSE = 2
    ERROR = 3
    PUSH = 4


class MessageType(IntEnum):
    """Which message the body holds. Numbers are never reused."""

    HELLO = 1
    HEARTBEAT = 2
    """Usually a request, but also sent as an empty push.

    A client's push is a heartbeat that needs no response. A node's push asks the client to send a
    heartbeat request.
    """
    GOODBYE = 3
    CHALLENGE = 4
    REGISTER = 10
    DEREGISTER = 11
    UPDATE = 12
    RENEW = 13
    GET = 20
    LIST_SERVICES = 21
    CHANGES = 22
    SUBSCRIBE = 30
    UNSUBSCRIBE = 31
    SNAPSHOT = 40
    DELTA = 41
    CURRENT = 42
    APPLIED = 43
    INTERRUPTED = 44
    STATUS = 50
    SHARD_MAP = 51
    """A request for the shard map. A node also pushes this type when the map changes."""
    CLAIM = 52
    CLUSTER_STATUS = 53
    CLUSTER_COMMAND = 54
    READ_SHARD = 55
    SUBSCRIBERS = 56
    AWAIT_APPLIED = 57
    SESSIONS = 58
    EVENTS = 59
    AUDIT = 60
    ACCESS = 61
    NAMESPACES = 62
    FIND_INSTANCES = 63
    HEALTH = 64
    NODE_FACTS = 65
    CAPABILITY = 70
    PEER_HELLO = 100
    PEER_PROOF = 101
    PEER_PING = 102
    NODE_REGISTER = 110
    NODE_HEARTBEAT = 111
    IN_SYNC_CHANGE = 112
    SHARD_RESIGNED = 113
    METADATA_FETCH = 114
    FORWARDED_COMMAND = 115
    NODE_STOPPING = 116
    REACH = 117
    PORT_LOAD = 118
    RAFT = 120
    """This and the following types are pushes between nodes."""
    REPLICATION = 121
    SHARD_SNAPSHOT = 122
    METADATA = 123


_TLS_RECORDS = (0x1503, 0x1603)
"""The first two bytes of a TLS alert or handshake record; never a valid frame length."""
_HTTP = int.from_bytes(b"HTTP", "big")
"""The first four bytes of an HTTP/1 response."""

Frame = tuple[int, int, int, int, bytes]
"""A frame's kind, flags, type, request id and body. It is a plain tuple because that is the fastest
to build.
"""


class FrameReader:
    """Parses a byte stream into frames. The bytes may arrive in pieces of any size."""

    __slots__ = ("_buffer", "_offset", "body_bytes_max")

    def __init__(self, body_bytes_max: int = limits.FRAME_BODY_BYTES_MAX) -> None:
        self._buffer: bytes | bytearray = b""
        self._offset = 0
        self.body_bytes_max = body_bytes_max
        """The largest frame body accepted. The caller may increase it between frames."""

    @property
    def buffered_bytes(self) -> int:
        """The number of received bytes not yet parsed into frames."""
        return len(self._buffer) - self._offset

    def receive_data(self, data: bytes) -> None:
        """Store bytes as they came from the peer. Call `next_frame` until it returns None."""
        buffer = self._buffer
        if self._offset == len(buffer):
            self._buffer = data
            self._offset = 0
        elif isinstance(buffer, bytearray):
            if self._offset:
                del buffer[: self._offset]
                self._offset = 0
            buffer += data
        else:
            # Move the partial frame to a bytearray, which grows in amortised O(1), so that a peer
            # sending single bytes cannot cause quadratic copying.
            joined = bytearray(buffer[self._offset :])
            joined += data
            self._buffer = joined
            self._offset = 0

    def next_frame(self) -> Frame | None:
        """Return the next whole frame, or None if more bytes are needed.

        Raises RemoteProtocolError if the frame is invalid. The reader must not be used after that.
        """
        buffer = self._buffer
        offset = self._offset
        start, buffered = offset + HEADER.size, len(buffer)
        if start > buffered:
            return None
        length, kind, flags, type_, request_id = HEADER.unpack_from(buffer, offset)
        body_bytes = length - _REST_BYTES
        if body_bytes > self.body_bytes_max:
            if length >> 16 in _TLS_RECORDS:
                raise RemoteProtocolError(
                    "these are records of TLS: one side speaks it and the other does not"
                )
            if length == _HTTP:
                raise RemoteProtocolError(
                    "it speaks HTTP: the native protocol has a port of its own, usually 7420"
                )
            raise RemoteProtocolError(
                f"frame of {length} bytes: allowed are {self.body_bytes_max + _REST_BYTES}",
                limit=self.body_bytes_max,
            )
        if body_bytes < 0 or not 1 <= kind <= 4 or flags & ~FLAG_MORE:
            raise RemoteProtocolError(
                f"not a frame: length {length}, kind {kind}, flags {flags:#x}; "
                "is the other side speaking the native protocol?"
            )
        end = start + body_bytes
        if end > buffered:
            return None
        self._offset = end
        body = buffer[start:end]
        return kind, flags, type_, request_id, body if type(body) is bytes else bytes(body)


class CheckedFrameReader(FrameReader):
    """Reads frames written by `encode_checked_frame` and verifies their checksums.

    An invalid frame is assumed to be corrupted in transit, so its error is retryable.
    """

    __slots__ = ()

    def __init__(self, body_bytes_max: int = limits.FRAME_BODY_BYTES_MAX) -> None:
        super().__init__(body_bytes_max + _CHECKSUM_BYTES)

    def next_frame(self) -> Frame | None:
        try:
            frame = super().next_frame()
            return None if frame is None else _checked(frame)
        except RemoteProtocolError as error:
            error.retry = Retry.SAME_NODE
            raise


def _checked(frame: Frame) -> Frame:
    kind, flags, type_, request_id, sealed = frame
    body = sealed[:-_CHECKSUM_BYTES]
    header = HEADER.pack(len(sealed) + _REST_BYTES, kind, flags, type_, request_id)
    if sealed[-_CHECKSUM_BYTES:] != _checksum(header, body):
        raise RemoteProtocolError("a frame was damaged on its way: its checksum is wrong")
    return kind, flags, type_, request_id, body


def encode_frame(kind: int, type_: int, request_id: int, body: bytes, flags: int = 0) -> bytes:
    """Return one frame. `body` must not be longer than the receiver's limit."""
    return HEADER.pack(len(body) + _REST_BYTES, kind, flags, type_, request_id) + body


HEARTBEAT_PUSH = encode_frame(Kind.PUSH, MessageType.HEARTBEAT, 0, b"")


def encode_checked_frame(
    kind: int, type_: int, request_id: int, body: bytes, flags: int = 0
) -> bytes:
    """Return one frame with a trailing CRC-32 of header and body.

    Used between nodes, where corruption missed by TCP's 16-bit checksum would be replicated.
    """
    length = len(body) + _CHECKSUM_BYTES + _REST_BYTES
    header = HEADER.pack(length, kind, flags, type_, request_id)
    return b"".join((header, body, _checksum(header, body)))


def _checksum(header: bytes, body: bytes) -> bytes:
    return crc32(body, crc32(header)).to_bytes(_CHECKSUM_BYTES, "big")


def encode_message(
    kind: int,
    type_: int,
    request_id: int,
    body: bytes,
    encode: Callable[[int, int, int, bytes, int], bytes] = encode_frame,
) -> list[bytes]:
    """Return the frames of a message: one, or several if the body is longer than a chunk."""
    chunk = limits.FRAME_CHUNK_BYTES
    if len(body) <= chunk:
        return [encode(kind, type_, request_id, body, 0)]
    last = (len(body) - 1) // chunk * chunk
    frames = [
        encode(kind, type_, request_id, body[start : start + chunk], FLAG_MORE)
        for start in range(0, last, chunk)
    ]
    frames.append(encode(kind, type_, request_id, body[last:], 0))
    return frames


class MessageAssembler:
    """Reassembles multi-frame messages. One per connection."""

    __slots__ = ("_bytes", "_bytes_max", "_parts")

    def __init__(self, bytes_max: int = limits.MESSAGE_BYTES_MAX) -> None:
        self._parts: dict[tuple[int, int, int], list[bytes]] = {}
        self._bytes = 0
        self._bytes_max = bytes_max

    def add(self, frame: Frame) -> Frame | None:
        """Add a frame. Return the whole message if this frame completes it, and otherwise None.

        The message is returned as a single frame with no flags set.

        Raises RemoteProtocolError when the parts held grow beyond the limit.
        """
        kind, flags, type_, request_id, body = frame
        if not flags and not self._parts:
            return frame
        key = (kind, type_, request_id)
        parts = self._parts.get(key)
        if flags & FLAG_MORE:
            if not body:
                raise RemoteProtocolError("a frame with the MORE flag has an empty body")
            self._bytes += len(body)
            if self._bytes > self._bytes_max:
                raise RemoteProtocolError(
                    f"message longer than {self._bytes_max} bytes", limit=self._bytes_max
                )
            if parts is None:
                self._parts[key] = [body]
            else:
                parts.append(body)
            return None
        if parts is None:
            return frame
        del self._parts[key]
        self._bytes -= sum(map(len, parts))
        parts.append(body)
        return kind, 0, type_, request_id, b"".join(parts)
