"""Values the SDK hands to its callers, besides those of `ssgovern.model`. Frozen; pure."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Protocol

from ssgovern.model import Instance, LogPosition, ServiceKey


class TopicDocument(Protocol):
    """An element of a topic, such as an instance of a service. It is compared with `==`."""

    @property
    def id(self) -> str:
        """Unique within the topic."""


@dataclass(frozen=True, slots=True)
class Change[D: TopicDocument = Instance]:
    """The difference in a service's list since the reader's previous change.

    `changed` holds instances with their new values, and `removed` holds instances as they last
    were. An instance appears in at most one of the three fields. Several changes may have been
    merged into this one. Applying it yields the list at `revision`.
    """

    key: ServiceKey
    added: tuple[D, ...]
    changed: tuple[D, ...]
    removed: tuple[D, ...]
    revision: int

    @property
    def service(self) -> str:
        """Name of the service."""
        return self.key.service

    def __bool__(self) -> bool:
        return bool(self.added or self.changed or self.removed)


@dataclass(frozen=True, slots=True)
class ServiceSummary:
    """One line of a list of services. `available` counts the instances that take traffic."""

    key: ServiceKey
    instances: int
    available: int
    revision: int

    @property
    def service(self) -> str:
        """Name of the service."""
        return self.key.service

    @property
    def group(self) -> str:
        """Group of the service."""
        return self.key.group


@dataclass(frozen=True, slots=True)
class ConnectionState:
    """Whether the client is connected to a node, and since when.

    While disconnected, subscribed lists keep their last state and `reason` gives the cause.
    `node_name` and `address` describe the current node, or else the last one.
    """

    connected: bool
    since: datetime
    node_name: str = ""
    address: str = ""
    reason: str = ""


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """A node's own status. Counters start at zero when the node starts."""

    node_name: str
    node_id: int
    cluster_id: bytes
    version: str
    uptime_ms: int
    shards: int
    services: int
    instances: int
    sessions: int
    connections: int
    subscriptions: int
    sessions_protected: int
    entries_committed: int
    wal_bytes: int
    wal_segments: int
    wal_batches: int
    wal_sync_us: int
    writes_refused: str
    map_version: int
    loop_stall_ms_max: int
    pushes: int
    expirations: int
    resident_bytes: int
    durability: str
    data_dir: str
    hot_path: str = ""
    """Whether the node runs the C version of its hot path: `compiled`, or else `pure Python`.

    `pure Python` is followed by the reason.
    """


@dataclass(frozen=True, slots=True)
class ClusterNode:
    """A node as recorded in the cluster's metadata."""

    node_id: int
    name: str
    address: str
    zone: str
    live: bool
    leaving: bool
    lost: bool
    candidate: bool
    primaries: int
    holds: int
    in_sync: int
    session: int
    machine: str = ""
    """The name of the machine that the node shares with others; empty if it has its own."""


@dataclass(frozen=True, slots=True)
class ShardRow:
    """The nodes that hold one shard. `primary` is 0 while the shard has no primary.

    `incoming`, `outgoing` and `successor` describe a move in progress; 0 if there is none.
    """

    shard: int
    epoch: int
    version: int
    primary: int
    holders: tuple[int, ...]
    in_sync: tuple[int, ...]
    eligible: tuple[int, ...]
    incoming: int
    outgoing: int
    successor: int


@dataclass(frozen=True, slots=True)
class ShardPiece:
    """One chunk of a shard's snapshot at a position."""

    position: LogPosition
    instances: int
    """The number of instances in the whole shard."""
    chunk: bytes
    left_out: tuple[str, ...] = ()
    """The capabilities whose data the snapshot lacks."""


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """The cluster as one of its nodes, `node_id`, sees it. `shards` is empty unless asked for."""

    cluster_id: bytes
    map_version: int
    controller_id: int
    term: int
    index: int
    nodes: tuple[ClusterNode, ...]
    shards: tuple[ShardRow, ...]
    copies: int
    min_in_sync: int
    shards_total: int
    shards_unavailable: int
    shards_below_copies: int
    moves: int
    node_id: int
    controller_heard: bool
    candidates: tuple[int, ...]
    node_id_next: int = 0
    """The lowest id above all current and retired node ids, or 0 if it was not reported."""
    moves_max: int = 0
    """The maximum number of concurrent shard moves.

    On a single node, `moves_max`, `fence_after_ms` and `lost_after_ms` are all 0.
    """
    fence_after_ms: int = 0
    """A node that is silent for this long is replaced."""
    lost_after_ms: int = 0
    """When a node is down for this long, its shards are copied elsewhere."""
    awaited: tuple[ClusterNode, ...] = ()
    """Until the cluster is founded, this lists its candidates, each with whether it is up."""
