"""The envelope of every Nacos gRPC message: a type name, headers and a JSON body. Pure."""

from __future__ import annotations

from typing import Any, NamedTuple

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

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


class Payload(NamedTuple):
    """A received message."""

    type: str
    body: Fields
    metadata: Any
    """The protobuf message. Most requests need none of its other fields, so they stay in it."""

    @property
    def client_ip(self) -> str:
        """The client's IP address, as reported by the client itself."""
        return str(self.metadata.client_ip)

    @property
    def token(self) -> str:
        """The client's access token; "" if it sent none.

        One of our tokens also counts as the access key, which a client sends without logging in.
        Any other access key is a leftover from another server, and is ignored.
        """
        headers = {each.name.lower(): str(each.value) for each in self.metadata.headers[:]}
        if token := headers.get("accesstoken"):
            return token
        # Configuration clients use the first header, and naming clients the second.
        key = headers.get("spas-accesskey") or headers.get("ak", "")
        return key if key.startswith(f"{TOKEN_PREFIX}_") else ""


def read_payload(message: bytes) -> Payload:
    """Decode a message. Raises InvalidArgumentError."""
    try:
        decoded = _PAYLOAD.FromString(message)
    except DecodeError:
        raise InvalidArgumentError("not a Nacos payload", field="body") from None
    body = parse_json(decoded.body.value)
    if not isinstance(body, dict):
        raise InvalidArgumentError("the body must be a JSON object", field="body")
    metadata = decoded.metadata
    return Payload(metadata.type, Fields(body), metadata)


def write_payload(type_: str, body: bytes) -> bytes:
    """Encode a message with its gRPC prefix."""
    name = type_.encode()
    value = b"\x12%b%b" % (varint(len(body)), body)
    metadata = b"\x12%c\x1a%c%b" % (len(name) + 2, len(name), name)
    return framed(b"%b\x1a%b%b" % (metadata, varint(len(value)), value))
