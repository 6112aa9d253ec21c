"""Prometheus metrics of a node with peers: shards, replication, membership and Raft.

Cluster-wide values come from the locally replayed metadata, so they may differ between nodes.
"""

from __future__ import annotations

import asyncio

from ssgovern.core.controller.safety import refusing_writes, unavailable
from ssgovern.server.node.membership.cluster import ClusterMembership
from ssgovern.server.node.metrics.node import Families, counter, gauge, labelled
from ssgovern.server.node.metrics.recent import replica_lags
from ssgovern.server.node.node import Node


class ClusterMetrics:
    """The metrics that only nodes with peers have."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._loop = asyncio.get_running_loop()

    def __call__(self) -> Families:
        """Yield the metric families."""
        cluster = self._node.cluster
        if cluster is None or not self._node.listening:
            return
        yield from self._shards()
        yield from self._replication(cluster)
        yield from self._membership(cluster)
        yield from self._deciding(cluster)
        yield from self._cluster()

    def _shards(self) -> Families:
        node = self._node
        shards: dict[str, float] = {"primary": 0, "replica": 0, "none": 0}
        instances: dict[str, float] = {"primary": 0, "replica": 0}
        for hosted, state in zip(node.host.hosted, node.states, strict=True):
            role = "primary" if hosted.primary else "replica" if hosted.replica else "none"
            shards[role] += 1
            if role in instances:
                instances[role] += state.instances
        yield labelled("shards", "Shards by this node's role in them", "role", shards)
        yield labelled(
            "instances_by_role", "Instances by this node's role in their shard", "role", instances
        )
        yield counter("promotions", "Times this node became primary", node.host.promotions)
        epochs = [primary.epoch for primary in node.host.primaries.values()]
        yield gauge(
            "epoch_max",
            "Highest epoch of the shards this node is primary of",
            max(epochs, default=0),
        )

    def _replication(self, cluster: ClusterMembership) -> Families:
        node = self._node
        peers = [peer for peer in node.metadata.state.nodes if peer != cluster.identity.node_id]
        lags = replica_lags(node.host.primaries.values())
        yield labelled(
            "replication_lag_entries",
            "Entries that a replica is not known to hold, over all shards led here",
            "peer",
            {str(peer): lags[peer] for peer in peers},
        )
        yield labelled(
            "peer_link_open",
            "1 if this node reaches the peer",
            "peer",
            {str(peer): cluster.links.is_open(peer) for peer in peers},
        )
        yield counter(
            "peer_pushes_dropped",
            "Messages to peers dropped because the link was down or full",
            cluster.links.pushes_dropped,
        )
        sent, installed = node.host.snapshots()
        yield counter("shard_snapshots_sent", "Shard snapshots sent to replicas", sent)
        yield counter("shard_snapshots_installed", "Shard snapshots installed here", installed)

    def _membership(self, cluster: ClusterMembership) -> Families:
        member = cluster.member
        left_s = max(0.0, member.lease_until_ms / 1000.0 - self._loop.time())
        yield gauge("lease_left_seconds", "Time until this node's lease expires", left_s)
        yield gauge("has_session", "1 if the controller granted a session", member.session > 0)

    def _deciding(self, cluster: ClusterMembership) -> Families:
        node = self._node
        candidate = cluster.candidate
        yield gauge("candidate", "1 if this node votes", candidate is not None)
        yield gauge(
            "controller",
            "1 if this node is the controller",
            candidate is not None and candidate.controller.is_controller,
        )
        term = node.metadata.term if candidate is None else candidate.raft.term
        yield gauge("term", "The latest Raft term known to this node", term)
        won = 0 if candidate is None else candidate.elections_won
        yield counter("elections_won", "Elections this node has won", won)
        yield gauge("metadata_index", "Entries of the metadata log replayed", node.metadata.index)

    def _cluster(self) -> Families:
        metadata = self._node.metadata
        state = metadata.state
        live = sum(node.live for node in state.nodes.values())
        nodes: dict[str, float] = {"live": live, "fenced": len(state.nodes) - live}
        yield labelled("cluster_nodes", "Nodes of the cluster", "state", nodes)
        yield gauge("map_version", "Version of the shard map known here", metadata.map_version)
        yield gauge(
            "cluster_shards_unavailable", "Shards that nobody serves", len(unavailable(state))
        )
        yield gauge(
            "cluster_shards_refusing_writes",
            "Shards that reject writes because fewer than min_in_sync copies are in sync",
            len(refusing_writes(state)),
        )
        yield gauge(
            "cluster_shards_below_copies",
            "Shards with fewer copies in sync than wanted",
            metadata.shards_below_copies(),
        )
        yield gauge(
            "cluster_moves", "Moves and hand-overs of shards", sum(r.in_flight for r in state.rows)
        )
