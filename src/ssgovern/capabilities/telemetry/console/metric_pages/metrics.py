"""A service's tab *Metrics*: a chart for each of the application's own metrics."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ssgovern.capabilities.telemetry.console import formats
from ssgovern.capabilities.telemetry.console.addresses import TimeWindow
from ssgovern.capabilities.telemetry.console.changes import changes_in, marks_of
from ssgovern.capabilities.telemetry.console.charts import (
    LINES_MAX,
    MARKS_MAX,
    ChartMark,
    ChartUnit,
    LineChart,
    Points,
    TimeAxis,
)
from ssgovern.capabilities.telemetry.console.frame import PageVisit, TelemetryPage
from ssgovern.capabilities.telemetry.metric_answers import AppMetric, MetricLine
from ssgovern.capabilities.telemetry.queries import AppMetricsQuery

_PAGE = 12
_OF_FRAMEWORKS = (
    *("application.ready.", "application.started.", "disk.", "executor.", "hikaricp.", "http."),
    *("jdbc.", "jetty.", "log4j2.", "logback.", "spring.", "tomcat."),
)
"""Spring Boot sends dozens of these unasked, so they come after the application's own metrics."""
_POINTS = 90
_FRESH_S = 10.0
_PER_MINUTE = ChartUnit(lambda value: f"{formats.brief(value)}/min", 1)
_PLAIN = ChartUnit(formats.brief, 0.001)
_SECONDS = ChartUnit(lambda value: formats.duration(1000 * value), 0.001)
_UNITS = {
    **dict.fromkeys(("By", "bytes"), formats.SIZES),
    **dict.fromkeys(("ms", "milliseconds"), formats.DURATIONS),
    **dict.fromkeys(("s", "seconds"), _SECONDS),
}


class MetricChart(NamedTuple):
    """The chart of one metric. `shows` names the figure that its lines stand for."""

    metric: AppMetric
    chart: LineChart
    shows: str
    is_cut: bool


async def charts_of_metric(
    visit: PageVisit,
    window: TimeWindow,
    service: str,
    name: str,
    by: str,
    marks: Sequence[ChartMark],
    thresholds: Mapping[str, float] = {},
) -> list[MetricChart]:
    """Draw a metric. There are several charts if its senders disagree on its kind or unit.

    `thresholds` are by an alarm's `stat`. One is drawn only if the chart shows that figure.
    """
    scope = visit.scope(window) | {"service": service, "name": name, "by": by}
    found = await visit.ask(AppMetricsQuery(**scope, points=_POINTS, top=LINES_MAX))
    axis, charts = TimeAxis(window, found.step_ms, marks), []
    for metric in found.metrics:
        unit = _UNITS.get(metric.unit, _PLAIN)
        has_buckets = any(line.total.p95 is not None for line in metric.lines)
        shows = {"counter": "rate", "gauge": "sum"}.get(
            metric.kind, "p95" if has_buckets else "mean"
        )
        lines = {line.name: _points(line, shows) for line in metric.lines}
        factors = {shows: 1}
        if metric.kind == "counter":
            unit, factors = _PER_MINUTE, {"per-minute": 1, "per-second": 60}
        elif has_buckets and not by:
            shows = "spread"
            lines = {
                statistic: _points(metric.lines[0], statistic)
                for statistic in ("mean", "p50", "p95", "p99")
            }
            factors = dict.fromkeys(lines, 1)
        level = next(
            (
                factors[stat] * threshold
                for stat, threshold in thresholds.items()
                if stat in factors
            ),
            None,
        )
        chart = axis.chart(f"{metric.kind}-{name}-{metric.unit}".encode().hex(), unit, lines, level)
        charts.append(MetricChart(metric, chart, shows, found.more))
    return charts


def _points(line: MetricLine, figure: str) -> Points:
    factor = 60 if figure == "rate" else 1
    values = ((point.time_ms, getattr(point, figure)) for point in line.points)
    return [(time_ms, factor * value) for time_ms, value in values if value is not None]


async def _fill(visit: PageVisit) -> None:
    at, window = visit.address, visit.window()
    service, text = at.text("service"), at.text("q").lower()
    if not service:
        visit.show("charts", "no_metrics")
        return
    listed = await visit.ask(AppMetricsQuery(**visit.scope(window), service=service))
    visit.show("dropped", "dropped_metrics", listed.dropped[:_PAGE])
    if not listed.metrics:
        visit.show("charts", "no_metrics")
        return
    attributes = {
        metric.name: metric.attributes for metric in listed.metrics if text in metric.name.lower()
    }
    first = at.number("first", max(len(attributes) - 1, 0))
    changed = await changes_in(visit, window, service, MARKS_MAX)
    marks, charts = marks_of(visit, changed), []
    names = sorted(attributes, key=lambda name: name.startswith(_OF_FRAMEWORKS))
    for name in names[first : first + _PAGE]:
        splits = (
            "version",
            "instance",
            *(f"attribute.{attribute}" for attribute in attributes[name]),
        )
        by = at.text("by") if at.text("by") in splits else ""
        charts += await charts_of_metric(visit, window, service, name, by, marks)
    visit.show("charts", "metric_charts", charts, changed, first, _PAGE, len(attributes))


PAGE = TelemetryPage(
    "metrics", "metrics", ("dropped", "charts"), _fill, service_tab="metrics", fresh_s=_FRESH_S
)
