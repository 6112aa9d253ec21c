"""The envelope of every Nacos gRPC message: a type name, headers and a JSON body. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

from ssgovern.compiled import twin
from ssgovern.errors import InvalidArgumentError
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.server.api.foreign.http import parse_json
from ssgovern.server.service.access import TOKEN_PREFIX
from ssgovern.transport.http2 import framed
from ssgovern.wire.handmade import varint

_Field = descriptor_pb2.FieldDescriptorProto
_MESSAGES: dict[str, dict[str, tuple[int, str]]] = {
    "Header": {"name": (1, "string"), "value": (2, "string")},
    "Metadata": {"type": (3, "string"), "headers": (7, "[Header"), "client_ip": (8, "string")},
    "Body": {"value": (2, "bytes")},
    "Payload": {"metadata": (2, "Metadata"), "body": (3, "Body")},
}


def _payload_class() -> Any:
    """Build the protobuf class of Nacos's messages.

    The class gets a private descriptor pool. Nacos's schema has no package name, so its message
    names could collide with others in the default pool.
    """
    file = descriptor_pb2.FileDescriptorProto(name="nacos.proto", syntax="proto3")
    scalars = {"string": _Field.TYPE_STRING, "bytes": _Field.TYPE_BYTES}
    for message_name, fields in _MESSAGES.items():
        message = file.message_type.add(name=message_name)
        for name, (number, kind) in fields.items():
            message.field.add(
                name=name,
                number=number,
                label=_Field.LABEL_REPEATED if kind[0] == "[" else _Field.LABEL_OPTIONAL,
                type=scalars.get(kind, _Field.TYPE_MESSAGE),
                type_name=None if kind in scalars else f".{kind.lstrip('[')}",
            )
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Payload"))


_PAYLOAD = _payload_class()


@dataclass(slots=True)
class Payload:
    """A received message."""

    type: str
    body: Fields
    client_ip: str
    """The client's IP address, as reported by the client itself."""
    headers: Mapping[str, str]
    """By their names in lower case."""

    @property
    def token(self) -> str:
        """The client's access token; "" if it sent none.

        One of our tokens also counts as the access key, which a client sends without logging in.
        Any other access key is a leftover from another server, and is ignored.
        """
        headers = self.headers
        if token := headers.get("accesstoken"):
            return token
        # Configuration clients use the first header, and naming clients the second.
        key = headers.get("spas-accesskey") or headers.get("ak", "")
        return key if key.startswith(f"{TOKEN_PREFIX}_") else ""


@twin()
def open_envelope(message: bytes) -> tuple[str, bytes, str, dict[str, str]]:
    """Return the fields of a `Payload`, with the body still encoded. Raises DecodeError."""
    decoded = _PAYLOAD.FromString(message)
    metadata = decoded.metadata
    headers = {header.name.lower(): header.value for header in metadata.headers[:]}
    return metadata.type, decoded.body.value, metadata.client_ip, headers


def read_payload(message: bytes) -> Payload:
    """Decode a message. Raises InvalidArgumentError."""
    try:
        type_, text, client_ip, headers = open_envelope(message)
    except DecodeError:
        raise InvalidArgumentError("not a Nacos payload", field="body") from None
    body = parse_json(text)
    if not isinstance(body, dict):
        raise InvalidArgumentError("the body must be a JSON object", field="body")
    return Payload(type_, Fields(body), client_ip, headers)


@twin()
def write_payload(type_: str, body: bytes) -> bytes:
    """Encode a message with its gRPC prefix."""
    name = type_.encode()
    value = b"\x12%b%b" % (varint(len(body)), body)
    metadata = b"\x12%c\x1a%c%b" % (len(name) + 2, len(name), name)
    return framed(b"%b\x1a%b%b" % (metadata, varint(len(value)), value))
