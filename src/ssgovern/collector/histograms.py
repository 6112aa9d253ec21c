"""Adds latency histograms and reads their percentiles. Pure.

If several sources have counted the same calls, this module also chooses which source to use.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from functools import cache
from itertools import accumulate
from operator import mul
from typing import Any

from ssgovern.capabilities.telemetry.answers import CallView
from ssgovern.collector.ingest.batch import middle_s
from ssgovern.collector.store.count_reads import CallTally

CALLERS_FIRST = (CallView.CALLER, CallView.CALLEE, CallView.CALLER_SPANS, CallView.CALLEE_SPANS)
CALLEES_FIRST = (CallView.CALLEE, CallView.CALLER, CallView.CALLEE_SPANS, CallView.CALLER_SPANS)
NEARLY_ALL = 0.9
"""The fraction of the calls that a source of counts must have seen to be treated as complete.

The same calls can be counted by several sources (the values of `CallView`), and the fraction is
relative to the source with the highest count. It is below 1 because callers and callees report at
different times, so even complete sources differ a little.
"""
_FAILING_SHARE, _SLOW_CELL = 0.02, -32
"""The console's default bounds: 2 % of errors, and a p99 of 250 ms."""


def grouped[T, K: Hashable](items: Iterable[T], key: Callable[[T], K]) -> dict[K, list[T]]:
    """Group items by key."""
    groups: dict[K, list[T]] = defaultdict(list)
    for item in items:
        groups[key(item)].append(item)
    return dict(groups)


def calls_in(tallies: Iterable[CallTally]) -> int:
    """Return the number of calls."""
    return sum(sum(tally.counts) for tally in tallies)


def trouble_rank(tallies: Sequence[CallTally]) -> tuple[float, float]:
    """Return a key that sorts failing calls first and then slow ones. It is equal for the rest."""
    calls = calls_in(tallies) or 1
    failed = sum(tally.errors for tally in tallies) / calls
    slow = sum(
        count
        for tally in tallies
        if max(tally.cells, default=_SLOW_CELL) >= _SLOW_CELL
        for cell, count in zip(tally.cells, tally.counts, strict=True)
        if cell >= _SLOW_CELL
    )
    return -failed if failed >= _FAILING_SHARE else 0, -slow / calls if 100 * slow > calls else 0


def one_view(tallies: Sequence[CallTally], order: Sequence[CallView]) -> list[CallTally]:
    """Choose one source of the counts (a `CallView`), and return only its tallies.

    Several sources may count the same calls. The chosen source is the first in `order` that has
    counted nearly as many calls as the source with the most.
    """
    if len(tallies) == 1:
        return list(tallies)
    views = grouped(tallies, lambda tally: tally.view)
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
        if not merged:
            merged = dict(zip(tally.cells, tally.counts, strict=True))
            continue
        for cell, count in zip(tally.cells, tally.counts, strict=True):
            merged[cell] = merged.get(cell, 0) + count
    order = sorted(merged)
    counts = [merged[cell] for cell in order]
    running = list(accumulate(counts))
    calls = running[-1] if running else 0

    def percentile_ms(percent: int) -> float:
        rank = -(-calls * percent // 100)
        return _shown_ms(order[bisect_left(running, rank)]) if calls else 0.0

    return {
        "calls": calls,
        "errors": errors,
        "rate": _rounded(calls / seconds),
        "mean_ms": _rounded(
            sum(map(mul, map(_middle_ms, order), counts, strict=False)) / (calls or 1)
        ),
        **{f"p{percent}_ms": percentile_ms(percent) for percent in (50, 90, 95, 99)},
        "max_ms": percentile_ms(100),
        "from_spans": from_spans,
        "cells": {cell: merged[cell] for cell in order} if cells else None,
    }


@cache
def _middle_ms(cell: int) -> float:
    return 1000.0 * middle_s(cell)


@cache
def _shown_ms(cell: int) -> float:
    return _rounded(_middle_ms(cell))


def _rounded(value: float) -> float:
    return float(f"{value:.5g}")
