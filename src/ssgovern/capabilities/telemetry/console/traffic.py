"""The Overview's charts: the calls that all services received, and the share that failed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from ssgovern.capabilities.telemetry.console import formats
from ssgovern.capabilities.telemetry.console.charts import LineChart, TimeAxis
from ssgovern.capabilities.telemetry.console.frame import PageVisit, of_each
from ssgovern.capabilities.telemetry.queries import CallSeriesQuery

_RANGE = "15m"
_LATELY_MS = 60_000


class Traffic(NamedTuple):
    """Two charts, each with its figure for the last minute."""

    rates: LineChart
    rate: str
    errors: LineChart
    error_share: str


async def whole_traffic(visits: Sequence[PageVisit]) -> Traffic | None:
    """Add up the calls in the visits' namespaces; return None if there were none."""
    if not visits:
        return None
    window, step_ms = visits[0].window(_RANGE, settled=True), 0
    calls, errors = Counter[int](), Counter[int]()
    rates: dict[int, float] = {}
    queries = {
        visit: CallSeriesQuery(**visit.scope(window)).focused(is_counting=True) for visit in visits
    }
    for found in await of_each(visits, lambda visit: visit.ask(queries[visit])):
        step_ms = max(step_ms, found.step_ms)
        for point in (point for series in found.series for point in series.points):
            calls[point.time_ms] += point.calls
            errors[point.time_ms] += point.errors
            rates[point.time_ms] = rates.get(point.time_ms, 0) + point.rate
    times = sorted(ms for ms, count in calls.items() if count)
    if not times:
        return None
    lately = [ms for ms in times if ms >= window.until_ms - _LATELY_MS]
    count, failed = (sum(counter[ms] for ms in lately) for counter in (calls, errors))
    # A system that has just started has not had a whole minute of calls.
    length_ms = min(_LATELY_MS, window.until_ms - times[0])
    axis = TimeAxis(window, step_ms)
    return Traffic(
        axis.chart("rate", formats.RATES, {"": [(ms, rates[ms]) for ms in times]}),
        formats.rate(1000 * count / length_ms),
        axis.chart("errors", formats.SHARES, {"": [(ms, errors[ms] / calls[ms]) for ms in times]}),
        formats.error_share(failed, count),
    )
