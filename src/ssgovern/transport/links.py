"""Outgoing links to other nodes: dialling, handshake, pings and reconnects.

A link carries requests and pushes in one direction; `server.api.native.peer` is the accepting
end. Invariants:
- There is at most one link to each node, and it carries no traffic before mutual authentication.
- The write buffer is bounded; pushes beyond the limit are dropped.
- A link is aborted if the peer stays silent (stalls of our own event loop do not count), because
  TCP takes far too long to time out or recover after a partition.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager

from ssgovern import limits
from ssgovern.errors import (
    DeadlineExceededError,
    InvalidArgumentError,
    OverloadedError,
    RemoteProtocolError,
    Retry,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import NodeId
from ssgovern.runtime import Runtime
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.transport import handshake
from ssgovern.transport.channel import (
    Channel,
    ConnectionLostError,
    DialRefusedError,
    open_channel,
)
from ssgovern.transport.handshake import PeerHello, PeerIdentity, Proven
from ssgovern.transport.packet_loss import LossMeter, packet_counts
from ssgovern.transport.tls import TlsDialler
from ssgovern.wire.codec import decode, encode
from ssgovern.wire.frames import Kind, MessageType, encode_checked_frame, encode_message
from ssgovern.wire.pb import peer_pb2

log = logging.getLogger("ssgovern.links")

_PING_S = limits.PEER_PING_MS / 1000.0
_UNANSWERED_PINGS_MAX = limits.OUTBOUND_STALL_MS // limits.PEER_PING_MS
LARGE_PING = encode(peer_pb2.PeerPingRequest(padding=bytes(limits.PEER_PROBE_BYTES)))
"""The body of a ping that is answered only if the path delivers full-size packets both ways."""


class _Link:
    """The state of the link to one node."""

    __slots__ = (
        "address",
        "cause",
        "channel",
        "dropped",
        "failure",
        "faults",
        "hello",
        "is_refused",
        "is_removed",
        "is_taken_for_copy",
        "loss",
        "node",
        "proven",
        "refusal",
        "sent_bytes",
        "task",
    )

    def __init__(self, node: NodeId, address: str) -> None:
        self.node = node
        self.address = address
        self.channel: Channel | None = None
        """The authenticated connection, if any."""
        self.hello: PeerHello | None = None
        self.proven: Proven | None = None
        self.is_refused = False
        self.is_taken_for_copy = False
        self.is_removed = False
        """Set when the peer is removed; the link's task is about to end."""
        self.refusal = ""
        self.failure = f"{address}: not dialled yet"
        self.faults = HourlyWarnings(log)
        self.cause = ""
        self.dropped = 0
        """Consecutive pushes dropped because the write buffer was full."""
        self.sent_bytes = 0
        self.loss = LossMeter()
        self.task: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        state = "open" if self.channel is not None else self.failure
        return f"<Link {self.node} at {self.address} {state} dropped={self.dropped}>"

    @property
    def open_channel(self) -> Channel | None:
        channel = self.channel
        return channel if channel is not None and channel.is_open else None


