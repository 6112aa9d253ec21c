"""Decides which changes are the likely causes of an alarm. Pure.

Invariant: another service's change is likely only with evidence that the bad calls reach it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import CallGraph, CallTree, NamedCalls
from ssgovern.capabilities.telemetry.changes.bodies import SystemChange
from ssgovern.capabilities.telemetry.queries import TopologyQuery

HOPS_MAX, _EDGES_MAX = 5, 2_000
_LIKELY_MAX = 2
_ROUTES_MAX = 3
_SHARE_MIN = 0.1
"""A callee or a route must account for this share of the failures, or of the time."""


def graph_query(scope: Mapping[str, Any], service: str) -> TopologyQuery:
    """Return the query for the calls along which failures can have reached a service."""
    return TopologyQuery(**scope, around=service, depth=HOPS_MAX, top=_EDGES_MAX)


def services_of(change: SystemChange) -> set[str]:
    """Return the services to which a change applies."""
    return {change.service, *change.readers} - {""}


def _failures_min(graph: CallGraph, service: str) -> float:
    return _SHARE_MIN * sum(calls.errors for calls in graph.services if calls.service == service)


def failing_callees(graph: CallGraph, service: str) -> set[str]:
    """Return the services that a chain of failing calls reaches."""
    least = _failures_min(graph, service)
    edges = [edge for edge in graph.edges if edge.errors > least]
    reached = {service}
    while more := {edge.callee for edge in edges if edge.caller in reached} - reached:
        reached |= more
    return reached - {service}


def failure_chain(graph: CallGraph, service: str) -> list[str]:
    """Follow the calls with the most failures; return the callees on the way, nearest first."""
    least, chain = _failures_min(graph, service), [service]
    edges = [edge for edge in graph.edges if edge.errors > least]
    while onward := [
        edge for edge in edges if edge.caller == chain[-1] and edge.callee not in chain
    ]:
        chain.append(max(onward, key=lambda edge: edge.errors).callee)
    return chain[1 : HOPS_MAX + 1]


def bystanders(graph: CallGraph, service: str) -> set[str]:
    """Return the callees that get too few calls to explain a service's failures."""
    least, callers = _failures_min(graph, service), {service, *failing_callees(graph, service)}
    edges = [edge for edge in graph.edges if edge.caller in callers]
    return (
        {edge.callee for edge in edges}
        - {edge.callee for edge in edges if edge.calls >= least}
        - callers
    )


def failing_routes(routes: Sequence[NamedCalls]) -> list[NamedCalls]:
    """Return the routes with the most failures."""
    least = _SHARE_MIN * sum(calls.errors for calls in routes)
    return sorted(
        (calls for calls in routes if calls.errors > least), key=lambda calls: -calls.errors
    )[:_ROUTES_MAX]


def callees_of(route: NamedCalls, tree: CallTree) -> set[str]:
    """Return a failing route's callees, since a good status may come with an unusable response."""
    least = _SHARE_MIN * route.errors / route.calls
    return {hop.service for hop in tree.hops if hop.per_request >= least and not hop.is_queued}


def slow_callees(tree: CallTree) -> set[str]:
    """Return the services in which requests spend much of their time."""
    return {hop.service for hop in tree.hops if hop.share >= _SHARE_MIN}


def likeliest(
    changes: Sequence[SystemChange], involved: Collection[str], fired_ms: int
) -> list[SystemChange]:
    """Return the likely causes among changes, which are the newest first."""
    latest: dict[tuple[str, ...], SystemChange] = {}
    for change in changes:
        # An alarm's time is that of its readings, which lag behind.
        is_before = -limits.ALARMS_LAG_MS <= fired_ms - change.time_ms <= limits.ALARMS_CHANGES_MS
        if is_before and not services_of(change).isdisjoint(("*", *involved)):
            # A rollout stands for its deployment, and a step for the earlier steps.
            kind = "deployment" if change.kind == "rollout" else change.kind
            key = change.group, change.service, kind, change.item
            if key not in latest or latest[key].verdict == change.kind == "rollout":
                latest[key] = change
    # A crash is often the effect of another change, and every deployment brings stops.
    ranks = {"worse": 0, "crash": 2, "no-worse": 3, "stop": 4, "return": 4}
    return sorted(
        latest.values(),
        key=lambda system_change: ranks.get(system_change.verdict or system_change.kind, 1),
    )[:_LIKELY_MAX]
