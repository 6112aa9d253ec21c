"""Chooses the nodes that this client reads from: few of them, and different ones for each client.

Pure. A client follows services, items and rules at one node, its *home*, which relays the shards
that it lacks (ADR 100). That is the primary of the client's own service, to which it is connected
anyway. If that node fails or refuses, the client tries one other.

A pattern over all shards, and a client without a home, need the holders. Every live, in-sync copy
of a shard can serve that shard, so finding few nodes that serve all needed shards is a set cover
problem. It is solved greedily, starting with the primaries of the client's own instances.

On its own, that would make all clients with the same subscriptions choose the same nodes. So each
client also gives the nodes a ranking of its own, by rendezvous hashing of session and node. A node
with a higher rank can win over one that serves slightly more shards. A node to which the connection
was lost is avoided for a while.

Invariant: `improve` proposes a change only to fewer nodes, or to the same number of nodes with
higher ranks, so the choice never oscillates.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator
from hashlib import blake2b
from itertools import islice

from ssgovern.model import NodeId, ServiceKey, ShardId, shard_of
from ssgovern.sdk.client.connections.shard_map import NOBODY, ClientMap

_RANK_WEIGHT = 2.0
"""How much a node's rank counts when the client chooses the nodes to read shards from.

A node scores 1 for each shard that it can serve, plus up to this much for its rank.
"""
_HOMES_TRIED = 2


class NodeRanking:
    """The client's ranking of nodes, and the nodes that it currently avoids."""

    __slots__ = (
        "_avoided",
        "_has_relays",
        "_map",
        "_own_shards",
        "_ranks",
        "_refusals",
        "_session_id",
        "local",
        "service",
        "uses_home",
    )

    def __init__(
        self,
        session_id: bytes,
        shard_map: ClientMap,
        own_shards: Callable[[], Iterable[ShardId]] = tuple,
    ) -> None:
        self._session_id = session_id
        self._map = shard_map
        self._own_shards = own_shards
        """Returns the shards in which the client has instances."""
        self.local = NOBODY
        """The node in whose process this client runs. It is preferred as the primaries are."""
        self.uses_home = True
        """False for a node's own clients, on which the relay itself depends."""
        self.service: ServiceKey | None = None
        """The service that the program has named as its own, maybe before it registers."""
        self._has_relays = False
        """Whether any node has offered to be a home."""
        self._refusals: dict[tuple[NodeId, ShardId | None], float] = {}
        """Until when a node does not relay one shard, or any."""
        self._ranks: dict[NodeId, float] = {}
        self._avoided: dict[NodeId, tuple[float, float]] = {}
        """For each avoided node, two loop times: when to stop avoiding it, and when it failed."""

    def avoid(self, node: NodeId, now_s: float, until_s: float) -> None:
        """Avoid a node until `until_s`."""
        self._avoided[node] = (until_s, now_s)

    def avoids(self, node: NodeId, now_s: float) -> bool:
        """Return whether a node is being avoided."""
        until_s, _ = self._avoided.get(node, (0.0, 0.0))
        return until_s > now_s

    def avoids_any(self, now_s: float) -> bool:
        """Drop expired entries; return whether any node is still avoided, or refuses for a time."""
        self._avoided = {node: times for node, times in self._avoided.items() if times[0] > now_s}
        self._refusals = {what: end for what, end in self._refusals.items() if end > now_s}
        return bool(self._avoided) or any(map(math.isfinite, self._refusals.values()))

    def is_good(self, shard: ShardId, node: NodeId, now_s: float) -> bool:
        """Return whether a node is a live, in-sync copy of the shard and is not avoided."""
        row = self._map.rows.get(shard)
        if row is None or node not in row.holders:
            return False
        known = self._map.nodes.get(node)
        in_sync = not row.in_sync or node in row.in_sync
        return in_sync and known is not None and known.live and not self.avoids(node, now_s)

    # --- the home --------------------------------------------------------------------------

    def on_hello(self, node: NodeId, *, relays: bool) -> None:
        """Note whether a node that has just been connected can be a home."""
        self._has_relays |= relays
        if not relays:
            self._refusals[node, None] = math.inf
        elif self._refusals.get((node, None)) == math.inf:
            del self._refusals[node, None]

    def on_refused(self, node: NodeId, shard: ShardId | None, until_s: float) -> None:
        """Note that a node does not relay a shard for a while, or with None, any shard."""
        self._refusals[node, shard] = max(until_s, self._refusals.get((node, shard), 0.0))

    def home(self, now_s: float) -> NodeId:
        """Return the node at which to follow single topics, or 0 if only their holders will do."""
        if not (self.uses_home and self._has_relays):
            return NOBODY
        tried = islice(self._homes(now_s), _HOMES_TRIED)
        return next((node for node in tried if not self._refuses(node, None, now_s)), NOBODY)

    def _homes(self, now_s: float) -> Iterator[NodeId]:
        """Yield the usable nodes, best first."""
        own = self._own_primaries()
        for nodes in (own, (node_id for node_id in self._map.nodes if node_id not in own)):
            usable = (node for node in nodes if self.is_usable(node, now_s))
            yield from sorted(usable, key=self._rank, reverse=True)

    def is_usable(self, node: NodeId, now_s: float) -> bool:
        """Return whether a node is live and is not avoided."""
        return self._map.is_live(node) and not self.avoids(node, now_s)

    def relays(self, home: NodeId, shard: ShardId, now_s: float) -> bool:
        """Return whether the home lacks a shard, and can follow it at a holder."""
        row = self._map.rows.get(shard)
        if not home or row is None or home in row.holders or self._refuses(home, shard, now_s):
            return False
        return any(map(self._map.is_live, row.in_sync or row.holders))

    def service_at(self, home: NodeId) -> str:
        """Return the client's service if it has chosen its home for that, and else ""."""
        service = self.service
        return "" if service is None or home not in self._own_primaries() else str(service)

    def _refuses(self, node: NodeId, shard: ShardId | None, now_s: float) -> bool:
        return self._refusals.get((node, shard), 0.0) > now_s

    def _own_primaries(self) -> dict[NodeId, None]:
        primaries = self._primaries()
        if primaries or self.service is None:
            return primaries
        row = self._map.rows.get(shard_of(*self.service))
        # A node that has every shard relays nothing, so it could not refuse a crowd.
        return {row.primary: None} if row and len(row.holders) < len(self._map.nodes) else {}

    # --- one shard -------------------------------------------------------------------------

    def holder(self, shard: ShardId, now_s: float) -> NodeId:
        """Return the best node from which to read a shard, or 0 if no node holds the shard.

        The choice does not consider which nodes the client uses for other shards.
        """
        row = self._map.rows.get(shard)
        if row is None or not row.holders:
            return NOBODY
        good = self._good_copies(shard, now_s)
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

    # --- many shards -----------------------------------------------------------------------

    def assign(
        self, shards: Iterable[ShardId], in_use: Iterable[NodeId], now_s: float
    ) -> dict[ShardId, NodeId]:
        """Return the node from which to read each shard, or 0 for a shard that no node holds.

        The nodes in `in_use` are preferred, so that the client needs few new connections.
        """
        primaries, used = self._primaries(), dict.fromkeys(in_use)
        assigned: dict[ShardId, NodeId] = {}
        uncovered: dict[ShardId, list[NodeId]] = {}
        for shard in shards:
            good = self._good_copies(shard, now_s)
            if not good:
                assigned[shard] = self.holder(shard, now_s)
            elif free := [n for n in good if n in primaries] or [n for n in good if n in used]:
                assigned[shard] = self.best(free)
            else:
                uncovered[shard] = good
        return assigned | self._cover(uncovered)

    def improve(
        self, shards: Iterable[ShardId], in_use: Collection[NodeId], now_s: float
    ) -> Collection[NodeId]:
        """Return the nodes from which the client should read the shards.

        The result is `in_use` itself, unless a new choice needs fewer nodes or higher-ranked ones.
        """
        primaries = self._primaries()

        def cost(nodes: Iterable[NodeId]) -> tuple[int, list[float]]:
            additional = sorted(-self._rank(node) for node in nodes if node not in primaries)
            return len(additional), additional

        planned = dict.fromkeys(self.assign(shards, (), now_s).values())
        return planned | primaries if cost(planned) < cost(in_use) else in_use

    def _cover(self, copies: dict[ShardId, list[NodeId]]) -> dict[ShardId, NodeId]:
        """Assign each shard to a node that has a copy of it, using few nodes in all.

        Each round picks the node with the best score and gives it all the unassigned shards that it
        can serve. The score is the number of those shards plus a bonus for the node's rank.
        """
        served: dict[NodeId, dict[ShardId, None]] = {}
        for shard, nodes in copies.items():
            for node in nodes:
                served.setdefault(node, {})[shard] = None
        scores = {node: len(its) + _RANK_WEIGHT * self._rank(node) for node, its in served.items()}
        assigned: dict[ShardId, NodeId] = {}
        while scores:
            chosen = max(scores, key=scores.__getitem__)
            for shard in list(served[chosen]):
                assigned[shard] = chosen
                for node in copies[shard]:
                    del served[node][shard]
                    scores[node] -= 1.0
                    if not served[node]:
                        del scores[node]
        return assigned

    def _primaries(self) -> dict[NodeId, None]:
        primaries = dict.fromkeys(map(self._map.primary_of, self._own_shards()))
        return primaries | {self.local: None} if self.local else primaries

    def _good_copies(self, shard: ShardId, now_s: float) -> list[NodeId]:
        row = self._map.rows.get(shard)
        holders = () if row is None else dict.fromkeys(row.holders)
        return [node for node in holders if self.is_good(shard, node, now_s)]

    def _rank(self, node: NodeId) -> float:
        """Return this client's preference for a node, from 0 to 1."""
        rank = self._ranks.get(node)
        if rank is None:
            # Do not use a CRC as the hash. A CRC is linear, so all clients would rank the nodes in
            # almost the same order.
            digest = blake2b(self._session_id + node.to_bytes(8, "big"), digest_size=8).digest()
            rank = self._ranks[node] = int.from_bytes(digest, "big") / (1 << 64)
        return rank
