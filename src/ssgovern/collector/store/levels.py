"""The resolutions at which counts and samples are kept, and which of them answers a query. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from ssgovern.collector.ingest.batch import INTERVAL_S

HOUR_S, DAY_S = 3_600, 86_400


class Resolution(NamedTuple):
    """One level of detail at which counts are stored. Its tables' names end in `name`."""

    name: str
    step_s: int
    kept_s: int
    """How long it is kept at most."""
    range_s: int
    """The longest time range that a query normally reads at this resolution.

    A query over a longer range uses a coarser resolution. The exception is a query that asks for
    more closely spaced points than the coarser resolution has.
    """


RAW = Resolution("10s", INTERVAL_S, 2 * DAY_S, HOUR_S + 60)
ROLLED = (
    Resolution("5m", 300, 14 * DAY_S, 2 * DAY_S + 60),
    Resolution("1h", HOUR_S, 3_650 * DAY_S, 1 << 62),
)
RESOLUTIONS = (RAW, *ROLLED)
ATTEMPTS_KEPT_S = {"10s": 7 * HOUR_S, "5m": 3 * DAY_S, "1h": 14 * DAY_S}
"""How long each resolution keeps counts by instance, which may be far more than the other rows."""

_STEPS_S = (10, 30, 60, 300, 900, HOUR_S, 3 * HOUR_S, 6 * HOUR_S, DAY_S, 7 * DAY_S)
"""The possible steps of a series.

Each is a divisor of the next, so that series with different steps can be merged.
"""
_DETAILED_RANGE_S = 6 * HOUR_S + 60


class ReadPlan(NamedTuple):
    """How a query is answered: the resolution to read, the time range, and the step of the series.

    The range is widened so that it covers whole intervals of that resolution.
    """

    resolution: Resolution
    since_s: int
    until_s: int
    step_s: int


def plan_of(since_ms: int, until_ms: int, points: int, kept_from_s: Mapping[str, int]) -> ReadPlan:
    """Choose the resolution and the step for a query that wants a series of about `points` points.

    If `points` is 0, the query wants totals instead. `kept_from_s` gives, for each resolution, the
    time before which its data has been deleted.
    """
    since_s, until_s = since_ms // 1000, -(-until_ms // 1000)
    range_s = until_s - since_s
    step_s = next((s for s in _STEPS_S if s * points >= range_s - 2), _STEPS_S[-1]) if points else 0
    needs_raw = 0 < step_s < ROLLED[0].step_s and range_s <= _DETAILED_RANGE_S
    resolution = next(
        (
            level
            for level in RESOLUTIONS
            if since_s >= kept_from_s.get(level.name, 0) and (needs_raw or range_s <= level.range_s)
        ),
        RESOLUTIONS[-1],
    )
    unit_s = resolution.step_s
    step_s = max(step_s, unit_s)
    since_s = since_s // step_s * step_s
    return ReadPlan(resolution, since_s, -(-until_s // unit_s) * unit_s, step_s)
