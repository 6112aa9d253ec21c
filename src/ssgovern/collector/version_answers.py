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
        line
        for some in grouped(calls.tallies, lambda tally: tally.callee).values()
        for line in series_fields(calls._replace(tallies=some), query)["series"]
    ]
    counts: list[RouteCount] = []
    marked: list[RouteCount] = []
    for some in grouped(routes, lambda tally: (tally.callee, tally.time_s)).values():
        counts += _of_interval(
            [tally._replace(status_class=tally.status_class % MARKED) for tally in some]
        )
        if keys := {
            (tally.version, route_key(tally.name)) for tally in some if tally.status_class > MARKED
        }:
            marked += (
                count
                for count in _of_interval(some)
                if (count.version, route_key(count.route)) in keys
            )
    step_ms = calls.step_s * 1000
    return {"step_ms": step_ms, "series": series, "routes": counts, "marked_routes": marked}


def outcome_fields(calls: MergedCalls, query: OutcomesQuery) -> dict[str, Any]:
    """Return the fields of an `OutcomeList`."""
    tallies = counted_once(calls.tallies, calls.step_s, query)
    rows = grouped(tallies, lambda tally: (1000 * tally.time_s, tally.callee, tally.group)).items()
    outcomes = [(*key, calls_in(some), sum(tally.errors for tally in some)) for key, some in rows]
    return {"outcomes": outcomes, "step_ms": 1000 * calls.step_s}


def _of_interval(tallies: Sequence[RouteTally]) -> Iterator[RouteCount]:
    has_own = any(tally.view == CallView.CALLEE for tally in tallies)
    for of_version in grouped(tallies, lambda tally: tally.version).values():
        by_route = grouped(of_version, lambda tally: route_key(tally.name))
        counts = [_of_route(some, has_own=has_own) for some in by_route.values()]
        counts.sort(key=lambda count: (count.is_guessed, -count.failed, -count.calls, count.route))
        yield from counts[: limits.TELEMETRY_COMPARED_ROUTES_MAX]


def _of_route(tallies: Sequence[RouteTally], *, has_own: bool) -> RouteCount:
    """Merge the views of one route. Each sees failures that others miss, so the highest stands."""
    exact = [tally for tally in tallies if not tally.is_proxied]
    views = grouped(exact or tallies, lambda tally: tally.view)
    nearest = next(views[view] for view in CALLEES_FIRST if view in views)

    def most(*classes: int) -> int:
        return max(
            sum(sum(tally.counts) for tally in some if tally.status_class in classes)
            for some in views.values()
        )

    cells: Counter[int] = Counter()
    for tally in nearest:
        if tally.status_class in (1, 2, 3):
            cells.update(dict(zip(tally.cells, tally.counts, strict=True)))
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
