"""Builds the answers from which the judge of rollouts compares versions. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import CallView, RouteCount, route_key
from ssgovern.capabilities.telemetry.queries import OutcomesQuery, VersionsQuery
from ssgovern.collector.call_answers import MergedCalls, series_fields
from ssgovern.collector.histograms import CALLEES_FIRST, calls_in, grouped
from ssgovern.collector.ingest.batch import FAILED_CLASSES
from ssgovern.collector.store.count_reads import RouteTally
from ssgovern.collector.views import counted_once
from ssgovern.sdk.calls.records.counts import MARKED


def version_fields(
    calls: MergedCalls, routes: Sequence[RouteTally], query: VersionsQuery
) -> dict[str, Any]:
    """Return the fields of a `VersionCounts`, except for its signs."""
    series = [
        each
        for some in grouped(calls.tallies, lambda each: each.callee).values()
        for each in series_fields(calls._replace(tallies=some), query)["series"]
    ]
    counts: list[RouteCount] = []
    marked: list[RouteCount] = []
    for some in grouped(routes, lambda each: (each.callee, each.time_s)).values():
        counts += _of_interval([e._replace(status_class=e.status_class % MARKED) for e in some])
        if keys := {(e.version, route_key(e.name)) for e in some if e.status_class > MARKED}:
            marked += (e for e in _of_interval(some) if (e.version, route_key(e.route)) in keys)
    step_ms = calls.step_s * 1000
    return {"step_ms": step_ms, "series": series, "routes": counts, "marked_routes": marked}


def outcome_fields(calls: MergedCalls, query: OutcomesQuery) -> dict[str, Any]:
    """Return the fields of an `OutcomeList`."""
    tallies = counted_once(calls.tallies, calls.step_s, query)
    rows = grouped(tallies, lambda each: (1000 * each.time_s, each.callee, each.group)).items()
    outcomes = [(*key, calls_in(some), sum(e.errors for e in some)) for key, some in rows]
    return {"outcomes": outcomes, "step_ms": 1000 * calls.step_s}


def _of_interval(tallies: Sequence[RouteTally]) -> Iterator[RouteCount]:
    has_own = any(each.view == CallView.CALLEE for each in tallies)
    for of_version in grouped(tallies, lambda each: each.version).values():
        by_route = grouped(of_version, lambda each: route_key(each.name))
        counts = [_of_route(some, has_own=has_own) for some in by_route.values()]
        counts.sort(key=lambda each: (each.is_guessed, -each.failed, -each.calls, each.route))
        yield from counts[: limits.TELEMETRY_COMPARED_ROUTES_MAX]


def _of_route(tallies: Sequence[RouteTally], *, has_own: bool) -> RouteCount:
    """Merge the views of one route. Each sees failures that others miss, so the highest stands."""
    exact = [each for each in tallies if not each.is_proxied]
    views = grouped(exact or tallies, lambda each: each.view)
    nearest = next(views[view] for view in CALLEES_FIRST if view in views)

    def most(*classes: int) -> int:
        return max(
            sum(sum(each.counts) for each in some if each.status_class in classes)
            for some in views.values()
        )

    cells: Counter[int] = Counter()
    for each in nearest:
        if each.status_class in (1, 2, 3):
            cells.update(dict(zip(each.cells, each.counts, strict=True)))
    first = nearest[0]
    return RouteCount(
        time_ms=1000 * first.time_s,
        service=first.callee,
        version=first.version,
        route=first.name,
        calls=most(1, 2, 3, 4, *FAILED_CLASSES),
        failed=most(*FAILED_CLASSES),
        refused=most(4),
        redirected=most(3),
        cells=dict(cells),
        is_guessed=has_own and [*views] == [CallView.CALLER],
        is_proxied=not exact,
    )
