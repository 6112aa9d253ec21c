"""Decides when a cluster may be founded, and with which id. Pure.

The Raft leader first waits to hear from every candidate. It must be sure that none of them already
belongs to a cluster, and it must learn which of them have data from running as a single node.

At most one candidate may have such data, because data cannot be merged. The cluster adopts that
node's cluster id and data. That node must also be the one to found the cluster, because only it
knows the epochs of its shards.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from ssgovern.model import NodeId
from ssgovern.transport.handshake import PeerHello, PeerIdentity


class Claim(NamedTuple):
    """The cluster that a candidate's data directory belongs to.

    `cluster_id` is empty if the directory belongs to no cluster yet.
    """

    cluster_id: bytes = b""
    single_node_cluster_id: bytes = b""
    """The cluster id that the candidate used as a single node, if it ever ran as one."""


class FoundAs(NamedTuple):
    """The decision to found the cluster now.

    If `inherits` is true, the cluster adopts this node's data and cluster id.
    """

    cluster_id: bytes
    inherits: bool


class TransferToFounder(NamedTuple):
    """The decision to transfer leadership to the candidate that must found the cluster."""

    node: NodeId


class Waits(NamedTuple):
    """The decision not to found the cluster yet."""

    why: str
    for_ever: bool
    """Whether the wait will last until an operator intervenes."""


def claims_of(me: PeerIdentity, hellos: Mapping[NodeId, PeerHello]) -> dict[NodeId, Claim]:
    """Return which cluster this node and each connected peer claim to belong to."""
    claims = {
        node: Claim(hello.cluster_id, hello.single_node_cluster_id)
        for node, hello in hellos.items()
    }
    claims[me.node_id] = Claim(me.cluster_id, me.single_node_cluster_id)
    return claims


def decide_founding_step(
    me: NodeId,
    candidates: tuple[NodeId, ...],
    claims: Mapping[NodeId, Claim],
    new_cluster_id: bytes,
) -> FoundAs | TransferToFounder | Waits:
    """Decide the next step for the leader of an empty metadata log.

    `claims` includes the leader's own claim.
    """
    missing = [node for node in candidates if node not in claims]
    belonging = [node for node in candidates if node in claims and claims[node].cluster_id]
    if belonging:
        node = belonging[0]
        return Waits(
            f"node {node} belongs to cluster {claims[node].cluster_id.hex()} already, and the "
            "other candidates know nothing of it: did they lose their data directories, or do "
            f"they name the wrong nodes? To join that cluster, start them with cluster.join and "
            f"let it add them as candidates; a new cluster needs an empty directory on node {node}",
            for_ever=True,
        )
    alone = [node for node in candidates if node in claims and claims[node].single_node_cluster_id]
    if len(alone) > 1:
        return Waits(
            f"nodes {', '.join(map(str, alone))} each have data from running as a single node, "
            "which cannot be merged: keep one of these nodes, and start the others with an "
            "empty data directory (set the old one aside; `ss-govern backup` reads it)",
            for_ever=True,
        )
    if missing:
        return Waits(
            f"waiting for {_named(missing)} to connect: a cluster is founded by all its "
            "candidates together",
            for_ever=False,
        )
    if not alone:
        return FoundAs(new_cluster_id, inherits=False)
    if alone[0] != me:
        return TransferToFounder(alone[0])
    return FoundAs(claims[me].single_node_cluster_id, inherits=True)


def _named(nodes: list[NodeId]) -> str:
    numbers = ", ".join(map(str, nodes))
    return f"candidate {numbers}" if len(nodes) == 1 else f"candidates {numbers}"
