"""Forwards accepted requests to another OTLP/HTTP receiver, from a thread of its own.

OTLP requests are passed on as they arrived, except that spans are redacted like the stored ones.
Spans and logs from our SDK are converted to OTLP.

Invariants: the thread that writes to the store never waits for the receiver; the queue is bounded,
and drops new requests when it is full; every item that the receiver has not accepted is counted as
lost.
"""

from __future__ import annotations

import gzip
import json
import logging
import threading
from collections import Counter, deque
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from google.protobuf.message import DecodeError
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.histograms import grouped
from ssgovern.collector.ingest.attributes import attributes_of
from ssgovern.collector.ingest.batch import (
    SPAN_ID,
    TRACE_ID,
    Emitter,
    LogRow,
    LossName,
    TelemetryBatch,
)
from ssgovern.collector.ingest.deliveries import RESPONSES, Signal, TelemetryDelivery
from ssgovern.collector.ingest.fields import EMITTER, LOG_ATTRIBUTES, LOG_BODY, SPAN_ENCODED
from ssgovern.collector.ingest.redaction import redacted_request
from ssgovern.collector.ingest.span_table import SpanTable
from ssgovern.collector.store.records import level_of
from ssgovern.collector.store.remote import RemoteSystem
from ssgovern.errors import SsGovernError
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.telemetry.collectors import PROTOBUF

log = logging.getLogger("ssgovern.telemetry")

_ITEMS = {"traces": "spans", "logs": "logs", "metrics": "samples"}
_RETRIED = (429, 502, 503, 504)
_JOINED_BYTES_MAX = 1 << 20
"""Waiting requests are joined up to this size, well below the 4 MiB that many receivers accept."""
_ROW_BYTES = 500
"""The estimated bytes of memory that a row uses, excluding its texts."""
_REPLY_BYTES_MAX = 1 << 20
_TIMEOUT_S, _CLOSE_S = 10.0, 1.0
_PAUSES_S = (0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0)
_WAIT_S_MAX = 3_600.0
"""The longest `Retry-After` that is obeyed."""


class ForwardedRequest(NamedTuple):
    """A queued request. It is encoded later, outside the writer's thread."""

    signal: Signal
    namespace: str
    items: int
    size_bytes: int
    encode: Callable[[], bytes]


