"""Reads one collector's partial answer to a query from that collector's own stores.

The partials from several collectors can be merged without any loss of accuracy.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from pydantic import BaseModel

from ssgovern.capabilities.telemetry import limits, queries
from ssgovern.capabilities.telemetry.answers import (
    CallTotal,
    CollectorState,
    LogLine,
    MissingCollector,
    SignCount,
    SlowStatement,
    SpanSummary,
    TelemetryLoss,
    TraceSpan,
)
from ssgovern.capabilities.telemetry.gaps import HELD_MS
from ssgovern.capabilities.telemetry.rule_counts import RuleCounts
from ssgovern.collector import span_reads
from ssgovern.collector.ingest.fields import LOG_ATTRIBUTES, LOG_BODY, SPAN_ENCODED, SPAN_FAILED
from ssgovern.collector.log_answers import around
from ssgovern.collector.notable import NotableQuery
from ssgovern.collector.statement_reads import statements_of
from ssgovern.collector.store import records
from ssgovern.collector.store.count_reads import (
    CallTally,
    RouteTally,
    SampleTally,
    read_calls,
    read_losses,
    read_routes,
    read_samples,
    read_signs,
)
from ssgovern.collector.store.database import QueryScope
from ssgovern.collector.store.levels import HOUR_S, ReadPlan
from ssgovern.collector.store.metric_reads import (
    MetricTally,
    read_dropped,
    read_metrics,
)
from ssgovern.collector.store.rule_reads import read_rule_counts
from ssgovern.collector.writer import TelemetryWriter

_SPANS_PER_TRACE = 4
"""A search reads this many spans for each trace that it should return."""
_TRACE_LOGS_MAX = 500
_AROUND_MS = 3_600_000
_SAME_MS_LINES_MAX = 2_000
_TEXT_BYTES_MAX = 8 << 20
_OVERLOADED = "it was overloaded in this range, and stored no ordinary spans and log lines then"


class PartialAnswer(BaseModel):
    """The rows of one collector. Only the fields of the query's kind are filled."""

    since_ms: int
    until_ms: int
    step_s: int = 0
    more: bool = False
    calls: list[CallTally] = []
    first_call_s: int | None = None
    """The time of the earliest call that this collector has ever stored."""
    signs: list[SignCount] = []
    routes: list[RouteTally] = []
    gaps: list[tuple[int, int]] = []
    samples: list[SampleTally] = []
    metrics: list[MetricTally] = []
    meanings: dict[int, int] = {}
    dropped: list[TelemetryLoss] = []
    started_ms: int = 0
    rules: list[RuleCounts] = []
    hits: list[SpanSummary] = []
    statements: list[SlowStatement] = []
    spans: list[TraceSpan] = []
    resources: dict[str, dict[str, str]] = {}
    logs: list[LogLine] = []
    tallies: list[records.LogTally] = []
    names: list[str] = []
    origins: list[str] = []
    """The ids of the directories whose counts this collector holds."""
    collectors: list[CollectorState] = []
    totals: list[CallTotal] = []
    notable: list[records.NotableTrace] = []
    thinned_until_ms: int = 0
    gap: MissingCollector | None = None
    """Set if rows may be missing, because of overload, an outage, or a store that lacks a part.

    It names the collector or store, and the reason. Answers list it among the missing collectors.
    """


def read_partial(
    writer: TelemetryWriter,
    state: CollectorState,
    scope: QueryScope,
    query: queries.TelemetryQuery[Any],
) -> PartialAnswer:
    """Read this collector's partial answer to a query.

    This call blocks. Errors of the stores are passed on to the caller.
    """
    try:
        return _read(writer, state, scope, query)
    except records.RecordsMissingError as error:
        partial = _read(writer, state, scope._replace(accepts_gaps=True), query)
        partial.gap = error.gap
        return partial


