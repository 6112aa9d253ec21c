"""Seata's frames and messages, version 1 with the codec `seata`. Pure.

Numbers are big-endian. In a shape, `s` is text after a 2-byte length, `S` is bytes after a 4-byte
length, and `b`, `h`, `i` and `q` are integers. Malformed input raises RemoteProtocolError.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from enum import IntEnum
from struct import Struct
from typing import Any, NamedTuple

from ssgovern.errors import RemoteProtocolError
from ssgovern.protocols.seata import limits
from ssgovern.sdk.transactions.validation import check_size

_HEAD = Struct(">2sBiHBBBi")
_MAGIC = b"\xda\xda"
_NUMBERS = {code: Struct(f">{code}") for code in "bhiq"} | {"s": Struct(">H"), "S": Struct(">I")}
_MESSAGE_CHARS_MAX = 1_000
_VERSION = re.compile(r"([0-9]{1,4})\.([0-9]{1,4})")


class FrameKind(IntEnum):
    """What a frame is for."""

    REQUEST = 0
    RESPONSE = 1
    ONE_WAY = 2
    PING = 3
    PONG = 4


class Type(IntEnum):
    """The type of a message. A response has its request's type plus one."""

    BEGIN = 1
    CONFIRM = 3
    UNDO = 5
    COMMIT = 7
    ROLLBACK = 9
    JOIN = 11
    REPORT = 13
    STATUS = 15
    END_SAGA = 17
    CHECK_LOCKS = 21
    MERGED = 59
    INITIATOR_HELLO = 101
    PARTICIPANT_HELLO = 103
    DELETE_UNDO_LOGS = 111
    PARTIAL_RESPONSE = 121


class Status(IntEnum):
    """The status of a transaction."""

    UNKNOWN = 0
    OPEN = 1
    COMMITTING = 2
    UNDOING = 4
    TIMED_OUT_UNDOING = 6
    COMMITTED = 9
    UNDONE = 11
    UNDO_STUCK = 12
    TIMED_OUT_UNDONE = 13
    TIMED_OUT_UNDO_STUCK = 14
    FORGOTTEN = 15


class BranchStatus(IntEnum):
    """The status of a branch, as a participant reports it."""

    PREPARED = 2
    PHASE_ONE_FAILED = 3
    CONFIRMED = 5
    CONFIRM_AGAIN = 6
    CONFIRM_NEVER = 7
    UNDONE = 8
    UNDO_AGAIN = 9
    UNDO_NEVER = 10
    CONFIRM_UNKNOWN_XA = 11
    UNDO_UNKNOWN_XA = 12
    READ_ONLY = 13
    PREPARE_FAILED = 15


class Code(IntEnum):
    """Why a request failed."""

    UNKNOWN = 0
    BEGIN_FAILED = 1
    LOCK_CONFLICT = 2
    JOIN_FAILED = 6
    REPORT_FAILED = 7
    CHECK_FAILED = 8
    NO_TRANSACTION = 10
    NOT_OPEN = 11
    STOP_WAITING_BEFORE_2 = 19
    STOP_WAITING = 20


AT, TCC, XA = 0, 1, 3
"""The modes of branches."""

REQUEST_SHAPES: dict[int, str] = {
    Type.INITIATOR_HELLO: "ssss",
    Type.PARTICIPANT_HELLO: "ssssS",
    Type.BEGIN: "is",
    Type.JOIN: "sbsSS",
    Type.CHECK_LOCKS: "sbsSS",
    Type.REPORT: "sqbsSb",
    Type.COMMIT: "ss",
    Type.ROLLBACK: "ss",
    Type.STATUS: "ss",
    Type.END_SAGA: "ssb",
}
_RESPONSE_SHAPES: dict[int, str] = {
    Type.BEGIN: "ss",
    Type.JOIN: "q",
    Type.CHECK_LOCKS: "h",
    Type.REPORT: "",
    **dict.fromkeys((Type.COMMIT, Type.ROLLBACK, Type.STATUS, Type.END_SAGA), "b"),
    **dict.fromkeys((Type.CONFIRM, Type.UNDO), "sqb"),
}


class Frame(NamedTuple):
    """One frame. A response repeats the number of its request."""

    kind: int
    number: int
    body: bytes


class Request(NamedTuple):
    """A request, with the fields of its shape."""

    type: int
    fields: list[Any]


class Merged(NamedTuple):
    """Several requests of one frame. Clients before 1.5 do not number them."""

    requests: list[Request]
    numbers: list[int]


class Answer(NamedTuple):
    """A participant's response to an order."""

    status: int
    message: str


