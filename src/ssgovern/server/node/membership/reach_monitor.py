"""Withdraws this node while most of its peers cannot reach it, and brings it back (ADR 69).

The node asks its peers for evidence, and `reach` judges it. Invariants:
- A node only ever withdraws itself, so wrong evidence cannot evict another node.
- A peer that does not answer is never evidence against this node.
- Nothing is sent while all links are steady.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from ssgovern.core.controller.safety import named
from ssgovern.model import NodeId
from ssgovern.sdk.client.admin.all_nodes import ask_nodes, split_errors
from ssgovern.server.node.candidate.candidate import Candidate
from ssgovern.server.node.membership.hand_over import hand_over_controller
from ssgovern.server.node.membership.member_driver import MemberDriver
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.node.membership.peer_prober import ANSWER_MS, PeerProber
from ssgovern.server.node.membership.reach import ReachDetector, is_at_fault, probers_of
from ssgovern.transport.links import PeerLinks
from ssgovern.transport.signal import Signal
from ssgovern.wire.codec import decode, encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import peer_pb2

log = logging.getLogger("ssgovern.node")

_CHECK_S: Final = 1.5
"""The shortest time between the starts of two checks."""
_IDLE_S: Final = 5.0
"""How often a node that was not at fault checks again, while one of its links stays down."""
_DOUBT_S_MAX: Final = 12.0
"""Doubt delays the replacement of nodes that have really failed, so it is bounded."""

_Answers = dict[NodeId, peer_pb2.ReachResponse]


class _Survey(NamedTuple):
    """The state of the paths between this node and some peers."""

    answers: _Answers
    reached: list[NodeId]
    """The peers that answered this node's own large ping."""
    broken: list[NodeId]
    """The peers that are known to run, but whose path fails in at least one direction."""

    @property
    def is_needed(self) -> bool:
        """Whether a shard depends on this node. The peers decide, as their metadata is newer."""
        newest = max(self.answers.values(), key=lambda response: response.index, default=None)
        return newest is not None and newest.is_needed


