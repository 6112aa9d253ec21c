"""Runs the `Controller` on the Raft leader: serves requests, runs passes, appends decisions.

Decisions are made one at a time, because each must see the result of the previous one. A decision
is appended directly after the last replayed entry, and must be replayed before the next one is
made. Heartbeats wait neither for decisions nor for the disk.

The controller grants leases only if a majority has confirmed its leadership within the last
`CONTROLLER_CONFIRMED_MS`. A successor can only be elected after that confirmation. So the successor
knows how long it must wait for all of the old controller's leases to expire (see
`controller.settings`), even if the old controller is partitioned, paused or unaware of being
replaced.

A node gets no lease while the entry that fences it is being appended. Stalls of the local event
loop do not count towards heartbeat timeouts.

If the outcome of an append is unknown, the controller steps down. The next controller, here or
elsewhere, finds the outcome in the log. This module uses Raft and the peer links only through
interfaces.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from ssgovern import limits
from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState
from ssgovern.core.controller.access_codec import command_from_wire
from ssgovern.core.controller.codec import (
    encode_entry,
    in_sync_from_wire,
    registration_from_wire,
    resigned_from_wire,
)
from ssgovern.core.controller.controller import Controller
from ssgovern.core.controller.nodes import NodeRegistration, NodeStopping
from ssgovern.core.controller.replicas import InSyncRequest, Resigned
from ssgovern.core.controller.requests import Candidates, Request, sentences
from ssgovern.core.controller.rows import NOBODY, first_epoch
from ssgovern.core.controller.safety import Decision
from ssgovern.core.controller.state import ClusterSettings, NodesFenced, Record
from ssgovern.errors import (
    ConfigError,
    FencedError,
    InvalidArgumentError,
    LimitExceededError,
    NotControllerError,
    OverloadedError,
    ShuttingDownError,
    SsGovernError,
    UnavailableError,
    UnsupportedTypeError,
)
from ssgovern.model import LogPosition, NodeId, ShardId, ShardMap
from ssgovern.runtime import Runtime
from ssgovern.server.node.candidate.commands import (
    AddCandidate,
    RemoveCandidate,
    TransferController,
    command_of,
)
from ssgovern.server.node.candidate.founder import Founder
from ssgovern.server.node.candidate.founding import Claim
from ssgovern.server.node.candidate.interfaces import ConsensusLog, PushLinks
from ssgovern.server.node.candidate.metadata_feed import MetadataFeed
from ssgovern.server.node.candidate.voters import change_candidates, demote_leaving
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.service.roles import BUILT_IN
from ssgovern.transport.signal import Signal
from ssgovern.wire.codec import decode, encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2, peer_pb2

log = logging.getLogger("ssgovern.controller")

_PASSES_IN_A_ROW_MAX = 16
_RETRY_PAUSE_S = 0.05


class _QueuedRequest:
    """A queued request and the future for its result."""

    __slots__ = ("answer", "request")

    def __init__(self, request: Request, answer: asyncio.Future[tuple[str, int]]) -> None:
        self.request = request
        self.answer = answer


class ControllerDriver:
    """Runs on every candidate, but is idle unless that candidate is the Raft leader."""

    def __init__(
        self,
        me: NodeId,
        consensus: ConsensusLog,
        metadata: Metadata,
        links: PushLinks,
        runtime: Runtime,
        *,
        settings: ClusterSettings,
        claims: Callable[[], Mapping[NodeId, Claim]],
        inherited: Callable[[], tuple[NodeRegistration, ShardMap] | None] = lambda: None,
        access: AccessState = EMPTY_ACCESS,
        addresses: Mapping[NodeId, str] | None = None,
    ) -> None:
        """Set up the driver of the candidate `me`.

        `settings`, `claims`, `inherited` and `access` are only passed on to `Founder`. `addresses`
        are the candidates' configured addresses, used to redirect requests to the controller.
        """
        self.doubts_own_network: Callable[[], bool] = lambda: False
        """While this is true, no silent node is fenced (ADR 69)."""
        self._me = me
        self._log = consensus
        self._metadata = metadata
        self._links = links
        self._addresses = dict(addresses or {})
        self._wall_ms = runtime.wall_ms
        self._loop = asyncio.get_running_loop()
        self._controller: Controller | None = None
        self._term = 0
        self._waiting: deque[_QueuedRequest] = deque()
        self._woken = Signal()
        self._last_run_ms = self._now_ms()
        self._changing_candidates = False
        # The metadata index in each node's last heartbeat.
        self._replayed: dict[NodeId, int] = {}
        # The nodes whose fencing is being written to the log. Their leases must not be renewed.
        self._ending: dict[NodeId, None] = {}
        self._feed = MetadataFeed(metadata, links, self._members)
        self._founder = Founder(
            me,
            consensus,
            metadata,
            runtime,
            settings=settings,
            claims=claims,
            inherited=inherited,
            access=access,
        )
        metadata.record_listeners.append(self._on_records)
        metadata.listeners.append(lambda _change: self._woken.set())

    def __repr__(self) -> str:
        role = repr(self._controller) if self._controller else "idle"
        return f"<ControllerDriver node={self._me} term={self._term} {role}>"

    @property
    def is_controller(self) -> bool:
        """Whether this node is the active controller."""
        return self._active() is not None

    @property
    def trouble(self) -> str:
        """Why the cluster is not founded yet. Empty after founding, or if the reason is unknown."""
        return "" if self._metadata.state.cluster_id else self._founder.trouble

    def wake(self) -> None:
        """Signal that leadership may have changed."""
        self._woken.set()

    async def run(self) -> None:
        """Act as controller whenever this candidate leads. Runs until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._watch_stalls(), name="controller-stalls")
                while True:
                    self._woken.clear()
                    self._update_role()
                    if self._controller is not None:
                        await self._decide_what_is_due()
                    elif self._log.is_leader and not self._metadata.state.cluster_id:
                        await self._founder.maybe_found()
                    await self._pause()
        finally:
            self._refuse_waiting(ShuttingDownError("the node is stopping"))

    async def _pause(self) -> None:
        await self._woken.wait(limits.CONTROLLER_PASS_MS / 1000.0)

    def _now_ms(self) -> float:
        return self._loop.time() * 1000.0

    # --- stalls ----------------------------------------------------------------------------

    async def _watch_stalls(self) -> None:
        while True:
            await asyncio.sleep(limits.CONTROLLER_PASS_MS / 1000.0)
            self._note_running()

    def _note_running(self) -> float:
        """Extend deadlines by the length of any event loop stall, and return the current time.

        Call this before every timeout check, because after a stall the check may run before the
        `_watch_stalls` task has noticed the stall.
        """
        now_ms = self._now_ms()
        late_ms = now_ms - self._last_run_ms - limits.CONTROLLER_PASS_MS
        self._last_run_ms = now_ms
        if late_ms > limits.CONTROLLER_PASS_MS and self._controller is not None:
            log.warning("event loop stalled for %.0f ms: heartbeat deadlines extended", late_ms)
            self._controller.suspend(late_ms)
        return now_ms

    # --- becoming controller and stepping down ---------------------------------------------

    def _active(self) -> Controller | None:
        """Return the controller if this node still believes that it leads."""
        controller = self._controller
        if controller is None or not self._log.is_leader or self._log.term != self._term:
            return None
        return controller if controller.state is self._metadata.state else None

    def _update_role(self) -> None:
        self._metadata.note_controller(self._log.leader_id or NOBODY, self._log.term)
        if self._controller is not None and self._active() is None:
            self._step_down("another candidate may lead")
        if self._controller is None and self._log.is_leader and self._metadata.state.cluster_id:
            self._activate()

    def note_new_address(self, node: NodeId) -> None:
        """Note that a node has connected from another address than before."""
        if self._controller is not None:
            self._controller.soft.attempts.note_new_address(node, self._now_ms())

    def _activate(self) -> None:
        self._term = self._log.term
        self._last_run_ms = self._now_ms()
        self._controller = Controller(
            self._metadata.state,
            self._last_run_ms,
            first_epoch=first_epoch(self._wall_ms()),
        )
        log.info(
            "node %d is the controller in term %d: %r", self._me, self._term, self._metadata.state
        )
        self._feed.begin()

    def _step_down(self, why: str) -> None:
        self._controller = None
        self._feed.end()
        log.info("node %d is no longer the controller of term %d: %s", self._me, self._term, why)
        self._refuse_waiting(self._not_controller())

    def _refuse_waiting(self, error: SsGovernError) -> None:
        """Fail all queued requests. None of them has had any effect."""
        while self._waiting:
            answer = self._waiting.popleft().answer
            if not answer.done():
                answer.set_exception(error)

    def _not_controller(self) -> NotControllerError:
        controller = self._log.leader_id or NOBODY
        known = self._metadata.state.nodes.get(controller)
        address = known.address if known is not None else self._addresses.get(controller, "")
        where = f"node {controller} is" if controller not in (NOBODY, self._me) else "nobody is yet"
        return NotControllerError(
            f"node {self._me} is not the controller, {where}",
            controller=NOBODY if controller == self._me else controller,
            address="" if controller == self._me else address,
        )

    # --- deciding --------------------------------------------------------------------------

    async def _decide_what_is_due(self) -> None:
        """Alternate between serving requests and running controller passes until none is due."""
        for _ in range(_PASSES_IN_A_ROW_MAX):
            if not await self._serve_waiting():
                return
            if not await self._pass() and not self._waiting:
                break
        else:
            self._woken.set()
        await self._follow_candidates()

    async def _serve_waiting(self) -> bool:
        """Process queued requests; return False if this node is no longer the controller."""
        while self._waiting:
            controller = self._active()
            if controller is None:
                return False
            batch: list[_QueuedRequest] = []
            while self._waiting and len(batch) < limits.CONTROLLER_BATCH_MAX:
                waiting = self._waiting.popleft()
                if not waiting.answer.done():
                    batch.append(waiting)
            decided = controller.decide(
                [waiting.request for waiting in batch],
                self._note_running(),
            )
            try:
                index = await self._append(decided.records)
            except FencedError, OverloadedError:
                # Nothing was appended, so retry. A loss of leadership is detected separately.
                self._waiting.extendleft(reversed(batch))
                await asyncio.sleep(_RETRY_PAUSE_S)
                return self._active() is not None
            except LimitExceededError as error:
                _answer_all(batch, [error] * len(batch), 0)
            except SsGovernError as error:
                ended = self._ended(error)
                _answer_all(batch, [ended] * len(batch), 0)
                self._step_down(str(error))
                return False
            else:
                _answer_all(batch, decided.outcomes, index)
        return True

    def _ended(self, error: SsGovernError) -> SsGovernError:
        if isinstance(error, NotControllerError):
            return self._not_controller()
        return UnavailableError(
            f"the controller lost leadership; the outcome is not known: {error}"
        )

    async def _append(self, records: Sequence[Record]) -> int:
        """Commit records directly after the last replayed entry; return the resulting index."""
        after = self._metadata.index
        if not records:
            return after
        self._ending = _fenced_by(records)
        try:
            body = encode_entry(records, self._wall_ms())
            index = await self._log.append(body, after=after)
        finally:
            self._ending = {}
        assert self._metadata.index >= index, "an entry was committed and not replayed here"
        return index

    async def _pass(self) -> bool:
        """Run one controller pass; return whether it committed anything."""
        controller = self._active()
        if controller is None:
            return False
        now_ms = self._note_running()
        for node in controller.state.sorted_nodes():
            if node.live and node.id != self._me:
                controller.note_gone(node.id, gone=self._links.is_refused(node.id))
        decision = controller.decide_pass(now_ms, may_fence=not self.doubts_own_network())
        return await self._commit_decision(decision)

    async def _commit_decision(self, decision: Decision) -> bool:
        """Append the decision of a pass; return whether any records were committed."""
        if not decision.records:
            if decision.sentence:
                log.warning(decision.sentence)
            return False
        try:
            await self._append(decision.records)
        except (FencedError, OverloadedError) as error:
            log.debug("not decided yet: %s", error)
            await asyncio.sleep(_RETRY_PAUSE_S)
            return False
        except SsGovernError as error:
            self._step_down(str(error))
            return False
        log.info(decision.sentence)
        return True

    def _on_records(self, records: Sequence[Record]) -> None:
        controller = self._controller
        if controller is None or controller.state is not self._metadata.state:
            return
        now_ms = self._now_ms()
        for record in records:
            controller.notice(record, now_ms)

    # --- candidates ------------------------------------------------------------------------

    async def _follow_candidates(self) -> None:
        """Record the Raft members in the metadata, and remove leaving nodes from Raft."""
        controller = self._active()
        if controller is None or self._changing_candidates:
            return
        request = Candidates(self._members())
        decided = controller.decide([request], self._now_ms())
        if decided.records:
            sentence = "; ".join(record.reason for record in decided.records)
            await self._commit_decision(Decision(decided.records, f"{sentence}."))
        elif (going := demote_leaving(controller.state, self._log)) is not None:
            await self._drop_candidate(going)

    def _members(self) -> tuple[NodeId, ...]:
        return (*self._log.candidates, *self._log.learners)

    async def _drop_candidate(self, node: NodeId) -> None:
        if node == self._me:
            await self.hand_over()
            return
        try:
            await self._log.change_members(
                [voter for voter in self._log.candidates if voter != node]
            )
            log.info("Node %d is no longer a voter, because it is leaving.", node)
        except SsGovernError as error:
            log.debug("node %d still votes: %s", node, error)

    # --- requests --------------------------------------------------------------------------

    async def on_request(self, source: NodeId, type_: int, body: bytes) -> bytes:
        """Handle a node's request. Raises NotControllerError if this is not the controller.

        A node may only make requests for itself, except for forwarded commands.
        """
        if type_ == MessageType.NODE_HEARTBEAT:
            return self.on_heartbeat(source, body)
        if type_ == MessageType.METADATA_FETCH:
            return self._metadata.message(decode(peer_pb2.MetadataFetchRequest, body).after)
        if type_ == MessageType.FORWARDED_COMMAND:
            forwarded = decode(peer_pb2.ForwardedCommandRequest, body)
            if forwarded.HasField("access"):
                sentence, _ = await self._decide(command_from_wire(forwarded.access, BUILT_IN))
            else:
                sentence = await self.command(forwarded.command)
            return encode(native_pb2.ClusterCommandResponse(sentence=sentence))
        request = _request_of(type_, body)
        _check_source(source, request.node)
        if isinstance(request, NodeRegistration):
            # The node counts as a candidate if it is a Raft member, regardless of its own
            # configuration.
            request = replace(request, candidate=request.node in self._members())
        sentence, index = await self._decide(request)
        if not isinstance(request, NodeRegistration):
            return encode(peer_pb2.ControllerResponse(sentence=sentence, index=index))
        state = self._metadata.state
        granted = state.nodes[request.node]
        if granted.boot_id != request.boot_id:
            # A later registration in the same batch replaced this one.
            raise UnavailableError(f"another process registered as node {request.node} meanwhile")
        return encode(
            peer_pb2.NodeRegisterResponse(
                session=granted.session, cluster_id=state.cluster_id, index=index
            )
        )

    def on_heartbeat(self, source: NodeId, body: bytes) -> bytes:
        """Answer a heartbeat synchronously."""
        heartbeat = decode(peer_pb2.NodeHeartbeatRequest, body)
        node = NodeId(heartbeat.node_id)
        _check_source(source, node)
        controller = self._require_active()
        known = controller.state.nodes.get(node)
        if node in controller.state.retired:
            raise FencedError(f"node {node} has left the cluster", node=node, left=1)
        if known is None or known.session < heartbeat.session:
            # This controller does not know the session, so a newer controller must have granted it.
            raise self._not_controller()
        now_ms = self._note_running()
        positions = {
            ShardId(tail.shard): LogPosition(tail.epoch, tail.revision)
            for tail in heartbeat.positions[: limits.NODE_POSITIONS_MAX]
            if tail.shard < len(controller.state.rows)
        }
        controller.record_heartbeat(node, heartbeat.session, now_ms, positions)
        self._replayed[node] = heartbeat.index
        controller.note_full(node, full=heartbeat.disk_full)
        controller.note_known(node, heartbeat.format_max, heartbeat.capabilities)
        lease_ms = limits.NODE_LEASE_MS if self._may_grant(node, now_ms) else 0
        return encode(peer_pb2.NodeHeartbeatResponse(lease_ms=lease_ms, index=self._metadata.index))

    def _may_grant(self, node: NodeId, now_ms: float) -> bool:
        """Return whether it is safe to grant `node` a lease now.

        It is safe if the lease expires before any controller, this one or a successor, can give the
        node's shards to other nodes.
        """
        unconfirmed_ms = now_ms - self._log.confirmed_at * 1000.0
        return unconfirmed_ms <= limits.CONTROLLER_CONFIRMED_MS and node not in self._ending

    def _require_active(self) -> Controller:
        controller = self._active()
        if controller is None and self._log.is_leader:
            # This node leads Raft but is not the controller yet: either it was only just elected,
            # or the cluster has not been founded.
            self._update_role()
            controller = self._active()
            if controller is None and self._founder.is_stuck and self.trouble:
                raise ConfigError(self.trouble)
            if controller is None:
                raise UnavailableError(self.trouble or "the cluster is about to be founded")
        if controller is None:
            raise self._not_controller()
        return controller

    async def _decide(self, request: Request) -> tuple[str, int]:
        """Queue a request; return the decision's description and its log index."""
        self._require_active()
        if len(self._waiting) >= limits.CONTROLLER_REQUESTS_MAX:
            raise OverloadedError(f"{len(self._waiting)} requests are queued at the controller")
        waiting = _QueuedRequest(request, self._loop.create_future())
        self._waiting.append(waiting)
        self._woken.set()
        return await waiting.answer

    async def command(self, request: native_pb2.ClusterCommandRequest) -> str:
        """Execute an operator's command; return a one-sentence result.

        Raises NotControllerError, InvalidArgumentError or NotFoundError.
        """
        wanted = command_of(request)
        if isinstance(wanted, AddCandidate | RemoveCandidate):
            return await self._change_candidates(wanted)
        if isinstance(wanted, TransferController):
            return await self._transfer_controller(wanted.to)
        sentence, _ = await self._decide(wanted)
        return sentence

    async def _transfer_controller(self, to: NodeId) -> str:
        self._require_active()
        if to == self._me:
            return f"Node {to} is the controller already."
        if not await self._log.transfer(to):
            # Do not raise UnavailableError here: the forwarding node would keep retrying.
            raise InvalidArgumentError(
                f"node {to} did not take over in time: node {self._me} is still the controller",
                field="node_id",
            )
        return f"Node {to} takes over as the controller."

    async def hand_over(self) -> None:
        """Transfer leadership, if this node has it, before the node stops or leaves.

        Tries each live candidate in turn, and stays controller if none takes over.
        """
        for node in self._log.candidates:
            if not self._log.is_leader:
                return
            if node == self._me or self._links.is_refused(node):
                continue
            if not self._metadata.state.is_live(node):
                continue
            try:
                if await self._log.transfer(node):
                    log.info("Node %d takes over as the controller.", node)
                    return
            except SsGovernError as error:
                log.debug("node %d does not take over as the controller: %s", node, error)

    async def _change_candidates(self, wanted: AddCandidate | RemoveCandidate) -> str:
        controller = self._require_active()
        if self._changing_candidates:
            raise OverloadedError("another change of the candidates is under way: one at a time")
        self._changing_candidates = True
        try:
            sentence = await change_candidates(
                self._log,
                controller.state,
                self._me,
                wanted,
                self._record_candidates,
                self._until_replayed,
            )
        finally:
            self._changing_candidates = False
            self._woken.set()
        log.info(sentence)
        return sentence

    async def _record_candidates(self, members: tuple[NodeId, ...]) -> None:
        await self._decide(Candidates(members))

    async def _until_replayed(self, node: NodeId) -> None:
        index = self._metadata.index
        # Only a new heartbeat counts, because the node may have restarted with less metadata.
        self._replayed.pop(node, None)
        while self._replayed.get(node, -1) < index:
            await asyncio.sleep(limits.NODE_HEARTBEAT_MS / 5000.0)
            self._require_active()


