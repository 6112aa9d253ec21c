"""Merges the partials of all collectors into one answer. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, cast

from ssgovern.capabilities.telemetry import answers, queries
from ssgovern.collector import call_answers, log_answers, span_answers
from ssgovern.collector.alarms.parts import PartsQuery
from ssgovern.collector.histograms import grouped
from ssgovern.collector.metric_figures import metric_fields
from ssgovern.collector.notable import NotableQuery
from ssgovern.collector.partials import PartialAnswer
from ssgovern.collector.statement_answers import statement_fields
from ssgovern.collector.store import rule_reads
from ssgovern.collector.store.count_reads import SampleTally
from ssgovern.collector.totals import BOUNDS_S
from ssgovern.collector.version_answers import outcome_fields, version_fields
from ssgovern.collector.views import summed_views
from ssgovern.errors import NotFoundError
from ssgovern.sdk.telemetry.quantities import QUANTITIES, STALE_MS, readings_of


def merged[A: answers.TelemetryAnswer](
    query: queries.TelemetryQuery[A],
    partials: Sequence[PartialAnswer],
    missing: Sequence[answers.MissingCollector],
    now_ms: int,
) -> A:
    """Merge one or more partials into an answer. Raises NotFoundError for an unknown trace."""
    since_ms, until_ms = min(p.since_ms for p in partials), max(p.until_ms for p in partials)
    step_s = max(partial.step_s for partial in partials)
    missing = [
        *missing,
        *{partial.gap.id: partial.gap for partial in partials if partial.gap}.values(),
    ]
    if isinstance(query, queries.CallsQuery):
        tallies = [call for partial in partials for call in partial.calls]
        # Start the range no earlier than the first stored call. Nothing is known about the time
        # before that, so it must not count as idle time and lower the rates.
        first_s = min((p.first_call_s for p in partials if p.first_call_s is not None), default=0)
        range_s = max(since_ms / 1000, first_s), min(until_ms, now_ms) / 1000
        calls = call_answers.MergedCalls(tallies, *range_s, step_s, query.cells)
        if isinstance(query, queries.VersionsQuery):
            fields = version_fields(
                calls, [route for partial in partials for route in partial.routes], query
            )
            fields["signs"] = [count for partial in partials for count in partial.signs]
            fields["gaps"] = [
                gap for partial in partials for gap in partial.gaps if gap[1] > since_ms
            ]
        else:
            fields = _of_calls(query, calls)
    elif isinstance(query, queries.SignsQuery):
        fields = {"signs": [count for partial in partials for count in partial.signs]}
    elif isinstance(query, queries.SamplesQuery):
        sampled = [sample for partial in partials for sample in partial.samples]
        fields = _of_samples(query, sampled, step_s, min(until_ms, now_ms))
    elif isinstance(query, queries.AppMetricsQuery):
        fields = metric_fields(query, partials, now_ms)
    elif isinstance(query, queries.RuleCountsQuery):
        decided = (counts for partial in partials for counts in partial.rules)
        fields = rule_reads.merged_fields(query, decided, step_s)
    elif isinstance(query, queries.TracesQuery):
        fields = _traces(query, partials)
    elif isinstance(query, queries.TraceQuery):
        fields = _trace(query, partials, is_complete=not missing)
    elif isinstance(query, queries.LogsQuery) and query.around_us:
        fields = {"logs": log_answers.around(query, _logs(partials))}
    elif isinstance(query, queries.LogSummaryQuery):
        counted = [tally for partial in partials for tally in partial.tallies]
        step_ms = query.step_ms_in(since_ms, until_ms)
        fields = log_answers.summary_fields(counted, step_ms, query.limit)
    elif isinstance(query, queries.LogsQuery):
        logs = _logs(partials)[::-1]
        unlisted_us = [log.time_us for log in logs[query.limit :]]
        unlisted_us += [partial.logs[-1].time_us for partial in partials if partial.more]
        fields = {"logs": logs[: query.limit], **_continuation(unlisted_us)}
    elif isinstance(query, queries.StatementsQuery):
        fields = statement_fields(
            query, [row for partial in partials for row in partial.statements]
        )
    elif isinstance(query, queries.CallTreeQuery):
        fields = span_answers.tree_fields(
            query, (span for partial in partials for span in partial.hits)
        )
    elif isinstance(query, queries.SpanNamesQuery):
        fields = {"names": sorted({name for partial in partials for name in partial.names if name})}
    elif isinstance(query, NotableQuery):
        fields = {"notable": [entry for partial in partials for entry in partial.notable]}
    else:
        states = (collector for partial in partials for collector in partial.collectors)
        fields = {"collectors": sorted(states, key=lambda state: state.id)}
        if isinstance(query, queries.TotalsQuery):
            fields |= {
                "bounds_s": BOUNDS_S,
                "calls": [total for partial in partials for total in partial.totals],
            }
    fields["more"] = fields.get("more", False) or any(partial.more for partial in partials)
    fields.setdefault("thinned_until_ms", max(partial.thinned_until_ms for partial in partials))
    answer = query.answer(since_ms=since_ms, until_ms=until_ms, missing=list(missing), **fields)
    return cast("A", answer)


def follow_up[A: answers.TelemetryAnswer](
    query: queries.TelemetryQuery[A], partials: Sequence[PartialAnswer]
) -> queries.TelemetryQuery[A] | None:
    """Return a second query whose partials give the answer, if these only prepare it."""
    if query.focus.chooses_views:
        views = summed_views([call for partial in partials for call in partial.calls])
        return query.focused(chooses_views=False, views=views)
    if type(query) is not queries.CallTreeQuery:
        return None
    hits = (span for partial in partials for span in partial.hits)
    return cast("queries.TelemetryQuery[A] | None", span_answers.chosen_requests(query, hits))


def _of_calls(query: queries.CallsQuery[Any], calls: call_answers.MergedCalls) -> dict[str, Any]:
    if isinstance(query, queries.TopologyQuery):
        return call_answers.graph_fields(calls, query)
    if isinstance(query, queries.CallSeriesQuery):
        return call_answers.series_fields(calls, query)
    if isinstance(query, queries.OutcomesQuery):
        return outcome_fields(calls, query)
    if isinstance(query, PartsQuery):
        parts = {
            callee: call_answers.breakdown_fields(calls._replace(tallies=some), query)
            for callee, some in grouped(calls.tallies, lambda tally: tally.callee).items()
        }
        more = any(part["more"] for part in parts.values())
        return {
            "groups": [],
            "of_services": {k: v["groups"] for k, v in parts.items()},
            "more": more,
        }
    if isinstance(query, queries.BreakdownQuery):
        return call_answers.breakdown_fields(calls, query)
    assert isinstance(query, queries.ServiceCallsQuery), "there is no other query about calls"
    return call_answers.service_fields(calls, query)


# --- spans and logs ------------------------------------------------------------------------


def _traces(query: queries.TracesQuery, partials: Sequence[PartialAnswer]) -> dict[str, Any]:
    hits = sorted(
        (span for partial in partials for span in partial.hits),
        key=lambda span: -(span.start_us if query.order == "newest" else span.duration_us),
    )
    by_trace = list(grouped(hits, lambda span: span.trace_id).values())
    traces = [_trace_summary(some, query.service) for some in by_trace[: query.limit]]
    if query.order == "slowest":
        return {"traces": traces, "more": len(by_trace) > query.limit}
    unlisted_us = [some[0].start_us for some in by_trace[query.limit :]]
    unlisted_us += [partial.hits[-1].start_us for partial in partials if partial.more]
    return {"traces": traces, **_continuation(unlisted_us)}


def _trace_summary(hits: Sequence[answers.SpanSummary], service: str) -> answers.TraceSummary:
    # Summarize the trace by its longest matching span, because that span is nearest to the root.
    # Prefer the service's own spans to those of its callers.
    longest = max(hits, key=lambda span: (span.service == service, span.duration_us))
    _, failed_in = max(
        ((span.start_us, span.service) for span in hits if span.failed), default=(0, "")
    )
    return answers.TraceSummary(**dict(longest), failed_in=failed_in)


def _continuation(unlisted_us: Sequence[int]) -> dict[str, Any]:
    """Return the answer's fields that tell a client how to fetch the next results.

    `unlisted_us` holds the times at which matching results may have been left out.
    """
    return {"more": True, "next_until_ms": max(unlisted_us) // 1000 + 1} if unlisted_us else {}


def _trace(
    query: queries.TraceQuery, partials: Sequence[PartialAnswer], *, is_complete: bool
) -> dict[str, Any]:
    # Include the kind in the key, because Zipkin's instrumentation gives the client span and the
    # server span of a call the same id.
    spans = {(span.span_id, span.kind): span for partial in partials for span in partial.spans}
    logs = _logs(partials)
    thinned_ms = max(partial.thinned_until_ms for partial in partials)
    if is_complete and not spans and not logs:
        raise NotFoundError(
            f"there is no trace {query.trace_id} in the namespace {query.namespace}: it was not "
            "sampled, has not arrived yet, or has expired"
            + (". Ordinary traces expire early, because the disk is short" if thinned_ms else "")
        )
    # A trace with spans was kept whole, whereas a warning line may have outlived its trace.
    is_remnant = not spans and any(log.time_us < thinned_ms * 1000 for log in logs)
    return {
        "thinned_until_ms": thinned_ms if is_remnant else 0,
        "trace_id": query.trace_id.lower().zfill(32),
        "spans": sorted(spans.values(), key=lambda span: (span.start_us, -span.duration_us)),
        "logs": logs,
        "resources": {
            key: resource for partial in partials for key, resource in partial.resources.items()
        },
    }


def _logs(partials: Sequence[PartialAnswer]) -> list[answers.LogLine]:
    """Return the distinct lines, oldest first."""
    lines = {(log.time_us, log.id): log for partial in partials for log in partial.logs}
    return [lines[key] for key in sorted(lines)]


# --- samples -------------------------------------------------------------------------------


def _of_samples(
    query: queries.SamplesQuery[Any], tallies: Sequence[SampleTally], step_s: int, until_ms: int
) -> dict[str, Any]:
    quantities = [QUANTITIES[name] for name in query.focus.ranked_by if name in QUANTITIES]

    def shown(groups: Mapping[Any, list[SampleTally]]) -> list[list[SampleTally]]:
        ordered = [groups[key] for key in sorted(groups)]
        some, rest = call_answers.cut(ordered, query.top, query.focus, rank)
        # Without a ranking the stores cut the list too, so its length is unknown.
        fields.update(rest if quantities else {"more": rest["more"]})
        return some

    def rank(some: Sequence[SampleTally]) -> float:
        readings = readings_of(
            (name, labels, total / count)
            for (name, labels), (time_s, count, total, _) in _latest_points(some).items()
            if name and until_ms - 1000 * time_s < STALE_MS
        )
        return -max(
            (quantity.value(readings) or 0 for quantity in quantities if readings), default=-1
        )

    def is_wanted(tally: SampleTally) -> bool:
        return query.service in ("", tally.service) and query.instance in ("", tally.instance)

    fields: dict[str, Any] = {"step_ms": step_s * 1000}
    if isinstance(query, queries.MachinesQuery):
        machines = grouped(tallies, lambda tally: tally.machine)
        fields["machines"] = [
            answers.SampledMachine(
                machine=some[0].machine,
                services=sorted({tally.service for tally in some if tally.service}),
                samples=_latest(tally for tally in some if not tally.service),
            )
            for some in shown(
                {k: machine for k, machine in machines.items() if any(map(is_wanted, machine))}
            )
        ]
    elif isinstance(query, queries.RuntimesQuery):
        fields["runtimes"] = [
            answers.SampledRuntime(
                service=service, instance=instance, machine=machine, samples=_latest(some)
            )
            for some in shown(
                grouped(tallies, lambda tally: (tally.service, tally.instance, tally.machine))
            )
            for machine, service, instance in [some[0][:3]]
        ]
    else:
        series = shown(grouped(tallies, lambda tally: tally[:5]))
        fields["series"] = [_series(some, step_s) for some in series]
    return fields


def _latest_points(
    tallies: Iterable[SampleTally],
) -> dict[tuple[str, str], tuple[int, int, float, float]]:
    """Return the latest point for each name and labels, of which every collector may have one."""
    return {
        (tally.name, tally.labels): tally.points[-1] for tally in sorted(tallies) if tally.points
    }


def _latest(tallies: Iterable[SampleTally]) -> list[answers.LatestSample]:
    return [
        answers.LatestSample(name=name, labels=labels, time_ms=time_s * 1000, value=total / count)
        for (name, labels), (time_s, count, total, _) in _latest_points(tallies).items()
    ]


def _series(tallies: Sequence[SampleTally], step_s: int) -> answers.SampleSeries:
    steps = grouped(
        (p for tally in tallies for p in tally.points), lambda p: p[0] // step_s * step_s
    )
    points = [
        (time_s * 1000, sum(p[2] for p in some) / sum(p[1] for p in some), max(p[3] for p in some))
        for time_s, some in sorted(steps.items())
    ]
    return answers.SampleSeries(**{**tallies[0]._asdict(), "points": points})
