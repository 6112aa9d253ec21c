"""Maintains a node's session, heartbeats and lease, and follows the cluster metadata.

Finds the controller through local Raft, metadata pushes, redirects or the seeds; registers until it
gets a session; then sends a heartbeat every half second.

The controller grants the lease in its response to a heartbeat. This node counts the lease from the
moment just before it sent that heartbeat. So the lease never ends later on this node than the
controller assumes, however long the messages take.

Heartbeats run concurrently, so that one unanswered heartbeat does not block the next ones until the
lease expires.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple, Protocol

from ssgovern import limits
from ssgovern.core.controller.codec import registration_to_wire
from ssgovern.core.controller.nodes import NodeRegistration
from ssgovern.core.controller.rows import NOBODY
from ssgovern.core.controller.state import FORMAT_VERSION_MAX
from ssgovern.errors import (
    Cause,
    DeadlineExceededError,
    FencedError,
    NotControllerError,
    PeerRefusedError,
    SsGovernError,
    UnavailableError,
    UnsupportedVersionError,
)
from ssgovern.model import LogPosition, NodeId, ShardId
from ssgovern.runtime import Runtime
from ssgovern.server.components import with_entries
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.transport.handshake import PeerHello
from ssgovern.transport.signal import Signal
from ssgovern.wire.codec import decode, encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import peer_pb2

log = logging.getLogger("ssgovern.member")

_BEATS_IN_FLIGHT_MAX = 4
_ROUND_PAUSE_MS = 100.0


class RequestLinks(Protocol):
    """The subset of `PeerLinks` used here."""

    def is_open(self, node: NodeId) -> bool: ...

    async def request(self, node: NodeId, type_: int, body: bytes, deadline: float) -> bytes: ...

    async def ask(
        self, address: str, type_: int, body: bytes, deadline: float
    ) -> tuple[PeerHello, bytes]: ...


class _Target(NamedTuple):
    """A node that may be the controller. Its id is 0 if only its address is known."""

    node: NodeId
    address: str


Local = Callable[[int, bytes], Awaitable[bytes]]
"""Sends a request to the local controller driver."""


class MemberDriver:
    """Owns the node's session with the controller. `run` owns all background tasks."""

    def __init__(
        self,
        me: NodeId,
        metadata: Metadata,
        links: RequestLinks,
        runtime: Runtime,
        *,
        registration: Callable[[], NodeRegistration],
        positions: Callable[[], Mapping[ShardId, LogPosition]],
        on_session: Callable[[int], None],
        on_lease: Callable[[float], None],
        on_left: Callable[[], None] = lambda: None,
        is_supervised: bool = False,
        is_able: Callable[[], bool] = lambda: True,
        is_full: Callable[[], bool] = lambda: False,
        candidates: Sequence[tuple[NodeId, str]] = (),
        seeds: Sequence[str] = (),
        leader: Callable[[], NodeId | None] = lambda: None,
        local: Local | None = None,
    ) -> None:
        """The driver calls `registration` for each new session and `positions` for each heartbeat.

        No heartbeats are sent while `is_able` is false, so that other nodes take over. `is_full`
        reports a full disk. `positions` may return the last log position of every shard, or only
        the positions that changed.

        `leader` returns the leader that the local Raft knows, 0 if it knows none, or None if this
        node does not run Raft. Without a leader, the node relies on metadata pushes and fetches any
        entries that it misses.
        """
        self.session = 0
        """The number of the current node session, or 0 if there is none."""
        self.lease_until_ms = 0.0
        self.is_id_taken = False
        """Whether a peer has said that this node's id is retired, or is another directory's."""
        self.refusal = ""
        """Why the controller rejected the registration; empty if it has not."""
        self._me = me
        self._my_address = ""
        self._metadata = metadata
        self._links = links
        self._runtime = runtime
        self._registration = registration
        self._positions = positions
        self._on_session = on_session
        self._on_lease = on_lease
        self._on_left = on_left
        self._is_able = is_able
        self._is_full = is_full
        self._reports_leaving = is_supervised
        """Whether to call `on_left` if the controller reports that this node's id is retired."""
        self._candidates = tuple(candidates)
        self._seeds = tuple(seeds)
        self._leader = leader
        self._local = local
        self._loop = asyncio.get_running_loop()
        self._tasks = asyncio.TaskGroup()
        self._beats = 0
        self._last_good = _Target(NOBODY, "")
        self._rotation = 0
        # Maps each target that timed out to the time until which it has the lowest priority.
        self._timed_out: dict[_Target, float] = {}
        self._leaving = False
        self.demotion_reason = ""
        """Why this node has given up its roles and paused registration, such as "is slow"."""
        self.is_unreachable = False
        """Whether this node stays without a session because most of its peers cannot reach it."""
        # A session that this node has stopped using, and that the controller may not have ended.
        self._abandoned = 0
        self._woken = Signal()
        self._behind = asyncio.Event()
        # The highest commit index that the controller has reported.
        self._known_index = 0
        self._known: dict[ShardId, LogPosition] = {}
        # The log positions already reported to the controller in this term and session. They must
        # all be sent again to a new controller.
        self._reported: dict[ShardId, LogPosition] = {}
        self._reported_term = 0

    def __repr__(self) -> str:
        return f"<MemberDriver node={self._me} session={self.session} asks={self._last_good.node}>"

    @property
    def takes_part(self) -> bool:
        """Whether this node has a session, is not stopping, and has not withdrawn."""
        return self.session != 0 and not self._has_withdrawn and not self._leaving

    @property
    def _has_withdrawn(self) -> bool:
        return bool(self.demotion_reason) or self.is_unreachable or self._abandoned != 0

    @property
    def controller_heard(self) -> bool:
        """Whether this node has a lease now."""
        return self._now_ms() < self.lease_until_ms

    @property
    def is_caught_up(self) -> bool:
        """Whether this node has a lease and has replayed up to the reported commit index."""
        return self.controller_heard and self._metadata.index >= self._known_index

    async def run(self) -> None:
        """Register with the controller and send heartbeats until cancelled."""
        async with asyncio.TaskGroup() as self._tasks:
            self._tasks.create_task(self._follow(), name="metadata-follow")
            while not self._leaving:
                if self.is_unreachable and self.session:
                    self._abandoned = self.session
                    self._lose_session(self.session, "most of its peers cannot reach this node")
                if self._abandoned:
                    await self._end_abandoned()
                if self._has_withdrawn:
                    # Heartbeat responses normally reveal missed metadata entries. No heartbeats are
                    # sent now, so poll for entries instead.
                    self._behind.set()
                else:
                    if self.session == 0:
                        await self._register()
                    self._begin_beat()
                await self._pause(limits.NODE_HEARTBEAT_MS)

    def leave(self) -> None:
        """Stop heartbeats and registration permanently, but keep following the metadata."""
        self._leaving = True

    async def demote(self, why: str) -> None:
        """End the session so that other nodes take over immediately, and pause registration.

        Raises OverloadedError if the cluster cannot spare this node, or the request's error. After
        an error, the node registers again. It cannot keep its old session, because the request may
        still reach the controller and end that session.
        """
        request = peer_pb2.NodeStoppingRequest(
            node_id=self._me, session=self.session, if_spared=True
        )
        self.demotion_reason = why
        self._lose_session(self.session, f"it {why}")
        deadline = self._loop.time() + limits.NODE_REQUEST_TIMEOUT_MS / 1000.0
        try:
            await self.ask_controller(MessageType.NODE_STOPPING, encode(request), deadline)
        except SsGovernError:
            self.come_back()
            raise

    def come_back(self) -> None:
        """Resume registration after `demote`."""
        self.demotion_reason = ""
        self.wake()

    def set_unreachable(self, *, is_unreachable: bool) -> None:
        """End the session and pause registration, or resume it."""
        self.is_unreachable = is_unreachable
        self.wake()

    async def _end_abandoned(self) -> None:
        """Ask the controller to promote other nodes now, instead of after the fencing timeout.

        The node must not register before this succeeds. It would get the same session back, and a
        delayed request could end that session while the node holds a lease.
        """
        request = peer_pb2.NodeStoppingRequest(
            node_id=self._me, session=self._abandoned, is_unreachable=True
        )
        deadline = self._loop.time() + limits.NODE_REQUEST_TIMEOUT_MS / 1000.0
        try:
            with suppress(FencedError):
                await self.ask_controller(MessageType.NODE_STOPPING, encode(request), deadline)
            self._abandoned = 0
        except SsGovernError as error:
            log.debug("session %d has not been ended yet: %s", self._abandoned, error)

    def wake(self) -> None:
        """Send a heartbeat immediately, because the controller may have changed."""
        self._woken.set()

    async def _pause(self, ms: float) -> None:
        await self._woken.wait(ms / 1000.0)
        self._woken.clear()

    def _now_ms(self) -> float:
        return self._loop.time() * 1000.0

    # --- the session -----------------------------------------------------------------------

    async def _register(self) -> None:
        while self.session == 0 and not self._leaving and not self.is_unreachable:
            registration = self._registration()
            self._my_address = registration.address
            body = encode(registration_to_wire(registration))
            deadline = self._loop.time() + limits.NODE_REFUSED_PAUSE_MS / 1000.0
            try:
                answer = await self.ask_controller(MessageType.NODE_REGISTER, body, deadline)
                granted = decode(peer_pb2.NodeRegisterResponse, answer)
            except (UnavailableError, DeadlineExceededError) as error:
                log.debug("no session yet: %s", error)
            except SsGovernError as error:
                self._note_refusal(str(error))
                self._check_id(error)
                self._maybe_left(error)
                await asyncio.sleep(limits.NODE_REFUSED_PAUSE_MS / 1000.0)
            else:
                self._begin_session(granted)

    def _check_id(self, error: SsGovernError) -> None:
        rejected = error.fields.get("cause"), error.fields.get("node")
        self.is_id_taken |= "left" in error.fields or rejected == (Cause.ID_TAKEN, str(self._me))

    def _note_refusal(self, why: str) -> None:
        if why and why != self.refusal:
            log.error("the cluster rejected this node: %s", why)
        self.refusal = why

    def _maybe_left(self, error: SsGovernError) -> None:
        """Call `on_left` if this node was removed from the cluster.

        A node whose id was already retired at startup does not call `on_left`. It keeps running, so
        that it can show why it was rejected. A supervised node is the exception: it always calls
        `on_left`, because its supervisor must learn that the node is gone.
        """
        if self._reports_leaving and "left" in error.fields and not self._leaving:
            self._reports_leaving = False
            self._on_left()

    def _begin_session(self, granted: peer_pb2.NodeRegisterResponse) -> None:
        self._note_refusal("")
        self._reported = {}
        self.session = granted.session
        self._reports_leaving = True
        log.info("session %d in cluster %s", self.session, granted.cluster_id.hex())
        self._note_index(granted.index, patience=False)
        self._on_session(self.session)

    def _lose_session(self, session: int, why: str) -> None:
        if session == self.session and not self._leaving:
            log.warning("session %d has ended: %s", session, why)
            self.session = 0
            self.lease_until_ms = 0.0
            self._on_session(0)
            self._woken.set()

    # --- heartbeats ------------------------------------------------------------------------

    def _begin_beat(self) -> None:
        if self._beats < _BEATS_IN_FLIGHT_MAX and self.takes_part and self._is_able():
            self._beats += 1
            self._tasks.create_task(self._beat(), name="node-heartbeat")

    async def _beat(self) -> None:
        session = self.session
        unreported = self._unreported()
        reported = self._reported
        sent_ms = self._now_ms()
        deadline = (sent_ms + limits.NODE_HEARTBEAT_TIMEOUT_MS) / 1000.0
        try:
            answer = await self._try_targets(
                MessageType.NODE_HEARTBEAT, self._heartbeat(session, unreported), deadline
            )
            reported.update(unreported)
            self._on_beat(session, sent_ms, decode(peer_pb2.NodeHeartbeatResponse, answer))
        except FencedError as error:
            self._lose_session(session, str(error))
            self._maybe_left(error)
        except SsGovernError as error:
            # A single failure is harmless: only the time since the last response matters.
            log.debug("a heartbeat was not answered: %s", error)
        finally:
            self._beats -= 1

    def _heartbeat(self, session: int, unreported: Mapping[ShardId, LogPosition]) -> bytes:
        request = peer_pb2.NodeHeartbeatRequest(
            node_id=self._me,
            session=session,
            index=self._metadata.index,
            disk_full=self._is_full(),
            format_max=FORMAT_VERSION_MAX,
            capabilities=with_entries(),
        )
        for shard, position in unreported.items():
            request.positions.add(shard=shard, epoch=position.epoch, revision=position.revision)
        return encode(request)

    def _unreported(self) -> dict[ShardId, LogPosition]:
        """Return the shards' last log positions that the controller has not been told yet.

        The result is limited to as many as fit into one heartbeat.
        """
        if self._reported_term != self._metadata.term:
            self._reported_term, self._reported = self._metadata.term, {}
        self._known.update(self._positions())
        unreported: dict[ShardId, LogPosition] = {}
        for shard, position in self._known.items():
            if self._reported.get(shard) != position:
                unreported[shard] = position
                if len(unreported) >= limits.NODE_POSITIONS_MAX:
                    break
        return unreported

    def _on_beat(
        self, session: int, sent_ms: float, answer: peer_pb2.NodeHeartbeatResponse
    ) -> None:
        if session != self.session:
            return
        self._note_index(answer.index, patience=True)
        if answer.lease_ms == 0:
            # The controller granted no lease, because it cannot confirm that it is still the Raft
            # leader. Another node may have taken over, so stop preferring this one.
            self._last_good = _Target(NOBODY, "")
        elif (until_ms := self._lease_end(sent_ms, answer.lease_ms)) > self.lease_until_ms:
            self.lease_until_ms = until_ms
            self._on_lease(until_ms)

    def _lease_end(self, sent_ms: float, lease_ms: int) -> float:
        return sent_ms + min(lease_ms, limits.NODE_LEASE_MS)

    # --- the metadata ----------------------------------------------------------------------

    def on_metadata(self, source: NodeId, body: bytes) -> None:
        """Apply a metadata push, and start a fetch if there is a gap before it.

        Raises InvalidArgumentError or UnsupportedVersionError if it cannot be read.
        """
        before = self._metadata.controller_id, self._metadata.term
        in_order = self._metadata.take(body)
        if (self._metadata.controller_id, self._metadata.term) != before:
            self.wake()
        if not in_order:
            self._behind.set()

    def _note_index(self, index: int, *, patience: bool) -> None:
        """Record the controller's commit index, and start a fetch if the local metadata is behind.

        The newest entries may still be on their way to this node. With `patience`, a fetch
        therefore starts only if the metadata is also behind the index that was reported earlier.
        """
        missed = max(self._known_index, 0 if patience else index)
        self._known_index = max(self._known_index, index)
        if self._metadata.index < missed:
            self._behind.set()

    async def _follow(self) -> None:
        """Fetch missing metadata entries whenever a gap is detected."""
        complained = False
        while True:
            await self._behind.wait()
            self._behind.clear()
            if self._leader():
                # This node is a candidate and knows the Raft leader, which will send it the missing
                # entries. Other nodes, including former candidates, know no Raft leader and fetch
                # the entries below.
                continue
            after = self._metadata.index
            body = encode(peer_pb2.MetadataFetchRequest(after=after))
            deadline = (self._now_ms() + limits.NODE_HEARTBEAT_TIMEOUT_MS) / 1000.0
            try:
                self._metadata.take(
                    await self._try_targets(MessageType.METADATA_FETCH, body, deadline)
                )
            except SsGovernError as error:
                if not complained:
                    log.warning("cannot fetch the cluster's metadata after %d: %s", after, error)
                complained = True
                await asyncio.sleep(_ROUND_PAUSE_MS / 1000.0)
                self._behind.set()
            else:
                complained = False
                if after < self._metadata.index < self._known_index:
                    self._behind.set()

    # --- finding the controller ------------------------------------------------------------

    async def ask_controller(
        self, type_: int, body: bytes, deadline: float, *, patient: bool = False
    ) -> bytes:
        """Send a request to the current controller, with retries.

        The request may execute twice if a response is lost. Each attempt has its own timeout unless
        `patient` is set (for slow commands). Raises the controller's error, or UnavailableError if
        no controller is found by the deadline (loop time, seconds).
        """
        while True:
            try_until = deadline
            if not patient:
                a_while = limits.NODE_REQUEST_TIMEOUT_MS / 1000.0
                try_until = min(deadline, self._loop.time() + a_while)
            try:
                return await self._try_targets(type_, body, try_until)
            except (NotControllerError, UnavailableError, DeadlineExceededError) as error:
                pause_s = _ROUND_PAUSE_MS * (0.5 + self._runtime.rng.random()) / 1000.0
                if self._loop.time() + pause_s >= deadline:
                    raise UnavailableError(f"no controller was found: {error}") from error
                await asyncio.sleep(pause_s)

    async def _try_targets(self, type_: int, body: bytes, deadline: float) -> bytes:
        """Try each possible controller once, the likeliest first."""
        found: SsGovernError = UnavailableError("no candidate is known")
        tried: dict[_Target, None] = {}
        if type_ == MessageType.METADATA_FETCH:
            # Any candidate answers a fetch, so this node would keep fetching its own metadata.
            tried[_Target(self._me, "")] = None
        hint: _Target | None = None
        while (target := self._next_target(tried, hint)) is not None:
            tried[target] = None
            hint = None
            try:
                answer = await self._ask(target, type_, body, deadline)
            except NotControllerError as error:
                found = error
                hint = _hinted(error)
            except (UnavailableError, PeerRefusedError, UnsupportedVersionError) as error:
                self._check_id(error)
                if isinstance(found, UnavailableError):
                    found = error
                if self._loop.time() >= deadline:
                    # The deadline has passed, so try no more targets. They would all time out at
                    # once, and would lose their priority through no fault of their own.
                    self._deprioritize(target)
                    raise found from None
            except DeadlineExceededError:
                self._deprioritize(target)
                raise
            else:
                self._last_good = target
                return answer
        self._last_good = _Target(NOBODY, "")
        self._rotation += 1
        raise found

    def _deprioritize(self, target: _Target) -> None:
        """Give a target that timed out the lowest priority for a while."""
        self._timed_out[target] = self._loop.time() + limits.NODE_LEASE_MS / 1000.0
        self._last_good = _Target(NOBODY, "")

    def _next_target(self, tried: Mapping[_Target, None], hint: _Target | None) -> _Target | None:
        asked_nodes = {target.node for target in tried if target.node != NOBODY}
        asked_addresses = {target.address for target in tried if target.address}
        for target in (hint, *self._targets()):
            if target is None or not self._can_ask(target):
                continue
            if target.node in asked_nodes or target.address in asked_addresses:
                continue
            return target
        return None

    def _can_ask(self, target: _Target) -> bool:
        """Whether this node can contact a target now.

        A target is out of reach if its address is unknown and no link to it is open. A later
        redirect may supply the address.
        """
        return bool(target.address) or target.node == self._me or self._links.is_open(target.node)

    def _targets(self) -> list[_Target]:
        """Return the possible controllers, the likeliest first."""
        likely = [self._leader() or NOBODY, self._metadata.controller_id, self._last_good.node]
        nodes = self._metadata.state.nodes
        known = {node.id: node.address for node in nodes.values() if node.candidate}
        others = [_Target(node, known.get(node, address)) for node, address in self._candidates]
        others += [
            _Target(node, known[node])
            for node in sorted(known)
            if node not in dict(self._candidates)
        ]
        others += [_Target(NOBODY, seed) for seed in self._seeds if seed != self._my_address]
        turn = self._rotation % len(others) if others else 0
        addresses = dict(self._candidates) | {node.id: node.address for node in nodes.values()}
        now = self._loop.time()
        self._timed_out = {
            target: until for target, until in self._timed_out.items() if until > now
        }
        targets = [
            *(_Target(node, addresses.get(node, "")) for node in likely if node != NOBODY),
            *([self._last_good] if self._last_good.address else []),
            *others[turn:],
            *others[:turn],
        ]
        return sorted(targets, key=lambda target: target in self._timed_out)

    async def _ask(self, target: _Target, type_: int, body: bytes, deadline: float) -> bytes:
        if target.node == self._me:
            if self._local is None:
                raise UnavailableError("this node is not a candidate")
            try:
                async with asyncio.timeout_at(deadline):
                    return await self._local(type_, body)
            except TimeoutError:
                raise DeadlineExceededError("the controller did not answer in time") from None
        # An unreachable node's links may be blocked behind a large message that never arrives.
        avoids_link = self.is_unreachable and type_ == MessageType.NODE_STOPPING and target.address
        if target.node != NOBODY and self._links.is_open(target.node) and not avoids_link:
            return await self._links.request(target.node, type_, body, deadline)
        _, answer = await self._links.ask(target.address, type_, body, deadline)
        return answer


def _hinted(error: NotControllerError) -> _Target | None:
    controller, address = error.fields.get("controller", ""), error.fields.get("address", "")
    if not controller.isdecimal() or controller == "0":
        return None
    return _Target(NodeId(int(controller)), address)
