"""Analyses a call graph: which services are in trouble, and which edges to show. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from itertools import accumulate
from typing import Literal, NamedTuple

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import CallEdge, CallFigures, CallGraph, ServiceCalls
from ssgovern.capabilities.telemetry.console.bounds import CallBounds, NamespaceBounds
from ssgovern.capabilities.telemetry.console.topology_page.layout import Pair

Condition = Literal["failing", "slow", "waiting", "ok", "idle"]

_USUAL = NamespaceBounds()
_EXPLAINING_SHARE = 0.5
"""A service counts as waiting for a callee if the callee's p99 is at least this fraction of the
service's own p99.
"""
_KEPT_RANK = 1.3
"""Keeps edges from constantly appearing and disappearing. If the picture shows the top N edges, an
edge that is already shown stays until it drops out of the top N * `_KEPT_RANK`.
"""


class JudgedService(NamedTuple):
    """A service with the calls that it received."""

    calls: ServiceCalls
    condition: Condition
    waits_for: str
    """The callee that explains most of this service's p99; empty if no callee does."""


def condition_of(figures: CallFigures, bounds: CallBounds) -> Condition:
    """Return the condition of a service or an edge, such as idle or failing. Only its own figures
    count, not those of the services further down the call chain.
    """
    if not figures.calls:
        return "idle"
    if bounds.is_failing(figures):
        return "failing"
    return "slow" if bounds.is_slow(figures) else "ok"


def judged(graph: CallGraph, bounds: NamespaceBounds = _USUAL) -> dict[str, JudgedService]:
    """Determine the condition of each service.

    A service that is slow only because a service that it calls is slow gets the condition
    `waiting`.
    """
    received = {service_calls.service: service_calls for service_calls in graph.services}
    waits: dict[str, str] = {}
    for edge in sorted(graph.edges, key=lambda call_edge: call_edge.p99_ms):
        own = received.get(edge.caller)
        # Ignore a callee that gets fewer than one call per hundred requests of the caller. It
        # cannot affect the caller's p99.
        if own is None or edge.callee == edge.caller or not 0 < own.calls <= 100 * edge.calls:
            continue
        # A queue does not wait for its consumers.
        if own.kind != "queue" and edge.p99_ms >= _EXPLAINING_SHARE * own.p99_ms:
            waits[edge.caller] = edge.callee
    found = {}
    for name, calls in received.items():
        condition = condition_of(calls, bounds.of(name))
        is_waiting = condition == "slow" and name in waits
        found[name] = JudgedService(
            calls, "waiting" if is_waiting else condition, waits.get(name, "")
        )
    return found


def slowest(services: Iterable[JudgedService]) -> list[JudgedService]:
    """Sort the called services by p99. Services that only wait for a slow callee come last."""
    called = (service for service in services if service.calls.calls)
    return sorted(called, key=lambda service: (bool(service.waits_for), -service.calls.p99_ms))


def failing(services: Iterable[JudgedService]) -> list[JudgedService]:
    """Return the services that have errors, the one with the highest error ratio first."""
    found = (service for service in services if service.calls.errors)
    return sorted(found, key=lambda service: -service.calls.errors / service.calls.calls)


def near(pairs: Collection[Pair], start: str, depth: int) -> dict[Pair, int]:
    """Return the edges that lead to or from the service `start` within `depth` hops.

    Each edge maps to its distance from that service.
    """
    hops: dict[Pair, int] = {}
    for side in (0, 1):
        reached = {start}
        for hop in range(depth):
            found = [pair for pair in pairs if pair[side] in reached]
            for pair in found:
                hops[pair] = min(hop, hops.get(pair, hop))
            reached = {pair[1 - side] for pair in found} - {""}
    return hops


def chosen(
    hops: Mapping[Pair, int],
    edges: Mapping[Pair, CallEdge],
    top: int,
    shown: Collection[Pair],
    bounds: NamespaceBounds = _USUAL,
) -> list[Pair]:
    """Choose the `top` (caller, callee) pairs to show, preferring the nearest and busiest.

    Up to a third of the pairs are chosen for their errors or slowness instead.

    `shown` are the pairs of the previous picture.
    """
    busiest = sorted(hops, key=lambda p: (hops[p], -edges[p].calls if p in edges else 0, p))
    # A pair with an empty caller stands for calls from unknown callers. Do not rank such a pair if
    # its callee also calls other services. The pair is not lost: the end of this function adds it
    # whenever its callee is shown.
    callers = {caller for caller, _ in hops}
    busiest = [pair for pair in busiest if pair[0] or pair[1] not in callers]
    troubled = [
        p for p in busiest if p in edges and condition_of(edges[p], bounds.of(p[1])) != "ok"
    ]
    troubled.sort(key=lambda p: (hops[p], not bounds.of(p[1]).is_failing(edges[p])))
    del troubled[top // 3 :]
    ranked = list(dict.fromkeys([*troubled, *busiest]))
    kept = [pair for pair in ranked[: int(top * _KEPT_RANK)] if pair in shown]
    pairs = list(dict.fromkeys([*troubled, *kept, *ranked]))[:top]
    # Keep only as many pairs as fit the size limit, so that very long service names cannot make the
    # page too large.
    sizes = accumulate(len("".join(pair).encode()) for pair in pairs)
    pairs = pairs[: sum(size <= limits.TELEMETRY_PAGE_TEXT_BYTES_MAX // 2 for size in sizes)]
    entries = [("", name) for pair in pairs for name in pair if ("", name) in hops]
    return list(dict.fromkeys([*pairs, *entries]))


def version_shares(edges: Iterable[CallEdge]) -> dict[str, list[tuple[str, float]]]:
    """Return, for each callee, its versions with their shares of the calls, the largest first."""
    calls: dict[str, dict[str, int]] = {}
    for edge in edges:
        for layer in edge.layers:
            if layer.version:
                of_callee = calls.setdefault(edge.callee, {})
                of_callee[layer.version] = of_callee.get(layer.version, 0) + layer.calls
    return {
        name: sorted(
            ((v, n / sum(some.values())) for v, n in some.items()), key=lambda pair: -pair[1]
        )
        for name, some in calls.items()
    }