class PeerLinks:
    """A node's outgoing links. `run` maintains them; call other methods from the same loop."""

    def __init__(
        self,
        me: PeerIdentity,
        runtime: Runtime,
        *,
        on_link: Callable[[NodeId], None],
        on_lost: Callable[[NodeId], None],
        on_refused: Callable[[NodeId], None] = lambda _: None,
        check: Callable[[PeerHello], None] = lambda _: None,
        has_link_from: Callable[[NodeId], bool] = lambda _: False,
        tls: TlsDialler | None = None,
    ) -> None:
        """Set up the links of the node `me`.

        `on_refused` is called whenever a dial ends in "connection refused". `check` raises
        PeerRefusedError to reject a peer's identity. `has_link_from` returns whether a given peer
        has an open link to this node.
        """
        self._me = me
        self._has_incoming_link = has_link_from
        self._check = check
        self._tls = tls
        self._runtime = runtime
        self._on_link = on_link
        self._on_lost = on_lost
        self._on_refused = on_refused
        self._links: dict[NodeId, _Link] = {}
        self._changed = asyncio.Event()
        self.pushes_dropped = 0
        """Pushes dropped because the link was down or its write buffer was full."""

    def __repr__(self) -> str:
        return f"<PeerLinks of {self._me.node_id}: {list(self._links.values())}>"

    # --- peers -----------------------------------------------------------------------------

    def set_peers(self, addresses: Mapping[NodeId, str]) -> None:
        """Replace the set of nodes to dial, ignoring this node itself.

        A link whose address changed is reconnected. For closed links, `on_lost` is called later
        from the link's task.
        """
        wanted = {
            node: address for node, address in sorted(addresses.items()) if node != self._me.node_id
        }
        for node, link in list(self._links.items()):
            if wanted.get(node) != link.address:
                del self._links[node]
                link.is_removed = True
                if link.task is not None:
                    link.task.cancel()
        for node, address in wanted.items():
            if node not in self._links:
                self._links[node] = _Link(node, address)
                self._changed.set()

    async def run(self) -> None:
        """Maintain all links until cancelled. Cancellation does not trigger `on_lost`."""
        async with asyncio.TaskGroup() as group:
            while True:
                self._changed.clear()
                for link in self._links.values():
                    if link.task is None:
                        link.task = group.create_task(
                            self._maintain(link), name=f"link to node {link.node}"
                        )
                await self._changed.wait()

    # --- state -----------------------------------------------------------------------------

    def is_open(self, node: NodeId) -> bool:
        """Whether the link to a node is usable."""
        link = self._links.get(node)
        return link is not None and link.open_channel is not None

    def hello(self, node: NodeId) -> PeerHello | None:
        """Return the identity from a node's hello, or None if the link is down."""
        link = self._links.get(node)
        return link.hello if link is not None and link.open_channel is not None else None

    def is_refused(self, node: NodeId) -> bool:
        """Whether the last dial ended in "connection refused", so the node is dead, not slow.

        The result is False if any of the peer's addresses timed out. It is also False if the peer
        has an open link to this node. The peer is then alive, so a firewall or a wrong address
        caused the refusal.
        """
        link = self._links.get(node)
        return link is not None and link.is_refused and not self._has_incoming_link(node)

    @property
    def is_taken_for_copy(self) -> bool:
        """Whether a peer rejects this node because another process runs with its data."""
        return any(link.is_taken_for_copy for link in self._links.values())

    def refusal(self, node: NodeId) -> str:
        """Return the reason why either side rejected the handshake, or "" if neither did."""
        link = self._links.get(node)
        return "" if link is None else link.refusal

    def failure(self, node: NodeId) -> str:
        """Return the reason why the link to a node is down, or "" if it is open."""
        link = self._links.get(node)
        if link is None:
            return "not one of the nodes that are dialled"
        return "" if link.open_channel is not None else link.failure

    def cause(self, node: NodeId) -> str:
        """Return the `Cause` of a link's failure, or "" if it has none."""
        link = self._links.get(node)
        return "" if link is None else link.cause

    def lost_percent(self, node: NodeId) -> int:
        """Return the share of the recent packets to a node that the network has lost."""
        link = self._links.get(node)
        return 0 if link is None else link.loss.percent

    # --- sending ---------------------------------------------------------------------------

    def send(self, node: NodeId, type_: int, body: bytes) -> bool:
        """Push a message. Return False if it was dropped because the link is down or congested.

        True does not guarantee delivery: messages in flight are lost if the link fails.
        """
        link = self._links.get(node)
        channel = None if link is None else link.open_channel
        if link is None or channel is None:
            self.pushes_dropped += 1
            return False
        if channel.outbound_bytes + len(body) > limits.PEER_OUTBOUND_BYTES_MAX:
            self.pushes_dropped += 1
            if not link.dropped:
                log.warning(
                    "node %d at %s has not read %d bytes: dropping further messages to it",
                    node,
                    link.address,
                    channel.outbound_bytes,
                )
            link.dropped += 1
            return False
        link.dropped = 0
        _push(link, channel, type_, body)
        return True

    async def request(self, node: NodeId, type_: int, body: bytes, deadline: float) -> bytes:
        """Send a request to a node and return the response. `deadline` is in `loop.time()`.

        Raises the peer's error, UnavailableError if the link is down or fails,
        DeadlineExceededError (outcome unknown), or OverloadedError if the link is congested
        (nothing was sent).
        """
        link = self._links.get(node)
        channel = None if link is None else link.open_channel
        if link is None or channel is None:
            raise UnavailableError(f"no link to node {node}: {self.failure(node)}")
        if (
            channel.in_flight >= limits.PEER_IN_FLIGHT_MAX
            or channel.outbound_bytes + len(body) > limits.PEER_OUTBOUND_BYTES_MAX
        ):
            raise OverloadedError(
                f"node {node}: too many requests or bytes are pending on the link"
            )
        link.sent_bytes += limits.FRAME_HEADER_BYTES + len(body)
        return await channel.send_request(type_, body, deadline)

    async def send_paced(self, node: NodeId, type_: int, bodies: Iterable[bytes]) -> bool:
        """Push a sequence of messages one at a time. Return False if the link fails first.

        Each is sent after the previous one has arrived, so on a slow link other traffic waits for
        at most one of them. Concurrent sequences interleave.
        """
        link = self._links.get(node)
        channel = None if link is None else link.open_channel
        if link is None or channel is None:
            return False
        loop = asyncio.get_running_loop()
        for body in bodies:
            if not channel.is_open:
                return False
            _push(link, channel, type_, body)
            try:
                # Pushes are not acknowledged, so a ping after each one confirms its delivery.
                await channel.send_request(
                    MessageType.PEER_PING, b"", loop.time() + limits.OUTBOUND_STALL_MS / 1000.0
                )
            except SsGovernError as error:
                channel.fail(error)
                return False
        return True

    async def ask(
        self, address: str, type_: int, body: bytes, deadline: float
    ) -> tuple[PeerHello, bytes]:
        """Send one request to an address over a temporary connection.

        The dial and handshake have short timeouts, even if `deadline` is far off. Raises the same
        errors as `request`, and also PeerRefusedError or UnsupportedVersionError.
        """
        async with self.connected(address, deadline) as (hello, channel):
            return hello, await channel.send_request(type_, body, deadline)

    async def ask_afresh(self, node: NodeId, type_: int, body: bytes, answer_ms: float) -> bytes:
        """Send one request to a node over a temporary connection, or else over the link.

        The temporary connection neither waits behind the link's traffic nor blocks it. `answer_ms`
        counts from when the request is sent. Raises the same errors as `request`.
        """
        async with AsyncExitStack() as stack:
            if (link := self._links.get(node)) is not None:
                try:
                    hello, channel = await stack.enter_async_context(self.connected(link.address))
                except SsGovernError as error:
                    log.debug("no new connection to node %d: %s", node, error)
                else:
                    if hello.node_id == node:
                        return await channel.send_request(type_, body, _deadline_in(answer_ms))
        return await self.request(node, type_, body, _deadline_in(answer_ms))

    @asynccontextmanager
    async def connected(
        self, address: str, deadline: float = math.inf
    ) -> AsyncIterator[tuple[PeerHello, Channel]]:
        """Open an authenticated temporary connection. Raises the same errors as `ask`."""
        channel = await self._dial(address, _deadline_in(limits.PEER_DIAL_TIMEOUT_MS, deadline))
        try:
            soon = _deadline_in(limits.PEER_HELLO_TIMEOUT_MS, deadline)
            hello, _ = await self._handshake(channel, 0, soon)
            yield hello, channel
        finally:
            channel.abort()

    # --- one link --------------------------------------------------------------------------

    async def _maintain(self, link: _Link) -> None:
        while not link.is_removed:
            pause_ms: float = limits.PEER_REDIAL_MS
            try:
                await self._run_connection(link)
            except SsGovernError as error:
                self._note_failure(link, error)
                if error.retry is Retry.NEVER:
                    # A rejected handshake needs an operator's fix, so retry slowly.
                    pause_ms = limits.PEER_REFUSED_PAUSE_MS
            await asyncio.sleep(self._runtime.rng.uniform(pause_ms / 2, pause_ms) / 1000.0)

    async def _run_connection(self, link: _Link) -> None:
        """Connect once and keep the link alive. Raises the error that ended it."""
        channel = await self._dial(link.address, _deadline_in(limits.PEER_DIAL_TIMEOUT_MS))
        was_open = False
        cause: SsGovernError = UnavailableError("the link is no longer needed")
        try:
            soon = _deadline_in(limits.PEER_HELLO_TIMEOUT_MS)
            link.hello, link.proven = await self._handshake(channel, link.node, soon)
            link.channel = channel
            link.dropped = 0
            link.loss.on_connected()
            was_open = True
            self._note_open(link)
            self._on_link(link.node)
            await self._ping(link, channel)
        except SsGovernError as error:
            # Prefer the root cause to the generic "connection lost".
            lost = isinstance(error, ConnectionLostError)
            cause = channel.cause if lost and channel.cause is not None else error
            raise cause from None
        finally:
            link.channel = link.hello = link.proven = None
            channel.fail(cause)
            if was_open and (link.is_removed or not _is_cancelled()):
                self._on_lost(link.node)

    async def _dial(self, address: str, deadline: float) -> Channel:
        try:
            host, port = handshake.split_address(address)
        except InvalidArgumentError as error:
            raise UnavailableError(error.message) from None
        return await open_channel(host, port, _refuse_push, deadline=deadline, tls=self._tls)

    async def _handshake(
        self, channel: Channel, target: int, deadline: float
    ) -> tuple[PeerHello, Proven]:
        nonce = self._runtime.random_bytes(handshake.NONCE_BYTES)
        request = handshake.hello_request(self._me, target, nonce)
        try:
            body = await channel.send_request(MessageType.PEER_HELLO, encode(request), deadline)
        except DeadlineExceededError:
            raise UnavailableError(f"{channel.peer} does not answer the hello") from None
        channel.use_checksums()
        try:
            response = decode(peer_pb2.PeerHelloResponse, body)
        except InvalidArgumentError as error:
            raise RemoteProtocolError(f"{channel.peer}: {error.message}") from None
        hello = handshake.check_response(self._me, request, response)
        self._check(hello)
        challenge = handshake.challenge_of(request, response)
        proof = encode(handshake.dialler_proof(self._me, challenge))
        try:
            body = await channel.send_request(MessageType.PEER_PROOF, proof, deadline)
        except DeadlineExceededError:
            raise UnavailableError(f"{channel.peer} does not answer the proof") from None
        try:
            answer = decode(peer_pb2.PeerProofResponse, body)
        except InvalidArgumentError as error:
            raise RemoteProtocolError(f"{channel.peer}: {error.message}") from None
        return hello, handshake.check_acceptor_proof(self._me, challenge, answer, hello.node_id)

    async def _ping(self, link: _Link, channel: Channel) -> None:
        """Ping until the link fails, then raise the reason.

        The peer's silence is measured in pings instead of seconds, so that a stall of this process
        does not abort the link. The peer also counts as alive while our write buffer is draining,
        but only until `_UNANSWERED_PINGS_MAX` pings have gone unanswered.
        """
        loop = asyncio.get_running_loop()
        silent = unanswered = 0
        while True:
            if link.proven is not None and not link.proven.holds(self._me):
                raise UnavailableError("the cluster secret was changed since the link was made")
            due = loop.time() + _PING_S
            received, waiting = channel.messages_received, channel.outbound_bytes
            sent_bytes = link.sent_bytes
            try:
                await channel.send_request(MessageType.PEER_PING, b"", due)
                silent = unanswered = 0
                if counts := packet_counts(channel.transport):
                    link.loss.on_sample(counts)
            except DeadlineExceededError:
                if channel.messages_received != received:
                    silent = unanswered = 0
                else:
                    # If the write buffer is emptying, the peer is still alive, because data leaves
                    # the buffer only when the peer's TCP stack acknowledges it.
                    given = waiting + link.sent_bytes - sent_bytes
                    is_draining = waiting > 0 and channel.outbound_bytes < given
                    unanswered += 1
                    silent = 0 if is_draining else silent + 1
            if silent >= limits.PEER_SILENT_PINGS_MAX or unanswered >= _UNANSWERED_PINGS_MAX:
                raise UnavailableError(f"{channel.peer} left {unanswered} pings unanswered")
            if await channel.wait_lost(max(0.0, _ping_time(due) - loop.time())):
                raise channel.cause or UnavailableError(f"connection to {channel.peer} lost")

    # --- status and logging ----------------------------------------------------------------

    def _note_open(self, link: _Link) -> None:
        link.is_refused = link.is_taken_for_copy = False
        link.refusal = link.failure = link.cause = ""
        link.faults.clear()
        log.info("link to node %d at %s is open", link.node, link.address)

    def _note_failure(self, link: _Link, error: SsGovernError) -> None:
        link.is_refused = isinstance(error, DialRefusedError)
        link.is_taken_for_copy = "copy" in error.fields
        refusal = error.message if error.retry is Retry.NEVER else ""
        text, level = "no link to node %d at %s: %s", logging.ERROR if refusal else logging.INFO
        if not (refusal or link.failure):
            text, level = "link to node %d at %s lost: %s", logging.WARNING
        link.faults.fault(error.message, text, link.node, link.address, error, level=level)
        link.refusal = refusal
        link.failure, link.cause = error.message, error.fields.get("cause", "")
        if self.is_refused(link.node):
            self._on_refused(link.node)


def _push(link: _Link, channel: Channel, type_: int, body: bytes) -> None:
    link.sent_bytes += limits.FRAME_HEADER_BYTES + len(body)
    if len(body) <= limits.FRAME_BODY_BYTES_MAX:
        channel.send(encode_checked_frame(Kind.PUSH, type_, 0, body))
    else:
        channel.send_all(encode_message(Kind.PUSH, type_, 0, body, encode_checked_frame))


def _deadline_in(ms: float, deadline: float = math.inf) -> float:
    """Return the loop time `ms` from now, capped at `deadline`."""
    return min(deadline, asyncio.get_running_loop().time() + ms / 1000.0)


def _refuse_push(type_: int, _request_id: int, _body: bytes) -> None:
    raise RemoteProtocolError(f"unexpected push of type {type_} on an outgoing link")


def _ping_time(due_s: float) -> float:
    """Round a time down to a multiple of the ping interval, so that all links ping in one wake-up.

    The margin keeps a timer that fires slightly early from causing an extra ping.
    """
    return (due_s + _PING_S / 50) // _PING_S * _PING_S


def _is_cancelled() -> bool:
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0
