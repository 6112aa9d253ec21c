"""Chooses, for each step of a series, the view (`CallView`) whose counts are used. Pure.

A step's choice depends only on that step and its neighbours, so a later outage does not change the
past. Neighbours matter because two views may place one call in adjacent steps.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ssgovern.capabilities.telemetry.collector.histograms import (
    CALLEES_FIRST,
    CALLERS_FIRST,
    NEARLY_ALL,
    grouped,
    one_view,
)
from ssgovern.capabilities.telemetry.ingest.batch import CallView
from ssgovern.capabilities.telemetry.queries import CallsQuery, EdgeQuery
from ssgovern.capabilities.telemetry.store.count_reads import CallTally

_WINDOWS = ((0,), (-1, 0), (0, 1), (-1, 0, 1))
_Counts = Mapping[tuple[int, int], int]
"""Numbers of calls by view and step."""


def counted_once(
    tallies: Sequence[CallTally], step_s: int, query: CallsQuery[Any]
) -> Iterator[CallTally]:
    """Yield the tallies that count each call once."""
    for some in grouped(tallies, lambda each: each.callee).values():
        if len({each.view for each in some}) == 1:
            yield from some
        else:
            yield from _of_one_callee(some, step_s, query)


def _of_one_callee(
    tallies: Sequence[CallTally], step_s: int, query: CallsQuery[Any]
) -> Iterator[CallTally]:
    is_by_instance = isinstance(query, EdgeQuery) and query.is_by_instance
    is_by_caller = isinstance(query, EdgeQuery) and bool(query.caller)
    order = CALLERS_FIRST if is_by_instance or is_by_caller else CALLEES_FIRST
    views = [view for view in order if any(each.view == view for each in tallies)]
    calls, good, bad = (Counter[tuple[int, int]]() for _ in range(3))
    for each in tallies:
        key, count = (each.view, each.time_s // step_s), sum(each.counts)
        calls[key] += count
        good[key] += count - each.errors
        bad[key] += each.errors
    for step, some in grouped(tallies, lambda each: each.time_s // step_s).items():
        of_good = of_bad = _complete(calls, step, views)
        if not calls[of_bad, step]:
            # The callee may have been down, so that only another view has the failures.
            of_bad = one_view(some, order)[0].view
        # An older collector mixes failed and good calls in one tally, which cannot be split.
        is_split = all(each.errors in (0, sum(each.counts)) for each in some)
        if is_split and order is CALLEES_FIRST:
            # Failures that only callers see must not replace the callee's own latencies.
            of_good = _complete(good, step, views)
        if is_split and (is_by_instance or query.counts_retried) and CallView.CALLER in views:
            # A crashed canary reports nothing, and has too few calls to decide the view.
            of_bad = _complete(bad, step, (of_bad, CallView.CALLER))
        yield from (each for each in some if each.view == (of_bad if each.errors else of_good))


def _complete(counts: _Counts, step: int, views: Sequence[int]) -> int:
    """Return the first view that has nearly all calls of a step, alone or with its neighbours."""
    best = len(views)
    for window in _WINDOWS:
        sums = [sum(counts[view, step + offset] for offset in window) for view in views]
        enough = NEARLY_ALL * max(sums)
        best = min(best, next(index for index, each in enumerate(sums) if each >= enough))
        if not best:
            break
    return views[best]
