"""The table of all operations of the open API, from which routes and description are made.

So there is no route without a description, and no description without a route. Capabilities bring
theirs.
"""

from __future__ import annotations

from ssgovern.api.http import bodies, parameters
from ssgovern.api.http.endpoints import activity as observing
from ssgovern.api.http.endpoints import cluster
from ssgovern.api.http.operation import COMMANDING, FORWARDED, PREFIX, Operation
from ssgovern.capability import with_piece

DOCUMENT_PATH = f"{PREFIX}/openapi.json"

_OF_NODES = (
    Operation(
        "listSessions",
        f"{PREFIX}/sessions",
        "Sessions and leases, as all nodes together know them, in pages",
        bodies.SessionPage,
        observing.sessions,
        parameters.SessionsQuery,
        FORWARDED,
    ),
    Operation(
        "listEvents",
        f"{PREFIX}/events",
        "What happened lately to instances and the cluster; as text/event-stream, what happens",
        bodies.EventPage,
        observing.events,
        parameters.EventsQuery,
        FORWARDED,
        anywhere=True,
        streams=True,
    ),
    Operation(
        "listAudit",
        f"{PREFIX}/audit",
        "Who changed what and who was refused, as all nodes together wrote it down, in pages",
        bodies.AuditPage,
        observing.audit,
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
    ),
    Operation(
        "listNodes",
        f"{PREFIX}/cluster/nodes",
        "The nodes of the cluster",
        bodies.ClusterNodes,
        cluster.nodes,
        anywhere=True,
    ),
    Operation(
        "listShards",
        f"{PREFIX}/cluster/shards",
        "Who is primary of which shard, who holds it, who is in sync",
        bodies.Shards,
        cluster.shards,
        anywhere=True,
    ),
    Operation(
        "getStatus",
        f"{PREFIX}/status",
        "The node that answers, by itself",
        bodies.NodeStatus,
        cluster.node_status,
        anywhere=True,
    ),
    Operation(
        "leaveCluster",
        f"{PREFIX}/cluster/leave",
        "Have everything moved away from a node, which is then removed for good",
        bodies.Decided,
        cluster.leave,
        errors=COMMANDING,
        method="POST",
        action="admin",
        body=parameters.NodeAsk,
    ),
    Operation(
        "stayInCluster",
        f"{PREFIX}/cluster/stay",
        "Take back that a node shall leave",
        bodies.Decided,
        cluster.stay,
        errors=COMMANDING,
        method="POST",
        action="admin",
        body=parameters.NodeAsk,
    ),
    Operation(
        "transferShard",
        f"{PREFIX}/cluster/transfer",
        "Make a node the primary of a shard",
        bodies.Decided,
        cluster.transfer,
        errors=COMMANDING,
        method="POST",
        action="admin",
        body=parameters.TransferAsk,
    ),
    Operation(
        "transferController",
        f"{PREFIX}/cluster/transfer-controller",
        "Hand the controller's duty to another candidate",
        bodies.Decided,
        cluster.transfer_controller,
        errors=COMMANDING,
        method="POST",
        action="admin",
        body=parameters.NodeAsk,
    ),
    Operation(
        "changeSettings",
        f"{PREFIX}/cluster/settings",
        "Change settings of the cluster",
        bodies.Decided,
        cluster.settings,
        errors=COMMANDING,
        method="POST",
        action="admin",
        body=parameters.SettingsAsk,
    ),
)

OPERATIONS: tuple[Operation, ...] = (
    *(operation for _, table in with_piece("http") for operation in table),
    *_OF_NODES,
)
