"""Asks what an alarm's bad calls have in common: their callees and their exception."""

from __future__ import annotations

from collections import Counter
from typing import Any, NamedTuple

from ssgovern.capabilities.telemetry import limits, queries
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmFacts
from ssgovern.capabilities.telemetry.changes import ranking
from ssgovern.capabilities.telemetry.console.addresses import TimeWindow
from ssgovern.capabilities.telemetry.console.frame import PageVisit
from ssgovern.capabilities.telemetry.search import SearchTerm

_AROUND_MS = 300_000
_REQUESTS_MAX, _TRACES_MAX = 50, 5


class CommonException(NamedTuple):
    """A type of exception, with the message of its latest occurrence."""

    type: str
    message: str
    lines: int
    """0 if it is known only from traces."""
    path: str


def _around(visit: PageVisit, fired_ms: int, before_ms: int = _AROUND_MS) -> dict[str, Any]:
    return visit.scope(TimeWindow(fired_ms - before_ms, min(fired_ms + _AROUND_MS, visit.now_ms)))


async def involved_callees(
    visit: PageVisit, alarm: AlarmFacts, fired_ms: int, *, may_trace: bool
) -> set[str]:
    """Return the services that the failed calls reach, or for a latency alarm the slow ones."""
    scope, service = _around(visit, fired_ms), alarm.service
    route = alarm.subject if alarm.on == "route" else ""
    traced: dict[str, Any] = {"service": service, "limit": _REQUESTS_MAX}
    callees = ranking.failing_callees(await visit.ask(ranking.graph_query(scope, service)), service)
    if not may_trace:
        return callees
    if alarm.metric in ("p50", "p95", "p99"):
        tree = await visit.ask(queries.CallTreeQuery(**scope, **traced, route=route))
        return ranking.slow_callees(tree) if tree.requests else callees
    routes = await visit.ask(queries.BreakdownQuery(**scope, service=service, route=route))
    # Few requests are sampled, so the route's earlier ones count too.
    traced |= _around(visit, fired_ms, limits.ALARMS_CHANGES_MS)
    for each in ranking.failing_routes(routes.groups):
        tree = await visit.ask(queries.CallTreeQuery(**traced, route=each.name))
        callees |= ranking.callees_of(each, tree)
    return callees


async def commonest_exception(
    visit: PageVisit, alarm: AlarmFacts, fired_ms: int
) -> CommonException | None:
    """Return the commonest exception in the error logs, or else in the latest failed traces."""
    at, times = visit.address, _around(visit, fired_ms)
    scope: dict[str, Any] = times | {"service": alarm.service}
    if alarm.on in ("version", "instance"):
        scope[alarm.on] = alarm.subject
    if logged := (await visit.ask(queries.LogSummaryQuery(**scope, level="error"))).exceptions:
        name = logged[0].type
        search = str(SearchTerm("exception.type", name[:150]))
        latest = await visit.ask(queries.LogsQuery(**scope, level="error", text=search, limit=1))
        message = "".join(each.attributes.get("exception.message", "") for each in latest.logs)
        path = at.to("/logs", service=alarm.service, q=search, range="15m", until=times["until"])
        return CommonException(name, message, logged[0].lines, path)
    route = alarm.subject if alarm.on == "route" else ""
    failed = queries.TracesQuery(**scope, route=route, failed=True, limit=_TRACES_MAX)
    thrown: list[CommonException] = []
    for each in (await visit.ask(failed)).traces:
        trace = await visit.ask(queries.TraceQuery(**times, trace_id=each.trace_id))
        for span in (e for e in trace.spans if e.failed and e.service == alarm.service):
            fields = {key: text for e in span.events for key, text in e.attributes.items()}
            name = fields.get("exception.type") or span.attributes.get("error.type", "")
            # Without an exception, OpenTelemetry names the status.
            if name and not name.isdigit():
                message = fields.get("exception.message", span.message)
                thrown.append(CommonException(name, message, 0, at.to(f"/traces/{each.trace_id}")))
    counts = Counter(each.type for each in thrown)
    return max(thrown, key=lambda each: counts[each.type], default=None)
