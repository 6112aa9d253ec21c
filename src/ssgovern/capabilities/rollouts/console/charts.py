"""The charts of a rollout's page: errors and latency by version, with the baseline and steps."""

from __future__ import annotations

from collections.abc import Callable
from itertools import groupby

from ssgovern.bilingual import Language, Text
from ssgovern.capabilities.rollouts import limits, wording
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.telemetry.answers import CallPoint, CallSeriesList
from ssgovern.capabilities.telemetry.changes.instances import query_range
from ssgovern.capabilities.telemetry.console import formats
from ssgovern.capabilities.telemetry.console.addresses import TimeWindow
from ssgovern.capabilities.telemetry.console.charts import ChartMark, LineChart, Points, TimeAxis
from ssgovern.capabilities.telemetry.queries import CallSeriesQuery
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.server.api.http.console.site import Site

_MARGIN_MS = 12 * limits.ROLLOUT_INTERVAL_MS


async def charts_of(site: Site, rollout: Rollout, language: Language) -> list[LineChart]:
    """Return the two charts, or none if no call was counted. Raises SsGovernError."""
    now_ms = site.backend.runtime.wall_ms()
    until_ms = min(now_ms, rollout.since_ms + _MARGIN_MS) if rollout.is_over else now_ms
    window = TimeWindow(rollout.setup.started_ms - _MARGIN_MS, until_ms)
    fields = {"service": rollout.service, "by": "version" if rollout.plan.to else ""}
    query = CallSeriesQuery.model_validate(query_range(rollout.namespace, *window) | fields)
    telemetry: TelemetryService = site.backend.services["telemetry"]
    calls = await telemetry.ask(site.backend.cluster_client, query, None)
    return _drawn(rollout, window, calls, language) if calls.series else []


def _drawn(
    rollout: Rollout, window: TimeWindow, calls: CallSeriesList, language: Language
) -> list[LineChart]:
    # The judge's baseline may be measured at the callers, so this one comes from the lines' source.
    started_ms = rollout.setup.started_ms - calls.step_ms
    before = [
        point
        for series in calls.series
        for point in series.points
        if point.calls and point.time_ms <= started_ms
    ]

    def lines(value: Callable[[CallPoint], float]) -> dict[str, Points]:
        named: dict[str, Points] = {
            series.name or rollout.service: [
                (point.time_ms, value(point)) for point in series.points if point.calls
            ]
            for series in sorted(calls.series, key=lambda series: series.name == rollout.plan.to)
            if rollout.plan.config
            or series.name in (rollout.plan.to, *rollout.fleet.old_versions[-4:])
        }
        if before:
            usual = sum(value(point) * point.calls for point in before) / sum(
                point.calls for point in before
            )
            times = sorted({point.time_ms for series in calls.series for point in series.points})
            named[Text("baseline", "基线").of(language)] = [(time_ms, usual) for time_ms in times]
        return named

    moves = [next(alike) for _, alike in groupby(rollout.events, lambda event: event.percent)][1:]
    marks = [
        ChartMark(
            event.time_ms,
            "rollout",
            wording.change(rollout, event, language),
            f"{event.percent:g}%",
        )
        for event in moves
    ]
    axis = TimeAxis(window, calls.step_ms, marks)
    errors, latency = (
        lines(lambda point: point.errors / point.calls),
        lines(lambda point: point.p95_ms),
    )
    return [
        axis.chart("errors", formats.SHARES, errors),
        axis.chart("latency", formats.DURATIONS, latency),
    ]
