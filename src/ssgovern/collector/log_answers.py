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
    distinct = {(line.time_us, line.id): line for line in lines}
    keys = sorted(distinct)
    at, half = bisect_left(keys, (query.around_us, query.around_id)), query.limit // 2
    return [distinct[key] for key in reversed(keys[max(at - half, 0) : at + query.limit - half])]


def summary_fields(tallies: Sequence[LogTally], step_ms: int, types_max: int) -> dict[str, Any]:
    """Return the fields of a `LogSummary`."""
    points = []
    for time_ms, some in sorted(grouped(tallies, lambda tally: tally.time_ms).items()):
        levels = Counter[str]()
        for tally in some:
            levels[tally.level] += tally.lines
        points.append(answers.LogPoint(time_ms=time_ms, levels=dict(levels)))
    by_type = grouped(
        (tally for tally in tallies if tally.exception), lambda tally: tally.exception
    )
    groups = sorted(
        by_type.items(), key=lambda entry: (-sum(tally.lines for tally in entry[1]), entry[0])
    )
    if rest := [tally for _, some in groups[types_max:] for tally in some]:
        groups[types_max:] = [(OTHER, rest)]
    exceptions = [
        answers.LoggedException(
            type=name,
            lines=sum(tally.lines for tally in some),
            services=sorted({tally.service for tally in some}),
            first_us=min(tally.first_us for tally in some),
            last_us=max(tally.last_us for tally in some),
        )
        for name, some in groups
    ]
    return {"step_ms": step_ms, "points": points, "exceptions": exceptions}
