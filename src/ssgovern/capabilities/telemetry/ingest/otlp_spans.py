"""Turns an OTLP request of spans into rows, and counts the calls that the spans describe.

This is the collector's hot path: a span is stored as it arrived, and only the attributes that name
its call are decoded.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable
from math import floor, log2
from typing import Any

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import ResourceSpans

from ssgovern import limits
from ssgovern.capabilities.rules.sdk.counts import CELLS_PER_DOUBLING
from ssgovern.capabilities.telemetry.ingest.addresses import AddressBook
from ssgovern.capabilities.telemetry.ingest.attributes import cut_span, emitter_of
from ssgovern.capabilities.telemetry.ingest.batch import (
    DURATION_US_MAX,
    INTERVAL_S,
    CallHistogram,
    CallKey,
    CallView,
    Emitter,
    TelemetryBatch,
)
from ssgovern.capabilities.telemetry.ingest.conventions import (
    CLIENT,
    CONSUMER,
    PRODUCER,
    SERVER,
    address_in_url,
    call_of,
    naming_attributes,
)
from ssgovern.wire.codec import decode
from ssgovern.wire.pb.otlp_views_pb2 import EncodedSpansView, SpanFieldsView

_CallTraits = tuple[int, bool, frozenset[bytes]]
"""A span's kind, whether it failed, and its naming attributes."""
_KnownCall = tuple[str, str, str, str, str, CallKey, CallHistogram | None]
"""Peer, address, cluster, route, lane, name and histogram, which is None without a peer."""
_ProxiedCall = tuple[int, str, CallKey, tuple[int, int]]
"""The id of Envoy's server span, its cluster, the name of its call, and its slot."""

_ERROR = b"\x18\x02"
"""How an encoded `Status` with the code ERROR ends."""
_INTERVAL_US = INTERVAL_S * 1_000_000
_ALL_JOINED_MAX, _UNJOINED_BITS = 100, 0b111
"""In a larger request, only the first span of each kind of call and one in eight of the others go
to the address book. They are chosen by the client span's id, so both ends choose the same calls."""
_SPAWNING_MS = 60_000
_NO_PARENT = bytes(8)
_unpack_ids = struct.Struct(">qqqq").unpack_from
_CALLER, _CALLEE = int(CallView.CALLER_SPANS), int(CallView.CALLEE_SPANS)


def read_spans(body: bytes, namespace: str, batch: TelemetryBatch, book: AddressBook) -> None:
    """Add the spans of a request to a batch. Raises InvalidArgumentError, LimitExceededError."""
    # Parsing it whole first ensures that every stored span can be parsed later.
    whole = decode(ExportTraceServiceRequest, body)
    batch.check_groups(len(whole.resource_spans))
    batch.check_groups(sum(len(each.scope_spans) for each in whole.resource_spans))
    # Span ids are random, so an identical request is a retry.
    digest = hashlib.sha256(namespace.encode() + b"\0")
    digest.update(body)
    batch.receipt = digest.digest()[:16], 0
    views = decode(SpanFieldsView, body).resources, decode(EncodedSpansView, body).resources
    for resource, fields, encoded in zip(whole.resource_spans, *views, strict=True):
        count = sum(len(scope.spans) for scope in fields.scopes)
        if not count:
            continue
        emitter, lane = emitter_of(resource.resource, namespace, batch.check_attributes)
        if batch.admits(emitter, "spans", count):
            # An attribute takes at least two bytes, so usual requests need no counting.
            if len(body) > 2 * limits.TELEMETRY_ATTRIBUTES_MAX:
                _check_attributes(resource, batch)
            _add_spans(_spans_in(fields), _spans_in(encoded), emitter, lane, batch, book)


def _spans_in(resource: SpanFieldsView.Resource | EncodedSpansView.Resource) -> list[Any]:
    spans: list[Any] = []
    for scope in resource.scopes:
        # A slice is several times as fast as protobuf's iterator.
        spans += scope.spans[:]
    return spans


def _check_attributes(resource: ResourceSpans, batch: TelemetryBatch) -> None:
    for scope in resource.scope_spans:
        for span in scope.spans:
            batch.check_attributes(len(span.attributes) + len(span.events))
            for event in span.events:
                batch.check_attributes(len(event.attributes))


