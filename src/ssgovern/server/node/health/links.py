"""Tests this node's paths to other nodes for the health checks. It judges none of the results.

Other nodes are dialled afresh, because an open link outlives the certificate, the secret and the
firewall rule that admitted it.
"""

from __future__ import annotations

import asyncio
from functools import partial

from ssgovern import limits
from ssgovern.errors import Cause, DeadlineExceededError, SsGovernError
from ssgovern.model import NodeId
from ssgovern.sdk.client.admin.all_nodes import ask_nodes
from ssgovern.server.node.membership.cluster import ClusterMembership
from ssgovern.transport.channel import DialRefusedError
from ssgovern.transport.links import LARGE_PING, PeerLinks
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import health_pb2 as pb
from ssgovern.wire.pb import native_pb2

_DIALLED_MAX = 4
"""Each node dials the next few by id, so the cost grows linearly with the cluster."""
_DIAL_S = 2.0
_PROMPT_S = 0.25
"""A ping that returns this fast shows that neither end is too busy to complete a dial."""


async def link_facts(cluster: ClusterMembership, *, is_thorough: bool) -> list[pb.LinkFacts]:
    """Dial a few of the nodes that seem to run, and report the links to nodes that are away."""
    status = cluster.cluster_status(native_pb2.ClusterStatusRequest())
    me, links = status.node_id, cluster.links
    nodes = {NodeId(node.node_id): node for node in status.nodes or status.awaited}
    others = [node for node in nodes if node != me]
    others.sort(key=lambda node: (links.is_open(node) and nodes[node].live, node < me))
    running = [
        node
        for node in others
        if nodes[node].live or links.is_open(node) or cluster.acceptor.has_link_from(node)
    ]
    dialled = await ask_nodes(running[:_DIALLED_MAX], partial(_dial, cluster, nodes, is_thorough))
    return [
        *(outcome for outcome in dialled.values() if isinstance(outcome, pb.LinkFacts)),
        *(
            pb.LinkFacts(node_id=node, failure=links.failure(node), cause=links.cause(node))
            for node in others
            if not nodes[node].live and node not in dialled
        ),
    ]


async def _dial(
    cluster: ClusterMembership,
    nodes: dict[NodeId, native_pb2.ClusterNodeStatus],
    is_thorough: bool,
    node: NodeId,
) -> pb.LinkFacts:
    loop, links, found = asyncio.get_running_loop(), cluster.links, pb.LinkFacts(node_id=node)
    address, began_s = nodes[node].address, loop.time()
    found.lost_percent = links.lost_percent(node)
    try:
        async with links.connected(address, began_s + _DIAL_S) as (hello, channel):
            deadline = loop.time() + limits.PEER_PROBE_TIMEOUT_MS / 1000.0
            await channel.send_request(MessageType.PEER_PING, LARGE_PING, deadline)
    except DeadlineExceededError:
        # A handshake that times out raises another error, so small messages have just passed.
        found.failure = f"{address} answers small messages, but not large ones"
        found.cause = Cause.LARGE_PACKETS
        return found
    except SsGovernError as error:
        # A busy machine can miss the short timeout of a dial while its link works.
        is_late = loop.time() - began_s >= 0.9 * limits.PEER_DIAL_TIMEOUT_MS / 1000.0
        if not (is_late and links.is_open(node)):
            found.failure, found.cause = error.message, error.fields.get("cause", "")
            is_shut = found.cause == Cause.SILENT or isinstance(error, DialRefusedError)
            if is_shut and not links.is_open(node) and cluster.acceptor.has_link_from(node):
                found.cause = Cause.INBOUND
        elif await _drops_new_connections(links, node, address):
            found.failure = f"{address} answers on open connections, but not to new ones"
            found.cause = Cause.INBOUND
        return found
    if hello.node_id != node:
        found.failure = f"node {hello.node_id} answers at {address}"
    elif not nodes[node].live and not cluster.acceptor.has_link_from(node):
        found.failure, found.cause = f"{address} answers, but does not dial back", Cause.OUTBOUND
    elif is_thorough and links.is_open(node):
        trips_s = []
        for _ in range(3):
            sent_s = loop.time()
            await links.request(node, MessageType.PEER_PING, b"", sent_s + _DIAL_S)
            trips_s.append(loop.time() - sent_s)
        found.round_trip_us = max(1, int(min(trips_s) * 1e6))
    return found


async def _drops_new_connections(links: PeerLinks, node: NodeId, address: str) -> bool:
    """Whether a second dial times out too, although the link is fast before and after it.

    A stateful firewall behaves like this: a new rule spares the connections that are open.
    """
    if not await _is_prompt(links, node):
        return False
    deadline = asyncio.get_running_loop().time() + limits.PEER_DIAL_TIMEOUT_MS / 1000.0
    try:
        async with links.connected(address, deadline):
            return False
    except SsGovernError as error:
        return error.fields.get("cause") == Cause.SILENT and await _is_prompt(links, node)


async def _is_prompt(links: PeerLinks, node: NodeId) -> bool:
    deadline = asyncio.get_running_loop().time() + _PROMPT_S
    try:
        await links.request(node, MessageType.PEER_PING, b"", deadline)
    except SsGovernError:
        return False
    return True
