"""Asks what an alarm's bad calls have in common, for its page and its message."""

from __future__ import annotations

from collections import Counter
from typing import Any, NamedTuple, Protocol, TypeVar

from ssgovern.capabilities.telemetry import limits, queries
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmFacts
from ssgovern.capabilities.telemetry.answers import TelemetryAnswer
from ssgovern.capabilities.telemetry.changes import ranking
from ssgovern.capabilities.telemetry.changes.instances import query_range
from ssgovern.capabilities.telemetry.search import SearchTerm

A = TypeVar("A", bound=TelemetryAnswer)

_AROUND_MS = 300_000
_FAILING_MS = 120_000
_NEARLY_ALL = 0.9
_REQUESTS_MAX, _TRACES_MAX = 50, 5


class TelemetryQuerier(Protocol):
    """Asks the collectors with somebody's rights."""

    now_ms: int

    async def ask(self, query: queries.TelemetryQuery[A]) -> A:
        """Answer a query."""


class CommonException(NamedTuple):
    """A type of exception, with the message of its latest occurrence."""

    service: str
    type: str
    message: str
    lines: int
    """0 if it is known only from traces."""
    page: str
    """The console's page of telemetry that shows it, with `parameters`."""
    parameters: dict[str, str]


def _around(
    querier: TelemetryQuerier, alarm: AlarmFacts, fired_ms: int, before_ms: int = _AROUND_MS
) -> dict[str, Any]:
    until_ms = min(fired_ms + _AROUND_MS, querier.now_ms)
    return query_range(alarm.namespace, fired_ms - before_ms, until_ms)


async def involved_callees(
    querier: TelemetryQuerier, alarm: AlarmFacts, fired_ms: int, *, may_trace: bool
) -> set[str]:
    """Return the services that the failed calls reach, or for a latency alarm the slow ones."""
    scope, service = _around(querier, alarm, fired_ms), alarm.service
    route = alarm.subject if alarm.on == "route" else ""
    traced: dict[str, Any] = {"service": service, "limit": _REQUESTS_MAX}
    callees = ranking.failing_callees(
        await querier.ask(ranking.graph_query(scope, service)), service
    )
    if not may_trace:
        return callees
    if alarm.metric in ("p50", "p95", "p99"):
        tree = await querier.ask(queries.CallTreeQuery(**scope, **traced, route=route))
        return ranking.slow_callees(tree) if tree.requests else callees
    routes = await querier.ask(queries.BreakdownQuery(**scope, service=service, route=route))
    # Few requests are sampled, so the route's earlier ones count too.
    traced |= _around(querier, alarm, fired_ms, limits.ALARMS_CHANGES_MS)
    for calls in ranking.failing_routes(routes.groups):
        tree = await querier.ask(queries.CallTreeQuery(**traced, route=calls.name))
        callees |= ranking.callees_of(calls, tree)
    return callees


async def origin_of_errors(
    querier: TelemetryQuerier, alarm: AlarmFacts, fired_ms: int
) -> dict[str, str]:
    """Return a `callee` that fails too, and the `instance` and `version` with nearly all errors.

    An instance or a version that serves alone is left out.
    """
    scope = _around(querier, alarm, fired_ms, _FAILING_MS)
    graph = await querier.ask(ranking.graph_query(scope, alarm.service))
    chain = ranking.failure_chain(graph, alarm.service)
    origin = {"callee": chain[0]} if chain else {}
    scope |= {"service": alarm.service, "top": 2_000}
    for by in ("instance", "version") if alarm.on != "instance" else ():
        groups = (await querier.ask(queries.BreakdownQuery(**scope, by=by))).groups
        worst = max(groups, key=lambda group: group.errors, default=None)
        if worst is not None and worst.name and len(groups) > 1 and by != alarm.on:
            errors, calls = (
                sum(named_calls.errors for named_calls in groups),
                sum(named_calls.calls for named_calls in groups),
            )
            # A group with nearly all calls has nearly all errors too, whatever their cause.
            if worst.errors > _NEARLY_ALL * errors and worst.calls < _NEARLY_ALL * calls:
                origin[by] = worst.name
    return origin


async def exceptions_behind(
    querier: TelemetryQuerier, alarm: AlarmFacts, fired_ms: int
) -> list[CommonException]:
    """Return the commonest exception of the callee where the failures begin, and the service's."""
    own, of_callee = await _commonest(querier, alarm, fired_ms), None
    if alarm.metric == "error-ratio":
        query = ranking.graph_query(_around(querier, alarm, fired_ms), alarm.service)
        # The last callee may be a database, which reports no exceptions.
        for name in reversed(ranking.failure_chain(await querier.ask(query), alarm.service)):
            callee = AlarmFacts(namespace=alarm.namespace, service=name, name=alarm.name)
            of_callee = of_callee or await _commonest(querier, callee, fired_ms)
    return [exception for exception in (of_callee, own) if exception]


async def _commonest(
    querier: TelemetryQuerier, alarm: AlarmFacts, fired_ms: int
) -> CommonException | None:
    """Return the commonest exception in the error logs, or else in the latest failed traces."""
    times = _around(querier, alarm, fired_ms)
    scope: dict[str, Any] = times | {"service": alarm.service}
    if alarm.on in ("version", "instance"):
        scope[alarm.on] = alarm.subject
    if logged := (await querier.ask(queries.LogSummaryQuery(**scope, level="error"))).exceptions:
        name = logged[0].type
        search = str(SearchTerm("exception.type", name[:150]))
        latest = await querier.ask(queries.LogsQuery(**scope, level="error", text=search, limit=1))
        message = "".join(log.attributes.get("exception.message", "") for log in latest.logs)
        link = {"service": alarm.service, "q": search, "range": "15m", "until": times["until"]}
        return CommonException(alarm.service, name, message, logged[0].lines, "/logs", link)
    route = alarm.subject if alarm.on == "route" else ""
    failed = queries.TracesQuery(**scope, route=route, failed=True, limit=_TRACES_MAX)
    thrown: list[CommonException] = []
    for summary in (await querier.ask(failed)).traces:
        trace = await querier.ask(queries.TraceQuery(**times, trace_id=summary.trace_id))
        for span in (
            trace_span
            for trace_span in trace.spans
            if trace_span.failed and trace_span.service == alarm.service
        ):
            fields = {key: text for event in span.events for key, text in event.attributes.items()}
            name = fields.get("exception.type") or span.attributes.get("error.type", "")
            # Without an exception, OpenTelemetry names the status.
            if name and not name.isdigit():
                message = fields.get("exception.message", span.message)
                page = f"/traces/{summary.trace_id}"
                thrown.append(CommonException(alarm.service, name, message, 0, page, {}))
    counts = Counter(exception.type for exception in thrown)
    return max(thrown, key=lambda exception: counts[exception.type], default=None)
