"""Chooses the copy of a shard that this client reads from.

Pure. Uses rendezvous hashing of session and node: a client ranks nodes in the same order for all
shards, so it needs few connections, and clients spread evenly. A lost node is avoided for a while.
Live in-sync copies are always preferred.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b

from ssgovern.client.connecting.shard_map import NOBODY, ClientMap
from ssgovern.model import NodeId, ShardId


class Spread:
    """The client's ranking of nodes, and the nodes that it currently avoids."""

    __slots__ = ("_avoided", "_map", "_ranks", "_session_id")

    def __init__(self, session_id: bytes, shard_map: ClientMap) -> None:
        self._session_id = session_id
        self._map = shard_map
        self._ranks: dict[NodeId, bytes] = {}
        self._avoided: dict[NodeId, tuple[float, float]] = {}
        """For each node, when to stop avoiding it and when it failed, both in loop time."""

    def avoid(self, node: NodeId, now_s: float, until_s: float) -> None:
        """Avoid a node until `until_s`."""
        self._avoided[node] = (until_s, now_s)

    def avoids(self, node: NodeId, now_s: float) -> bool:
        """Return whether a node is being avoided."""
        until_s, _ = self._avoided.get(node, (0.0, 0.0))
        return until_s > now_s

    def avoids_any(self, now_s: float) -> bool:
        """Drop expired entries; return whether any node is still avoided."""
        self._avoided = {node: times for node, times in self._avoided.items() if times[0] > now_s}
        return bool(self._avoided)

    def is_good(self, shard: ShardId, node: NodeId, now_s: float) -> bool:
        """Return whether a node is a live, in-sync copy of the shard and is not avoided."""
        row = self._map.rows.get(shard)
        if row is None or node not in row.holders:
            return False
        known = self._map.nodes.get(node)
        in_sync = not row.in_sync or node in row.in_sync
        return in_sync and known is not None and known.live and not self.avoids(node, now_s)

    def holder(self, shard: ShardId, now_s: float) -> NodeId:
        """Return the node to read a shard from; 0 if the shard has no copy."""
        row = self._map.rows.get(shard)
        if row is None or not row.holders:
            return NOBODY
        good = [node for node in row.holders if self.is_good(shard, node, now_s)]
        if good:
            return self.best(good)
        nodes = self._map.nodes
        live = [node for node in row.holders if node in nodes and nodes[node].live]
        # No copy is live, in sync and free of recent failures. Pick the one that failed longest
        # ago, so that all are tried in turn.
        failed = {node: self._avoided.get(node, (0.0, 0.0))[1] for node in live or row.holders}
        longest_ago = min(failed.values())
        return self.best([node for node, at_s in failed.items() if at_s == longest_ago])

    def best(self, nodes: Iterable[NodeId]) -> NodeId:
        """Return the highest-ranked of the given nodes."""
        return max(nodes, key=self._rank)

    def _rank(self, node: NodeId) -> bytes:
        rank = self._ranks.get(node)
        if rank is None:
            # A CRC would not do as the hash. It is linear, so all clients would rank the nodes
            # almost alike.
            text = self._session_id + node.to_bytes(8, "big")
            rank = self._ranks[node] = blake2b(text, digest_size=8).digest()
        return rank
