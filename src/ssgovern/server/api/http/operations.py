"""The table of all operations of the open API.

Both the routes and the OpenAPI document are generated from this table, so they cannot diverge.
Capabilities contribute their own operations.
"""

from __future__ import annotations

from dataclasses import replace

from ssgovern.components import with_component
from ssgovern.errors import ConfigError
from ssgovern.server.api.http import bodies, parameters
from ssgovern.server.api.http.endpoints import activity, cluster
from ssgovern.server.api.http.operation import COMMANDING, FORWARDED, PREFIX, UNSTATED, Operation
from ssgovern.server.components import NodeComponents
from ssgovern.server.service.node_guards import OF_CLUSTER

DOCUMENT_PATH = f"{PREFIX}/openapi.json"

_OF_NODES = (
    Operation(
        "listSessions",
        f"{PREFIX}/sessions",
        "The sessions and leases of all nodes, in pages",
        bodies.SessionPage,
        activity.sessions,
        parameters.SessionsQuery,
        FORWARDED,
        action="read",
    ),
    Operation(
        "listEvents",
        f"{PREFIX}/events",
        "Recent events of instances and the cluster; live events as text/event-stream",
        bodies.EventPage,
        activity.events,
        parameters.EventsQuery,
        FORWARDED,
        anywhere=True,
        streams=True,
        action="read",
    ),
    Operation(
        "listAudit",
        f"{PREFIX}/audit",
        "The audit log of all nodes: changes and rejected requests, in pages",
        bodies.AuditPage,
        activity.audit,
        parameters.AuditQuery,
        FORWARDED,
        action="admin",
    ),
    Operation(
        "getCluster",
        f"{PREFIX}/cluster",
        "The cluster at a glance, as the node that answers knows it",
        bodies.Cluster,
        cluster.status,
        anywhere=True,
        action="read",
    ),
    Operation(
        "listNodes",
        f"{PREFIX}/cluster/nodes",
        "The nodes of the cluster",
        bodies.ClusterNodes,
        cluster.nodes,
        anywhere=True,
        action="read",
    ),
    Operation(
        "listShards",
        f"{PREFIX}/cluster/shards",
        "The primary, copies and in-sync set of each shard",
        bodies.Shards,
        cluster.shards,
        anywhere=True,
        action="read",
    ),
    Operation(
        "getStatus",
        f"{PREFIX}/status",
        "The status of the responding node",
        bodies.NodeStatus,
        cluster.node_status,
        anywhere=True,
        action="read",
    ),
    Operation(
        "leaveCluster",
        f"{PREFIX}/cluster/leave",
        "Move all shards off a node, then remove it permanently",
        bodies.Decided,
        cluster.leave,
        errors=COMMANDING,
        method="POST",
        guards=(OF_CLUSTER["leave"],),
        body=parameters.NodeRequest,
    ),
    Operation(
        "stayInCluster",
        f"{PREFIX}/cluster/stay",
        "Cancel a node's pending leave",
        bodies.Decided,
        cluster.stay,
        errors=COMMANDING,
        method="POST",
        guards=(OF_CLUSTER["stay"],),
        body=parameters.NodeRequest,
    ),
    Operation(
        "transferShard",
        f"{PREFIX}/cluster/transfer",
        "Make a node the primary of a shard",
        bodies.Decided,
        cluster.transfer,
        errors=COMMANDING,
        method="POST",
        guards=(OF_CLUSTER["transfer"],),
        body=parameters.TransferRequest,
    ),
    Operation(
        "transferController",
        f"{PREFIX}/cluster/transfer-controller",
        "Transfer the controller role to another candidate",
        bodies.Decided,
        cluster.transfer_controller,
        errors=COMMANDING,
        method="POST",
        guards=(OF_CLUSTER["transfer_controller"],),
        body=parameters.NodeRequest,
    ),
    Operation(
        "changeSettings",
        f"{PREFIX}/cluster/settings",
        "Change settings of the cluster",
        bodies.Decided,
        cluster.settings,
        errors=COMMANDING,
        method="POST",
        guards=(OF_CLUSTER["settings"],),
        body=parameters.ClusterSettingsRequest,
    ),
)


def _with_right(operation: Operation) -> Operation:
    if operation.guards:
        rights = (right for guard in operation.guards for right in (guard.right, guard.other_right))
        action, *others = dict.fromkeys(filter(None, rights))
        if "Lease" in operation.headers:
            return replace(operation, action=action, action_as_owner=next(iter(others), None))
        return replace(operation, action=action, other_action=next(iter(others), None))
    if operation.action == UNSTATED:
        raise ConfigError(f"the HTTP operation {operation.id} must state its right with `action`")
    return operation


_OF_CAPABILITIES = (
    operation
    for _, table in with_component(NodeComponents, lambda components: components.http)
    for operation in table
)
OPERATIONS = tuple(map(_with_right, (*_OF_CAPABILITIES, *_OF_NODES)))
