"""How the native port's connections wait for admission (ADR 79)."""

from __future__ import annotations

from ssgovern.errors import Cause, OverloadedError
from ssgovern.transport.admission import Admission, PortGate, Refusal
from ssgovern.transport.priority import URGENT_PROTOCOL, Priority
from ssgovern.transport.tls import OVERLOAD_ALERT, is_client_hello
from ssgovern.wire.codec import error_to_wire
from ssgovern.wire.frames import HEADER, Kind, MessageType, encode_frame

_OF_NODES = (MessageType.PEER_HELLO, MessageType.CHALLENGE)
_COMMAND_NAME = b"ss-govern/"
"""A command's hello has this name, followed by its version."""
_OVERLOADED = OverloadedError(
    "this node is overloaded, and admits new clients slowly: try again", cause=Cause.OVERLOADED
)


def native_gate(admission: Admission) -> PortGate:
    """Return the gate, at which other nodes and commands go first."""
    error = encode_frame(Kind.ERROR, 0, 0, error_to_wire(_OVERLOADED).SerializeToString())
    return PortGate(admission, "the native port", Refusal(error, OVERLOAD_ALERT), _priority_of)


def _priority_of(_host: str, first_bytes: bytes) -> Priority:
    if is_client_hello(first_bytes):
        is_urgent = URGENT_PROTOCOL in first_bytes
    else:
        is_of_node = len(first_bytes) >= HEADER.size and (
            HEADER.unpack_from(first_bytes)[3] in _OF_NODES
        )
        is_urgent = is_of_node or _COMMAND_NAME in first_bytes
    return Priority.URGENT if is_urgent else Priority.NEW
