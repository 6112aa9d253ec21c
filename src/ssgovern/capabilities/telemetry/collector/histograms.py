"""Adds latency histograms and reads their percentiles. Pure.

If several sources have counted the same calls, this module also chooses which source to use.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from itertools import accumulate
from typing import Any, TypeVar

from ssgovern.capabilities.telemetry.ingest.batch import CallView, middle_s
from ssgovern.capabilities.telemetry.store.count_reads import CallTally

T = TypeVar("T")
K = TypeVar("K", bound=Hashable)

CALLERS_FIRST = (CallView.CALLER, CallView.CALLEE, CallView.CALLER_SPANS, CallView.CALLEE_SPANS)
CALLEES_FIRST = (CallView.CALLEE, CallView.CALLER, CallView.CALLEE_SPANS, CallView.CALLER_SPANS)
NEARLY_ALL = 0.9
"""The fraction of the calls that a source of counts must have seen to be treated as complete.

The same calls can be counted by several sources (the values of `CallView`), and the fraction is
relative to the source with the highest count. It is below 1 because callers and callees report at
different times, so even complete sources differ a little.
"""


def grouped(items: Iterable[T], key: Callable[[T], K]) -> dict[K, list[T]]:
    """Group items by key."""
    groups: dict[K, list[T]] = defaultdict(list)
    for each in items:
        groups[key(each)].append(each)
    return dict(groups)


def calls_in(tallies: Iterable[CallTally]) -> int:
    """Return the number of calls."""
    return sum(sum(each.counts) for each in tallies)


def one_view(tallies: Sequence[CallTally], order: Sequence[CallView]) -> list[CallTally]:
    """Choose one source of the counts (a `CallView`), and return only its tallies.

    Several sources may count the same calls. The chosen source is the first in `order` that has
    counted nearly as many calls as the source with the most.
    """
    views = grouped(tallies, lambda each: each.view)
    calls = {view: calls_in(some) for view, some in views.items()}
    enough = NEARLY_ALL * max(calls.values(), default=0)
    return next((views[view] for view in order if calls.get(view, -1) >= enough), [])


def figures_of(tallies: Iterable[CallTally], seconds: float, *, cells: bool) -> dict[str, Any]:
    """Add up some latency histograms, and return the result as the fields of `CallFigures`."""
    merged: dict[int, int] = {}
    errors, from_spans = 0, False
    for tally in tallies:
        from_spans = from_spans or tally.view >= CallView.CALLER_SPANS
        errors += tally.errors
        for cell, count in zip(tally.cells, tally.counts, strict=True):
            merged[cell] = merged.get(cell, 0) + count
    order = sorted(merged)
    running = list(accumulate(merged[cell] for cell in order))
    calls = running[-1] if running else 0

    def percentile_ms(percent: int) -> float:
        rank = -(-calls * percent // 100)
        return _rounded(_middle_ms(order[bisect_left(running, rank)])) if calls else 0.0

    return {
        "calls": calls,
        "errors": errors,
        "rate": _rounded(calls / seconds),
        "mean_ms": _rounded(sum(_middle_ms(cell) * merged[cell] for cell in order) / (calls or 1)),
        **{f"p{percent}_ms": percentile_ms(percent) for percent in (50, 90, 95, 99)},
        "max_ms": percentile_ms(100),
        "from_spans": from_spans,
        "cells": {cell: merged[cell] for cell in order} if cells else None,
    }


def _middle_ms(cell: int) -> float:
    return 1000.0 * middle_s(cell)


def _rounded(value: float) -> float:
    return float(f"{value:.5g}")
