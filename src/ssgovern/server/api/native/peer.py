"""The accepting side of links between nodes.

A link starts as an ordinary connection on the client port and becomes a peer connection with its
first request. This module handles handshakes and limits; a `PeerHandler` interprets the messages.
Invariants: nothing reaches the handler before the peer has authenticated; a node's new link closes
its previous one, which keeps messages in order; a bad message closes at most its own link.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

from ssgovern import limits
from ssgovern.errors import (
    HelloRequiredError,
    InvalidArgumentError,
    OverloadedError,
    PeerRefusedError,
    RemoteProtocolError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import NodeId
from ssgovern.runtime import Runtime
from ssgovern.transport import handshake
from ssgovern.transport.connection import FrameConnection
from ssgovern.transport.dialling import note_source
from ssgovern.transport.handshake import Challenge, PeerHello, PeerIdentity, Proven
from ssgovern.transport.refusals import Refusals
from ssgovern.wire.codec import decode, encode, error_to_wire
from ssgovern.wire.frames import (
    Frame,
    Kind,
    MessageAssembler,
    MessageType,
    encode_checked_frame,
    encode_frame,
    encode_message,
)
from ssgovern.wire.pb import peer_pb2

log = logging.getLogger("ssgovern.links")

_REQUEST = int(Kind.REQUEST)
_PUSH = int(Kind.PUSH)
_PING = int(MessageType.PEER_PING)
_TICK_MS = limits.PEER_PING_MS
_SILENT_TICKS_MAX = limits.PEER_SILENCE_MS // _TICK_MS
_STALLED_TICKS_MAX = limits.OUTBOUND_STALL_MS // _TICK_MS
_HELLO_TICKS_MAX = limits.HELLO_TIMEOUT_MS // _TICK_MS


class PeerHandler(Protocol):
    """Handles messages from other nodes."""

    def on_peer_push(self, source: NodeId, type_: int, body: bytes) -> None:
        """Handle a one-way message. Raising SsGovernError closes only that link."""

    async def on_peer_request(self, source: NodeId, type_: int, body: bytes) -> bytes:
        """Return the response to a request. A raised SsGovernError is sent as its error.

        Runs as a task of its own, which the loss of the link does not cancel.
        """

    def on_peer_read(self) -> None:
        """Flush buffered output. Called after the last message of each socket read."""

    def on_peer_lost(self, source: NodeId) -> None:
        """Handle the loss of an incoming link. Transfers in progress on it will not complete."""

    def on_peer_hello(self, hello: PeerHello, address: str) -> None:
        """Handle a completed handshake. `address` is the peer's advertised address.

        Raise PeerRefusedError to reject the peer anyway.
        """


class PeerConnection(FrameConnection):
    """An incoming connection from another node: a link, or a one-off request."""

    __slots__ = (
        "_acceptor",
        "_assembler",
        "_challenge",
        "_handed_over",
        "_written",
        "advertised_address",
        "has_received",
        "hello",
        "in_flight",
        "is_link",
        "proven",
        "silent_ticks",
        "stalled_ticks",
        "taken",
    )

    def __init__(
        self,
        acceptor: PeerAcceptor,
        hello: PeerHello,
        advertised_address: str,
        challenge: Challenge,
        *,
        is_link: bool,
    ) -> None:
        super().__init__()
        self._acceptor = acceptor
        self._assembler = MessageAssembler(limits.PEER_MESSAGE_BYTES_MAX)
        self._challenge = challenge
        self._handed_over = False
        self._written = 0
        self.hello = hello
        """The peer's hello. Untrusted until `is_proven`."""
        self.advertised_address = advertised_address
        self.is_link = is_link
        """True if the peer dialled this node by id; False if it dialled only an address."""
        self.proven: Proven | None = None
        self.in_flight = 0
        self.has_received = True
        self.silent_ticks = 0
        self.stalled_ticks = 0
        self.taken = 0

    @property
    def is_proven(self) -> bool:
        """Whether the peer has proved that it knows the cluster secret."""
        return self.proven is not None

    def __repr__(self) -> str:
        state = "proven" if self.is_proven else "unproven"
        return f"<PeerConnection {self.peer} node={self.hello.node_id} {state}>"

    # --- FrameConnection -------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        self.has_received = True
        super().data_received(data)
        if self._handed_over:
            self._handed_over = False
            self._acceptor.handler.on_peer_read()

    def on_frame(self, frame: Frame) -> None:
        if self.transport is None or self.transport.is_closing():
            return
        if frame[1] and not self.is_proven:
            raise RemoteProtocolError("a multi-frame message was sent before authentication")
        message = self._assembler.add(frame)
        if message is None:
            return
        kind, _, type_, request_id, body = message
        if kind == _PUSH and self.is_proven:
            self._handed_over = True
            try:
                self._acceptor.handler.on_peer_push(self.hello.node_id, type_, body)
            except SsGovernError as error:
                log.error("rejected a message from node %d: %s", self.hello.node_id, error)
                self.refuse(error)
        elif kind == _REQUEST:
            try:
                self._on_request(type_, request_id, body)
            except RemoteProtocolError:
                raise
            except SsGovernError as error:
                self.reply_error(type_, request_id, error)
        else:
            raise RemoteProtocolError(f"{self.peer} sent an unexpected frame of kind {kind}")

    def on_protocol_error(self, error: RemoteProtocolError) -> None:
        log.warning("closing %s: %s", self, error)
        self.refuse(error)

    def on_closed(self, cause: Exception | None) -> None:
        self._acceptor.closed(self)

    # --- requests and answers --------------------------------------------------------------

    def _on_request(self, type_: int, request_id: int, body: bytes) -> None:
        if not self.is_proven:
            self._on_proof(type_, request_id, body)
        elif type_ == _PING:
            # Return the padding, so that one ping tests both directions.
            self.reply(type_, request_id, body)
        elif type_ in (MessageType.PEER_HELLO, MessageType.PEER_PROOF):
            raise RemoteProtocolError("a handshake was sent on an established link")
        else:
            self._handed_over = True
            self._acceptor.on_request(self, type_, request_id, body)

    def _on_proof(self, type_: int, request_id: int, body: bytes) -> None:
        if type_ != MessageType.PEER_PROOF:
            raise HelloRequiredError("a node must send its proof after its hello")
        proof = decode(peer_pb2.PeerProofRequest, body)
        try:
            proven, answer = handshake.answer_proof(
                self._acceptor.me, self._challenge, proof, self.hello.node_id
            )
            self._acceptor.proven(self)
        except PeerRefusedError as error:
            self._acceptor.refused(self, error)
            self.reply_error(type_, request_id, error)
            self.close()
            return
        self.proven = proven
        self.reply(type_, request_id, encode(answer))

    def reply(self, type_: int, request_id: int, body: bytes) -> None:
        """Answer a request."""
        frames = encode_message(Kind.RESPONSE, type_, request_id, body, encode_checked_frame)
        self._write(b"".join(frames))

    def reply_error(self, type_: int, request_id: int, error: SsGovernError) -> None:
        """Send an error response to a request."""
        body = encode(error_to_wire(error))
        self._write(encode_checked_frame(Kind.ERROR, type_, request_id, body))

    def refuse(self, error: SsGovernError) -> None:
        """Send the error and close. Request id 0 marks a connection-level error."""
        self.reply_error(0, 0, error)
        self.close()

    def _write(self, frame: bytes) -> None:
        self._written += len(frame)
        self.send(frame)
        if self.outbound_bytes > limits.PEER_OUTBOUND_BYTES_MAX:
            log.warning("closing %s: it is not reading its responses", self)
            self.abort()

    # --- timeouts --------------------------------------------------------------------------

    def tick(self) -> str:
        """Return a reason to close the connection, or "" if it is healthy.

        Timeouts count ticks, not seconds, so that a stall of this process is not blamed on the
        peer.
        """
        if self.proven is None:
            # Received bytes do not extend the handshake deadline.
            self.silent_ticks += 1
            return "handshake timed out" if self.silent_ticks > _HELLO_TICKS_MAX else ""
        if not self.proven.holds(self._acceptor.me):
            return "the cluster secret was changed since the link was made"
        self.silent_ticks = 0 if self.has_received else self.silent_ticks + 1
        self.has_received = False
        if self.silent_ticks >= _SILENT_TICKS_MAX:
            return "it is silent"
        waiting = self.outbound_bytes
        taken = self._written - waiting
        self.stalled_ticks = self.stalled_ticks + 1 if waiting and taken == self.taken else 0
        self.taken = taken
        return "it is not reading" if self.stalled_ticks >= _STALLED_TICKS_MAX else ""


