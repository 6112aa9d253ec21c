"""The envelope of requests to a capability."""

from __future__ import annotations

from google.protobuf.message import Message

from ssgovern.model import ServiceKey
from ssgovern.model.health import bounded_output
from ssgovern.wire.codec import encode, key_to_wire
from ssgovern.wire.pb import model_pb2, native_pb2


def request_to(capability: str, operation: str, request: Message) -> native_pb2.CapabilityRequest:
    """Wrap a request for sending as `MessageType.CAPABILITY`."""
    return native_pb2.CapabilityRequest(
        capability=capability, operation=operation, body=encode(request)
    )


def report_request(
    key: ServiceKey, instance_id: str, check_id: str, state: int, output: str, via_node: int = 0
) -> native_pb2.CapabilityRequest:
    """Return the request that reports a TTL check. Its response is an `Instance`."""
    report = native_pb2.ReportCheckRequest(
        service=key_to_wire(key),
        instance_id=instance_id,
        check_id=check_id,
        state=model_pb2.CheckState.Name(state),
        output=bounded_output(output),
        via_node=via_node,
    )
    return request_to("checks", "report", report)
