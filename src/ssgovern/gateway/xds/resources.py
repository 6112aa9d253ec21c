"""The kinds of xDS resource, and the names that resources share with Envoy's bootstrap. Pure.

A resource is a dict in Envoy's JSON form, with snake_case fields, until `encoding` packs it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any, NamedTuple

ADS = {"ads": {}, "resource_api_version": "V3", "initial_fetch_timeout": "0s"}
"""The source of every resource. Without the timeout, Envoy never takes "unknown" for "empty"."""
AGENT_CLUSTER = "ssg-agent"
"""The cluster by which Envoy reaches the agent's gRPC services."""


class ResourceKind(StrEnum):
    """The kinds by their message names, in the order in which they are pushed."""

    CLUSTER = "envoy.config.cluster.v3.Cluster"
    ENDPOINTS = "envoy.config.endpoint.v3.ClusterLoadAssignment"
    SECRET = "envoy.extensions.transport_sockets.tls.v3.Secret"
    FILTER = "envoy.config.core.v3.TypedExtensionConfig"
    LISTENER = "envoy.config.listener.v3.Listener"
    ROUTES = "envoy.config.route.v3.RouteConfiguration"


class ResourceKey(NamedTuple):
    """The identity of a resource."""

    kind: ResourceKind
    name: str


type Json = Mapping[str, Any]
type Resources = Mapping[ResourceKey, Json]


def keyed(
    *,
    clusters: Iterable[Json] = (),
    endpoints: Iterable[Json] = (),
    secrets: Iterable[Json] = (),
    filters: Iterable[Json] = (),
    listeners: Iterable[Json] = (),
    routes: Iterable[Json] = (),
) -> dict[ResourceKey, Json]:
    """Return resources by their keys. `routes` are whole route configurations."""
    given = zip(
        ResourceKind, (clusters, endpoints, secrets, filters, listeners, routes), strict=True
    )
    return {
        ResourceKey(
            kind, resource["cluster_name" if kind is ResourceKind.ENDPOINTS else "name"]
        ): resource
        for kind, resources in given
        for resource in resources
    }
