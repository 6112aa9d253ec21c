"""The envelope of requests to a capability."""

from __future__ import annotations

from google.protobuf.message import Message

from ssgovern.wire.codec import encode
from ssgovern.wire.pb import native_pb2


def request_to(capability: str, operation: str, request: Message) -> native_pb2.CapabilityRequest:
    """Wrap a request for sending as `MessageType.CAPABILITY`."""
    return native_pb2.CapabilityRequest(
        capability=capability, operation=operation, body=encode(request)
    )
