"""Fetches a cluster's health for the commands that show it or depend on it."""

from __future__ import annotations

import asyncio
from functools import partial

from ssgovern.errors import (
    DeadlineExceededError,
    InvalidArgumentError,
    UnavailableError,
)
from ssgovern.sdk.client.admin.administration import status_from_wire
from ssgovern.sdk.client.admin.all_nodes import ask_node, known_live_nodes
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.health.findings import Health, found, from_wire, to_wire
from ssgovern.server.health.placement import health_of
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import health_pb2 as pb
from ssgovern.wire.pb import native_pb2

_TIMEOUT_S_MIN = 20.0
"""The asked node waits for the others, and its answer names those that were too slow."""


async def examine(registry: Registry) -> tuple[ClusterStatus, Health]:
    """Return the status of a cluster with the findings of its nodes."""
    answer = await ask_health(registry, pb.HEALTH_VERDICT)
    status = await registry.cluster_status(shards=True)
    return status, health_of(status, from_wire(answer.findings), dict(answer.versions))


async def status_of(registry: Registry) -> ClusterStatus:
    """Return the status with its shards; for a node without a cluster, that of a cluster of one."""
    try:
        return await registry.cluster_status(shards=True)
    except InvalidArgumentError:
        own = await registry.status()
    status = native_pb2.ClusterStatusResponse(
        cluster_id=own.cluster_id, node_id=own.node_id, copies=1, shards_total=own.shards
    )
    status.nodes.add(node_id=own.node_id, name=own.node_name, live=True)
    return status_from_wire(status)


async def ask_health(registry: Registry, depth: pb.HealthDepth) -> pb.HealthResponse:
    """Ask the connected node to check all nodes; if it fails, ask another one."""
    # The session is internal to the package and has no public accessor.
    session, request = registry._session, pb.HealthRequest(depth=depth)
    # Fail within the user's own timeout if no node can be reached.
    await registry.status()
    deadline = asyncio.get_running_loop().time() + max(registry._timeout_s, _TIMEOUT_S_MIN)
    asked = MessageType.HEALTH, request, pb.HealthResponse, deadline
    asks = [partial(session.call, *asked, repeatable=True)]
    asks += [partial(ask_node, session, node, *asked) for node in known_live_nodes(session)]
    failure = ""
    for ask in asks:
        try:
            return await ask()
        except (UnavailableError, DeadlineExceededError) as error:
            failure = error.message
    return pb.HealthResponse(findings=[to_wire(found("pending", "degraded", detail=failure))])
