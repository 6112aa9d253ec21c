"""Repairs the texts of a protobuf request that are not UTF-8.

Protobuf rejects a whole request for one such byte, and senders in Go, C and PHP do not check.
"""

from __future__ import annotations

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from ssgovern.capabilities.telemetry import limits
from ssgovern.sdk.telemetry.log_text import decoded
from ssgovern.wire.codec import MALFORMED

_DEPTH_MAX = 32
_VARINT, _DELIMITED = 0, 2
_FIXED_BYTES = {1: 8, 5: 4}


def with_valid_texts(kind: type[Message], body: bytes) -> bytes:
    """Return a message with its texts decoded leniently; unchanged if it has other faults."""
    try:
        return _Repair().of(kind.DESCRIPTOR, body, 0)  # type: ignore[arg-type]
    except ValueError, LookupError:
        return body


class _Repair:
    def __init__(self) -> None:
        self._fields_left = limits.TELEMETRY_ATTRIBUTES_MAX

    def of(self, message: Descriptor, body: bytes, depth: int) -> bytes:
        try:
            GetMessageClass(message).FromString(body)
        except MALFORMED:
            return b"".join(self._fields(message, body, depth))
        return body

    def _fields(self, message: Descriptor, body: bytes, depth: int) -> list[bytes]:
        parts, at = [], 0
        while at < len(body):
            self._fields_left -= 1
            if self._fields_left < 0 or depth > _DEPTH_MAX:
                raise ValueError("too much to repair")
            tag, start = _read_number(body, at)
            if tag & 7 != _DELIMITED:
                is_varint = tag & 7 == _VARINT
                end = _read_number(body, start)[1] if is_varint else start + _FIXED_BYTES[tag & 7]
                parts.append(body[at:end])
            else:
                size_bytes, first = _read_number(body, start)
                if (end := first + size_bytes) > len(body):
                    raise ValueError("cut short")
                value, field = body[first:end], message.fields_by_number.get(tag >> 3)
                if field is not None and field.type == FieldDescriptor.TYPE_STRING:
                    value = decoded(value).encode()
                elif field is not None and field.message_type is not None:
                    value = self.of(field.message_type, value, depth + 1)
                parts += body[at:start], varint(len(value)), value
            at = end
        return parts


def _read_number(body: bytes, at: int) -> tuple[int, int]:
    number = 0
    for index in range(10):
        number |= (body[at + index] & 0x7F) << 7 * index
        if body[at + index] < 0x80:
            return number, at + index + 1
    raise ValueError("not a number")


def varint(number: int) -> bytes:
    """Encode a number that is not negative, as protobuf does."""
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)
