"""Turns an OTLP request of spans into rows, and counts the calls that the spans describe.

This is the collector's hot path: a span is stored as it arrived, and only the attributes that name
its call are decoded.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from math import floor, log2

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
)
from ssgovern.capabilities.telemetry.ingest.span_fields import fields_of_spans
from ssgovern.wire.codec import decode
from ssgovern.wire.pb.otlp_views_pb2 import EncodedSpansView

_CallTraits = tuple[int, bool, bytes]
"""A span's kind, whether it failed, and its naming attributes."""
_KnownCall = tuple[str, str, str, str, str, CallKey, CallHistogram | None]
"""Peer, address, cluster, route, lane, name and histogram. The histogram is None without a peer."""
_ProxiedCall = tuple[int, str, CallKey, tuple[int, int]]
"""The id of Envoy's server span, its cluster, the name of its call, and its slot."""

_INTERVAL_US = INTERVAL_S * 1_000_000
_ALL_JOINED_MAX, _UNJOINED_BITS = 100, 0b111
"""Limits the spans that the address book examines in a request of more than 100 spans.

In such a request, the address book examines only the first span of each kind of call, and one in
eight of the other spans. The client span's id decides which, so the same calls are chosen from the
caller's request and from the callee's.
"""
_SPAWNING_MS = 60_000
_CALLER, _CALLEE = int(CallView.CALLER_SPANS), int(CallView.CALLEE_SPANS)


def read_spans(body: bytes, namespace: str, batch: TelemetryBatch, book: AddressBook) -> None:
    """Add the spans of a request to a batch. Raises InvalidArgumentError, LimitExceededError."""
    # Parse the whole request first, to ensure that every stored span can be parsed later.
    whole = decode(ExportTraceServiceRequest, body)
    batch.check_groups(len(whole.resource_spans))
    batch.check_groups(sum(len(each.scope_spans) for each in whole.resource_spans))
    # Use the request's digest to detect retries. Span ids are random, so two identical requests can
    # only be a retry.
    digest = hashlib.sha256(namespace.encode() + b"\0")
    digest.update(body)
    batch.receipt = digest.digest()[:16], 0
    views = decode(EncodedSpansView, body).resources
    for resource, view in zip(whole.resource_spans, views, strict=True):
        count = sum(len(scope.spans) for scope in view.scopes)
        if not count:
            continue
        emitter, lane = emitter_of(resource.resource, namespace, batch.check_attributes)
        if batch.admits(emitter, "spans", count):
            # An attribute takes at least two bytes, so a smaller body cannot exceed the limit.
            if len(body) > 2 * limits.TELEMETRY_ATTRIBUTES_MAX:
                _check_attributes(resource, batch)
            # Use `[:]`, because slicing is several times as fast as protobuf's iterator.
            encodings = [each for scope in view.scopes for each in scope.spans[:]]
            _add_spans(encodings, emitter, lane, batch, book)


def _check_attributes(resource: ResourceSpans, batch: TelemetryBatch) -> None:
    for scope in resource.scope_spans:
        for span in scope.spans:
            batch.check_attributes(len(span.attributes) + len(span.events))
            for event in span.events:
                batch.check_attributes(len(event.attributes))


def _add_spans(
    encodings: list[bytes],
    emitter: Emitter,
    default_lane: str,
    batch: TelemetryBatch,
    book: AddressBook,
) -> None:
    emitter_id = batch.note_emitter(emitter)
    own, now_ms, add_row = (emitter.namespace, emitter.service), batch.now_ms, batch.spans.append
    earliest_us, latest_us = batch.plausible_us.start, batch.plausible_us.stop
    unjoined = 0 if len(encodings) <= _ALL_JOINED_MAX else _UNJOINED_BITS
    bytes_max, chars_max = limits.TELEMETRY_RECORD_BYTES_MAX, limits.TELEMETRY_NAME_CHARS_MAX
    known: dict[_CallTraits, _KnownCall] = {}
    proxied: list[_ProxiedCall] = []
    for fields, encoded in zip(fields_of_spans(encodings), encodings, strict=True):
        if fields is None:
            batch.lose(emitter, "spans", "invalid")
            continue
        hi, lo, id_, parent, start_us, duration_us, title, kind, failed, naming = fields
        if not (earliest_us <= start_us < latest_us and 0 <= duration_us <= DURATION_US_MAX):
            batch.lose(emitter, "spans", "clock")
            duration_us = duration_us if 0 <= duration_us <= DURATION_US_MAX else 0
            if not earliest_us <= start_us < latest_us:
                start_us = now_ms * 1000 - duration_us
        if not SERVER <= kind <= CONSUMER:
            peer, route, lane = "", "", default_lane
        else:
            key = kind, failed, naming
            call = known.get(key)
            is_new = call is None
            if call is None:
                call = known[key] = _known_call(key, emitter, default_lane, batch)
            peer, address, cluster, route, lane, name, histogram = call
            if kind == SERVER:
                if parent and (is_new or not parent & unjoined):
                    book.on_server_span(parent, own, now_ms)
            elif histogram is None or (address and not id_ & unjoined):
                found = address or address_in_url(encoded)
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
        if len(encoded) > bytes_max:
            batch.lose(emitter, "spans", "cut")
            encoded = cut_span(encoded, batch.check_attributes)
        add_row((
            start_us, hi, lo, id_, parent, emitter_id, title[:chars_max], kind, duration_us,
            failed, peer, route, lane, encoded,
        ))  # fmt: skip
    _count_proxied(proxied, batch, book)


def _count_proxied(calls: Iterable[_ProxiedCall], batch: TelemetryBatch, book: AddressBook) -> None:
    """Count the calls that Envoy forwarded, from its server spans.

    By default Envoy sends no client spans. Clusters for which it recently sent one are skipped.
    """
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
    kind, failed, naming = key
    peer, address, route, method, status_class, lane, cluster = call_of(naming)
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
