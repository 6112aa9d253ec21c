"""An alarm's own page: what broke, what to undo, and the alarm's history."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms import bodies
from ssgovern.capabilities.telemetry.alarms.causes import exceptions_behind, involved_callees
from ssgovern.capabilities.telemetry.alarms.ledger import EVERY, AlarmFacts
from ssgovern.capabilities.telemetry.alarms.operations import SILENCING, AlarmOperations
from ssgovern.capabilities.telemetry.alarms.wording import own_metric_in, threshold_in
from ssgovern.capabilities.telemetry.answers import CallPoint
from ssgovern.capabilities.telemetry.changes import ranking
from ssgovern.capabilities.telemetry.changes.limits import CHANGES_MAX
from ssgovern.capabilities.telemetry.console import formats
from ssgovern.capabilities.telemetry.console.addresses import TimeWindow
from ssgovern.capabilities.telemetry.console.alarm_pages.alarm_words import AlarmWords
from ssgovern.capabilities.telemetry.console.changes import changes_in, marks_of
from ssgovern.capabilities.telemetry.console.charts import (
    MARKS_MAX,
    ChartMark,
    ChartUnit,
    LineChart,
    TimeAxis,
)
from ssgovern.capabilities.telemetry.console.frame import (
    PageVisit,
    TelemetryPage,
    reach_of,
    service_in,
)
from ssgovern.capabilities.telemetry.console.metric_pages.machines import charts_of_quantity
from ssgovern.capabilities.telemetry.console.metric_pages.metrics import charts_of_metric
from ssgovern.capabilities.telemetry.queries import CallSeriesQuery
from ssgovern.errors import PermissionDeniedError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, Reach
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.rendering import View
from ssgovern.server.api.http.console.site import Page, Site

_EVENTS_SHOWN = 20
_GROUPS_MAX = 100


def operations_of(site: Site, reach: Reach | None) -> AlarmOperations:
    """Return the operations on the alarms of the services within a reach."""
    return AlarmOperations(site.backend.services["telemetry"], site.backend.cluster_client, reach)


def may(site: Site, call: ConsoleCall, action: str) -> bool:
    """Whether a visitor has a right for any service."""
    try:
        reach_of(site, call, action)
    except PermissionDeniedError:
        return False
    return True


async def _fill(visit: PageVisit) -> None:
    at, window = visit.address, visit.window()
    words = AlarmWords(visit.call.renderer.language)
    names: dict[str, Any] = {name: at.text(name) for name in ("name", "subject")}
    named = AlarmFacts(namespace=at.namespace, service=at.text("service") or EVERY, **names)
    operations, scope = (
        operations_of(visit.site, visit.reach()),
        named.model_dump(include={"namespace", "service"}),
    )
    found = await operations.overview(bodies.AlarmsQuery(**scope))
    history = await operations.history(
        bodies.AlarmHistoryQuery(**scope, limit=limits.ALARMS_EVENTS_MAX)
    )
    events = [event for event in history.events if event.key == named.key]
    present = next(
        (shown_alarm for shown_alarm in found.alarms if shown_alarm.key == named.key), None
    )
    rules = [
        watched_rule
        for watched_rule in found.rules
        if watched_rule.name == named.name and watched_rule.service in (named.service, EVERY)
    ]
    rule = max(rules, key=lambda watched_rule: watched_rule.service != EVERY, default=None)
    alarm = present or (events[0] if events else named)
    may_silence = may(visit.site, visit.call, SILENCING)
    visit.show("facts", "alarm_facts", alarm, present, rule, words, may_silence)
    shown = bodies.AlarmHistory(events=events[:_EVENTS_SHOWN], more=len(events) > _EVENTS_SHOWN)
    visit.show("history", "alarm_history", shown, words)
    visit.show("heading", "alarm_heading", alarm, present, words)
    starts = (event.fired_ms for event in events if 0 < event.fired_ms <= window.until_ms)
    fired_ms = next(starts, 0)
    if present and present.phase == "pending" and present.since_ms <= window.until_ms:
        fired_ms = present.since_ms
    is_of_service = alarm.service != EVERY
    marks = await _show_causes(visit, alarm, window, fired_ms) if is_of_service else []
    try:
        charts = await _sample_charts(visit, alarm, window, marks)
        charts += await _call_charts(visit, alarm, window, marks) if is_of_service else []
        own = []
        if name := own_metric_in(alarm.metric or (rule.metric if rule else "")):
            stat, threshold = alarm.metric.removeprefix(name)[2:-1], threshold_in(alarm.condition)
            levels = {} if threshold is None else {stat: threshold}
            own = await charts_of_metric(
                visit, window, alarm.service, name, alarm.on, marks, levels
            )
        first = 0 if own else 1
        visit.show("chart", "alarm_charts", alarm, charts[:first], "", own)
        visit.show("more-charts", "alarm_charts", alarm, charts[first:], "")
    except SsGovernError as error:
        visit.show("chart", "alarm_charts", alarm, (), visit.call.renderer.fault(error))


async def _show_causes(
    visit: PageVisit, alarm: AlarmFacts, window: TimeWindow, fired_ms: int
) -> list[ChartMark]:
    """Show the commonest exception and the changes; return the charts' marks."""
    # Imported here, so that a node does not have to load the rule language at startup.
    from ssgovern.capabilities.telemetry.alarms.message_context import is_suspect

    since_ms = min(window.since_ms, fired_ms or window.since_ms) - limits.ALARMS_CHANGES_MS
    earlier = window._replace(since_ms=since_ms)
    found = await changes_in(visit, earlier, alarm.service, CHANGES_MAX, callees=True)
    changes, involved = list(filter(is_suspect, found.changes)), {alarm.service}
    may_trace, fault = may(visit.site, visit.call, "telemetry-read"), ""
    try:
        if fired_ms and any(alarm.service not in ranking.services_of(change) for change in changes):
            involved |= await involved_callees(visit, alarm, fired_ms, may_trace=may_trace)
        if fired_ms and may_trace and (thrown := await exceptions_behind(visit, alarm, fired_ms)):
            linked = [
                (exception, visit.address.to(exception.page, **exception.parameters))
                for exception in thrown
            ]
            visit.show("exception", "alarm_exception", linked, alarm.service)
        elif fired_ms and not may_trace:
            visit.show("exception", "alarm_exception_hidden")
    except SsGovernError as error:
        fault = visit.call.renderer.fault(error)
    # The page's range is that of its charts, not of this evidence.
    visit.covered = None
    likely = ranking.likeliest(changes, involved, fired_ms)
    others = [change for change in changes if change not in likely][: MARKS_MAX - len(likely)]
    shown = sorted((*likely, *others), key=lambda change: -change.time_ms)
    more = found.more or len(shown) < len(changes)
    found = found.model_copy(update={"changes": shown, "more": more})
    may_undo = may(visit.site, visit.call, "config-publish")
    marks = [mark for mark in marks_of(visit, found) if mark.time_ms >= window.since_ms]
    numbers = {change.id: len(marks) - n for n, change in enumerate(shown[: len(marks)])}
    rows = [
        await visit.rendered("change_rows", changes, may_undo, numbers)
        for changes in (likely, others)
    ]
    visit.show("changes", "alarm_changes", found, *rows, len(others), fault)
    return marks


