"""A service's page: its calls over time, by route, caller and callee, and advice."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from ssgovern import limits
from ssgovern.capabilities.rules.console.routes import rules_url
from ssgovern.capabilities.telemetry.answers import CallPoint, CallSeriesList, NamedCalls
from ssgovern.capabilities.telemetry.console import formats
from ssgovern.capabilities.telemetry.console.addresses import TimeWindow
from ssgovern.capabilities.telemetry.console.bounds import CallBounds
from ssgovern.capabilities.telemetry.console.changes import changes_in, marks_of
from ssgovern.capabilities.telemetry.console.charts import (
    LINES_MAX,
    MARKS_MAX,
    LineChart,
    Points,
    TimeAxis,
)
from ssgovern.capabilities.telemetry.console.frame import PageVisit, service_in
from ssgovern.capabilities.telemetry.console.topology_page import graph
from ssgovern.capabilities.telemetry.console.topology_page.topology import subscriptions_of
from ssgovern.capabilities.telemetry.peers import kind_of_peer
from ssgovern.capabilities.telemetry.queries import (
    BreakdownQuery,
    CallSeriesQuery,
    RuleCountsQuery,
    RuntimesQuery,
    SampleSeriesQuery,
    StatementsQuery,
    TopologyQuery,
)
from ssgovern.capabilities.telemetry.rule_counts import INBOUND
from ssgovern.errors import PermissionDeniedError
from ssgovern.model import ServiceKey
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.server.api.http.console.calls import ConsoleCall

SECTIONS = (
    "unmeasured",
    "advice",
    "cards",
    "statements",
    "charts",
    "versions",
    "routes",
    "neighbours",
)
SPLITS = ("", "route", "version", "instance", "lane", "status")
_NEIGHBOURS_MAX = 200
_TOP = 10
_QUIET_MS = 60_000
"""If a service has had no calls for this long, its page shows a notice."""


def key_of(call: ConsoleCall) -> ServiceKey:
    """Return the key of the service that the URL's path names."""
    key = service_in(call)
    assert key is not None, "the route has a service"
    return key


def links(call: ConsoleCall) -> dict[str, object]:
    """Return the template's values: the service, its kind, and the path of its rules."""
    key = key_of(call)
    return {"key": key, "rules": rules_url(key), "kind": kind_of_peer(key.service)}


async def fill(visit: PageVisit) -> None:
    """Render the sections."""
    await visit.load_bounds()
    at, key = visit.address, key_of(visit.call)
    bounds = at.bounds.of(key.service)
    window, whole = await _series(visit, key.service)
    scope = visit.scope(window)
    calls = {**scope, "service": key.service, "caller": at.text("caller")}
    around = TopologyQuery(**scope, around=key.service, top=_NEIGHBOURS_MAX)
    near = await visit.ask(around.focused(services=[key.service], is_whole=True))
    near.edges.sort(key=lambda edge: graph.condition_of(edge, at.bounds.of(edge.callee)) == "ok")
    callers = [edge for edge in near.edges if edge.callee == key.service]
    callees = [edge for edge in near.edges if edge.caller == key.service]
    size = limits.CONSOLE_PAGE
    visit.show("neighbours", "neighbours", callers[:size], callees[:size])
    blind = [] if near.more else sorted((await subscriptions_of(visit, near))[0].unmeasured(near))
    sides = ([pair[side] for pair in blind if pair[1 - side] == key.service] for side in (0, 1))
    visit.show("unmeasured", "unmeasured", *sides)
    if any(kind_of_peer(edge.callee) == "database" for edge in callees):
        await _show_statements(visit, StatementsQuery(**scope, caller=key.service, top=_TOP))
    if not whole.series:
        visit.show("cards", "not_called", bool(near.edges), (await visit.collectors()).otlp_address)
        return

    total, last_ms = whole.series[0].total, whole.series[0].points[-1].time_ms + whole.step_ms
    versions = (await visit.ask(BreakdownQuery(**calls, by="version"))).groups
    service = graph.judged(near, at.bounds).get(key.service)
    waits_for = service.waits_for if service else ""
    quiet_ms = last_ms if window.until_ms - last_ms >= _QUIET_MS else 0
    rules = rules_url(key)
    kind = service.calls.kind if service else "service"
    # The advice is about the present, so errors that have ended earlier in the range do not count.
    lately = (
        point
        for point in whole.series[0].points
        if point.time_ms + whole.step_ms > last_ms - _QUIET_MS
    )
    is_failing = bounds.is_failing(total) and any(point.errors for point in lately)
    is_open = bounds.is_failing(total) and await _has_open_breaker(visit, key.service, window)
    kinds = [rule_kind for rule_kind in ("limit", "breaker") if may_publish(visit, key, rule_kind)]
    worst = _worst_version(versions, bounds)
    what = key, kind, is_open, is_failing or is_open, bool(kinds)
    visit.show("advice", "advice", total, bounds, waits_for, worst, quiet_ms, rules, *what)
    if kind == "database":
        await _show_statements(visit, StatementsQuery(**calls, top=_TOP))
    visit.show("cards", "totals", total, bounds)

    # Calls are not counted by instance and route, or by instance and caller.
    is_narrowed = bool(at.text("route") or at.text("caller"))
    splits = [dimension for dimension in SPLITS if dimension != "instance" or not is_narrowed]
    instances = (
        []
        if is_narrowed
        else (await visit.ask(BreakdownQuery(**calls, by="instance", top=size))).groups
    )
    visit.show("versions", "versions", key, versions, instances)

    by = at.choice("by", splits)
    split = whole
    if by:
        query = {**calls, "route": at.text("route"), "by": by, "top": LINES_MAX}
        split = await visit.ask(CallSeriesQuery(**query))
    # Extend the axis to the present, so that the marks of very recent changes are visible.
    shown = window._replace(until_ms=visit.now_ms + 1)
    if 0 < at.number("until") < visit.now_ms:
        shown = visit.covered or window
    changed = await changes_in(visit, shown, key.service, MARKS_MAX)
    axis = TimeAxis(shown, split.step_ms, marks_of(visit, changed))
    charts = _charts(axis, split, is_split=bool(by))
    if refused := await _refused(visit, key.service, window):
        charts.append(axis.chart("refused", formats.RATES, {"": refused}))
    visit.show("charts", "service_charts", charts, splits, by, changed, key.service)
    routes = await visit.ask(BreakdownQuery(**calls, by="route", top=size))
    offered = kinds if kind == "service" else []
    visit.show("routes", "routes", key.service, routes.groups, routes.more, kind, rules, offered)