def _add_spans(
    spans: list[SpanFieldsView.Span],
    encodings: list[bytes],
    emitter: Emitter,
    default_lane: str,
    batch: TelemetryBatch,
    book: AddressBook,
) -> None:
    emitter_id = batch.note_emitter(emitter)
    own, now_ms, add_row = (emitter.namespace, emitter.service), batch.now_ms, batch.spans.append
    earliest_us, latest_us = batch.plausible_us.start, batch.plausible_us.stop
    unjoined = 0 if len(spans) <= _ALL_JOINED_MAX else _UNJOINED_BITS
    bytes_max, chars_max = limits.TELEMETRY_RECORD_BYTES_MAX, limits.TELEMETRY_NAME_CHARS_MAX
    kinds = [span.kind for span in spans]
    described = [
        span.attributes[:] if SERVER <= kind <= CONSUMER else None
        for span, kind in zip(spans, kinds, strict=True)
    ]
    incoming, outgoing = naming_attributes(filter(None, described))
    known: dict[_CallTraits, _KnownCall] = {}
    proxied: list[_ProxiedCall] = []
    for span, encoded, kind, attributes in zip(spans, encodings, kinds, described, strict=True):
        trace_id, span_id = span.trace_id, span.span_id
        if len(trace_id) != 16 or len(span_id) != 8:
            batch.lose(emitter, "spans", "invalid")
            continue
        hi, lo, id_, parent = _unpack_ids(trace_id + span_id + span.parent_id + _NO_PARENT)
        start_us = span.start_ns // 1000
        duration_us = span.end_ns // 1000 - start_us
        if not (earliest_us <= start_us < latest_us and 0 <= duration_us <= DURATION_US_MAX):
            batch.lose(emitter, "spans", "clock")
            duration_us = duration_us if 0 <= duration_us <= DURATION_US_MAX else 0
            if not earliest_us <= start_us < latest_us:
                start_us = now_ms * 1000 - duration_us
        if len(encoded) > bytes_max:
            batch.lose(emitter, "spans", "cut")
            encoded = cut_span(encoded, batch.check_attributes)

        failed = span.status[-2:] == _ERROR
        if attributes is None:
            peer, route, lane = "", "", default_lane
        else:
            key = kind, failed, (incoming if kind == SERVER else outgoing).intersection(attributes)
            call = known.get(key)
            is_new = call is None
            if call is None:
                call = known[key] = _known_call(key, emitter, default_lane, batch)
            peer, address, cluster, route, lane, name, histogram = call
            if kind == SERVER:
                if parent and (is_new or not parent & unjoined):
                    book.on_server_span(parent, own, now_ms)
            elif histogram is None or (address and not id_ & unjoined):
                found = address or address_in_url(attributes)
                if found:
                    place = own[0], found, own[1] if cluster else ""
                    if cluster:
                        book.spawning.put(place, now_ms)
                    peer = book.on_client_span(id_, place, now_ms)
                    histogram = batch.histogram((*own, peer, *name[3:]))
                    if address:
                        known[key] = peer, address, cluster, route, lane, name, histogram
            if histogram is not None:
                slot = (
                    (start_us + duration_us) // _INTERVAL_US * INTERVAL_S,
                    floor(CELLS_PER_DOUBLING * log2((duration_us or 1) / 1e6)),
                )
                histogram[slot] = histogram.get(slot, 0) + 1
                if cluster and kind == SERVER:
                    proxied.append((id_, cluster, name, slot))
        add_row((
            start_us, hi, lo, id_, parent, emitter_id, span.name[:chars_max], kind, duration_us,
            failed, peer, route, lane, encoded,
        ))  # fmt: skip
    _count_proxied(proxied, batch, book)


def _count_proxied(calls: Iterable[_ProxiedCall], batch: TelemetryBatch, book: AddressBook) -> None:
    """Count the calls that Envoy passed on. By default it has only a server span for them."""
    for span_id, cluster, (namespace, _, proxy, route, method, status, lane, _, _), slot in calls:
        place = namespace, cluster, proxy
        if batch.now_ms - (book.spawning.get(place) or 0) >= _SPAWNING_MS:
            callee = book.on_client_span(span_id, place, batch.now_ms)
            name = namespace, proxy, callee, route, method, status, lane, "", _CALLER
            histogram = batch.histogram(name)
            histogram[slot] = histogram.get(slot, 0) + 1


def _known_call(
    key: _CallTraits, emitter: Emitter, default_lane: str, batch: TelemetryBatch
) -> _KnownCall:
    """Describe the calls of spans with the same traits."""
    kind, failed, attributes = key
    peer, address, route, method, status_class, lane, cluster = call_of(attributes)
    lane, is_outgoing = lane or default_lane, kind in (CLIENT, PRODUCER)
    status_class = status_class or (2 if not failed else 0 if is_outgoing else 5)
    name: CallKey
    if is_outgoing:
        name = (
            emitter.namespace,
            emitter.service,
            peer,
            route,
            method,
            status_class,
            lane,
            "",
            _CALLER,
        )
    else:
        version = emitter.version
        name = (
            emitter.namespace,
            peer,
            emitter.service,
            route,
            method,
            status_class,
            lane,
            version,
            _CALLEE,
        )
    if peer or not is_outgoing:
        return peer, "", cluster, route, lane, name, batch.histogram(name)
    return "", cluster or address, cluster, route, lane, name, None