async def _sample_charts(
    visit: PageVisit, alarm: AlarmFacts, window: TimeWindow, marks: Sequence[ChartMark]
) -> list[LineChart]:
    """Draw an alarm's metric, if it is one of a machine or of a service's processes."""
    from ssgovern.capabilities.telemetry.alarms.readings import OF_MACHINES, OF_PROCESSES

    machine = alarm.subject if alarm.on == "machine" else ""
    if quantity := (OF_MACHINES if machine else OF_PROCESSES).get(alarm.metric):
        return await charts_of_quantity(
            visit, window, quantity, alarm.service, machine, marks, threshold_in(alarm.condition)
        )
    return []


async def _call_charts(
    visit: PageVisit, alarm: AlarmFacts, window: TimeWindow, marks: Sequence[ChartMark]
) -> list[LineChart]:
    """Draw the calls of an alarm's subject, the alarm's own metric first."""
    is_of_calls = alarm.metric in ("rate", "error-ratio", "p50", "p95", "p99")
    by = alarm.on if is_of_calls and alarm.on in ("route", "version", "instance") else ""
    wanted: dict[str, Any] = {"service": alarm.service, "by": by, "top": _GROUPS_MAX}
    found = await visit.ask(CallSeriesQuery(**visit.scope(window) | wanted))
    name = alarm.subject if by else ""
    points = [point for series in found.series if series.name == name for point in series.points]
    # An interval whose reports are still arriving would look like a fall in the rate.
    points = [point for point in points if point.time_ms + limits.ALARMS_LAG_MS < visit.now_ms]
    percentile = alarm.metric if alarm.metric in ("p50", "p95") else "p99"
    drawn: list[tuple[str, str, ChartUnit, Callable[[CallPoint], float]]] = [
        ("errors", "error-ratio", formats.SHARES, lambda point: point.errors / (point.calls or 1)),
        (
            "latency",
            percentile,
            formats.DURATIONS,
            lambda point: getattr(point, f"{percentile}_ms"),
        ),
        ("rate", "rate", formats.RATES, lambda point: point.rate),
    ]
    drawn.sort(key=lambda chart: chart[1] != alarm.metric)
    axis = TimeAxis(window, found.step_ms, marks)
    return [
        axis.chart(
            title,
            unit,
            {metric * (title == "latency"): [(point.time_ms, value(point)) for point in points]},
            threshold_in(alarm.condition) if metric == alarm.metric else None,
        )
        for title, metric, unit, value in drawn
        if points
    ]


def page_at(site: Site) -> Page:
    """Return the page. To a visitor without the right, its alarm would look like a removed one."""
    page = _PAGE.at(site)

    async def make(call: ConsoleCall) -> View:
        if site.access is not None and (key := service_in(call)) and key.service != EVERY:
            site.access.check(call.who, "read", key.namespace, DEFAULT_GROUP, key.service)
        return await page.make(call)

    return page._replace(make=make)


_PAGE = TelemetryPage(
    "alarm",
    "alarms",
    ("heading", "facts", "exception", "changes", "chart", "more-charts", "history"),
    _fill,
    ("1h", "15m", "6h", "24h", "7d"),
)
