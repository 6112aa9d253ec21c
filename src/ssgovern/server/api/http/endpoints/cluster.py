"""Endpoints for cluster status, as this node sees it, and for cluster commands.

Each function handles one operation. Any node accepts a command and forwards it to the controller.
"""

from __future__ import annotations

from ssgovern.errors import InvalidArgumentError
from ssgovern.server.api.http import bodies, parameters
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.request import WANTED, WHO, ApiRequest, actor_of, note_changed
from ssgovern.server.service.guards import Actor
from ssgovern.server.service.node_guards import admit_to_cluster
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

_VERSIONS_S = 5.0
_COMMAND_MS = 15_000
"""The command timeout, long enough for a controller election and a metadata log commit."""


async def status(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a summary of the cluster's status, and its health."""
    is_admin = context.access is None or context.access.is_admin(request.scope.get(WHO))
    health = await context.backend.health(is_admin=is_admin)
    found = context.backend.cluster_status(shards=False)
    body = bodies.Cluster(
        cluster_id=found.cluster_id.hex(),
        node_id=found.node_id,
        controller_id=found.controller_id,
        controller_heard=found.controller_heard,
        term=found.term,
        map_version=found.map_version,
        metadata_index=found.index,
        candidates=list(found.candidates),
        copies=found.copies,
        min_in_sync=found.min_in_sync,
        moves_max=found.moves_max,
        fence_after_ms=found.fence_after_ms,
        lost_after_ms=found.lost_after_ms,
        nodes=len(found.nodes),
        nodes_live=sum(node.live for node in found.nodes),
        shards=found.shards_total,
        shards_unavailable=found.shards_unavailable,
        shards_below_copies=found.shards_below_copies,
        moves=found.moves,
        health=health.word,
        sentence=health.sentence,
        findings=[
            bodies.HealthFinding.model_validate(finding.document()) for finding in health.findings
        ],
    )
    return Answer(body)


async def nodes(context: ApiContext, _request: ApiRequest) -> Answer:
    """Return all nodes."""
    versions = (await context.backend.health(is_admin=False, wait_s=_VERSIONS_S)).versions
    found = context.backend.cluster_status(shards=False)
    body = bodies.ClusterNodes(
        map_version=found.map_version,
        nodes=[
            bodies.ClusterNode(
                id=node.node_id,
                name=node.name,
                address=node.address,
                zone=node.zone,
                live=node.live,
                leaving=node.leaving,
                lost=node.lost,
                candidate=node.candidate,
                primaries=node.primaries,
                holds=node.holds,
                in_sync=node.in_sync,
                version=versions.get(node.node_id, ""),
            )
            for node in found.nodes
        ],
    )
    return Answer(body)


async def shards(context: ApiContext, _request: ApiRequest) -> Answer:
    """Return the shard map."""
    found = context.backend.cluster_status(shards=True)
    body = bodies.Shards(
        map_version=found.map_version,
        shards=[
            bodies.Shard(
                shard=row.shard,
                epoch=row.epoch,
                primary=row.primary,
                holders=list(row.holders),
                in_sync=list(row.in_sync),
                incoming=row.incoming,
                outgoing=row.outgoing,
                successor=row.successor,
            )
            for row in found.shards
        ],
    )
    return Answer(body)


async def node_status(context: ApiContext, _request: ApiRequest) -> Answer:
    """Return the status of this node."""
    found = context.backend.status()
    not_ready = context.backend.not_ready()
    body = bodies.NodeStatus(
        node_id=found.node_id,
        node_name=found.node_name,
        cluster_id=found.cluster_id.hex(),
        version=found.version,
        uptime_ms=found.uptime_ms,
        services=found.services,
        instances=found.instances,
        sessions=found.sessions,
        sessions_protected=found.sessions_protected,
        connections=found.connections,
        subscriptions=found.subscriptions,
        entries_committed=found.entries_committed,
        wal_bytes=found.wal_bytes,
        wal_segments=found.wal_segments,
        wal_batches=found.wal_batches,
        wal_sync_us=found.wal_sync_us,
        writes_refused=found.writes_refused,
        map_version=found.map_version,
        loop_stall_ms_max=found.loop_stall_ms_max,
        pushes=found.pushes,
        expirations=found.expirations,
        resident_bytes=found.resident_bytes,
        durability=found.durability,
        hot_path=found.hot_path,
        ready=not not_ready,
        not_ready=not_ready,
    )
    return Answer(body)


# --- commands -----------------------------------------------------------------------------


async def leave(context: ApiContext, request: ApiRequest) -> Answer:
    """Move all shards off a node, then remove it permanently."""
    return await _command(context, request, native_pb2.ClusterCommandRequest(leave=_node(request)))


async def stay(context: ApiContext, request: ApiRequest) -> Answer:
    """Cancel a node's pending leave."""
    return await _command(context, request, native_pb2.ClusterCommandRequest(stay=_node(request)))


async def transfer_controller(context: ApiContext, request: ApiRequest) -> Answer:
    """Transfer the controller role to another candidate."""
    command = native_pb2.ClusterCommandRequest(transfer_controller=_node(request))
    return await _command(context, request, command)


def _node(request: ApiRequest) -> int:
    assert isinstance(request.body, parameters.NodeRequest), "the operation declares this type"
    return request.body.node


async def transfer(context: ApiContext, request: ApiRequest) -> Answer:
    """Make a node the primary of a shard."""
    body = request.body
    assert isinstance(body, parameters.TransferRequest), "the operation declares this type"
    wanted = native_pb2.TransferShard(shard=body.shard, to=body.to)
    return await _command(context, request, native_pb2.ClusterCommandRequest(transfer=wanted))


async def settings(context: ApiContext, request: ApiRequest) -> Answer:
    """Change settings of the cluster."""
    body = request.body
    assert isinstance(body, parameters.ClusterSettingsRequest), "the operation declares this type"
    changes = body.model_dump(exclude_none=True)
    if not changes:
        raise InvalidArgumentError("no setting was given", field="body")
    wanted = native_pb2.ChangeSettings(**changes)
    return await _command(context, request, native_pb2.ClusterCommandRequest(settings=wanted))


async def _command(
    context: ApiContext, request: ApiRequest, command: native_pb2.ClusterCommandRequest
) -> Answer:
    note_changed(request.scope, request.scope[WANTED])
    actor = actor_of(context.access, request.scope)
    return Answer(bodies.Decided(sentence=await decide(context.backend, actor, command)))


async def decide(backend: Backend, actor: Actor, command: native_pb2.ClusterCommandRequest) -> str:
    """Send a caller's command to the controller; return its decision."""
    with admit_to_cluster(actor, command) as permit:
        decided = await backend.cluster_client.call(
            MessageType.CLUSTER_COMMAND,
            command,
            native_pb2.ClusterCommandResponse,
            repeatable=True,
            timeout_ms=_COMMAND_MS,
        )
        permit.changes = [("decided", "", decided.sentence)]
    return decided.sentence
