"""Translates SkyWalking's segments to OpenTelemetry's spans. Pure.

A span keeps its tags, and gains the attributes by which `ingest.conventions` recognizes its call.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator, Mapping, Sequence

from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status

from ssgovern.collector.ingest.attributes import attributes_of
from ssgovern.collector.ingest.batch import short
from ssgovern.collector.ingest.conventions import call_of
from ssgovern.collector.skywalking import limits
from ssgovern.sdk.telemetry.trace_ids import stored_id
from ssgovern.wire.pb.skywalking_pb2 import SwPair, SwSegment

_ENTRY, _EXIT = 0, 1
_DATABASE, _RPC, _HTTP, _QUEUE, _CACHE = 1, 2, 3, 4, 5
_KINDS = {_ENTRY: Span.SPAN_KIND_SERVER, _EXIT: Span.SPAN_KIND_CLIENT}
_QUEUE_KINDS = {_ENTRY: Span.SPAN_KIND_CONSUMER, _EXIT: Span.SPAN_KIND_PRODUCER}
_TAGS = {
    "url": "url.full",
    "http.url": "url.full",
    "status_code": "http.status_code",
    "rpc.status_code": "rpc.response.status_code",
    "grpc.status_code": "rpc.response.status_code",
}
_EXCEPTION = {
    "error.kind": "exception.type",
    "message": "exception.message",
    **dict.fromkeys(("stack", "Stack", "Traceback"), "exception.stacktrace"),
}
"""The keys of an exception's event. Java's, Node's and Python's agents each name the stack."""
_SYSTEMS = {"sqlserver": "mssql", "sql": "other_sql", "xmemcached": "memcached"}
_STATUSES = ("http.status_code", "rpc.response.status_code")
_ROUTE = re.compile(r"(?:([A-Z]+):|\{([A-Z]+)\})?(/[^?]*)").match
"""Finds the method and path in `GET:/orders`, `{GET}/orders` or `/orders`."""
_IDS = re.compile(r"(?<=/)(?:[0-9]+|(?=[^/]*[0-9])[0-9a-fA-F-]{16,})(?=/|\Z)")
"""Finds the numbers, UUIDs and hashes in a path. Several agents send paths instead of routes."""
_VERB = re.compile(r"\s*([A-Za-z]{2,20})(?:\s|\Z)").match
_PEER = re.compile(r"(?:\w+://)?(?:[^@/,;]*@)?(?:\[([^\]]*)\]|([^:/,;]*))(?::([0-9]{1,5})\b)?")
"""Finds the first host and port in a peer, which may be a URL or a list."""


def nanoseconds(time_ms: int) -> int:
    """Convert a time. One that OTLP cannot hold becomes 0, which the collector then corrects."""
    return time_ms * 10**6 if 0 <= time_ms < 1 << 43 else 0


def span_id(segment_id: str, number: int) -> bytes:
    """Return a span's id. The callee's agent names its parent by the same two values."""
    return hashlib.blake2b(f"{segment_id}/{number}".encode(), digest_size=8).digest()


def texts_in(pairs: Sequence[SwPair], names: Mapping[str, str]) -> dict[str, str]:
    """Return pairs as attributes, renamed by `names`. Of two with one key, the later one counts."""
    return {names.get(pair.key, pair.key): pair.value for pair in pairs[: limits.PAIRS_MAX]}


def spans_of(segment: SwSegment) -> Iterator[Span]:
    """Yield the spans of a segment."""
    own_id, given_id = short(segment.segment_id), segment.trace_id
    # Without ids, a span is invalid, and the collector counts it as such.
    trace_id = stored_id(given_id) if given_id and own_id else b""
    for given in segment.spans:
        kinds = _QUEUE_KINDS if given.layer == _QUEUE else _KINDS
        span = Span(
            trace_id=trace_id,
            span_id=span_id(own_id, given.id),
            name=given.operation,
            kind=(not given.is_uncounted and kinds.get(given.type)) or Span.SPAN_KIND_INTERNAL,
            start_time_unix_nano=nanoseconds(given.start_ms),
            end_time_unix_nano=nanoseconds(given.end_ms),
        )
        texts = texts_in(given.tags, _TAGS)
        texts |= _call_attributes(given, texts)
        if _is_job(given, texts):
            span.kind, texts["http.route"] = Span.SPAN_KIND_CONSUMER, short(given.operation)
        if given.parent_id >= 0:
            span.parent_span_id = span_id(own_id, given.parent_id)
        elif given_id != trace_id.hex():
            texts["skywalking.trace_id"] = short(given_id)
        for reference in given.references[: limits.EVENTS_MAX]:
            parent = span_id(short(reference.segment_id), reference.span_id)
            if not span.parent_span_id and reference.trace_id == given_id:
                span.parent_span_id = parent
            else:
                span.links.add(trace_id=stored_id(reference.trace_id), span_id=parent)
        exception = _add_events(span, given)
        if _has_failed(given, texts):
            span.status.code = Status.STATUS_CODE_ERROR
            span.status.message = short(exception.get("exception.message", ""))
            texts["error.type"] = exception.get("exception.type", "")
        span.attributes.extend(attributes_of(texts))
        yield span


def _is_job(given: SwSegment.Span, tags: Mapping[str, str]) -> bool:
    """Whether a span is the run of a scheduled job, which agents mark as a logical endpoint."""
    is_root = given.parent_id < 0 and not given.references
    is_local = given.type not in _KINDS and not given.is_uncounted
    return is_root and is_local and '"logic-span":true' in tags.get("x-le", "").replace(" ", "")


def _add_events(span: Span, given: SwSegment.Span) -> Mapping[str, str]:
    """Add a span's events, and return the attributes of its last exception."""
    exception: Mapping[str, str] = {}
    for event in given.events[: limits.EVENTS_MAX]:
        texts, name = texts_in(event.pairs, _EXCEPTION), "exception"
        if "exception.stacktrace" in texts or "exception.type" in texts:
            exception = texts
        else:
            texts, name = texts_in(event.pairs, {}), "log"
        time_ns = nanoseconds(event.time_ms) or span.end_time_unix_nano
        span.events.add(time_unix_nano=time_ns, name=name, attributes=attributes_of(texts))
    return exception