def _request_of(
    type_: int, body: bytes
) -> NodeRegistration | InSyncRequest | Resigned | NodeStopping:
    match type_:
        case MessageType.NODE_REGISTER:
            return registration_from_wire(decode(peer_pb2.NodeRegisterRequest, body))
        case MessageType.IN_SYNC_CHANGE:
            return in_sync_from_wire(decode(peer_pb2.InSyncChangeRequest, body))
        case MessageType.SHARD_RESIGNED:
            return resigned_from_wire(decode(peer_pb2.ShardResignedRequest, body))
        case MessageType.NODE_STOPPING:
            stopping = decode(peer_pb2.NodeStoppingRequest, body)
            node = NodeId(stopping.node_id)
            return NodeStopping(node, stopping.session, stopping.if_spared, stopping.is_unreachable)
        case _:
            raise UnsupportedTypeError(f"the controller knows no request of type {type_}")


def _fenced_by(records: Sequence[Record]) -> dict[NodeId, None]:
    return {
        node: None
        for record in records
        if isinstance(record.change, NodesFenced)
        for node in record.change.nodes
    }


def _check_source(source: NodeId, node: NodeId) -> None:
    if source != node:
        raise InvalidArgumentError(
            f"node {source} sent a request on behalf of node {node}", field="node_id"
        )


def _answer_all(
    batch: Sequence[_QueuedRequest], outcomes: Sequence[Decision | SsGovernError], index: int
) -> None:
    for sentence in sentences([waiting.request for waiting in batch], outcomes):
        log.info(sentence)
    for waiting, outcome in zip(batch, outcomes, strict=True):
        if waiting.answer.done():
            continue
        if isinstance(outcome, Decision):
            waiting.answer.set_result((outcome.sentence, index))
        else:
            waiting.answer.set_exception(outcome)
