"""The lines around a line, and the summary of many lines, from what the collectors found. Pure."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Sequence
from typing import Any

from ssgovern.capabilities.telemetry import answers, queries
from ssgovern.collector.histograms import grouped
from ssgovern.collector.ingest.batch import OTHER
from ssgovern.collector.store.records import LogTally


def around(query: queries.LogsQuery, lines: Sequence[answers.LogLine]) -> list[answers.LogLine]:
    """Return the lines next to the one that the query names, newest first."""
    distinct = {(each.time_us, each.id): each for each in lines}
    keys = sorted(distinct)
    at, half = bisect_left(keys, (query.around_us, query.around_id)), query.limit // 2
    return [distinct[key] for key in reversed(keys[max(at - half, 0) : at + query.limit - half])]


def summary_fields(tallies: Sequence[LogTally], step_ms: int, types_max: int) -> dict[str, Any]:
    """Return the fields of a `LogSummary`."""
    points = []
    for time_ms, some in sorted(grouped(tallies, lambda each: each.time_ms).items()):
        levels = Counter[str]()
        for each in some:
            levels[each.level] += each.lines
        points.append(answers.LogPoint(time_ms=time_ms, levels=dict(levels)))
    by_type = grouped((each for each in tallies if each.exception), lambda each: each.exception)
    groups = sorted(by_type.items(), key=lambda e: (-sum(each.lines for each in e[1]), e[0]))
    if rest := [each for _, some in groups[types_max:] for each in some]:
        groups[types_max:] = [(OTHER, rest)]
    exceptions = [
        answers.LoggedException(
            type=name,
            lines=sum(each.lines for each in some),
            services=sorted({each.service for each in some}),
            first_us=min(each.first_us for each in some),
            last_us=max(each.last_us for each in some),
        )
        for name, some in groups
    ]
    return {"step_ms": step_ms, "points": points, "exceptions": exceptions}