def _read(
    writer: TelemetryWriter,
    state: CollectorState,
    scope: QueryScope,
    query: queries.TelemetryQuery[Any],
) -> PartialAnswer:
    counts, store = writer.counts.database, writer.records
    partial = PartialAnswer(since_ms=scope.since_ms, until_ms=scope.until_ms)
    if query.action == "telemetry-read" and scope.since_ms < state.thinned_until_ms:
        partial.thinned_until_ms = state.thinned_until_ms
    if isinstance(query, queries.RecordsQuery) and any(
        since < scope.until_ms and scope.since_ms < until
        for since, until in writer.overloads.periods
    ):
        partial.gap = MissingCollector(id=state.id, reason=_OVERLOADED)
    match query:
        case queries.CallsQuery():
            plan, partial.calls, partial.first_call_s = read_calls(counts, scope, query)
            _widen(partial, plan)
            if isinstance(query, queries.VersionsQuery):
                partial.signs = read_signs(counts, scope, query)
                partial.routes = read_routes(counts, scope, query)
                # A collector does not know what it refused or missed before it started.
                partial.gaps = [(0, state.started_ms), *writer.gaps.periods]
            elif not (query.focus.is_counting or isinstance(query, queries.OutcomesQuery)):
                partial.gap = _outages(writer, state, scope)
        case queries.SignsQuery():
            partial.signs = read_signs(counts, scope, query)
        case queries.SamplesQuery():
            plan, partial.samples = read_samples(counts, scope, query)
            _widen(partial, plan)
        case queries.AppMetricsQuery():
            plan, partial.metrics, partial.meanings = read_metrics(writer.metrics, scope, query)
            partial.dropped = read_dropped(counts, scope, query)
            partial.started_ms = state.started_ms
            _widen(partial, plan)
        case queries.RuleCountsQuery():
            plan, partial.rules = read_rule_counts(counts, scope, query)
            _widen(partial, plan)
        case queries.TracesQuery():
            most = _SPANS_PER_TRACE * query.limit + 1
            hits = store.search_spans(scope, query, most)
            partial.hits, partial.more = list(map(records.summary_of, hits)), len(hits) == most
        case queries.LogsQuery() if query.around_us:
            _add_lines_around(partial, store, scope, query)
        case queries.LogSummaryQuery():
            step_ms = query.step_ms_in(scope.since_ms, scope.until_ms)
            partial.tallies = store.tally_logs(scope, query, step_ms)
        case queries.LogsQuery():
            logs = store.search_logs(scope, query, query.limit + 1)
            partial.more = len(logs) > query.limit
            _add_logs(partial, logs)
        case queries.TraceQuery():
            _add_trace(partial, store, scope, query.trace_id)
        case queries.StatementsQuery():
            partial.statements = statements_of(counts, store, scope, query)
        case queries.ChosenTracesQuery():
            partial.hits = span_reads.spans_of_requests(store, scope, query)
            partial.more = len(partial.hits) == span_reads.TREE_SPANS_MAX
        case queries.CallTreeQuery():
            partial.hits = span_reads.sampled_requests(store, scope, query)
        case queries.SpanNamesQuery():
            partial.names = store.span_names(scope, query.service, limits.TELEMETRY_SPAN_NAMES_MAX)
            partial.more = len(partial.names) == limits.TELEMETRY_SPAN_NAMES_MAX
        case NotableQuery():
            partial.notable = store.notable_traces(scope, query.around_us, query.slow_ms)
        case queries.TotalsQuery():
            partial.totals, losses = writer.totals.read(scope, state.id)
            partial.collectors = [state.model_copy(update={"losses": losses})]
        case _:
            namespaces = writer.totals.namespaces() if scope.visible is None else []
            update = {"losses": read_losses(counts, scope), "namespaces": namespaces}
            partial.collectors = [state.model_copy(update=update)]
    if query.action == "telemetry-read" and not partial.spans:
        if isinstance(query, queries.TraceQuery):
            # Its range has no start, and a mistyped id must not blame the store's own retention.
            promised_ms = scope.until_ms - state.records_hours * HOUR_S * 1000
            scope = scope._replace(since_ms=max(scope.since_ms, promised_ms))
        partial.gap = store.lost_history(scope) or partial.gap
    return partial


