"""Moves roles and subscribers away from a node that is unfit to serve.

A write waits for all in-sync copies. A disk that takes seconds per write, or a machine that stalls
every few seconds, would slow the whole cluster without ever being fenced. Such a node ends its
session as if it were stopping. It keeps replicating without being in the in-sync sets, so it can
still measure its speed by its disk writes. It registers again when it has recovered, or when the
cluster needs it. A full disk and an expired certificate have the same effect.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

from ssgovern import limits
from ssgovern.core.controller.safety import can_spare, misses
from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.model import NodeId
from ssgovern.server.node.candidate.candidate import Candidate
from ssgovern.server.node.membership.hand_over import hand_over_controller
from ssgovern.server.node.membership.member_driver import MemberDriver
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.service.serving_status import ServingStatus

log = logging.getLogger("ssgovern.node")

SLOW: Final = "is slow"
_RETRY_S = 10.0
CHECK_INTERVAL_S: Final = 0.5
"""Interval between checks."""

_SLOW_CHECKS: Final = 8
"""The node counts as slow once it has failed this many more checks than it has passed."""
_MISSED_MAX: Final = 4
"""One event loop stall counts as at most this many failed checks."""
_RECOVERY_CHECKS: Final = 60
"""A slow node has recovered after this many passed checks in a row."""


class SlownessDetector:
    """Detects a slow node from periodic checks of its disk and event loop. Pure.

    One long event loop stall is not enough; repeated stalls are.
    """

    __slots__ = ("_behind", "_checks_to_recover", "_last_busy_since")

    def __init__(self) -> None:
        self._last_busy_since: float | None = None
        self._behind = 0
        self._checks_to_recover = 0

    @property
    def is_slow(self) -> bool:
        return self._checks_to_recover > 0

    def check(self, busy_since: float | None, missed: int = 0) -> None:
        """Record the result of one check.

        `busy_since` is the start time of the disk write in progress, if any. `missed` is the number
        of checks skipped because the event loop stalled.
        """
        behind = min(missed, _MISSED_MAX)
        if busy_since is not None and busy_since == self._last_busy_since:
            behind += 1
        self._last_busy_since = busy_since
        self._behind = self._behind + behind if behind else max(0, self._behind - 1)
        if self._behind >= _SLOW_CHECKS or (behind and self.is_slow):
            self._behind = 0
            self._checks_to_recover = _RECOVERY_CHECKS
        elif self.is_slow:
            self._checks_to_recover -= 1


class SlowNodeMonitor:
    """Hands this node's roles to other nodes while it is slow or has a degraded condition.

    `busy_since` returns the start time of the disk write in progress, if any. `degraded_condition`
    is `DegradedConditions.check`.
    """

    def __init__(
        self,
        node: NodeId,
        metadata: Metadata,
        member: MemberDriver,
        busy_since: Callable[[], float | None],
        degraded_condition: Callable[[], Awaitable[str]],
    ) -> None:
        self._degraded_condition = degraded_condition
        self._node = node
        self._metadata = metadata
        self._member = member
        self._busy_since = busy_since
        self._detector = SlownessDetector()

    async def run(self, candidate: Callable[[], Candidate | None]) -> None:
        """Check this node's speed periodically until cancelled."""
        member, detector = self._member, self._detector
        loop = asyncio.get_running_loop()
        while True:
            due = loop.time() + CHECK_INTERVAL_S
            await asyncio.sleep(CHECK_INTERVAL_S)
            detector.check(self._busy_since(), missed=int((loop.time() - due) / CHECK_INTERVAL_S))
            fault = await self._degraded_condition() or (SLOW if detector.is_slow else "")
            state = self._metadata.state
            if member.demotion_reason:
                if not fault or misses(state, self._node):
                    why = "the cluster needs it" if fault else "it keeps up"
                    log.warning("this node takes part again: %s", why)
                    member.come_back()
            elif fault and member.takes_part and can_spare(state, self._node):
                await self._demote(candidate(), fault)

    async def _demote(self, candidate: Candidate | None, fault: str) -> None:
        log.warning("this node %s: handing its roles to other nodes until it recovers", fault)
        await hand_over_controller(candidate)
        if not self._member.takes_part:
            # Shutdown began during the await above, and it is no longer safe to call `demote`.
            # The controller would promote other nodes at once, while this node kept its lease and
            # could still act as primary.
            return
        try:
            await self._member.demote(fault)
        except SsGovernError as error:
            log.warning("could not hand over this node's roles: %s", error)
            await asyncio.sleep(_RETRY_S)


class MemberStatus(Protocol):
    """The subset of `MemberDriver` needed to decide when to disconnect subscribers."""

    lease_until_ms: float
    refusal: str
    demotion_reason: str
    is_unreachable: bool


def _why_unfit(member: MemberStatus, without_lease_ms: float) -> str:
    if member.refusal:
        return "is rejected by its cluster"
    if member.demotion_reason:
        return member.demotion_reason
    if member.is_unreachable:
        return "cannot be reached by most of its cluster"
    is_cut_off = without_lease_ms >= limits.NODE_CUT_OFF_AFTER_MS
    return "is cut off from its cluster and receives no changes" if is_cut_off else ""


async def watch_serving_status(
    member: MemberStatus,
    serving_status: ServingStatus,
    shed: Callable[[SsGovernError], int],
    *,
    has_joined: Callable[[], bool],
) -> None:
    """Keep `serving_status` current, and disconnect native subscribers when the node becomes unfit.

    The node's data is then stale or absent, so clients should move to another node. A client that
    finds none may reconnect here. It is then served after all, unless the cluster has rejected this
    node.

    `shed` closes the connections and returns their number. Runs until cancelled.
    """
    loop = asyncio.get_running_loop()
    is_shed, leased_ms = False, loop.time() * 1000.0
    while True:
        await asyncio.sleep(CHECK_INTERVAL_S)
        now_ms = loop.time() * 1000.0
        # The end of a session resets the lease to 0.
        leased_ms = (member.lease_until_ms or leased_ms) if has_joined() else now_ms
        serving_status.on_checked(_why_unfit(member, now_ms - leased_ms))
        is_registering = not (
            member.lease_until_ms or member.demotion_reason or member.is_unreachable
        )
        if member.refusal:
            shed(UnavailableError(f"the cluster rejected this node: {member.refusal}"))
        elif not serving_status.reason:
            is_shed = False
        elif not (is_shed or is_registering):
            is_shed = True
            count = shed(serving_status.error())
            log.warning("this node %s: %d clients sent elsewhere", serving_status.reason, count)