async def _show_statements(visit: PageVisit, query: StatementsQuery) -> None:
    # A visitor who may not read traces still sees the figures.
    with suppress(PermissionDeniedError):
        slowest = await visit.ask(query)
        frequent = await visit.ask(query.model_copy(update={"order": "frequent"}))
        visit.show("statements", "statements", slowest, frequent, bool(query.service))


def may_publish(visit: PageVisit, key: ServiceKey, kind: str) -> bool:
    """Whether the visitor may change a service's rules of one kind."""
    item = key._replace(service=DocumentName(key.service, kind).item)
    return visit.site.allows(visit.call, "config-publish", item)


async def _series(visit: PageVisit, service: str) -> tuple[TimeWindow, CallSeriesList]:
    """Return the page's time range, and the service's calls in that range.

    If the service is newer than the default range, the range is shortened to begin at its first
    call. Otherwise its call rate would look too low.
    """
    at, window = visit.address, visit.window(settled=True)
    wanted: dict[str, Any] = {
        "service": service,
        "caller": at.text("caller"),
        "route": at.text("route"),
    }
    found = await visit.ask(CallSeriesQuery(**visit.scope(window) | wanted))
    if found.series and not (at.text("range") or at.text("until")):
        first_ms = found.series[0].points[0].time_ms
        if first_ms - window.since_ms >= _QUIET_MS:
            window = visit.shown = visit.covered = window._replace(since_ms=first_ms)
            found = await visit.ask(CallSeriesQuery(**visit.scope(window) | wanted))
    return window, found


async def _has_open_breaker(visit: PageVisit, service: str, window: TimeWindow) -> bool:
    """Whether a caller's breaker for the service was open at the end of the range."""
    end = window._replace(since_ms=window.until_ms - _QUIET_MS)
    query = RuntimesQuery(**visit.scope(end), name="process.breakers.open")
    found = await visit.ask(query.focused(is_whole=True, label=f"service={service}"))
    samples = (sample for runtime in found.runtimes for sample in runtime.samples)
    return any(sample.value and sample.labels == f"service={service}" for sample in samples)


def _worst_version(versions: Sequence[NamedCalls], bounds: CallBounds) -> str:
    """Return the version that seems to be at fault: its calls are failing or slow, while those of
    another version are fine.

    Otherwise return "".
    """
    by_health = {
        graph.condition_of(calls, bounds) == "ok": calls.name for calls in versions if calls.name
    }
    return by_health[False] if len(by_health) == 2 else ""


def _charts(axis: TimeAxis, found: CallSeriesList, *, is_split: bool) -> list[LineChart]:
    def lines(value: Callable[[CallPoint], float]) -> dict[str, Points]:
        return {
            series.name: [(point.time_ms, value(point)) for point in series.points]
            for series in found.series
        }

    latency = lines(lambda point: point.p99_ms)
    if not is_split:
        latency = {
            "p99": latency[""],
            "p90": lines(lambda point: point.p90_ms)[""],
            "p50": lines(lambda point: point.p50_ms)[""],
        }
    return [
        axis.chart("p99" if is_split else "latency", formats.DURATIONS, latency),
        axis.chart("rate", formats.RATES, lines(lambda point: point.rate)),
        axis.chart("errors", formats.SHARES, lines(lambda p: p.errors / (p.calls or 1))),
    ]


async def _refused(visit: PageVisit, service: str, window: TimeWindow) -> Points:
    """Return the rate at which calls to a service were refused, by its callers' rules or
    its own.
    """
    query = SampleSeriesQuery(**visit.scope(window), name="process.calls.refused")
    rates: dict[int, float] = {}
    sampled = await visit.ask(query.focused(is_whole=True, label=f"service={service}"))
    for series in sampled.series:
        if f"service={service}" in series.labels.split(","):
            for time_ms, mean, _ in series.points:
                rates[time_ms] = rates.get(time_ms, 0) + mean
    found = await visit.ask(
        RuleCountsQuery(**visit.scope(window), service=service, points=query.points, top=50)
    )
    for counts in found.counts:
        if counts.source != "sdk" and counts.service == service and counts.resource != INBOUND:
            for time_ms, _, refused, *_ in counts.points if counts.total.refused else ():
                rates[time_ms] = rates.get(time_ms, 0) + 1000 * refused / found.step_ms
    return sorted(rates.items())