def _has_failed(given: SwSegment.Span, texts: Mapping[str, str]) -> bool:
    """Agents mark every status from 400 on as an error, so a call's status wins over the mark."""
    if not given.is_error:
        return texts.get("http.status_code", "").startswith("5")
    statuses = attributes_of({key: texts.get(key, "") for key in _STATUSES})
    return call_of(Span(attributes=statuses).SerializeToString()).status_class not in (3, 4)


def _call_attributes(given: SwSegment.Span, tags: Mapping[str, str]) -> dict[str, str]:
    found: dict[str, str] = {}
    operation = short(given.operation)
    if given.type == _EXIT and (peer := _PEER.match(short(given.peer))):
        found |= {"server.address": peer[1] or peer[2] or "", "server.port": peer[3] or ""}
    if given.layer in (_DATABASE, _CACHE):
        system = (tags.get("db.type") or tags.get("cache.type") or "sql").lower()
        verb = _VERB(tags.get("cache.cmd") or tags.get("db.statement", ""))
        found["db.system.name"] = _SYSTEMS.get(system, system)
        found["db.operation.name"] = verb[1].upper() if verb else ""
    elif given.layer == _QUEUE:
        # Operations have the form `Kafka/orders/Producer`.
        found["messaging.system"] = operation.partition("/")[0].lower()
        found["messaging.destination.name"] = tags.get("mq.topic") or tags.get("mq.queue", "")
    elif given.layer == _RPC:
        found["rpc.method"] = operation.lstrip("/")
    elif given.type == _ENTRY and (route := _ROUTE(operation)):
        path = _IDS.sub("{id}", route[3])
        # The paths that scanners try would use up the service's kinds of calls.
        is_unknown = tags.get("http.status_code") == "404" and "{" not in path and ":" not in path
        found["http.route"] = "" if is_unknown else path
        found["http.method"] = tags.get("http.method") or route[1] or route[2] or ""
    elif given.type == _ENTRY and given.layer != _HTTP:
        found["http.route"] = operation
    return found
