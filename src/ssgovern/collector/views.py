"""Chooses, for each step of a series, the view (`CallView`) whose counts are used. Pure.

A step's choice depends only on that step and its neighbours, so a later outage does not change the
past. Neighbours matter because two views may place one call in adjacent steps.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ssgovern.capabilities.telemetry.answers import CallView
from ssgovern.capabilities.telemetry.peers import is_database_address
from ssgovern.capabilities.telemetry.queries import CallsQuery, EdgeQuery, VersionsQuery
from ssgovern.collector.histograms import (
    CALLEES_FIRST,
    CALLERS_FIRST,
    NEARLY_ALL,
    calls_in,
    grouped,
    one_view,
)
from ssgovern.collector.store.count_reads import PROXIES, SUMMED, CallTally

_WINDOWS = ((0,), (-1, 0), (0, 1), (-1, 0, 1))
_SPANS = CallView.CALLEE_SPANS
_STEPWISE_CALLEES_MAX = 20
_Counts = Mapping[tuple[int, int], int]
"""Numbers of calls by view and step."""


def summed_views(tallies: Sequence[CallTally]) -> dict[str, tuple[int, int]]:
    """Choose views for a whole range, so that stores can add up many callees; see `QueryFocus`.

    The callees with the most failures are left out. Their views are chosen step by step, because
    a callee that is down reports nothing.
    """

    def view_of(some: Sequence[CallTally], *, failed: bool) -> int:
        if not failed and one_view(some, CALLEES_FIRST)[0].view == CallView.CALLEE:
            # Its callers may have counted its marked failures as good calls.
            return int(CallView.CALLEE)
        alike = [tally for tally in some if bool(tally.errors) is failed]
        return one_view(alike or some, CALLEES_FIRST)[0].view

    callees = grouped(tallies, lambda tally: tally.callee)
    ordered = sorted(
        callees, key=lambda name: (-sum(callee.errors for callee in callees[name]), name)
    )
    return {
        name: (view_of(callees[name], failed=False), view_of(callees[name], failed=True))
        for name in ordered[_STEPWISE_CALLEES_MAX:]
        if not _has_callers_of_both_kinds(name, callees[name])
    }


def counted_once(
    tallies: Sequence[CallTally], step_s: int, query: CallsQuery[Any]
) -> Iterator[CallTally]:
    """Yield the tallies that count each call once."""
    is_by_instance = isinstance(query, EdgeQuery) and query.is_by_instance
    is_by_caller = isinstance(query, EdgeQuery) and bool(query.caller)
    order = CALLERS_FIRST if is_by_instance or is_by_caller else CALLEES_FIRST
    is_by_version = is_by_instance or query.counts_retried
    summed = query.focus.views
    for callee, some in grouped(tallies, lambda tally: tally.callee).items():
        if callee in summed:
            # A collector of the previous release may not have added these up.
            yield from (tally for tally in some if tally.view == summed[callee][bool(tally.errors)])
        elif (
            callee == SUMMED
            or len({tally.view for tally in some}) == 1
            or _has_callers_of_both_kinds(callee, some)
        ):
            yield from some
        else:
            yield from _of_one_callee(some, step_s, query, order, is_by_version=is_by_version)


def _has_callers_of_both_kinds(callee: str, tallies: Sequence[CallTally]) -> bool:
    """Whether some of a database's callers count their calls, and others send spans.

    No process does both, so these views add up.
    """
    views = {tally.view for tally in tallies}
    return views == {CallView.CALLER, CallView.CALLER_SPANS} and is_database_address(callee)


def _of_one_callee(
    tallies: Sequence[CallTally],
    step_s: int,
    query: CallsQuery[Any],
    order: Sequence[CallView],
    *,
    is_by_version: bool,
) -> Iterator[CallTally]:
    views = [view for view in order if any(tally.view == view for tally in tallies)]
    calls, good, bad = (Counter[tuple[int, int]]() for _ in range(3))
    for tally in tallies:
        key, count = (tally.view, tally.time_s // step_s), sum(tally.counts)
        calls[key] += count
        good[key] += count - tally.errors
        bad[key] += tally.errors
    for step, some in grouped(tallies, lambda tally: tally.time_s // step_s).items():
        of_good = of_bad = _complete(calls, step, views)
        if not calls[of_bad, step]:
            # The callee may have been down, so that only another view has the failures.
            of_bad = one_view(some, order)[0].view
        # Rows of an early format mix failed and good calls in one tally, which cannot be split.
        is_split = all(tally.errors in (0, sum(tally.counts)) for tally in some)
        if is_split and order is CALLEES_FIRST and of_good != CallView.CALLEE:
            # Failures that only callers see must not replace the callee's own latencies.
            of_good = _complete(good, step, views)
        if is_split and is_by_version and CallView.CALLER in views:
            # A crashed canary reports nothing, and has too few calls to decide the view.
            of_bad = _complete(bad, step, (of_bad, CallView.CALLER))
        chosen = [tally for tally in some if tally.view == (of_bad if tally.errors else of_good)]
        if is_split and any(tally.caller == PROXIES for tally in chosen):
            chosen = list(_with_own_durations(chosen, some))
        # A proxy or an older caller counts a marked failure by its status.
        has_marks = (
            order is CALLERS_FIRST and is_by_version and not isinstance(query, VersionsQuery)
        )
        inner = CallView.CALLEE if has_marks and bad[CallView.CALLEE, step] else _SPANS
        if not is_split or _complete(bad, step, (of_bad, inner)) == of_bad:
            yield from chosen
        elif not is_by_version and _complete(calls, step, (_SPANS, of_good)) == _SPANS:
            yield from (tally for tally in some if tally.view == _SPANS)
        else:
            by_group = getattr(query, "by", "") == "version"
            yield from _with_hidden_failures(chosen, some, inner, by_group=by_group)


def _with_own_durations(
    chosen: Sequence[CallTally], every: Sequence[CallTally]
) -> Iterator[CallTally]:
    """Keep the callers' numbers of calls, but use the durations that each instance measured.

    Envoy has no durations by instance, so a proxy reports the same ones for all instances.
    """

    def kind_of(tally: CallTally) -> tuple[str, str, bool]:
        return tally.group, tally.version, bool(tally.errors)

    served = grouped((tally for tally in every if not CallView(tally.view).is_callers), kind_of)
    for kind, some in grouped(chosen, kind_of).items():
        own = one_view(served[kind], CALLEES_FIRST) if kind in served else []
        # An instance does not see refused connections, so its few failures cannot stand for them.
        if own and (not own[0].errors or 2 * calls_in(own) >= calls_in(some)):
            yield from (
                tally._replace(view=some[0].view) for tally in _thinned(own, calls_in(some))
            )
        else:
            yield from some


def _with_hidden_failures(
    chosen: Sequence[CallTally], every: Sequence[CallTally], view: CallView, *, by_group: bool
) -> Iterator[CallTally]:
    """Replace good calls by the failures that only a callee's view shows, as with status 200."""

    def version_of(tally: CallTally) -> str:
        return tally.group if by_group else tally.version

    own = grouped((tally for tally in every if tally.view == view and tally.errors), version_of)
    others = grouped(chosen, version_of)
    for version in others | own:
        some, failed = others.get(version, []), own.get(version, [])
        good, bad = (
            [tally for tally in some if bool(tally.errors) is kind] for kind in (False, True)
        )
        hidden = max(0, calls_in(failed) - calls_in(bad))
        # The good calls that this view has counted include no failed ones.
        doubled = hidden if any(tally.view != view for tally in good) else 0
        yield from (
            *bad,
            *_thinned(failed, hidden),
            *_thinned(good, calls_in(good) - doubled),
        )


def _thinned(tallies: Sequence[CallTally], calls: int) -> Iterator[CallTally]:
    """Scale tallies to a number of calls."""
    whole, reached = calls_in(tallies), 0
    for tally in tallies if calls > 0 else ():
        cells: dict[int, int] = {}
        for cell, count in zip(tally.cells, tally.counts, strict=True):
            if part := (reached + count) * calls // whole - reached * calls // whole:
                cells[cell] = part
            reached += count
        if cells:
            errors = sum(cells.values()) if tally.errors else 0
            yield tally._replace(errors=errors, cells=[*cells], counts=[*cells.values()])


def _complete(counts: _Counts, step: int, views: Sequence[int]) -> int:
    """Return the first view that has nearly all calls of a step, alone or with its neighbours."""
    best = len(views)
    for window in _WINDOWS:
        sums = [sum(counts[view, step + offset] for offset in window) for view in views]
        enough = NEARLY_ALL * max(sums)
        best = min(best, next(index for index, total in enumerate(sums) if total >= enough))
        if not best:
            break
    return views[best]
