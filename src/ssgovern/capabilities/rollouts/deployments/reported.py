"""Finds the versions that only telemetry knows: those of workers, and OpenTelemetry's.

They count for verdicts only. Nothing here reaches the registry, so no rule can select them.
"""

from __future__ import annotations

from collections.abc import Iterator

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.deployments.model import Deployment
from ssgovern.capabilities.telemetry.answers import CallGraph
from ssgovern.capabilities.telemetry.queries import TopologyQuery
from ssgovern.model import DEFAULT_GROUP, ServiceKey


def versions_query(namespace: str) -> TopologyQuery:
    """Return a cheap query for the versions that services report of themselves."""
    query = TopologyQuery(namespace=namespace, since="1h", layers=True, side="callee")
    return query.focused(is_counting=True, is_whole=True)


def started(namespace: str, graph: CallGraph) -> Iterator[tuple[ServiceKey, Deployment]]:
    """Yield the versions whose first call is recent, and follows the calls of another version."""
    for edge in graph.edges:
        versions = {layer.version: layer.first_ms for layer in edge.layers if layer.version}
        for version, first_ms in versions.items():
            old = sorted(name for name, its_ms in versions.items() if its_ms < first_ms)
            if old and first_ms >= graph.until_ms - limits.ROLLOUT_BASELINE_MS:
                deployment = Deployment(
                    version=version,
                    started_ms=first_ms,
                    old_versions=old[: limits.DEPLOYMENTS_KEPT_MAX],
                    is_reported=True,
                )
                yield ServiceKey(namespace, DEFAULT_GROUP, edge.callee), deployment
