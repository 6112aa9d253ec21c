"""The collector's responses to OTLP requests, over both HTTP and gRPC."""

from __future__ import annotations

from functools import lru_cache

from google.protobuf.message import Message

from ssgovern.collector.ingest.deliveries import RESPONSES, Signal
from ssgovern.collector.ingest.sampling import COUNTED_ONLY
from ssgovern.collector.writer import Stored
from ssgovern.errors import ErrorCode, NotFoundError, SsGovernError
from ssgovern.wire.pb.telemetry_pb2 import TelemetryReceipt

NAMESPACE_HEADER = "ssg-namespace"
HEALTH_CHECK = "/grpc.health.v1.Health/Check"

_STATUSES = {
    ErrorCode.INVALID_ARGUMENT: (400, 3),
    ErrorCode.UNAUTHENTICATED: (401, 16),
    ErrorCode.PERMISSION_DENIED: (403, 7),
    ErrorCode.NOT_FOUND: (404, 5),
    ErrorCode.LIMIT_EXCEEDED: (413, 8),
    ErrorCode.UNSUPPORTED_TYPE: (415, 12),
}
_RETRY = (503, 14)


def response_of(signal: Signal, stored: Stored) -> Message:
    """Return the response to a stored request."""
    dropped = sum(stored.dropped.values())
    if signal == "report":
        return TelemetryReceipt(is_repeat=stored.is_repeat, dropped=dropped)
    kind, field = RESPONSES[signal]
    why = ", ".join(f"{count} {reason}" for reason, count in sorted(stored.dropped.items()))
    if COUNTED_ONLY in stored.dropped:
        why += " (the collector is overloaded, so it counts ordinary records without storing them)"
    partial = {field: dropped, "error_message": f"dropped: {why}"} if dropped else None
    response: Message = kind(partial_success=partial)
    return response


def encoded_response(signal: Signal, stored: Stored) -> bytes:
    """Return the response as protobuf, in which a plain success is empty."""
    is_plain = not (stored.dropped or stored.is_repeat)
    return b"" if is_plain else _encoded(signal, stored.is_repeat, *stored.dropped.items())


@lru_cache(1_024)
def _encoded(signal: Signal, is_repeat: bool, *dropped: tuple[str, int]) -> bytes:
    return response_of(signal, Stored(is_repeat, dict(dropped))).SerializeToString()


def statuses_of(error: SsGovernError) -> tuple[int, int]:
    """Return an error's HTTP status and gRPC code. After 503 or UNAVAILABLE, senders retry."""
    return _STATUSES.get(error.code, _RETRY)


def health_of(request: bytes, package: bytes, *, is_ready: bool) -> bytes:
    """Return SERVING or NOT_SERVING. The request names a service from its third byte, or none."""
    if (service := request[2:]) and not service.startswith(package):
        raise NotFoundError("this port has no such service: leave the name empty")
    return b"\x08\x01" if is_ready else b"\x08\x02"


def token_in(authorization: str) -> str:
    """Return the token in an Authorization header.

    Some exporters send `%20` instead of the space before the token, so that is accepted too.
    """
    return authorization.replace("%20", " ").strip().rpartition(" ")[2]