class ReachMonitor:
    """Checks this node's network whenever one of its links fails."""

    def __init__(
        self,
        me: NodeId,
        metadata: Metadata,
        links: PeerLinks,
        prober: PeerProber,
        member: MemberDriver,
        has_link_from: Callable[[NodeId], bool],
    ) -> None:
        self._me = me
        self._metadata = metadata
        self._links = links
        self._prober = prober
        self._member = member
        self._has_link_from = has_link_from
        self._detector = ReachDetector()
        self._loop = asyncio.get_running_loop()
        self._woken = Signal()
        # The peers with which a link was lost since the latest check began.
        self._lost: dict[NodeId, None] = {}
        # The peers with a lost or missing link when the latest check began.
        self._troubled: list[NodeId] = []
        self._doubt_until_s = 0.0
        self._has_warned = False

    def is_in_doubt(self) -> bool:
        """Whether this node may be about to withdraw, and so must not evict other nodes."""
        return self._loop.time() < self._doubt_until_s

    @property
    def seems_unreachable(self) -> bool:
        """Whether this node is in doubt, and its latest check found it at fault."""
        return self._detector.strikes > 0 and self.is_in_doubt()

    def on_link_lost(self, node: NodeId) -> None:
        """Start a check, because a link to or from a peer was lost."""
        if node not in self._lost and node not in self._troubled:
            self._doubt_until_s = self._loop.time() + _DOUBT_S_MAX
        self._lost[node] = None
        self._woken.set()

    async def run(self, candidate: Callable[[], Candidate | None]) -> None:
        """Check until cancelled."""
        detector = self._detector
        while True:
            due_s = self._loop.time() + _CHECK_S
            self._woken.clear()
            lost, self._lost = self._lost, {}
            others = (node for node in sorted(self._metadata.state.nodes) if node != self._me)
            self._troubled = [node for node in others if node in lost or not self._is_linked(node)]
            if detector.is_withdrawn:
                await self._maybe_return(candidate())
            else:
                await self._maybe_withdraw(candidate())
            if not detector.strikes and all(node in self._troubled for node in self._lost):
                self._doubt_until_s = 0.0
            is_urgent = detector.strikes or detector.is_withdrawn
            if is_urgent or self._troubled:
                await asyncio.sleep(due_s - self._loop.time())
            if not is_urgent:
                await self._woken.wait(_IDLE_S)

    def _is_linked(self, node: NodeId) -> bool:
        return self._links.is_open(node) and self._has_link_from(node)

    # --- decisions -------------------------------------------------------------------------

    async def _maybe_withdraw(self, candidate: Candidate | None) -> None:
        survey = await self._find_fault()
        is_due = self._detector.on_check(at_fault=survey is not None)
        if survey is None:
            self._has_warned = False
            return
        if self._detector.strikes == 1:
            self._doubt_until_s = self._loop.time() + _DOUBT_S_MAX
        if not is_due:
            return
        await hand_over_controller(candidate)
        problem = (
            f"{named(survey.broken, 'node')} reach each other, but cannot reach this node or "
            "exchange large packets with it: check its firewall and its MTU"
        )
        if survey.is_needed or (candidate is not None and candidate.controller.is_controller):
            if not self._has_warned:
                why = "has the only complete copy of a shard" if survey.is_needed else "controls it"
                log.warning("%s. It stays in the cluster for now, because it %s", problem, why)
            self._has_warned = True
            return
        log.warning("%s. Other nodes take over its roles until that is repaired", problem)
        self._detector.withdraw(self._loop.time())
        self._member.set_unreachable(is_unreachable=True)

    async def _find_fault(self) -> _Survey | None:
        """Return the evidence if this node is at fault. Each step costs more than the last."""
        probers = probers_of(self._metadata.state, self._me)
        if len(probers) < 2 or not (self._troubled or self._detector.strikes):
            return None
        if not self._detector.strikes and not (await self._survey(self._troubled)).broken:
            return None
        survey = await self._survey(probers)
        peers = self._count(probers, survey)
        if 2 * len(survey.broken) <= peers:
            return None
        running = list(survey.answers)
        answers = await self._ask(running, running)
        reached = {node: list(map(NodeId, response.reached)) for node, response in answers.items()}
        return survey if is_at_fault(peers, survey.broken, reached) else None

    async def _maybe_return(self, candidate: Candidate | None) -> None:
        # A withdrawn node still votes, so it may have won an election.
        await hand_over_controller(candidate)
        probers = probers_of(self._metadata.state, self._me)
        survey = await self._survey(probers)
        working = [n for n in survey.reached if n not in survey.broken and self._has_link_from(n)]
        passed = 2 * len(working) >= self._count(probers, survey)
        if self._detector.on_probation_check(self._loop.time(), passed=passed) or survey.is_needed:
            why = "a shard has no other copy" if survey.is_needed else "its peers reach it"
            log.warning("this node takes part again: %s", why)
            self._detector.come_back(self._loop.time())
            self._member.set_unreachable(is_unreachable=False)

    def _count(self, probers: Sequence[NodeId], survey: _Survey) -> int:
        """Count the peers, except those that are fenced and give no sign of life."""
        return sum(self._metadata.state.is_live(n) or n in survey.answers for n in probers)

    # --- evidence --------------------------------------------------------------------------

    async def _survey(self, peers: Sequence[NodeId]) -> _Survey:
        async with asyncio.TaskGroup() as group:
            probing = group.create_task(self._prober.reached(peers), name="reach-probes")
            answers = await self._ask(peers, [self._me])
        reached = probing.result()
        broken = [
            node for node, response in answers.items() if not (response.reached and node in reached)
        ]
        return _Survey(answers, reached, broken)

    async def _ask(self, probers: Sequence[NodeId], targets: Sequence[NodeId]) -> _Answers:
        """Ask the probers which targets they reach; return the answers that arrive."""
        known = (self._metadata.controller_id, *sorted(self._metadata.state.nodes))
        relays = [node for node in known if self._is_linked(node) and node not in self._troubled]

        async def ask(prober: NodeId) -> peer_pb2.ReachResponse:
            request = peer_pb2.ReachRequest(node_id=self._me, witness_id=prober, targets=targets)
            to = prober if self._links.is_open(prober) or not relays else relays[0]
            answer = await self._links.ask_afresh(to, MessageType.REACH, encode(request), ANSWER_MS)
            return decode(peer_pb2.ReachResponse, answer)

        answers, errors = split_errors(await ask_nodes(probers, ask))
        for prober, error in errors.items():
            log.debug("node %d does not report which nodes it reaches: %s", prober, error)
        return answers
