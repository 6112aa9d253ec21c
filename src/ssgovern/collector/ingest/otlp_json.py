"""Converts OTLP's JSON into protobuf.

Protobuf's own converter does not fit: OTLP writes ids in hexadecimal instead of base64. Unknown
fields are ignored, as OTLP requires.
"""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Callable
from functools import cache, partial
from typing import Any

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.sdk.telemetry.log_text import decoded
from ssgovern.text import decode_text

_IDS = ("trace_id", "span_id", "parent_span_id")
_DEPTH_MAX = 64
_CONTAINERS_MAX = 1 << 20
"""The limit on the number of JSON objects and arrays in a request.

Each costs hundreds of bytes of memory when parsed. Real requests stay below the limit.
"""

_Convert = Callable[[Any], object]


def protobuf_of(kind: type[Message], body: bytes) -> bytes:
    """Convert an OTLP message from JSON to encoded protobuf.

    Raises InvalidArgumentError or LimitExceededError.
    """
    if body.count(b"{") + body.count(b"[") > _CONTAINERS_MAX:
        raise LimitExceededError(
            f"more than {_CONTAINERS_MAX} objects and arrays: send smaller batches, or protobuf",
            limit=_CONTAINERS_MAX,
        )
    try:
        found = _parsed(body)
        return kind(**_fields(kind.DESCRIPTOR, found, 0)).SerializeToString()  # type: ignore[arg-type]
    except (ValueError, TypeError, OverflowError, RecursionError) as error:
        why = str(error)[:200].encode(errors="replace").decode()
        raise InvalidArgumentError(f"the body is not OTLP in JSON: {why}") from None


def _parsed(body: bytes) -> object:
    """Parse JSON whose strings may hold control characters, or bytes that are not UTF-8."""
    try:
        text = decode_text(body)
    except UnicodeDecodeError:
        try:
            # `_string` decodes each string by itself.
            return json.loads(body.decode("utf-8-sig", "surrogateescape"), strict=False)
        except ValueError:
            # The second byte of a character in GBK may be a backslash.
            text = decoded(body)
    return json.loads(text, strict=False)


def _fields(message: Descriptor, given: object, depth: int) -> dict[str, object]:
    if not isinstance(given, dict) or depth > _DEPTH_MAX:
        raise ValueError(f"{message.name} must be an object, at most {_DEPTH_MAX} levels deep")
    known, found = _known_fields(message), dict[str, object]()
    for key, value in given.items():
        field = known.get(key)
        if field is None or value is None:
            continue
        name, is_repeated, inner, convert = field
        if is_repeated and not isinstance(value, list):
            raise ValueError(f"{key} must be an array")
        if inner is None:
            found[name] = [convert(element) for element in value] if is_repeated else convert(value)
        elif is_repeated:
            found[name] = [_fields(inner, element, depth + 1) for element in value]
        else:
            found[name] = _fields(inner, value, depth + 1)
    return found


@cache
def _known_fields(message: Descriptor) -> dict[str, tuple[str, bool, Descriptor | None, _Convert]]:
    return {
        key: (field.name, field.is_repeated, field.message_type, _converter(field))
        for field in message.fields
        for key in (field.name, field.json_name)
    }


def _converter(field: FieldDescriptor) -> _Convert:
    if field.enum_type is not None:
        return partial(_enum, {value.name: value.number for value in field.enum_type.values})
    if field.type == FieldDescriptor.TYPE_BYTES:
        return _id if field.name in _IDS else _base64
    if field.type in (FieldDescriptor.TYPE_DOUBLE, FieldDescriptor.TYPE_FLOAT):
        return float
    if field.type == FieldDescriptor.TYPE_STRING:
        return _string
    return bool if field.type == FieldDescriptor.TYPE_BOOL else int


def _enum(numbers: dict[str, int], value: Any) -> int:
    if isinstance(value, str) and not value.isdecimal():
        return numbers.get(value, 0)
    return int(value)


def _id(text: Any) -> bytes:
    """Decode a trace or span id, which is normally hexadecimal.

    Senders that use protobuf's own JSON converter write base64 instead, which ends in `=`. A
    malformed id becomes one of a wrong length, so that only its own record is affected.
    """
    try:
        return _base64(text) if str(text).endswith("=") else bytes.fromhex(text)
    except ValueError:
        return b"?"


def _base64(text: Any) -> bytes:
    # Protobuf's JSON allows both alphabets, with or without padding.
    return b64decode((text + "==").replace("-", "+").replace("_", "/"))


def _string(text: Any) -> str:
    if not isinstance(text, str):
        raise TypeError(f"expected a string, not {type(text).__name__}")
    if text.isascii():
        return text
    try:
        return decoded(text.encode(errors="surrogateescape"))
    except UnicodeEncodeError:
        # Replace lone surrogates, which UTF-8 cannot encode. They arise when a JavaScript sender
        # cuts a string in the middle of a surrogate pair.
        return text.encode(errors="replace").decode()
