"""Moves roles and subscribers away from a node that is slow or partitioned.

A write waits for all in-sync copies. A disk that takes seconds per write, or a machine that stalls
every few seconds, would slow the whole cluster without ever being fenced. Such a node ends its
session as if it were stopping, and keeps replicating outside the in-sync sets, which lets it
measure its speed. It registers again when it has recovered or the cluster needs it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from ssgovern.controller.rules import can_spare, misses
from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId
from ssgovern.node.candidate.candidate import Candidate
from ssgovern.node.membership.hand_over import hand_over_controller
from ssgovern.node.membership.member_driver import MemberDriver
from ssgovern.node.membership.metadata import Metadata
from ssgovern.node.membership.pace import LOOK_S, Pace

log = logging.getLogger("ssgovern.node")

_ASK_AGAIN_S = 10.0


class StandingBack:
    """Gives up a slow node's roles. `busy_since` returns the start of the current write."""

    def __init__(
        self,
        node: NodeId,
        metadata: Metadata,
        member: MemberDriver,
        busy_since: Callable[[], float | None],
    ) -> None:
        self._node = node
        self._metadata = metadata
        self._member = member
        self._busy_since = busy_since
        self._pace = Pace()

    async def run(self, candidate: Callable[[], Candidate | None]) -> None:
        """Check this node's speed periodically until cancelled."""
        member, pace = self._member, self._pace
        loop = asyncio.get_running_loop()
        while True:
            due = loop.time() + LOOK_S
            await asyncio.sleep(LOOK_S)
            pace.look(self._busy_since(), missed=int((loop.time() - due) / LOOK_S))
            state = self._metadata.state
            if member.stands_back:
                if not pace.is_slow or misses(state, self._node):
                    why = "the cluster needs it" if pace.is_slow else "it keeps up"
                    log.warning("this node takes part again: %s", why)
                    member.come_back()
            elif pace.is_slow and member.takes_part and can_spare(state, self._node):
                await self._stand_back(candidate())

    async def _stand_back(self, candidate: Candidate | None) -> None:
        log.warning("this node is slow: handing its roles to other nodes until it recovers")
        await hand_over_controller(candidate)
        if not self._member.takes_part:
            # The node may be stopping by now, with a lease that other nodes would not wait out.
            return
        try:
            await self._member.stand_back("it is slow")
        except SsGovernError as error:
            log.warning("could not hand over this node's roles: %s", error)
            await asyncio.sleep(_ASK_AGAIN_S)
