"""Sorts encoded spans into groups that describe the same kind of call. Pure.

This step is the only one that handles every span, so it has a compiled twin.
"""

from __future__ import annotations

import struct
from math import floor, log2

from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.ingest.batch import DURATION_US_MAX, INTERVAL_S, CallHistogram
from ssgovern.collector.ingest.conventions import (
    CONSUMER,
    INCOMING_KEYS,
    OUTGOING_KEYS,
    SERVER,
    has_key,
)
from ssgovern.collector.ingest.span_table import SPAN_NUMBERS
from ssgovern.compiled import twin
from ssgovern.sdk.calls.records.counts import CELLS_PER_DOUBLING
from ssgovern.wire.codec import decode
from ssgovern.wire.handmade import varint
from ssgovern.wire.pb.otlp_views_pb2 import EncodedSpansView, SpanFieldsView

CallTraits = tuple[int, bool, bytes]
"""The three properties that all spans of a group share.

The first is the span kind, and the second is whether the span failed. The third is an encoded span
that contains only the attributes that identify the call.
"""
SpanGroup = tuple[bytearray, list[str], list[bytes], CallHistogram, list[int]]
"""The spans of one group, as five fields.

The first three hold each span's `SPAN_NUMBERS`, name and encoding. The fourth is the histogram of
the spans' durations.

The fifth holds span ids, which are used to match the caller's span of a call with the callee's.
Both sides therefore give the id of the caller's span: a server span gives its parent's id, and any
other span gives its own.
"""

_ERROR = b"\x18\x02"
"""The last bytes of an encoded `Status` with the code ERROR."""
_ATTRIBUTE_TAG = b"\x4a"
_NO_PARENT = bytes(8)
_INTERVAL_US = INTERVAL_S * 1_000_000
_unpack_ids = struct.Struct(">qqqq").unpack_from
_names_incoming, _names_outgoing = has_key(*INCOMING_KEYS), has_key(*OUTGOING_KEYS)


@twin(INCOMING_KEYS=INCOMING_KEYS, OUTGOING_KEYS=OUTGOING_KEYS, telemetry_limits=vars(limits))
def group_spans(
    encodings: list[bytes], earliest_us: int, now_us: int, latest_us: int, unjoined: int
) -> tuple[dict[CallTraits, SpanGroup], int, int]:
    """Group spans by their `CallTraits`, and count the faulty ones.

    Returns the groups, the number of spans with invalid ids, and the number with wrong times. Spans
    with invalid ids are left out. A span that begins before `earliest_us`, or at `latest_us` or
    later, is moved to end at `now_us`.

    The last field of a `SpanGroup` lists span ids, and `unjoined` reduces that list to a sample. It
    is a bit mask: an id is listed only if `id & unjoined` is 0. The id of a group's first span is
    always listed.
    """
    # Parse all spans as one message, which is faster than parsing them one by one.
    scope = EncodedSpansView.Scope(spans=encodings).SerializeToString()
    spans = decode(SpanFieldsView.Scope, scope).spans[:]
    described = [span.attributes[:] if SERVER <= span.kind <= CONSUMER else () for span in spans]
    # Spans share most of their attributes, so test each distinct attribute only once.
    outgoing = {
        attribute: _ATTRIBUTE_TAG + varint(len(attribute)) + attribute
        for attribute in filter(_names_outgoing, set[bytes]().union(*described))
    }
    incoming = {attribute: outgoing[attribute] for attribute in filter(_names_incoming, outgoing)}
    groups: dict[CallTraits, SpanGroup] = {}
    invalid = corrected = 0
    for span, attributes, encoded in zip(spans, described, encodings, strict=True):
        trace_id, span_id, kind = span.trace_id, span.span_id, span.kind
        if len(trace_id) != 16 or len(span_id) != 8:
            invalid += 1
            continue
        start_us = span.start_ns // 1000
        duration_us = span.end_ns // 1000 - start_us
        if not (earliest_us <= start_us < latest_us and 0 <= duration_us <= DURATION_US_MAX):
            corrected += 1
            duration_us = duration_us if 0 <= duration_us <= DURATION_US_MAX else 0
            if not earliest_us <= start_us < latest_us:
                start_us = now_us - duration_us
        wanted = incoming if kind == SERVER else outgoing
        naming = b"".join(filter(None, map(wanted.get, attributes)))
        traits = kind, span.status[-2:] == _ERROR, naming
        if (group := groups.get(traits)) is None:
            group = groups[traits] = bytearray(), [], [], {}, []
        numbers, names, members, histogram, joined = group
        hi, lo, id_, parent = _unpack_ids(trace_id + span_id + span.parent_id + _NO_PARENT)
        client = parent if kind == SERVER else id_
        if not members or not client & unjoined:
            joined.append(client)
        numbers += SPAN_NUMBERS.pack(start_us, hi, lo, id_, parent, duration_us)
        names.append(span.name[: limits.TELEMETRY_NAME_CHARS_MAX])
        members.append(encoded)
        slot = (
            (start_us + duration_us) // _INTERVAL_US * INTERVAL_S,
            floor(CELLS_PER_DOUBLING * log2((duration_us or 1) / 1e6)),
        )
        histogram[slot] = histogram.get(slot, 0) + 1
    return groups, invalid, corrected
