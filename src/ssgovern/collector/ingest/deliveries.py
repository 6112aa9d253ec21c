"""Decodes a request of any kind that a collector accepts."""

from __future__ import annotations

import zlib
from functools import partial
from typing import Any, Literal, NamedTuple

from google.protobuf.message import Message
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
    ExportLogsServiceResponse,
)
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
    ExportMetricsServiceResponse,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
    ExportTraceServiceResponse,
)

from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.batch import TelemetryBatch, check_namespace
from ssgovern.collector.ingest.logs import read_logs
from ssgovern.collector.ingest.otlp_json import protobuf_of
from ssgovern.collector.ingest.otlp_spans import read_spans
from ssgovern.collector.ingest.repairs import with_valid_texts
from ssgovern.collector.ingest.reports import read_report
from ssgovern.collector.ingest.samples import read_metrics
from ssgovern.errors import InvalidArgumentError, LimitExceededError, PermissionDeniedError
from ssgovern.model import DEFAULT_NAMESPACE, Reach

Signal = Literal["traces", "logs", "metrics", "report"]

_REQUESTS: dict[Signal, type[Message]] = {
    "traces": ExportTraceServiceRequest,
    "logs": ExportLogsServiceRequest,
    "metrics": ExportMetricsServiceRequest,
}
RESPONSES: dict[Signal, tuple[Any, str]] = {
    "traces": (ExportTraceServiceResponse, "rejected_spans"),
    "logs": (ExportLogsServiceResponse, "rejected_log_records"),
    "metrics": (ExportMetricsServiceResponse, "rejected_data_points"),
}
"""For each signal, its response class and the name of the field that counts rejected items."""
_ANY_HEADER = 32 + zlib.MAX_WBITS
"""Accepts gzip and zlib."""
_MEMBERS_MAX = 64


class TelemetryDelivery(NamedTuple):
    """A request as it arrived."""

    signal: Signal
    body: bytes
    namespace: str = DEFAULT_NAMESPACE
    """The namespace for OTLP resources that do not name one."""
    writable: Reach | None = None
    """The services that the sender may write; None means all."""
    is_json: bool = False
    is_compressed: bool = False
    sender: str = ""
    """The IP address from which it came."""
    is_samples_only: bool = False
    """Whether applications' metrics are left out, because the queue is long."""


def plain_body(delivery: TelemetryDelivery) -> bytes:
    """Return a request's protobuf. Raises InvalidArgumentError, LimitExceededError."""
    body = _inflated(delivery.body) if delivery.is_compressed else delivery.body
    return protobuf_of(_REQUESTS[delivery.signal], body) if delivery.is_json else body


def read_delivery(
    delivery: TelemetryDelivery, body: bytes, book: AddressBook, now_ms: int, *, skips: bool = False
) -> tuple[bytes, TelemetryBatch]:
    """Like `batch_of`, but repair texts that are not UTF-8; also return the body that was read."""
    try:
        return body, batch_of(delivery, body, book, now_ms, skips=skips)
    except InvalidArgumentError:
        kind = _REQUESTS.get(delivery.signal)
        if kind is None or (repaired := with_valid_texts(kind, body)) == body:
            raise
    return repaired, batch_of(delivery, repaired, book, now_ms, skips=skips)


def batch_of(
    delivery: TelemetryDelivery, body: bytes, book: AddressBook, now_ms: int, *, skips: bool = False
) -> TelemetryBatch:
    """Return the rows of a request, given its `plain_body`. `skips` sets `skips_ordinary`.

    Raises InvalidArgumentError, LimitExceededError, or PermissionDeniedError if the sender may
    write none of it.
    """
    check_namespace(delivery.namespace)
    batch = TelemetryBatch(
        now_ms, delivery.writable, partial(book.machine_at, delivery.sender), skips
    )
    match delivery.signal:
        case "traces":
            read_spans(body, delivery.namespace, batch, book)
        case "logs":
            read_logs(body, delivery.namespace, batch, book)
        case "metrics":
            read_metrics(
                body,
                delivery.namespace,
                batch,
                book,
                skips=delivery.is_samples_only,
                address=delivery.sender,
            )
        case "report":
            read_report(body, batch, book)
    if batch.denied and not batch:
        raise PermissionDeniedError(
            f"the token lacks the right 'telemetry-write' for {batch.denied}"
        )
    return batch


def _inflated(compressed: bytes) -> bytes:
    most, body = limits.TELEMETRY_BODY_BYTES_MAX, b""
    # A gzip file may consist of several members.
    for _ in range(_MEMBERS_MAX):
        stream = zlib.decompressobj(_ANY_HEADER)
        try:
            body += stream.decompress(compressed, most + 1 - len(body))
        except zlib.error:
            break
        if len(body) > most:
            raise LimitExceededError(
                f"the decompressed body exceeds {most} bytes: send smaller batches", limit=most
            )
        if not stream.eof:
            break
        if not (compressed := stream.unused_data):
            return body
    raise InvalidArgumentError("the body is not gzip, or is cut short")
