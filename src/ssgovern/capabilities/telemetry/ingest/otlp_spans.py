"""Turns an OTLP request of spans into rows, and counts the calls that the spans describe.

This is the collector's hot path: a span is stored as it arrived, and only the attributes that name
its call are decoded.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from math import floor, log2

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from ssgovern import limits
from ssgovern.capabilities.telemetry.ingest.addresses import AddressBook
from ssgovern.capabilities.telemetry.ingest.attributes import cut_span, emitter_of
from ssgovern.capabilities.telemetry.ingest.batch import (
    CELLS_PER_DOUBLING,
    DURATION_US_MAX,
    INTERVAL_S,
    SPAN_ID,
    TRACE_ID,
    CallKey,
    CallView,
    Emitter,
    TelemetryBatch,
)
from ssgovern.capabilities.telemetry.ingest.conventions import (
    CLIENT,
    CONSUMER,
    INCOMING_HEADS,
    OUTGOING_HEADS,
    PRODUCER,
    SERVER,
    address_in_url,
    call_of,
)
from ssgovern.wire.codec import decode
from ssgovern.wire.pb.otlp_views_pb2 import EncodedSpansView, SpanFieldsView

_ERROR = 2
_CALLER, _CALLEE = int(CallView.CALLER_SPANS), int(CallView.CALLEE_SPANS)


def read_spans(body: bytes, namespace: str, batch: TelemetryBatch, book: AddressBook) -> None:
    """Add the spans of a request to a batch. Raises InvalidArgumentError, LimitExceededError."""
    # Parsing it whole first ensures that every stored span can be parsed later.
    whole = decode(ExportTraceServiceRequest, body)
    # Span ids are random, so an identical request is a retry.
    batch.receipt = hashlib.sha256(namespace.encode() + b"\0" + body).digest()[:16], 0
    views = decode(SpanFieldsView, body).resources, decode(EncodedSpansView, body).resources
    for resource, fields, encoded in zip(whole.resource_spans, *views, strict=True):
        count = sum(len(scope.spans) for scope in fields.scopes)
        if not count:
            continue
        emitter, lane = emitter_of(resource.resource, namespace)
        if batch.admits(emitter, "spans", count):
            spans = (
                pair
                for scope, same in zip(fields.scopes, encoded.scopes, strict=True)
                for pair in zip(scope.spans, same.spans, strict=True)
            )
            _add_spans(spans, emitter, lane, batch, book)


def _add_spans(
    spans: Iterable[tuple[SpanFieldsView.Span, bytes]],
    emitter: Emitter,
    default_lane: str,
    batch: TelemetryBatch,
    book: AddressBook,
) -> None:
    emitter_id = batch.note_emitter(emitter)
    namespace, service = own = emitter.namespace, emitter.service
    now_ms, calls, rows = batch.now_ms, batch.calls, batch.spans
    earliest_us, latest_us = batch.plausible_us.start, batch.plausible_us.stop
    for span, encoded in spans:
        trace_id, span_id, parent_id = span.trace_id, span.span_id, span.parent_id
        if len(trace_id) != 16 or len(span_id) != 8:
            batch.lose(emitter, "spans", "invalid")
            continue
        hi, lo = TRACE_ID.unpack(trace_id)
        [id_] = SPAN_ID.unpack(span_id)
        parent = SPAN_ID.unpack(parent_id)[0] if len(parent_id) == 8 else 0
        start_us = span.start_ns // 1000
        duration_us = span.end_ns // 1000 - start_us
        if not (earliest_us <= start_us < latest_us and 0 <= duration_us <= DURATION_US_MAX):
            batch.lose(emitter, "spans", "clock")
            duration_us = duration_us if 0 <= duration_us <= DURATION_US_MAX else 0
            if not earliest_us <= start_us < latest_us:
                start_us = now_ms * 1000 - duration_us
        if len(encoded) > limits.TELEMETRY_RECORD_BYTES_MAX:
            batch.lose(emitter, "spans", "cut")
            encoded = cut_span(encoded)

        kind, failed = span.kind, span.status.code == _ERROR
        peer, route, lane = "", "", default_lane
        if SERVER <= kind <= CONSUMER:
            is_outgoing = kind in (CLIENT, PRODUCER)
            heads = INCOMING_HEADS if kind == SERVER else OUTGOING_HEADS
            attributes = span.attributes[:]
            # An encoded attribute begins with a tag, the length of its key, and the key.
            wanted = tuple([each for each in attributes if each and each[: each[1] + 2] in heads])
            peer, address, route, method, status_class, lane = call_of(wanted)
            lane = lane or default_lane
            if not status_class:
                status_class = 2 if not failed else 0 if is_outgoing else 5
            name: CallKey
            if is_outgoing:
                if not peer and (address := address or address_in_url(attributes)):
                    peer = book.on_client_span(id_, namespace, address, now_ms)
                name = (namespace, service, peer, route, method, status_class, lane, "", _CALLER)
            else:
                if parent and kind == SERVER:
                    book.on_server_span(parent, own, now_ms)
                version = emitter.version
                name = (
                    namespace,
                    peer,
                    service,
                    route,
                    method,
                    status_class,
                    lane,
                    version,
                    _CALLEE,
                )
            if peer or not is_outgoing:
                interval_s = (start_us + duration_us) // (INTERVAL_S * 1_000_000) * INTERVAL_S
                cell = floor(CELLS_PER_DOUBLING * log2((duration_us or 1) / 1e6))
                key = name, interval_s, cell
                calls[key] = calls.get(key, 0) + 1
        title = span.name[: limits.TELEMETRY_NAME_CHARS_MAX]
        rows.append((
            start_us, hi, lo, id_, parent, emitter_id, title, kind, duration_us, failed,
            peer, route, lane, encoded,
        ))  # fmt: skip
