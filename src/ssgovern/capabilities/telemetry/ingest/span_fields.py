"""Reads the fields of encoded spans that the collector needs. Pure.

This step is a function of its own so that it can have a compiled twin.
"""

from __future__ import annotations

import struct

from ssgovern.capabilities.telemetry.ingest.conventions import (
    CONSUMER,
    INCOMING_KEYS,
    OUTGOING_KEYS,
    SERVER,
    has_key,
)
from ssgovern.compiled import twin
from ssgovern.wire.codec import decode
from ssgovern.wire.handmade import varint
from ssgovern.wire.pb.otlp_views_pb2 import EncodedSpansView, SpanFieldsView

SpanFields = tuple[int, int, int, int, int, int, str, int, bool, bytes]
"""trace_hi, trace_lo, span, parent, start_us, duration_us, name, kind, failed, and an encoded span
that has only the attributes that name its call."""

_ERROR = b"\x18\x02"
"""How an encoded `Status` with the code ERROR ends."""
_ATTRIBUTE_TAG = b"\x4a"
_NO_PARENT = bytes(8)
_unpack_ids = struct.Struct(">qqqq").unpack_from
_names_incoming, _names_outgoing = has_key(*INCOMING_KEYS), has_key(*OUTGOING_KEYS)


@twin(INCOMING_KEYS=INCOMING_KEYS, OUTGOING_KEYS=OUTGOING_KEYS)
def fields_of_spans(encodings: list[bytes]) -> list[SpanFields | None]:
    """Return the fields of each span, or None if its ids are invalid."""
    # Parse all spans as one message, which is faster than parsing them one by one.
    scope = EncodedSpansView.Scope(spans=encodings).SerializeToString()
    spans = decode(SpanFieldsView.Scope, scope).spans[:]
    described = [span.attributes[:] if SERVER <= span.kind <= CONSUMER else () for span in spans]
    # Spans share most of their attributes, so test each distinct attribute only once.
    outgoing = {
        each: _ATTRIBUTE_TAG + varint(len(each)) + each
        for each in filter(_names_outgoing, set[bytes]().union(*described))
    }
    incoming = {each: outgoing[each] for each in filter(_names_incoming, outgoing)}
    found: list[SpanFields | None] = []
    for span, attributes in zip(spans, described, strict=True):
        trace_id, span_id, kind = span.trace_id, span.span_id, span.kind
        if len(trace_id) != 16 or len(span_id) != 8:
            found.append(None)
            continue
        hi, lo, id_, parent = _unpack_ids(trace_id + span_id + span.parent_id + _NO_PARENT)
        start_us, wanted = span.start_ns // 1000, incoming if kind == SERVER else outgoing
        found.append((
            hi, lo, id_, parent, start_us, span.end_ns // 1000 - start_us, span.name, kind,
            span.status[-2:] == _ERROR, b"".join(filter(None, map(wanted.get, attributes))),
        ))  # fmt: skip
    return found
