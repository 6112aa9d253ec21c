"""The pages of traces: their search and one trace. The page of logs shares their paging."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from ssgovern import limits
from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.capabilities.telemetry.answers import LogLine, LogLineList
from ssgovern.capabilities.telemetry.console.addresses import PageAddress, TimeWindow
from ssgovern.capabilities.telemetry.console.frame import PageVisit
from ssgovern.capabilities.telemetry.console.record_pages import folding
from ssgovern.capabilities.telemetry.console.record_pages.scans import scanned
from ssgovern.capabilities.telemetry.console.record_pages.waterfall import waterfall
from ssgovern.capabilities.telemetry.peers import WAITING
from ssgovern.capabilities.telemetry.queries import TraceQuery, TracesQuery
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.telemetry.trace_ids import ID_FORMS, PRINTED_ID, searched_id

_SPANS_PER_PAGE = 200
_SKIPPED_MAX = 900
"""The most log lines that a page can skip.

Each page starts its query at a whole millisecond. Some lines of that millisecond may have appeared
on earlier pages, and the page skips those. The query still has to fetch them, so they count against
its limit.
"""
_TRACE_ID = re.compile(r"(?:00-)?([0-9a-f]{32}|[0-9a-f]{16})(?:-[0-9a-f]{16}-[0-9a-f]{2})?")
_DURATION = re.compile(r"([0-9]{1,7}(?:[.,][0-9]{0,6})?) ?(ms|s|)")


def trace_id_in(text: str) -> str:
    """Return the trace id in `text`, or an empty string if there is none.

    `text` may be the id as an application prints it, or the value of a `traceparent` header.
    """
    if re.fullmatch(PRINTED_ID, text.strip()):
        return searched_id(text.strip()).lower()
    found = _TRACE_ID.fullmatch(text.strip().lower())
    return found[1] if found else ""


async def fill_traces(visit: PageVisit) -> None:
    """Render one page of the traces that match."""
    at = visit.address
    order = at.choice("order", ("newest", "slowest"))
    filters: dict[str, Any] = {name: at.text(name) for name in ("route", "name", "peer")}
    query = TracesQuery(
        **page_scope(visit),
        **filters,
        text=at.text("q"),
        failed=bool(at.text("failed")),
        min_ms=_milliseconds(at.text("min")),
        order="newest" if order == "newest" else "slowest",
    )
    if query.text and order == "newest":
        found, progress = await scanned(visit, query, window_of_page(visit))
    else:
        found, progress = await visit.ask(query), 1.0
    rows, older = found.traces, ""
    if order == "newest":
        rows = sorted(rows, key=lambda trace: -trace.start_us)
        if found.more and found.next_until_ms and progress == 1:
            # The next page, of older traces, must end at least 1 ms before this page ends.
            # Otherwise paging would get stuck if all traces on this page began in one millisecond.
            older = at.but(before=min(found.next_until_ms, found.until_ms - 1))
    longest_us = max((trace.duration_us for trace in rows), default=0) or 1
    visit.show("found", "traces", rows, longest_us, older, progress)


async def fill_trace(visit: PageVisit) -> None:
    """Render a page of a trace's spans, the chosen span, and the trace's logs."""
    at = visit.address
    trace_id = trace_id_in(visit.call.names["trace"])
    if not trace_id:
        raise InvalidArgumentError(f"a trace id has {ID_FORMS}", field="trace")
    trace = await visit.ask(TraceQuery(namespace=at.namespace, trace_id=trace_id))
    rows = waterfall(trace.spans)
    logs = trace.logs[: _fitting(trace.logs, telemetry_limits.TELEMETRY_PAGE_TEXT_BYTES_MAX // 2)]
    visit.show("logs", "trace_logs", trace, logs)
    if not rows:
        visit.show("spans", "no_spans")
        return
    total_us = max(row.end_us for row in rows) or 1
    slowest = max(rows, key=lambda row: (row.span.route != WAITING, row.own_us))
    failed = max((row for row in rows if row.span.failed), key=lambda row: row.depth, default=None)
    named = (row for row in rows if at.text("span") in (row.id, row.span.span_id))
    chosen = next(named, failed or slowest)
    is_searched = bool(at.text("find") or at.text("failed"))
    shown = (
        folding.found(rows, at.text("find"), failed=bool(at.text("failed")))
        if is_searched
        else folding.folded(rows, at.number("levels"), at.text("fold"))
    )
    place = next((n for n, row in enumerate(shown) if row.row is chosen), 0) * bool(at.text("span"))
    first = at.number("first", max(len(shown) - 1, 0)) or place - place % _SPANS_PER_PAGE
    services = list(dict.fromkeys(row.span.service for row in rows))
    page = shown[first : first + _SPANS_PER_PAGE]
    lines = await visit.rendered("span_rows", page, total_us, chosen, slowest, services, first)
    matches = sum(row.is_match for row in shown) if is_searched else None
    visit.show("facts", "trace_facts", trace, rows, total_us, slowest, failed, len(services))
    visit.show("spans", "spans", lines, total_us, first, _SPANS_PER_PAGE, len(shown), matches)
    visit.show("span", "span", chosen, trace.resources.get(chosen.span.resource, {}))


def _milliseconds(text: str) -> float:
    found = _DURATION.fullmatch(text.lower() or "0")
    if found is None:
        raise InvalidArgumentError(
            f"{text!r:.40} is not a duration: write 250ms or 1.5s", field="min"
        )
    return min(float(found[1].replace(",", ".")) * (1000 if found[2] == "s" else 1), 1e9)


def window_of_page(visit: PageVisit) -> TimeWindow:
    """Return the range that a search covers. On a later page, it ends at the parameter `before`."""
    window = visit.window()
    if before_ms := visit.address.number("before"):
        return TimeWindow(min(window.since_ms, before_ms - 1), before_ms)
    return window


def page_scope(visit: PageVisit) -> dict[str, Any]:
    """Return the query fields that say what a search covers.

    On a later page, the URL parameters `before` and `skip` say where the previous page ended.
    """
    at = visit.address
    return {
        **visit.scope(window_of_page(visit)),
        **{name: at.text(name) for name in ("service", "instance", "lane", "version")},
        "limit": limits.CONSOLE_PAGE + at.number("skip", _SKIPPED_MAX),
    }


def page_of_lines(at: PageAddress, found: LogLineList) -> tuple[Sequence[LogLine], str]:
    """Return the lines of this page, and the URL of the next one if there is one."""
    skipped = at.number("skip", _SKIPPED_MAX)
    end = skipped + _fitting(found.logs[skipped:], telemetry_limits.TELEMETRY_PAGE_TEXT_BYTES_MAX)
    lines = found.logs[skipped:end]
    if not lines or not (found.more or end < len(found.logs)):
        return lines, ""
    # A query's range can end only on a whole millisecond, and this page may end in the middle of
    # one. The next page therefore queries that millisecond again, and skips the lines that were
    # already shown.
    last_ms = lines[-1].time_us // 1000
    skip = sum(log.time_us // 1000 == last_ms for log in found.logs[:end])
    if skip > _SKIPPED_MAX:
        return lines, at.but(before=last_ms)
    return lines, at.but(before=last_ms + 1, skip=skip)


def _fitting(lines: Sequence[LogLine], room_bytes: int) -> int:
    """Return how many of the first lines fit on a page; at least one, if there is any."""
    for index, line in enumerate(lines[: limits.CONSOLE_PAGE]):
        texts = line.body, line.service, line.instance, *line.attributes, *line.attributes.values()
        if (room_bytes := room_bytes - len("".join(texts).encode())) < 0:
            return max(index, 1)
    return min(len(lines), limits.CONSOLE_PAGE)
