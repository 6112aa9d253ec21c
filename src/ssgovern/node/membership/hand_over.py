"""The last thing a node of a cluster does before it stops: it has others take over its shards.

Refuses to know how the node itself ends. Invariant: nobody is waited for who cannot be reached.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress

from ssgovern.errors import FencedError, SsGovernError
from ssgovern.model import NodeId
from ssgovern.node.candidate.candidate import Candidate
from ssgovern.node.membership.member_driver import MemberDriver
from ssgovern.node.membership.metadata import Metadata
from ssgovern.node.shards.host import ShardHost
from ssgovern.transport.links import PeerLinks
from ssgovern.wire.codec import encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import peer_pb2

log = logging.getLogger("ssgovern.node")

_TIMEOUT_S = 5.0
_CONTROLLER_TIMEOUT_S = 2.0


class HandingOver:
    """Made with the node, run once."""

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
        """Hand all to other nodes, as far as there are any and they take it in time."""
        if self._is_alone():
            log.info("stopping: no other node can be reached to take over")
            return
        log.info("stopping: shards are handed to other nodes")
        try:
            async with asyncio.timeout(_TIMEOUT_S) as self._waiting:
                await self._hand_over(candidate)
        except FencedError:
            log.info("the cluster has given this node's shards to others already")
        except (TimeoutError, SsGovernError):
            if self._is_alone():
                log.info("no other node can be reached any more to take over")
            else:
                log.warning("nobody took the shards over in time; others will notice")
        finally:
            self._waiting = None

    def on_link_lost(self) -> None:
        """If it was the last, all nodes are stopping: there is nobody to wait for."""
        waiting = self._waiting
        if waiting is not None and not waiting.expired() and self._is_alone():
            waiting.reschedule(asyncio.get_running_loop().time())

    def _is_alone(self) -> bool:
        others = [node for node in self._metadata.state.nodes if node != self._node]
        return not any(self._links.is_open(node) for node in others)

    async def _hand_over(self, candidate: Candidate | None) -> None:
        """Finish what was taken, then tell the controller that this life of the node is over."""
        member, host = self._member, self._host
        if not member.session:
            return
        loop = asyncio.get_running_loop()
        await hand_over_controller(candidate)
        while host.uncommitted():
            await asyncio.sleep(0.01)
        # The controller does not wait for the lease of who says that it stops, nor must it be
        # talked into another session.
        host.give_up_lease()
        member.leave()
        request = peer_pb2.NodeStoppingRequest(node_id=self._node, session=member.session)
        await member.ask_controller(
            MessageType.NODE_STOPPING, encode(request), loop.time() + _TIMEOUT_S
        )
        while host.primaries:
            await asyncio.sleep(0.01)


async def hand_over_controller(candidate: Candidate | None) -> None:
    """Have another node be the controller, if this one is and another is there.

    Or what this node asks next waits until the others have noticed and held an election.
    """
    if candidate is not None:
        with suppress(TimeoutError):
            async with asyncio.timeout(_CONTROLLER_TIMEOUT_S):
                await candidate.controller.hand_over()
