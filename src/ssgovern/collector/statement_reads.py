"""Reads one collector's statements: those that their callers count, and those in spans.

The SDK and the starter count every call by statement, and send its text in some spans. Other
senders' statements are known only from their spans, of which a sample is read.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from ssgovern.capabilities.telemetry.answers import SlowStatement
from ssgovern.capabilities.telemetry.peers import kind_of_peer
from ssgovern.capabilities.telemetry.queries import StatementsQuery
from ssgovern.collector.histograms import figures_of, grouped
from ssgovern.collector.ingest.batch import OTHER
from ssgovern.collector.ingest.conventions import CLIENT
from ssgovern.collector.store.count_reads import read_statements
from ssgovern.collector.store.database import Database, QueryScope
from ssgovern.collector.store.records import RecordStore, SpanChoice, whole_span
from ssgovern.sdk.calls.records import counts
from ssgovern.sdk.telemetry.limits import STATEMENT_EXAMPLE_S
from ssgovern.sdk.telemetry.sql_text import shortened, without_values

SAMPLED_CALLS: Final = 1_000
"""How many spans are read for the statements that no caller counts."""
_EXAMPLES_READ = 50
_UNNAMED = (OTHER, counts.OTHER)


def statements_of(
    database: Database, store: RecordStore, scope: QueryScope, query: StatementsQuery
) -> list[SlowStatement]:
    """Return the counted statements, of which the first have examples, and one row for each span.

    The `statement` of a counted one without an example is its route.
    """
    tallies = read_statements(database, scope, query)
    counted = []
    for (callee, route), some in grouped(tallies, lambda row: (row.callee, row.group)).items():
        figures = figures_of(some, 1.0, cells=False)
        counted.append(
            SlowStatement(
                statement=route,
                route=route,
                database=callee,
                callers=sorted({tally.caller for tally in some}),
                **{name: figures[name] for name in ("calls", "errors", "mean_ms", "max_ms")},
            )
        )
    counted = ranked((row for row in counted if row.route not in _UNNAMED), query)
    routes = {(row.database, row.route) for row in counted}
    return [
        *_with_examples(store, scope, query, counted[: query.top]),
        *counted[query.top : SAMPLED_CALLS],
        *_sampled(store, scope, query, routes),
    ]


def ranked(rows: Iterable[SlowStatement], query: StatementsQuery) -> list[SlowStatement]:
    """Sort statements in a query's order."""
    if query.order == "frequent":
        return sorted(rows, key=lambda row: (-row.calls, -row.max_ms, row.statement))
    return sorted(rows, key=lambda row: (-row.max_ms, -row.calls, row.statement))


def _with_examples(
    store: RecordStore, scope: QueryScope, query: StatementsQuery, rows: list[SlowStatement]
) -> Iterator[SlowStatement]:
    # A statement's latest example may be older than the range.
    earlier = scope._replace(since_ms=max(0, scope.since_ms - round(1000 * STATEMENT_EXAMPLE_S)))
    for database, some in grouped(rows, lambda row: row.database).items():
        lacking = {row.route: row for row in some}
        choice = SpanChoice(service=query.caller, peer=database, kinds=[CLIENT])
        for within in (scope, earlier):
            # One slow statement may fill a whole read, so read again for the others.
            for _ in range(len(lacking)):
                wanted = choice._replace(routes=list(lacking))
                found = store.choose_spans(within, wanted, _EXAMPLES_READ) if lacking else []
                for span in map(whole_span, found):
                    if row := lacking.pop(span.route, None):
                        text = span.attributes.get("db.query.text", row.route)
                        ids = {"trace_id": span.trace_id, "span_id": span.span_id}
                        yield row.model_copy(update={"statement": text, **ids})
                if len(found) < _EXAMPLES_READ:
                    break
        yield from lacking.values()


def _sampled(
    store: RecordStore, scope: QueryScope, query: StatementsQuery, counted: set[tuple[str, str]]
) -> Iterator[SlowStatement]:
    choice = SpanChoice(
        service=query.caller,
        peer=query.service,
        kinds=[CLIENT],
        is_newest_first=query.order == "frequent",
    )
    for span in map(whole_span, store.choose_spans(scope, choice, SAMPLED_CALLS)):
        text = span.attributes.get("db.query.text") or span.attributes.get("db.statement")
        is_ours = "ssg.kept" in span.attributes
        if is_ours and (span.peer, span.route) in counted:
            continue
        if text or query.service or (kind_of_peer(span.peer) == "database" and not is_ours):
            if text and not is_ours:
                text = shortened(without_values(text, span.peer.partition("@")[0]))
            yield SlowStatement(
                statement=text or span.name,
                database=span.peer,
                callers=[span.service],
                calls=1,
                errors=span.failed,
                mean_ms=span.duration_us / 1000,
                max_ms=span.duration_us / 1000,
                trace_id=span.trace_id,
                span_id=span.span_id,
            )
