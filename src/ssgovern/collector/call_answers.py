"""Builds the answers about calls from the histograms of all collectors. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import Any, NamedTuple

from ssgovern.capabilities.telemetry import answers, queries
from ssgovern.capabilities.telemetry.answers import CallView
from ssgovern.capabilities.telemetry.peers import kind_of_peer
from ssgovern.collector.histograms import (
    CALLERS_FIRST,
    NEARLY_ALL,
    calls_in,
    figures_of,
    grouped,
    one_view,
    trouble_rank,
)
from ssgovern.collector.ingest.batch import CALLERS_VIEWS
from ssgovern.collector.store.count_reads import CallTally
from ssgovern.collector.views import counted_once

Pair = tuple[str, str]

_PARTLY_SHARE, _PARTLY_CALLS_MIN = 0.8, 20
"""The share is below `NEARLY_ALL`, so that a late report does not mark a service."""


class MergedCalls(NamedTuple):
    """The call histograms for a time range. The range ends no later than the current time."""

    tallies: Sequence[CallTally]
    since_s: float
    until_s: float
    step_s: int
    cells: bool

    def figures(self, tallies: Sequence[CallTally], seconds: float = 0.0) -> dict[str, Any]:
        """Return the statistics of some tallies.

        Rates are computed over `seconds`, which defaults to the length of the whole time range.
        """
        seconds = max(seconds or self.until_s - self.since_s, 1.0)
        return figures_of(tallies, seconds, cells=self.cells)


def cut[T](
    ordered: list[T], top: int, focus: queries.QueryFocus, rank: Callable[[T], Any]
) -> tuple[list[T], dict[str, Any]]:
    """Return the results to show, and the answer's fields about the others.

    If not all results fit, those with the lowest `rank` come first.
    """
    if focus.is_whole or len(ordered) <= top:
        return ordered, {"more": False}
    return sorted(ordered, key=rank)[:top], {"more": True, "left_out": len(ordered) - top}


def service_fields(calls: MergedCalls, query: queries.ServiceCallsQuery) -> dict[str, Any]:
    """Return the fields of a `ServiceCallsList`."""
    names = {name for tally in calls.tallies for name in (tally.caller, tally.callee)}
    received = grouped(calls.tallies, lambda tally: tally.callee)
    shown, rest = cut(
        _services(calls, names, query),
        query.top,
        query.focus,
        lambda service_calls: trouble_rank(received.get(service_calls.service, ())),
    )
    return {"services": shown, **rest}


def _services(
    calls: MergedCalls, names: Collection[str], query: queries.CallsQuery[Any]
) -> list[answers.ServiceCalls]:
    received = grouped(counted_once(calls.tallies, calls.step_s, query), lambda tally: tally.callee)
    reporting = {
        tally.caller if tally.view in CALLERS_VIEWS else tally.callee for tally in calls.tallies
    }
    by_callee = grouped(calls.tallies, lambda tally: tally.callee)
    found = [
        answers.ServiceCalls(
            service=name,
            reports=name in reporting,
            reports_partly=_reports_partly(by_callee.get(name, ())),
            kind="service" if name in reporting else kind_of_peer(name),
            **calls.figures(received.get(name, ())),
        )
        for name in names
        if name
    ]
    return sorted(found, key=lambda service_calls: (-service_calls.calls, service_calls.service))


def _reports_partly(tallies: Sequence[CallTally]) -> bool:
    """Whether a service reports only some of its calls, as with an agent on some instances.

    Its calls from unknown callers then cannot be told from those that named callers have counted.
    Failed calls are left out, because they may never have arrived.
    """
    good = Counter[int]()
    for tally in tallies:
        good[tally.view] += sum(tally.counts) - tally.errors
    own = max(good[CallView.CALLEE], good[CallView.CALLEE_SPANS])
    sent = max(good[CallView.CALLER], good[CallView.CALLER_SPANS])
    return sent >= _PARTLY_CALLS_MIN and 0 < own < _PARTLY_SHARE * sent


# --- topology ------------------------------------------------------------------------------


def graph_fields(calls: MergedCalls, query: queries.TopologyQuery) -> dict[str, Any]:
    """Return the fields of a `CallGraph`."""
    pairs = grouped(calls.tallies, lambda tally: (tally.caller, tally.callee))
    edges = {pair: one_view(some, CALLERS_FIRST) for pair, some in pairs.items()}
    named = _named_elsewhere(pairs, edges)
    for pair, tallies in named.items():
        if calls_in(tallies) >= NEARLY_ALL * calls_in(edges[pair]):
            del edges[pair]
    weights = {pair: calls_in(some) - calls_in(named.get(pair, ())) for pair, some in edges.items()}
    hops = _hops(edges, query.around, query.depth) if query.around else dict.fromkeys(edges, 0)
    order = sorted(hops, key=lambda pair: (hops[pair], -weights[pair], pair))
    shown, rest = cut(
        order, query.top, query.focus, lambda edge: (hops[edge], trouble_rank(edges[edge]))
    )
    ends = {name for pair in (pairs if query.focus.has_all_services else shown) for name in pair}
    return {
        "edges": [
            _less(_edge(calls, pair, edges[pair], layers=query.layers), named.get(pair, ()))
            for pair in shown
        ],
        # A counting query is about versions, which the edges have.
        "services": [] if query.focus.is_counting else _services(calls, ends, query),
        **rest,
    }


def _named_elsewhere(
    pairs: dict[Pair, list[CallTally]], edges: dict[Pair, list[CallTally]]
) -> dict[Pair, list[CallTally]]:
    """Find the calls that appear twice: once from an unknown caller, and once from a named one.

    Both sides may measure a call. The caller's data names both services, but the callee's data may
    lack the caller's name. Spans always lack it. Counts from the callee's SDK lack it if the caller
    uses only OpenTelemetry, and so does not send its name.

    The result maps an edge from an unknown caller to the tallies that count some of the same calls
    under a caller's name.
    """
    named: dict[Pair, list[CallTally]] = {}
    for pair, tallies in pairs.items():
        unknown = "", pair[1]
        if pair[0] and unknown in edges:
            view = edges[unknown][0].view
            if all(tally.view != view for tally in tallies):
                named.setdefault(unknown, []).extend(edges[pair])
    return named


def _less(edge: answers.CallEdge, named: Sequence[CallTally]) -> answers.CallEdge:
    """Return an edge without the calls in `named`, which another edge already shows.

    The counts and the rate are reduced, but the percentiles still include those calls.
    """
    if not named:
        return edge
    calls = edge.calls - calls_in(named)
    errors = min(max(edge.errors - sum(tally.errors for tally in named), 0), calls)
    less = {"calls": calls, "errors": errors, "rate": edge.rate * calls / edge.calls}
    return edge.model_copy(update={**less, "layers": [], "cells": None})


def _hops(pairs: Collection[Pair], start: str, depth: int) -> dict[Pair, int]:
    """Return the edges within `depth` hops of the service `start`, in either direction.

    Each edge is mapped to its distance, which is 0 for the edges that touch `start`.
    """
    reached, hops = {start}, dict[Pair, int]()
    for hop in range(depth):
        near = [pair for pair in pairs if pair not in hops and not reached.isdisjoint(pair)]
        hops |= dict.fromkeys(near, hop)
        # Do not follow further edges from a caller with an empty name. That name stands for all
        # unknown callers together, not for one service.
        reached.update(name for pair in near for name in pair if name)
    return hops


def _edge(
    calls: MergedCalls, pair: Pair, tallies: list[CallTally], *, layers: bool
) -> answers.CallEdge:
    view = CallView(tallies[0].view)
    split = grouped(tallies, lambda tally: (tally.group, tally.version)) if layers else {}
    figures = calls.figures(tallies)
    return answers.CallEdge(
        caller=pair[0],
        callee=pair[1],
        side="caller" if view.is_callers else "callee",
        layers=[
            answers.EdgeLayer(
                lane=lane,
                version=version,
                first_ms=1000 * min(tally.time_s for tally in some),
                **(calls.figures(some) if len(split) > 1 else figures),
            )
            for (lane, version), some in sorted(split.items())
        ],
        **figures,
    )


# --- series and breakdowns -----------------------------------------------------------------


def _groups(
    calls: MergedCalls, query: queries.CallSeriesQuery | queries.BreakdownQuery
) -> tuple[list[tuple[dict[str, Any], list[CallTally]]], dict[str, Any]]:
    """Like `cut`, for the groups of a query: the fields that name each, with its tallies."""
    is_instance = query.by == "instance"
    groups = grouped(
        counted_once(calls.tallies, calls.step_s, query),
        lambda tally: (tally.group, tally.callee if is_instance else "", tally.version),
    )
    ordered = [
        (dict(zip(("name", "service", "version"), key, strict=True)), groups[key])
        for key in sorted(groups, key=lambda key: (-calls_in(groups[key]), key))
    ]
    return cut(ordered, query.top, query.focus, lambda entry: trouble_rank(entry[1]))


def series_fields(calls: MergedCalls, query: queries.CallSeriesQuery) -> dict[str, Any]:
    """Return the fields of a `CallSeriesList`."""
    (groups, rest), step_s = _groups(calls, query), calls.step_s
    series = []
    for name, tallies in groups:
        steps = grouped(tallies, lambda tally: tally.time_s // step_s * step_s)
        points = [
            answers.CallPoint(
                time_ms=time_s * 1000,
                **calls.figures(steps[time_s], min(step_s, max(calls.until_s - time_s, 1.0))),
            )
            for time_s in sorted(steps)
        ]
        total = answers.CallFigures(**calls.figures(tallies))
        series.append(answers.CallsOverTime(**name, total=total, points=points))
    return {"step_ms": step_s * 1000, "series": series, **rest}


def breakdown_fields(calls: MergedCalls, query: queries.BreakdownQuery) -> dict[str, Any]:
    """Return the fields of a `CallBreakdown`."""
    groups, rest = _groups(calls, query)
    shown = [answers.NamedCalls(**n, **calls.figures(some)) for n, some in groups]
    return {"groups": shown, **rest}
