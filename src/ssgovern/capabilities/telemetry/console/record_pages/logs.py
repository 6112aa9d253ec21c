"""The page of logs: a search with its histogram and exceptions, or the lines around one line."""

from __future__ import annotations

from typing import Any, NamedTuple

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import LogSummary
from ssgovern.capabilities.telemetry.console import formats
from ssgovern.capabilities.telemetry.console.addresses import PageAddress, TimeWindow, during
from ssgovern.capabilities.telemetry.console.charts import TimeAxis
from ssgovern.capabilities.telemetry.console.frame import PageVisit
from ssgovern.capabilities.telemetry.console.record_pages.records import (
    page_of_lines,
    page_scope,
    trace_id_in,
    window_of_page,
)
from ssgovern.capabilities.telemetry.console.record_pages.scans import scanned
from ssgovern.capabilities.telemetry.queries import LogsQuery, LogSummaryQuery
from ssgovern.capabilities.telemetry.time_ranges import TIME_MS_MAX
from ssgovern.errors import SsGovernError

SECTIONS = ("summary", "found")
_LEVELS = ("", "info", "warning", "error")
_LAYERS = {"bad": ("fatal", "error"), "warn": ("warning",), "plain": ("info", "debug")}
_AROUND_LINES = 41


class HistogramBar(NamedTuple):
    """One step of a histogram. Lengths are percentages of the plot."""

    x: float
    width: float
    layers: list[tuple[str, float, float]]
    """Each layer's class, y and height, with the errors at the bottom."""
    levels: dict[str, int]
    url: str


async def fill(visit: PageVisit) -> None:
    """Render one page of the log lines that match the search, and the summary of all of them.

    If the search text is a trace id, show that trace's lines.
    """
    at = visit.address
    if at.number("around", TIME_MS_MAX * 1000):
        await _fill_around(visit)
        return
    as_id = trace_id_in(at.text("q"))
    filters: dict[str, Any] = {
        "text": at.text("q"),
        "level": at.choice("level", _LEVELS),
        "trace_id": trace_id_in(at.text("trace")),
    }
    if len(as_id) == 32:
        filters |= {"text": "", "trace_id": as_id}
    query = LogsQuery(**page_scope(visit), **filters)
    if query.text:
        found, progress = await scanned(visit, query, window_of_page(visit))
    else:
        found, progress = await visit.ask(query), 1.0
    lines, older = page_of_lines(at, found)
    visit.show("found", "logs", lines, older if progress == 1 else "", progress)
    window = visit.window()
    if progress == 1 and (lines or at.text("before")):
        counting = LogSummaryQuery(**query.model_dump(exclude_defaults=True, exclude={"limit"}))
        try:
            summary, progress = await scanned(visit, counting, window)
        except SsGovernError as error:
            visit.show("summary", "no_summary", visit.call.renderer.fault(error))
        else:
            axis = TimeAxis(window, 0).chart("", formats.COUNTS, {})
            visit.show(
                "summary", "log_summary", summary, _bars(at, summary, window), axis, progress
            )


async def _fill_around(visit: PageVisit) -> None:
    at = visit.address
    query = LogsQuery(
        namespace=at.namespace,
        service=at.text("line_service") or at.text("service"),
        instance=at.text("line_instance") or at.text("instance"),
        around_us=at.number("around", TIME_MS_MAX * 1000),
        around_id=at.text("line"),
        limit=_AROUND_LINES,
    )
    lines = (await visit.ask(query)).logs[::-1]
    # Long stack traces may not fit on a page; drop the lines farthest from the chosen one.
    while len(lines) > 1 and (
        sum(len(line.model_dump_json()) for line in lines) > limits.TELEMETRY_PAGE_TEXT_BYTES_MAX
    ):
        before = sum((line.time_us, line.id) < (query.around_us, query.around_id) for line in lines)
        del lines[0 if 2 * before >= len(lines) else -1]
    visit.show("found", "lines_around", lines)


def _bars(at: PageAddress, summary: LogSummary, window: TimeWindow) -> list[HistogramBar]:
    axis, bars = TimeAxis(window, 0), []
    most = max((sum(log_point.levels.values()) for log_point in summary.points), default=1)
    for point in summary.points:
        end_ms, y, layers = point.time_ms + summary.step_ms, 100.0, []
        for name, levels in _LAYERS.items():
            if lines := sum(point.levels.get(level, 0) for level in levels):
                # One error among thousands of lines stays visible.
                height = max(round(94 * lines / most, 1), 3.0)
                layers.append((name, y := round(y - height, 1), height))
        x, url = axis.x(point.time_ms), at.but(**during(point.time_ms, end_ms))
        bars.append(
            HistogramBar(x, round(0.9 * (axis.x(end_ms) - x), 2), layers, point.levels, url)
        )
    return bars
