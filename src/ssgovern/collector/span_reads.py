"""Chooses the spans that one collector contributes to a trace or a call tree."""

from __future__ import annotations

from typing import Final

from ssgovern.capabilities.telemetry import limits, queries
from ssgovern.capabilities.telemetry.answers import SpanSummary
from ssgovern.capabilities.telemetry.peers import WAITING
from ssgovern.collector.ingest.conventions import CONSUMER, SERVER
from ssgovern.collector.ingest.fields import TIME_US
from ssgovern.collector.store.database import QueryScope
from ssgovern.collector.store.records import (
    RecordStore,
    SpanChoice,
    StoredSpan,
    summary_of,
    whole_span,
)

TREE_SPANS_MAX = 20_000
_REQUESTS_READ = 2_000
_ARRIVAL_MS = 15_000
"""The spans of a request have usually arrived this long after it."""
_MARGIN_MS = 300_000
_GENERATIONS_MAX = 10
_SPAN: Final = 3
_PARENT: Final = 4
_KIND: Final = 7


def trace_spans(
    store: RecordStore, scope: QueryScope, trace_id: str
) -> tuple[list[StoredSpan], bool]:
    """Return a trace's spans, the most important first, and whether some were left out.

    Of a large trace, these are the failed spans and their ancestors, the longest, and the earliest.
    """
    most = limits.TELEMETRY_TRACE_SPANS_MAX
    earliest = store.trace(scope, trace_id, most + 1)
    if len(earliest) <= most:
        return earliest, False
    choice = SpanChoice(trace_ids=[trace_id])
    chosen = last = store.choose_spans(scope, choice._replace(failed=True), most // 4)
    for _ in range(_GENERATIONS_MAX):
        parents = {span.row[_PARENT] for span in last} - {0, *(span.row[_SPAN] for span in chosen)}
        if not parents:
            break
        last = store.choose_spans(scope, choice._replace(span_ids=list(parents)), most // 4)
        chosen = chosen + last
    chosen = chosen + store.choose_spans(scope, choice, most // 4) + earliest
    return list({(span.row[_SPAN], span.row[_KIND]): span for span in chosen}.values())[:most], True


def sampled_requests(
    store: RecordStore, scope: QueryScope, query: queries.CallTreeQuery
) -> list[SpanSummary]:
    """Return the spans of a route's latest requests, without those kept for failing or being slow.

    Such spans would distort the sums, and their traces are incomplete.
    """
    method, _, path = query.route.partition(" ")
    choice = SpanChoice(
        service=query.service,
        kinds=[SERVER, CONSUMER],
        routes=[query.route, path or query.route] if query.route else (),
        is_newest_first=True,
    )
    found = store.choose_spans(scope, choice, _REQUESTS_READ)
    if len(found) > query.limit:
        # There are enough requests to prefer those whose other spans have arrived.
        earlier = scope._replace(until_ms=found[0].row[TIME_US] // 1000 - _ARRIVAL_MS)
        settled = store.choose_spans(earlier, choice, _REQUESTS_READ)
        found = settled if len(settled) >= query.limit else found

    def is_wanted(stored: StoredSpan) -> bool:
        span = whole_span(stored)
        texts = span.attributes
        own_method = texts.get("http.request.method") or texts.get("http.method") or method
        return (
            texts.get("ssg.kept", "sampled") == "sampled"
            and span.route != WAITING
            and bool(query.service or not span.parent_id)
            and (query.route in ("", span.route, span.name) or own_method == method)
        )

    return [summary_of(span) for span in found if is_wanted(span)]


def spans_of_requests(
    store: RecordStore, scope: QueryScope, query: queries.ChosenTracesQuery
) -> list[SpanSummary]:
    """Return the longest spans of the requests' traces."""
    scope = scope._replace(
        since_ms=scope.since_ms - _MARGIN_MS, until_ms=scope.until_ms + _MARGIN_MS
    )
    traces = sorted({part[:32] for part in query.requests.split(",")})
    choice = SpanChoice(trace_ids=traces, is_whole=False)
    return list(map(summary_of, store.choose_spans(scope, choice, TREE_SPANS_MAX)))