class OtlpForwarder:
    """Forwards requests to one receiver.

    `pauses_s` holds the delay before each retry. If the last retry fails, the request is dropped.
    """

    def __init__(
        self,
        receiver: RemoteSystem,
        signals: Collection[str],
        pauses_s: Sequence[float] = _PAUSES_S,
    ) -> None:
        self._receiver = receiver
        self._signals = signals
        self._pauses_s = pauses_s
        self._changed = threading.Condition()
        self._queue: deque[ForwardedRequest] = deque()
        """The pending requests. A request stays in the queue while it is being sent."""
        self._queued_bytes = 0
        self._losses: Counter[LossName] = Counter()
        self._problems: dict[Signal, str] = dict.fromkeys(("traces", "logs", "metrics"), "")
        self._is_closed = False
        self._faults = HourlyWarnings(log)
        threading.Thread(target=self._run, name="forwarder", daemon=True).start()

    @property
    def problem(self) -> str:
        """Why forwarding is failing; empty if the latest request of every signal succeeded."""
        return next(filter(None, self._problems.values()), "")

    def requests_of(
        self, delivery: TelemetryDelivery, body: bytes, batch: TelemetryBatch
    ) -> list[ForwardedRequest]:
        """Return the requests to forward once a batch is stored.

        `body` is the protobuf message from which the batch was read.
        """
        request = partial(ForwardedRequest, namespace=delivery.namespace)
        if delivery.signal != "report" and not batch.denied:
            encode = partial(redacted_request if delivery.signal == "traces" else bytes, body)
            found = [
                request(delivery.signal, items=batch.items, size_bytes=len(body), encode=encode)
            ]
        else:
            # Rebuild the requests from the stored rows. The original body cannot be forwarded:
            # either it is an SDK report, or it includes services that the sender may not write.
            spans, logs, emitters = batch.spans, batch.logs, batch.emitters
            resources_bytes = sum(len(emitter.resource) for emitter in emitters.values())
            found = [
                request(
                    "traces",
                    items=len(spans),
                    size_bytes=resources_bytes
                    + sum(_ROW_BYTES + len(row[SPAN_ENCODED]) for row in spans),
                    encode=partial(_encode_spans, spans, emitters),
                ),
                request(
                    "logs",
                    items=len(logs),
                    size_bytes=resources_bytes
                    + sum(
                        _ROW_BYTES + len(row[LOG_BODY]) + len(row[LOG_ATTRIBUTES]) for row in logs
                    ),
                    encode=partial(_encode_logs, logs, emitters),
                ),
            ]
            if delivery.signal == "metrics" and "metrics" in self._signals:
                self._lose("metrics", batch.items - batch.dropped.get("denied", 0))
        return [
            forwarded_request
            for forwarded_request in found
            if forwarded_request.items and forwarded_request.signal in self._signals
        ]

    def offer(self, requests: Sequence[ForwardedRequest]) -> None:
        """Queue requests without waiting."""
        with self._changed:
            for request in requests:
                if self._queued_bytes + request.size_bytes > limits.TELEMETRY_FORWARD_BYTES_MAX:
                    self._lose(request.signal, request.items)
                else:
                    self._queue.append(request)
                    self._queued_bytes += request.size_bytes
            self._changed.notify_all()

    def take_losses(self) -> Counter[LossName]:
        """Return the losses since the last call."""
        with self._changed:
            losses, self._losses = self._losses, Counter()
        return losses

    def close(self) -> None:
        """Wait briefly for the queue to empty, and count the rest as lost."""
        with self._changed:
            self._changed.wait_for(lambda: not self._queue, _CLOSE_S)
            for request in self._queue:
                self._lose(request.signal, request.items)
            self._is_closed = True
            self._changed.notify_all()

    def _lose(self, signal: Signal, count: int) -> None:
        with self._changed:
            if count > 0:
                self._losses[LossName("", "", _ITEMS[signal], "unforwarded")] += count

    # --- the thread ------------------------------------------------------------------------

    def _run(self) -> None:
        while joined := self._next():
            signal, items = joined[0].signal, sum(request.items for request in joined)
            try:
                # Concatenating encoded protobuf messages gives one valid message with the entries
                # of all of them.
                body = gzip.compress(
                    b"".join(request.encode() for request in joined), compresslevel=1
                )
                rejected = self._send(signal, joined[0].namespace, body, items)
            except Exception as error:  # noqa: BLE001 - logged with its traceback
                kind, text = (signal, type(error)), "forwarding %s failed"
                self._faults.fault(kind, text, signal, level=logging.ERROR, exc_info=True)
                rejected = items
            sent = set(map(id, joined))
            with self._changed:
                self._lose(signal, rejected)
                self._queue = deque(request for request in self._queue if id(request) not in sent)
                self._queued_bytes -= sum(request.size_bytes for request in joined)
                self._changed.notify_all()
        self._receiver.close()

    def _next(self) -> list[ForwardedRequest]:
        """Wait until a request is queued, and return the requests to send together.

        They are the oldest request, and later ones that have the same signal and namespace.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._queue or self._is_closed)
            joined: list[ForwardedRequest] = []
            size_bytes = 0
            for request in () if self._is_closed else self._queue:
                if not joined or request[:2] == joined[0][:2]:
                    size_bytes += request.size_bytes
                    if joined and size_bytes > _JOINED_BYTES_MAX:
                        break
                    joined.append(request)
            return joined

    def _send(self, signal: Signal, namespace: str, body: bytes, items: int) -> int:
        """Return the number of items that the receiver did not accept."""
        headers = {"content-type": PROTOBUF, "content-encoding": "gzip"}
        if namespace != DEFAULT_NAMESPACE and namespace.isascii():
            headers["ssg-namespace"] = namespace
        for pause_s in (*self._pauses_s, 0.0):
            wanted_s = 0.0
            try:
                reply = self._receiver.post(
                    f"/v1/{signal}", body, headers, _TIMEOUT_S, _REPLY_BYTES_MAX
                )
            except SsGovernError as error:
                self._note(signal, error.message)
            else:
                is_accepted = 200 <= reply.status < 300
                self._note(signal, "" if is_accepted else reply.why)
                if is_accepted:
                    return min(_rejected(signal, reply.body), items)
                if reply.status not in _RETRIED:
                    break
                wanted_s = min(reply.retry_after_s, _WAIT_S_MAX)
            # Wait after the last attempt too, because the next request goes to the same receiver.
            if self._closes_within(max(pause_s, wanted_s)):
                break
        return items

    def _closes_within(self, seconds: float) -> bool:
        with self._changed:
            return self._changed.wait_for(lambda: self._is_closed, seconds)

    def _note(self, signal: Signal, problem: str) -> None:
        if problem and not self._problems[signal]:
            log.warning("%s are not forwarded: %s", signal, problem)
        elif self._problems[signal] and not problem:
            log.info("%s are forwarded again", signal)
        self._problems[signal] = problem


def _rejected(signal: Signal, body: bytes) -> int:
    kind, field = RESPONSES[signal]
    # Some receivers answer with JSON or text instead of protobuf. Assume that they rejected
    # nothing.
    with suppress(DecodeError):
        return int(getattr(kind.FromString(body).partial_success, field))
    return 0


def _add_resource(groups: Any, emitter: Emitter) -> Any:
    group = groups.add()
    group.resource.MergeFromString(emitter.resource)
    return group


def _encode_spans(rows: SpanTable, emitters: Mapping[int, Emitter]) -> bytes:
    request = ExportTraceServiceRequest()
    for id_, some in grouped(rows, lambda row: row[EMITTER]).items():
        spans = _add_resource(request.resource_spans, emitters[id_]).scope_spans.add().spans
        for row in some:
            spans.add().MergeFromString(row[SPAN_ENCODED])
    return request.SerializeToString()


def _encode_logs(rows: Sequence[LogRow], emitters: Mapping[int, Emitter]) -> bytes:
    request = ExportLogsServiceRequest()
    for id_, some in grouped(rows, lambda row: row[EMITTER]).items():
        records = _add_resource(request.resource_logs, emitters[id_]).scope_logs.add().log_records
        for time_us, hi, lo, span, _, _, severity, lane, body, attributes in some:
            records.add(
                time_unix_nano=time_us * 1000,
                severity_number=severity,
                severity_text=level_of(severity).upper(),
                body={"string_value": body},
                attributes=attributes_of({**json.loads(attributes), "ssg.lane": lane}),
                trace_id=TRACE_ID.pack(hi, lo) if hi or lo else b"",
                span_id=SPAN_ID.pack(span) if span else b"",
            )
    return request.SerializeToString()