def _outages(
    writer: TelemetryWriter, state: CollectorState, scope: QueryScope
) -> MissingCollector | None:
    """Name the times of a range in which this collector was down, which would look like calm."""
    down_ms = [
        (1000 * since_s, 1000 * until_s)
        for since_s, until_s in writer.counts.outages or ()
        if 1000 * since_s - HELD_MS < scope.until_ms and scope.since_ms < 1000 * until_s
    ]
    if not down_ms:
        return None
    (since_ms, until_ms), earlier = down_ms[-1], len(down_ms) - 1
    reason = f"it was down for up to {(until_ms - since_ms) // 1000} s until"
    reason += f" {datetime.fromtimestamp(until_ms / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
    if earlier:
        reason += f" (the last of {earlier + 1} outages)"
    reason += ", so calls of that time may be missing"
    return MissingCollector(id=state.id, reason=reason, down_ms=down_ms)


def _widen(partial: PartialAnswer, plan: ReadPlan) -> None:
    partial.since_ms, partial.until_ms = plan.since_s * 1000, plan.until_s * 1000
    partial.step_s = plan.step_s


def _add_trace(
    partial: PartialAnswer, store: records.RecordStore, scope: QueryScope, trace_id: str
) -> None:
    # Extend the range into the future, to find the newest spans of a sender whose clock is ahead.
    scope = scope._replace(until_ms=scope.until_ms + limits.TELEMETRY_FUTURE_S * 1000)
    found, is_cut = span_reads.trace_spans(store, scope, trace_id)
    # Failed spans are the last to be left out.
    found.sort(key=lambda span: not span.row[SPAN_FAILED])
    kept = found[: _fitting([len(span.row[SPAN_ENCODED]) for span in found])]
    partial.spans, partial.resources = (
        list(map(records.whole_span, kept)),
        records.resources_of(kept),
    )
    logs = store.search_logs(scope, queries.LogsQuery(trace_id=trace_id), _TRACE_LOGS_MAX + 1)
    partial.more = is_cut or len(kept) < len(found) or len(logs) > _TRACE_LOGS_MAX
    _add_logs(partial, logs[:_TRACE_LOGS_MAX])


def _add_lines_around(
    partial: PartialAnswer, store: records.RecordStore, scope: QueryScope, query: queries.LogsQuery
) -> None:
    at_ms, half = query.around_us // 1000, query.limit // 2 + 1
    partial.since_ms, partial.until_ms = max(at_ms - _AROUND_MS, 0), at_ms + _AROUND_MS
    # A range has whole milliseconds, so the line's own millisecond is read whole.
    before = scope._replace(since_ms=partial.since_ms, until_ms=at_ms)
    beside = scope._replace(since_ms=at_ms, until_ms=at_ms + 1)
    after = scope._replace(since_ms=at_ms + 1, until_ms=partial.until_ms)
    logs = store.search_logs(before, query, half)
    logs += store.search_logs(beside, query, _SAME_MS_LINES_MAX)
    logs += store.search_logs(after, query, half, oldest=True)
    partial.logs = around(query, list(map(records.line_of, logs)))


def _add_logs(partial: PartialAnswer, logs: list[records.StoredLog]) -> None:
    kept = _fitting([len((log.row[LOG_BODY] + log.row[LOG_ATTRIBUTES]).encode()) for log in logs])
    partial.logs = list(map(records.line_of, logs[:kept]))
    partial.more |= kept < len(logs)


def _fitting(sizes: list[int]) -> int:
    """Return how many of the first records fit into an answer."""
    room = _TEXT_BYTES_MAX
    for index, size in enumerate(sizes):
        if (room := room - size) < 0:
            return index
    return len(sizes)