class FrameParser:
    """Splits a stream into frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def receive_data(self, data: bytes) -> None:
        """Store received bytes."""
        self._buffer += data

    def next_frame(self) -> Frame | None:
        """Return the next frame, or None if it is incomplete."""
        buffer = self._buffer
        if len(buffer) < _HEAD.size:
            return None
        magic, version, size, head, kind, codec, compressor, number = _HEAD.unpack_from(buffer)
        if magic != _MAGIC:
            raise RemoteProtocolError("it does not speak Seata's protocol: set transport.type=TCP")
        if version != 1:
            raise RemoteProtocolError(f"it speaks version {version} of Seata's protocol, not 1")
        if not _HEAD.size <= head <= size <= limits.FRAME_BYTES_MAX:
            raise RemoteProtocolError(f"a frame has {size} bytes, and its head {head}")
        if size > head and (codec, compressor) != (1, 0):
            raise RemoteProtocolError(
                "set its transport.serialization=seata and transport.compressor=none"
            )
        if len(buffer) < size:
            return None
        body = bytes(buffer[head:size])
        del buffer[:size]
        return Frame(kind, number, body)


class Reader:
    """Reads the fields of one body."""

    __slots__ = ("_at", "_body")

    def __init__(self, body: bytes) -> None:
        self._body, self._at = body, 0

    @property
    def has_more(self) -> bool:
        """Whether bytes are left."""
        return self._at < len(self._body)

    def read(self, shape: str) -> list[Any]:
        """Return the next fields."""
        body, at = self._body, self._at
        fields: list[Any] = []
        for code in shape:
            number = _NUMBERS[code]
            start = at + number.size
            if start > len(body):
                raise RemoteProtocolError("a message ends before its last field")
            (value,), at = number.unpack_from(body, at), start
            if code in "sS":
                at += value
                if at > len(body):
                    raise RemoteProtocolError("a text is longer than its message")
                value = body[start:at].decode(errors="replace") if code == "s" else body[start:at]
            fields.append(value)
        self._at = at
        return fields


def read_request(body: bytes) -> Request | Merged:
    """Parse a client's request. Fields that a later client appends are ignored."""
    reader = Reader(body)
    (type_,) = reader.read("h")
    if type_ != Type.MERGED:
        return _request(type_, reader)
    _, count = reader.read("ih")
    requests = [_request(reader.read("h")[0], reader) for _ in range(count)]
    if not requests or any(request.type not in _RESPONSE_SHAPES for request in requests):
        raise RemoteProtocolError("merged requests are empty, or contain a hello")
    return Merged(requests, reader.read("i" * count) if reader.has_more else [])


def _request(type_: int, reader: Reader) -> Request:
    if type_ not in REQUEST_SHAPES:
        raise RemoteProtocolError(f"a request has the unknown type {type_}")
    return Request(type_, reader.read(REQUEST_SHAPES[type_]))


def read_answer(body: bytes) -> Answer:
    """Parse the response to an order."""
    reader = Reader(body)
    type_, is_ok = reader.read("hb")
    if type_ - 1 not in (Type.CONFIRM, Type.UNDO):
        raise RemoteProtocolError(f"a response has the unknown type {type_}")
    message = "" if is_ok else reader.read("s")[0]
    return Answer(reader.read("bsqb")[-1], message)


def version_of(text: str) -> tuple[int, int]:
    """Return a client's major and minor version. One that cannot be read counts as the oldest."""
    found = _VERSION.match(text)
    return (int(found[1]), int(found[2])) if found else (0, 0)


def rows_of(locks: bytes) -> list[str]:
    """Return each row of `table:key,key;table:key` as `table:key`. Raises LimitExceededError."""
    check_size(len(locks))
    rows: dict[str, None] = {}
    table, size = "", 0
    for piece in locks.decode(errors="replace").split(";"):
        name, colon, keys = piece.partition(":")
        if colon:
            # Clients may spell a table as their statement did.
            table = name.lower().replace("`", "").replace('"', "")
        else:
            # The semicolon was part of a key.
            keys = piece
        size += len(keys) + len(table) * (keys.count(",") + 1)
        check_size(size)
        if piece:
            rows.update((f"{table}:{key}", None) for key in keys.split(","))
    return list(rows)


def pack(shape: str, *values: Any) -> bytes:
    """Encode fields."""
    parts: list[bytes] = []
    for code, value in zip(shape, values, strict=True):
        if code in "sS":
            data = value.encode() if code == "s" else value
            parts += _NUMBERS[code].pack(len(data)), data
        else:
            parts.append(_NUMBERS[code].pack(value))
    return b"".join(parts)


def frame(kind: FrameKind, number: int, body: bytes = b"") -> bytes:
    """Encode a frame."""
    return _HEAD.pack(_MAGIC, 1, _HEAD.size + len(body), _HEAD.size, kind, 1, 0, number) + body


def success(type_: int, *values: Any) -> bytes:
    """Encode the response to a request of a type."""
    return pack(f"hbb{_RESPONSE_SHAPES[type_]}", type_ + 1, 1, 0, *values)


def failure(type_: int, code: Code, message: str) -> bytes:
    """Encode a failed response. Clients take one to a commit for success."""
    shape = _RESPONSE_SHAPES[type_]
    empty = ("" if type_code == "s" else 0 for type_code in shape)
    return pack(f"hbsb{shape}", type_ + 1, 0, message[:_MESSAGE_CHARS_MAX], code, *empty)


def merged_response(responses: Sequence[bytes], numbers: Sequence[int] = ()) -> bytes:
    """Encode the responses to all merged requests or, with their numbers, to some."""
    content = b"".join((pack("h", len(responses)), *responses, pack("i" * len(numbers), *numbers)))
    return pack("hS", Type.PARTIAL_RESPONSE if numbers else Type.MERGED + 1, content)
