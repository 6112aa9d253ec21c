"""Hands a node's shards to other nodes before it stops.

Invariant: the hand-over never delays the shutdown if no other node is reachable.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress

from ssgovern.errors import FencedError, SsGovernError
from ssgovern.model import NodeId
from ssgovern.server.node.candidate.candidate import Candidate
from ssgovern.server.node.membership.member_driver import MemberDriver
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.node.shards.host import ShardHost
from ssgovern.transport.links import PeerLinks
from ssgovern.wire.codec import encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import peer_pb2

log = logging.getLogger("ssgovern.node")

_TIMEOUT_S = 5.0
_CONTROLLER_TIMEOUT_S = 2.0


class ShutdownHandOver:
    """Hands this node's controller and primary roles to other nodes at shutdown."""

    def __init__(
        self,
        node: NodeId,
        metadata: Metadata,
        links: PeerLinks,
        member: MemberDriver,
        host: ShardHost,
    ) -> None:
        self._node = node
        self._metadata = metadata
        self._links = links
        self._member = member
        self._host = host
        self._waiting: asyncio.Timeout | None = None

    async def run(self, candidate: Candidate | None) -> None:
        """Hand all roles to other nodes: best effort, with a timeout."""
        if self._is_alone():
            log.info("stopping: no other node can be reached to take over")
            return
        log.info("stopping: shards are handed to other nodes")
        try:
            async with asyncio.timeout(_TIMEOUT_S) as self._waiting:
                await self._hand_over(candidate)
        except FencedError:
            log.info("the cluster has given this node's shards to others already")
        except TimeoutError, SsGovernError:
            if self._is_alone():
                log.info("no other node can be reached any more to take over")
            else:
                log.warning("shard hand-over did not finish in time; relying on failover")
        finally:
            self._waiting = None

    def on_link_lost(self) -> None:
        """Stop waiting if the last link is gone, as when the whole cluster shuts down."""
        waiting = self._waiting
        if waiting is not None and not waiting.expired() and self._is_alone():
            waiting.reschedule(asyncio.get_running_loop().time())

    def _is_alone(self) -> bool:
        others = [node for node in self._metadata.state.nodes if node != self._node]
        return not any(self._links.is_open(node) for node in others)

    async def _hand_over(self, candidate: Candidate | None) -> None:
        """Finish accepted writes, then notify the controller that this node is stopping."""
        member, host = self._member, self._host
        if not member.session:
            return
        loop = asyncio.get_running_loop()
        await hand_over_controller(candidate)
        while host.uncommitted():
            await asyncio.sleep(0.01)
        # Release the lease first, because the controller promotes other nodes without waiting for a
        # stopping node's lease to expire. The node must also stop registering.
        host.give_up_lease()
        member.leave()
        request = peer_pb2.NodeStoppingRequest(node_id=self._node, session=member.session)
        await member.ask_controller(
            MessageType.NODE_STOPPING, encode(request), loop.time() + _TIMEOUT_S
        )
        while host.primaries:
            await asyncio.sleep(0.01)


async def hand_over_controller(candidate: Candidate | None) -> None:
    """Transfer the controller role, if this node has it and another candidate is live.

    The stopping node still has to send a request to the controller. Without the transfer, that
    request would have to wait for an election.
    """
    if candidate is not None:
        with suppress(TimeoutError):
            async with asyncio.timeout(_CONTROLLER_TIMEOUT_S):
                await candidate.controller.hand_over()
