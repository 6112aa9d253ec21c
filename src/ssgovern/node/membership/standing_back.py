"""A node that is slow has others do its work, if they can, until it keeps up.

A write waits for all who are in sync. A disk that takes seconds for each, or a machine that stands
still every few seconds, would make the whole cluster as slow, for ever: in between, the node seems
to be well. So it ends its session as if it stopped, and goes on as a copy that nobody waits for.
By that it sees how it does; when it keeps up, or is missed, it is back as after a restart.

Refuses to know what the disk is asked for, and how others take over.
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
    """Made with the node. `busy_since` says when the write began that the disk is at."""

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
        """Look how this node does, for ever."""
        member, pace = self._member, self._pace
        loop = asyncio.get_running_loop()
        while True:
            due = loop.time() + LOOK_S
            await asyncio.sleep(LOOK_S)
            pace.look(self._busy_since(), missed=int((loop.time() - due) / LOOK_S))
            state = self._metadata.state
            if member.stands_back:
                if not pace.is_slow or misses(state, self._node):
                    why = "it is missed" if pace.is_slow else "it keeps up"
                    log.warning("this node takes part again: %s", why)
                    member.come_back()
            elif pace.is_slow and member.takes_part and can_spare(state, self._node):
                await self._stand_back(candidate())

    async def _stand_back(self, candidate: Candidate | None) -> None:
        log.warning("this node is slow: others are to do its work until it keeps up")
        await hand_over_controller(candidate)
        if not self._member.takes_part:
            # It stops by now, perhaps with a lease that others would not wait for.
            return
        try:
            await self._member.stand_back("it is slow")
        except SsGovernError as error:
            log.warning("others do not do the work of this node: %s", error)
            await asyncio.sleep(_ASK_AGAIN_S)