class PeerAcceptor:
    """All incoming connections from other nodes. `run` owns their tasks."""

    def __init__(
        self,
        me: PeerIdentity,
        runtime: Runtime,
        handler: PeerHandler,
        *,
        connections_max: int = limits.PEER_CONNECTIONS_MAX,
        on_new_address: Callable[[NodeId], None] = lambda _: None,
    ) -> None:
        self.me = me
        self._on_new_address = on_new_address
        self._last_sources: dict[NodeId, str] = {}
        self._runtime = runtime
        self.handler = handler
        self._connections_max = connections_max
        self._connections: dict[PeerConnection, None] = {}
        self._links: dict[NodeId, PeerConnection] = {}
        self._in_flight = 0
        self.refusals = Refusals(runtime.wall_ms)
        self._group: asyncio.TaskGroup | None = None
        self._stopping = False

    def __repr__(self) -> str:
        return f"<PeerAcceptor of {self.me.node_id} links={list(self._links)}>"

    def __len__(self) -> int:
        return len(self._connections)

    async def run(self) -> None:
        """Serve requests and close timed-out connections until cancelled; then close all."""
        try:
            async with asyncio.TaskGroup() as group:
                self._group = group
                try:
                    while True:
                        await asyncio.sleep(_TICK_MS / 1000.0)
                        self._sweep()
                finally:
                    self._group = None
                    self.close_all()
        finally:
            self.close_all()

    def has_link_from(self, node: NodeId) -> bool:
        """Whether a node has a link to this one."""
        return node in self._links

    def close_all(self) -> None:
        """Close all connections and accept no more."""
        self._stopping = True
        for connection in list(self._connections):
            connection.abort()

    # --- for connections -------------------------------------------------------------------

    def take_over(self, stranger: FrameConnection, request_id: int, body: bytes) -> None:
        """Turn a connection that sent a peer hello into a `PeerConnection`.

        `stranger` is that connection. If this method raises, `stranger` keeps its transport and
        must send the error to the peer itself.
        """
        if self._stopping:
            raise UnavailableError("this node is stopping")
        request = decode(peer_pb2.PeerHelloRequest, body)
        nonce = self._runtime.random_bytes(handshake.NONCE_BYTES)
        hello, response = handshake.answer_hello(self.me, request, nonce)
        before = self._links.get(hello.node_id)
        if before is not None and before.hello.directory_id != hello.directory_id:
            raise PeerRefusedError(
                f"node {hello.node_id} is here already, from {before.advertised_address}, with "
                "another data directory: give one of the two another node.id"
            )
        self._make_room()
        connection = PeerConnection(
            self,
            hello,
            request.address,
            handshake.challenge_of(request, response),
            is_link=request.target_id != 0,
        )
        stranger.hand_over(connection)
        self._connections[connection] = None
        # Send this response without a checksum: the peer switches to checksummed frames only after
        # receiving it.
        connection.send(
            encode_frame(Kind.RESPONSE, MessageType.PEER_HELLO, request_id, encode(response))
        )
        connection.expect_checksums()

    def proven(self, connection: PeerConnection) -> None:
        """Admit an authenticated connection. Raises PeerRefusedError if the handler rejects it.

        The handler runs first, so that a rejected peer cannot close an existing link.
        """
        hello = connection.hello
        self.handler.on_peer_hello(hello, connection.advertised_address)
        if connection.is_link:
            # Only a new link clears it: a node's single requests go on while its copy is rejected.
            self.refusals.clear(hello.node_id)
            before = self._links.get(hello.node_id)
            self._links[hello.node_id] = connection
            _note_source(connection, connection.address)
            if self._last_sources.get(hello.node_id, connection.address) != connection.address:
                self._on_new_address(hello.node_id)
            self._last_sources[hello.node_id] = connection.address
            if before is not None:
                # The peer has abandoned the old link; messages still on it would arrive out of
                # order.
                before.abort()
                self.handler.on_peer_lost(hello.node_id)

    def refused(self, connection: PeerConnection, error: PeerRefusedError) -> None:
        """Log a failed handshake, unless it repeats that node's last failure."""
        node = connection.hello.node_id
        if self.refusals.note(node, error):
            log.warning("%s is refused: %s", connection, error)

    def closed(self, connection: PeerConnection) -> None:
        """Handle a closed connection."""
        self._connections.pop(connection, None)
        if self._links.get(connection.hello.node_id) is connection:
            del self._links[connection.hello.node_id]
            _note_source(connection, None)
            self.handler.on_peer_lost(connection.hello.node_id)

    def on_request(
        self, connection: PeerConnection, type_: int, request_id: int, body: bytes
    ) -> None:
        """Give a request to the handler, in a task of its own."""
        if self._group is None:
            raise UnavailableError("this node is not ready to answer")
        if (
            connection.in_flight >= limits.PEER_IN_FLIGHT_MAX
            or self._in_flight >= limits.PEER_REQUESTS_MAX
        ):
            raise OverloadedError(
                f"node {self.me.node_id} already has {self._in_flight} peer requests in flight"
            )
        connection.in_flight += 1
        self._in_flight += 1
        self._group.create_task(
            self._answer(connection, type_, request_id, body),
            name=f"request {type_} of node {connection.hello.node_id}",
        )

    async def _answer(
        self, connection: PeerConnection, type_: int, request_id: int, body: bytes
    ) -> None:
        try:
            answer = await self.handler.on_peer_request(connection.hello.node_id, type_, body)
            connection.reply(type_, request_id, answer)
        except SsGovernError as error:
            connection.reply_error(type_, request_id, error)
        finally:
            connection.in_flight -= 1
            self._in_flight -= 1

    def _make_room(self) -> None:
        if len(self._connections) < self._connections_max:
            return
        for connection in self._connections:
            # Evict an unauthenticated connection: a real node authenticates quickly, or retries.
            if not connection.is_proven:
                connection.abort()
                self.closed(connection)
                return
        raise OverloadedError("this node is at its limit of peer connections")

    def _sweep(self) -> None:
        for connection in list(self._connections):
            fault = connection.tick()
            if fault:
                log.warning("closing %s: %s", connection, fault)
                connection.abort()


def _note_source(connection: PeerConnection, source: str | None) -> None:
    # A peer without a valid address is never dialled, so there is nothing to note.
    with suppress(InvalidArgumentError):
        note_source(*handshake.split_address(connection.advertised_address), source)
