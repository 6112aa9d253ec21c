"""Tells instances that are warming up from slow ones, by the trend of their slow calls. No I/O.

A cache fills with calls and not with time, so the trend is measured in calls.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from ssgovern.capabilities.rollouts.judging.intervals import IntervalContext
from ssgovern.capabilities.rollouts.judging.tally import Tally

TOTALS = ""
"""The key of all calls in `Tally.trends`. The other keys are those of routes."""
_PARTS_MAX = 12
_UNCLEAR_MS, _FALLING_MS = 600_000, 1_800_000
"""How long a step excuses slow calls that show no trend yet, and those that get fewer."""
_DEVIATIONS = 1.5
_EARLY_CALLS = 80
"""The calls of an instance that must show a trend in the very first try."""
_COLD_CALLS_MIN = 10


def note_instances(tally: Tally, instances: int) -> None:
    """Begin the trends anew when further instances start, because those are cold."""
    if instances > tally.trend_instances:
        tally.trends, tally.trend_instances = {}, instances


def add(tally: Tally, key: str, calls: int, slow: int) -> None:
    """Add the new version's calls of an interval."""
    if not calls:
        return
    parts = [*tally.trends.get(key, ()), (max(calls, slow), slow)]
    if len(parts) > _PARTS_MAX:
        at = min(range(_PARTS_MAX), key=lambda n: parts[n][0] + parts[n + 1][0])
        parts[at : at + 2] = [_sum(parts[at : at + 2])]
    tally.trends[key] = parts


def is_excused(tally: Tally, key: str, given: IntervalContext) -> bool:
    """Whether slow calls are no strike for now."""
    if given.step_ms is None or given.step_ms >= _FALLING_MS:
        return False
    parts = tally.trends.get(key, [])
    needed, patience_ms = given.trend_calls, _UNCLEAR_MS
    if given.is_first_share and given.was_withdrawn:
        patience_ms = _FALLING_MS
    elif given.is_first_share and not any(map(_is_mostly_slow, tally.trends.values())):
        # An empty cache would miss on most calls. In later steps, warm instances hide that.
        needed = min(needed, _EARLY_CALLS)
    is_unclear = _sum(parts)[0] < needed * given.new_instances and given.step_ms < patience_ms
    return _is_falling(parts) or (is_unclear and not given.was_slow)


def may_widen(tally: Tally, given: IntervalContext) -> bool:
    """Whether a slow version gets one wider step, because a small share keeps a cache cold."""
    if tally.warming_share != given.share or given.was_slow:
        return False
    return not given.was_withdrawn or any(map(_is_falling, tally.trends.values()))


def note_excuse(tally: Tally, given: IntervalContext) -> None:
    """Record the first share at which slow calls were excused."""
    tally.warming_share = tally.warming_share or given.share


def _is_mostly_slow(parts: Sequence[tuple[int, int]]) -> bool:
    calls, slow = _sum(parts)
    return calls >= _COLD_CALLS_MIN and 2 * slow >= calls


def _is_falling(parts: Sequence[tuple[int, int]]) -> bool:
    """Whether the share of slow calls still falls. One that has levelled off soon does not."""
    half, third = len(parts) // 2, len(parts) // 3
    by_halves = _is_lower(_sum(parts[:half]), _sum(parts[half:]), 0.8)
    return by_halves or _is_lower(_sum(parts[third:-third]), _sum(parts[-third:]), 1.0)


def _is_lower(earlier: tuple[int, int], later: tuple[int, int], ratio_max: float) -> bool:
    if not (earlier[0] and later[0]):
        return False
    before, now, both = (slow / calls for calls, slow in (earlier, later, _sum([earlier, later])))
    deviation = math.sqrt(both * (1 - both) * (1 / earlier[0] + 1 / later[0]))
    return now <= ratio_max * before and before - now > _DEVIATIONS * deviation


def _sum(parts: Sequence[tuple[int, int]]) -> tuple[int, int]:
    return sum(calls for calls, _ in parts), sum(slow for _, slow in parts)
