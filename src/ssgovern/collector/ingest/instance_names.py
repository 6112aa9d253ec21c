"""Reads the marks that the Spring starter leaves in OpenTelemetry's Java agent. Pure.

The agent starts before the application knows its address, and gives the process a random id. So
the starter adds the registered id to the span of each request, and to a metric. All of that
process's telemetry then counts under it. A second mark lists what the starter reports itself, which
must not count again. An id that a user has chosen is kept, unless the starter reports.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable

from opentelemetry.proto.common.v1.common_pb2 import KeyValue
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.batch import Emitter, TelemetryBatch, short
from ssgovern.sdk.telemetry.quantities import STALE_MS

MARK, _COUNTED = "ssg.instance", "ssg.counted"
"""The keys of the two attributes. The first is also the name of the metric."""
_ENCODED_MARK = MARK.encode()
_is_random = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}").fullmatch


def marks_in(body: bytes, spans: Iterable[bytes]) -> Iterable[KeyValue]:
    """Return the attributes of the first marked span of a request, if it has one."""
    marked = (span for span in spans if _ENCODED_MARK in span)
    return Span.FromString(next(marked, b"")).attributes if _ENCODED_MARK in body else ()


def under_registered_id(
    emitter: Emitter, book: AddressBook, batch: TelemetryBatch, stated: Iterable[KeyValue] = ()
) -> tuple[Emitter, Collection[str]]:
    """Return a process under its registered id, and what its starter reports, such as `http`.

    The marks are among the attributes `stated`, or in an earlier request. Pass attributes only if
    their sender may write for the service.
    """
    key = emitter.namespace, emitter.service, emitter.instance
    texts = {
        attribute.key: short(attribute.value.string_value)
        for attribute in stated
        if attribute.key in (MARK, _COUNTED)
    }
    earlier = marks = book.marks.get(key)
    if texts.get(MARK):
        marks = texts[MARK], texts.get(_COUNTED, "").replace(",", " ").split(), batch.now_ms
        book.marks.put(key, marks)
    if marks is None:
        return emitter, ()
    instance, counted, stated_ms = marks
    if batch.now_ms - stated_ms >= STALE_MS:
        # A process without the starter may have taken over an id that a user has chosen.
        counted = []
    if not (counted or _is_random(emitter.instance)):
        return emitter, ()
    if earlier is None and _is_random(emitter.instance):
        batch.renamed[key] = instance
    return emitter._replace(instance=instance), counted
