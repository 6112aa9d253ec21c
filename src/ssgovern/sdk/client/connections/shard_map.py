"""The client's shard map: each shard's primary and copies, and the addresses of nodes.

Pure: applies updates from nodes and returns the differences. With at most one node, the map is not
used for routing: all requests go to the connected node.

Invariants: within one cluster, the map's version never decreases. If an earlier update was missed,
a later one changes nothing and is reported as a gap. Another cluster's map is rejected until
`start_over` is called.
"""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

from ssgovern.errors import InvalidArgumentError, RemoteProtocolError
from ssgovern.model import SHARDS, NodeId, ShardId
from ssgovern.sdk.client.connections.addresses import Address, parse_addresses
from ssgovern.wire.pb import native_pb2

NOBODY = NodeId(0)


class MapNode(NamedTuple):
    """A node's entry in the map."""

    id: NodeId
    name: str
    address: Address
    zone: str
    live: bool


class ShardRoute(NamedTuple):
    """The nodes that hold a shard. `primary` is 0 while the shard has no primary."""

    epoch: int
    primary: NodeId
    holders: tuple[NodeId, ...]
    in_sync: tuple[NodeId, ...]


class MapChange(NamedTuple):
    """The differences that an update made."""

    led: tuple[ShardId, ...]
    """Shards whose primary or epoch changed."""
    rows: tuple[ShardId, ...]
    """Shards with any change, including those in `led`."""
    nodes: bool

    def __bool__(self) -> bool:
        return bool(self.rows) or self.nodes


class MapGap(Enum):
    """Signals that an earlier update is missing, so the whole map must be fetched."""

    GAP = "gap"


MAP_GAP = MapGap.GAP
NOTHING = MapChange((), (), nodes=False)


class ClientMap:
    """The client's copy of the shard map, updated in place."""

    __slots__ = ("cluster_id", "is_single", "nodes", "rows", "version")

    def __init__(self) -> None:
        self.cluster_id = b""
        self.version = 0
        self.nodes: dict[NodeId, MapNode] = {}
        self.rows: dict[ShardId, ShardRoute] = {}
        self.is_single = True
        """Whether at most one node is known.

        If so, there is no other node to route or fail over to.
        """

    def __repr__(self) -> str:
        return f"<ClientMap version={self.version} nodes={len(self.nodes)} rows={len(self.rows)}>"

    def __bool__(self) -> bool:
        return bool(self.rows)

    # --- updates ---------------------------------------------------------------------------

    def apply(self, update: native_pb2.ShardMapUpdate, sender: Address) -> MapChange | MapGap:
        """Apply an update; `sender` is the address of the node that sent it.

        Raises RemoteProtocolError if it is invalid or from another cluster.
        """
        if self.cluster_id and update.cluster_id and update.cluster_id != self.cluster_id:
            raise RemoteProtocolError(
                f"{sender} sent the shard map of another cluster, {update.cluster_id.hex()}"
            )
        if update.version < self.version:
            return NOTHING
        if update.since > self.version:
            return MAP_GAP
        # Parse everything first, so that an invalid update changes nothing.
        nodes = {NodeId(node.node_id): self._node(node, sender) for node in update.nodes}
        rows = {ShardId(row.shard): _row(row) for row in update.rows}
        if any(shard >= SHARDS for shard in rows):
            raise RemoteProtocolError(f"{sender} sent a map of more than {SHARDS} shards")
        self.cluster_id = self.cluster_id or update.cluster_id
        self.version = update.version
        return self._merge(nodes or self.nodes, rows)

    def assume_single(self, node_id: NodeId, name: str, address: Address) -> MapChange:
        """Assign all shards to one node.

        This is used when that node has no shard map.
        """
        node = MapNode(node_id, name, address, "", live=True)
        row = ShardRoute(0, node_id, (node_id,), (node_id,))
        self.version = 0
        return self._merge({node_id: node}, {ShardId(number): row for number in range(SHARDS)})

    def start_over(self, cluster_id: bytes) -> None:
        """Clear the map, because the client has reached a different cluster."""
        self.cluster_id = cluster_id
        self.version = 0
        self.nodes = {}
        self.rows = {}
        self.is_single = True

    def _merge(self, nodes: dict[NodeId, MapNode], rows: dict[ShardId, ShardRoute]) -> MapChange:
        led: list[ShardId] = []
        changed: list[ShardId] = []
        for shard, row in rows.items():
            old = self.rows.get(shard)
            if old == row:
                continue
            if old is not None and row.epoch < old.epoch and self.version:
                # Ignore a row with an older epoch. Even a newer update may contain one, but a
                # shard's epoch must never decrease.
                continue
            changed.append(shard)
            self.rows[shard] = row
            if old is None or (old.primary, old.epoch) != (row.primary, row.epoch):
                led.append(shard)
        nodes_changed = nodes != self.nodes
        self.nodes = nodes
        self.is_single = len(nodes) <= 1
        return MapChange(tuple(led), tuple(changed), nodes_changed)

    def _node(self, node: native_pb2.MapNode, sender: Address) -> MapNode:
        try:
            address = parse_addresses(node.address)[0] if node.address else sender
        except InvalidArgumentError as error:
            raise RemoteProtocolError(f"{sender} sent an invalid shard map: {error}") from None
        return MapNode(NodeId(node.node_id), node.name, address, node.zone, node.live)

    # --- queries ---------------------------------------------------------------------------

    def primary_of(self, shard: ShardId) -> NodeId:
        """Return the primary of a shard; 0 if there is none at present."""
        row = self.rows.get(shard)
        return NOBODY if row is None else row.primary

    def is_live(self, node: NodeId) -> bool:
        """Return whether a node is in the map and live. In a one-node map, it is always live."""
        known = self.nodes.get(node)
        return known is not None and (known.live or self.is_single)

    def address_of(self, node: NodeId) -> Address | None:
        """Return a node's advertised address."""
        known = self.nodes.get(node)
        return None if known is None else known.address

    def addresses(self) -> list[Address]:
        """Return all addresses, those of live nodes first."""
        nodes = sorted(self.nodes.values(), key=lambda node: (not node.live, node.id))
        return [node.address for node in nodes]


def mask_of(shards: list[ShardId]) -> bytes:
    """Encode shards as a request's bit mask: shard i is bit i % 8 of byte i // 8."""
    mask = 0
    for shard in shards:
        mask |= 1 << shard
    return mask.to_bytes(SHARDS // 8, "little")


def _row(row: native_pb2.MapRow) -> ShardRoute:
    return ShardRoute(
        row.epoch,
        NodeId(row.primary),
        tuple(map(NodeId, row.holders)),
        tuple(map(NodeId, row.in_sync)),
    )
