"""Connections to nodes: at most one per node, opened on demand.

Handles dialling, hellos, heartbeats and backoff. The owner decides which connections are needed and
prepares them for use. All connections share one session.

Invariants: while no connection is open, all known addresses, including the caller's, are tried in
turn; there is always a pause between two rounds; at most one task dials a node.

A hello that goes unanswered may still have created a new, empty session on the node. The response
to the next hello would then say `resumed`, although the old session is gone. So that flag is not
trusted after an unanswered hello.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from contextvars import Context
from typing import NamedTuple, Protocol

from google.protobuf.message import Message

from ssgovern.errors import (
    Cause,
    ClosedError,
    DeadlineExceededError,
    InvalidArgumentError,
    RemoteProtocolError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import NodeId
from ssgovern.runtime import Runtime
from ssgovern.runtime.backoff import Backoff
from ssgovern.sdk.client.connections.addresses import Address
from ssgovern.sdk.client.connections.client_metadata import ClientMetadata
from ssgovern.sdk.client.connections.credentials import FILE_CHECK_S, Credential
from ssgovern.sdk.client.connections.forked import kept_from_children
from ssgovern.sdk.client.connections.heartbeats import HeartbeatKind, HeartbeatSchedule
from ssgovern.sdk.client.connections.tls import with_origin
from ssgovern.sdk.client.subscriptions.feeds import WatchStream
from ssgovern.transport.channel import Channel, open_channel
from ssgovern.transport.keepalive import since_last_packet_s, start_keepalive
from ssgovern.transport.signal import Signal
from ssgovern.transport.tls import TlsDialler
from ssgovern.wire.codec import decode, encode
from ssgovern.wire.frames import HEARTBEAT_PUSH, MessageType
from ssgovern.wire.pb import native_pb2

_logger = logging.getLogger("ssgovern.client")


DIAL_TIMEOUT_S = 3.0
HELLO_TIMEOUT_S = 5.0
STABLE_AFTER_S = 3.0
"""A connection that lasts this long resets the backoff."""
REDIAL_FIRST_S = 0.1
REDIAL_MOST_S = 3.0
OVERLOADED_REDIAL_MOST_S = 8.0
"""The longest pause after a node has turned this client away. The node keeps sessions for 10 s."""
LED_SPREAD_S = 0.5
"""The longest random delay before dialling a node that has just become a primary.

The delay applies to a node that now leads a shard which this client uses.
"""
IDLE_CLOSE_S = 30.0
"""An unused connection is closed after this long."""
_REJECTED_TOKEN_S = 10.0
"""The pause after a node has rejected a new token, because it audits each rejection."""


class _IdleError(UnavailableError):
    """The connection is closed because it is unused."""


class NodeLink:
    """One node, and the connection to it while there is one."""

    __slots__ = (
        "_backoff",
        "address",
        "beats",
        "busy_s",
        "claims_due",
        "follows",
        "leads",
        "local_host",
        "lost_s",
        "map_version",
        "name",
        "node_id",
        "open",
        "ready",
        "ready_s",
        "reason",
        "relays",
        "tries",
        "unsure",
        "urgent",
        "used",
        "waiting",
        "watch_stream",
        "working",
    )

    def __init__(self, node_id: NodeId, watch_stream: WatchStream) -> None:
        self.node_id = node_id
        self.watch_stream = watch_stream
        self.name = ""
        self.address: Address | None = None
        """The address at which the node last responded."""
        self.local_host = ""
        """The local address of the last connection."""
        self.open: Channel | None = None
        """The connection, once its hello has succeeded."""
        self.ready: Channel | None = None
        """The connection, once registrations are restored and requests may be sent."""
        self.beats: HeartbeatSchedule | None = None
        """The heartbeats of the latest connection."""
        self.ready_s = 0.0
        """When the connection became ready."""
        self.reason = "no connection yet"
        self.unsure = False
        """Whether the node may have lost this client's registrations.

        It may have, unless the client is sure that its hello resumed the old session.
        """
        self.follows = False
        """Whether the node pushes changes of the shard map."""
        self.relays = False
        """Whether the node has offered to be a home."""
        self.lost_s = -math.inf
        """When the last established connection was lost."""
        self.map_version = 0
        """The map version that the node last reported."""
        self.waiting = 0
        """The number of requests that wait for a connection to this node."""
        self.urgent = Signal()
        """Set when a request is waiting, to skip the jitter before dialling."""
        self.leads = Signal()
        """Set when the node becomes the primary of a shard that this client uses.

        A node that was just promoted is probably up, so it is worth dialling again.
        """
        self.claims_due = asyncio.Event()
        self.used = False
        """Whether a request was sent since the last idle check."""
        self.busy_s = 0.0
        self.working = False
        """Whether a task is maintaining the connection."""
        self.tries = 0
        self._backoff: Backoff | None = None

    def __repr__(self) -> str:
        state = "ready" if self.ready else "open" if self.open else f"closed ({self.reason})"
        return f"<NodeLink {self.node_id} at {self.address} {state}>"

    @property
    def channel(self) -> Channel | None:
        """The connection, if requests may be sent on it now."""
        ready = self.ready
        return ready if ready is not None and ready.is_open else None

    def probe(self) -> None:
        """Check with the next heartbeat that the node responds, even if the connection is quiet."""
        if self.beats is not None:
            self.beats.probe()

    def backoff(self, runtime: Runtime) -> Backoff:
        """Return the backoff for redialling this node. It is kept when the dialling task ends."""
        if self._backoff is None:
            self._backoff = Backoff(runtime.rng, first_s=REDIAL_FIRST_S, most_s=REDIAL_MOST_S)
        return self._backoff


class LinkOwner(Protocol):
    """Decides which connections are needed, and handles their events."""

    def is_needed(self, link: NodeLink) -> bool:
        """Return whether a connection to the node is currently needed."""

    def only_follows(self, link: NodeLink) -> bool:
        """Return whether the connection is used only for subscriptions.

        That is so if the client needs it neither to keep instances alive nor to receive the shard
        map.
        """

    def addresses_of(self, link: NodeLink) -> list[Address]:
        """Return where a node may be reached."""

    def known_addresses(self) -> list[Address]:
        """Return all known addresses of the cluster's nodes."""

    def node_at(self, address: Address) -> NodeId:
        """Return the node expected at an address, or 0 if it is unknown."""

    def watch_stream_for(self, node_id: NodeId) -> WatchStream:
        """Create the `WatchStream` for a new node, which manages the subscriptions at that node."""

    def on_hello(self, link: NodeLink, address: Address, hello: native_pb2.HelloResponse) -> None:
        """Handle a hello response. Raises if the node must not be used."""

    async def prepare(
        self, link: NodeLink, channel: Channel, hello: native_pb2.HelloResponse
    ) -> None:
        """Prepare a new connection before requests are sent on it."""

    def on_moved(self, old: str, new: str) -> None:
        """Handle a change of this client's own IP address, as used on a connection to a node."""

    def on_ready(self, link: NodeLink) -> None:
        """Handle a connection becoming ready for requests."""

    async def attend(self, link: NodeLink, channel: Channel) -> None:
        """Run the connection's background work; ends only by an error or cancellation."""

    def on_lost(self, link: NodeLink, address: Address, cause: SsGovernError | None) -> None:
        """Handle the loss of a connection."""

    def on_unreachable(self, link: NodeLink | None, address: Address, cause: SsGovernError) -> None:
        """Handle a failed dial or hello; `link` is the node that was expected, if any."""

    def on_push(self, link: NodeLink, type_: int, body: bytes) -> None:
        """Handle a push from a node."""

    def on_map_version(self, link: NodeLink, version: int) -> None:
        """Handle the map version that a node reported."""


class OwnNode(NamedTuple):
    """The node in whose event loop a client runs."""

    node_id: NodeId
    address: Address
    attach: Callable[[Channel], None]
    """Connects a channel to the node. Raises UnavailableError."""


class _PushForwarder:
    """Forwards a connection's pushes to the owner, once the hello has identified the node."""

    __slots__ = ("_owner", "link")

    def __init__(self, owner: LinkOwner) -> None:
        self._owner = owner
        self.link: NodeLink | None = None

    def __call__(self, type_: int, request_id: int, body: bytes) -> None:
        # The id is not needed, because a push names its topic and may serve several subscriptions.
        del request_id
        if self.link is None:
            return
        try:
            self._owner.on_push(self.link, type_, body)
        except SsGovernError as error:
            raise RemoteProtocolError(f"invalid push: {error}") from None


class NodeLinks:
    """All connections of one session. `run` owns all their tasks."""

    def __init__(
        self,
        hello: native_pb2.HelloRequest,
        runtime: Runtime,
        owner: LinkOwner,
        tls: TlsDialler | None,
        credential: Credential,
    ) -> None:
        self._hello_request = hello
        self._client_metadata = ClientMetadata(hello.client_name)
        self._credential = credential
        self._tls = tls
        self._runtime = runtime
        self._owner = owner
        self._group: asyncio.TaskGroup | None = None
        self._closing = Signal()
        self._unanswered: dict[Address, tuple[NodeId, Channel]] = {}
        """The addresses at which a hello has not been answered.

        Each value is the node that was expected there, and the connection of the latest hello.
        """
        self._overloaded: set[Address] = set()
        """The addresses at which the last attempt was turned away by an overloaded node."""
        self.by_node: dict[NodeId, NodeLink] = {}
        self.own_node: OwnNode | None = None
        """Set for a client inside a node, which needs no socket to reach that node."""

    def __repr__(self) -> str:
        return f"<NodeLinks {list(self.by_node.values())}>"

    # --- nodes -----------------------------------------------------------------------------

    def of(self, node_id: NodeId) -> NodeLink:
        """Return the link of a node, connected or not."""
        link = self.by_node.get(node_id)
        if link is None:
            link = self.by_node[node_id] = NodeLink(node_id, self._owner.watch_stream_for(node_id))
        return link

    def ready(self) -> list[NodeLink]:
        """Return the links on which requests may be sent."""
        return [link for link in self.by_node.values() if link.channel is not None]

    def ensure(self, link: NodeLink, *, within_s: float = 0.0) -> None:
        """Start a task that maintains the connection, dialling within `within_s` seconds."""
        if not link.working and self._group is not None and not self._closing.is_set():
            link.working = True
            name = f"ssgovern node {link.node_id}"
            # The connection must not keep the lane and trace of the request that first needed it.
            self._group.create_task(self._keep(link, within_s), name=name, context=Context())

    def introduce(self, service: str, roles: str) -> None:
        """Update what the nodes list about this client, on present and later connections."""
        if self._client_metadata.update(service, roles):
            for link in self.by_node.values():
                if (
                    link.open is not None
                    and link.open.is_open
                    and link.watch_stream.applied.is_wanted
                ):
                    link.open.send(self._client_metadata.frame)

    def open_channels(self) -> list[Channel]:
        """Return all connections whose hello has succeeded."""
        found = [link.open for link in self.by_node.values()]
        return [channel for channel in found if channel is not None and channel.is_open]

    def leave(self) -> None:
        """Stop dialling and sending heartbeats.

        Once the client has said goodbye, a new connection or a heartbeat would revive its session.
        """
        self._closing.set()

    def close(self, error: SsGovernError) -> None:
        """Drop all connections and stop dialling."""
        self.leave()
        for link in self.by_node.values():
            link.urgent.set()
            link.leads.set()
            if link.open is not None:
                link.open.fail(error)

    # --- dialling --------------------------------------------------------------------------

    async def run(self, group: asyncio.TaskGroup) -> None:
        """Dial known addresses whenever no connection is open, until `close`."""
        self._group = group
        loop = asyncio.get_running_loop()
        rng = self._runtime.rng
        backoff = Backoff(rng, first_s=REDIAL_FIRST_S, most_s=REDIAL_MOST_S)
        # Start at a random address, so that the many clients with the same list do not all dial the
        # same node.
        number = rng.randrange(len(self._owner.known_addresses()))
        tried = 0
        while not self._closing.is_set():
            channels = self.open_channels()
            if channels:
                started_s = loop.time()
                await channels[0].wait_lost()
                tried = 0
                if loop.time() - started_s >= STABLE_AFTER_S:
                    backoff.reset()
                if not self.open_channels():
                    await self._sleep(backoff.next_pause_s())
                continue
            addresses = self._owner.known_addresses()
            address = addresses[number % len(addresses)]
            if not self._is_dialled(address) and await self._serve(address, None):
                backoff.reset()
                tried = 0
            else:
                number = (number + 1) % len(addresses)
                tried += 1
            if tried % len(addresses) == 0:
                await self._sleep(self._redial_pause_s(backoff, addresses))

    def _redial_pause_s(self, backoff: Backoff, addresses: list[Address]) -> float:
        is_overloaded = not self._overloaded.isdisjoint(addresses)
        return backoff.next_pause_s(OVERLOADED_REDIAL_MOST_S if is_overloaded else None)

    def _on_unreachable(
        self, link: NodeLink | None, address: Address, cause: SsGovernError
    ) -> None:
        if cause.fields.get("cause") == Cause.OVERLOADED:
            self._overloaded.add(address)
        self._owner.on_unreachable(link, address, cause)

    def _is_dialled(self, address: Address) -> bool:
        """Whether another task is already dialling this address."""
        return any(
            link.working and address in self._owner.addresses_of(link)
            for link in self.by_node.values()
        )

    async def _keep(self, link: NodeLink, within_s: float) -> None:
        """Keep a connection to a node as long as it is needed."""
        loop = asyncio.get_running_loop()
        backoff = link.backoff(self._runtime)
        try:
            if within_s and link.open is None:
                await self._until_urgent(link, self._runtime.rng.uniform(0.0, within_s))
            if loop.time() - link.lost_s < REDIAL_FIRST_S:
                # Do not redial immediately. A dying node may accept the connection but never answer
                # the hello, and an unanswered hello forces the client to restore all its
                # registrations.
                await self._sleep(backoff.next_pause_s())
            while not self._closing.is_set() and self._owner.is_needed(link):
                if link.open is not None:
                    started_s = loop.time()
                    await link.open.wait_lost()
                    lasted = loop.time() - started_s >= STABLE_AFTER_S
                    # Let the task that opened the connection notice the loss first.
                    await asyncio.sleep(0)
                else:
                    addresses = self._owner.addresses_of(link)
                    address = addresses[link.tries % len(addresses)]
                    link.tries += 1
                    lasted = await self._serve(address, link)
                if lasted:
                    backoff.reset()
                if self._owner.is_needed(link):
                    await self._pause(link, backoff)
        finally:
            link.working = False

    async def _pause(self, link: NodeLink, backoff: Backoff) -> None:
        """Wait before redialling a node, but stop early if it becomes the primary of our shards.

        The backoff may have grown longer than the session's TTL while the node was down. A session
        expires unless it reaches its new primary within that TTL.
        """
        if not await link.leads.wait(self._redial_pause_s(backoff, self._owner.addresses_of(link))):
            return
        link.leads.clear()
        backoff.reset()
        await self._sleep(self._runtime.rng.uniform(0.0, LED_SPREAD_S))

    async def _serve(self, address: Address, expected: NodeLink | None) -> bool:
        """Dial an address and run the connection until it is lost.

        Return whether the connection stayed ready for at least `STABLE_AFTER_S`.
        """
        forwarder = _PushForwarder(self._owner)
        self._overloaded.discard(address)
        try:
            channel = await self._dial(address, expected, forwarder)
        except UnavailableError as error:
            self._on_unreachable(expected, address, with_origin(error, self._tls))
            return False
        if self._closing.is_set():
            channel.abort()
            return False
        with kept_from_children(channel):
            return await self._run_connection(channel, forwarder, address, expected)

    async def _dial(
        self, address: Address, expected: NodeLink | None, forwarder: _PushForwarder
    ) -> Channel:
        if (own := self.own_node) is not None:
            node_id = self._owner.node_at(address) if expected is None else expected.node_id
            if node_id == own.node_id or (not node_id and address == own.address):
                own.attach(channel := Channel(forwarder))
                return channel
        deadline = asyncio.get_running_loop().time() + DIAL_TIMEOUT_S
        host, port = address.host, address.port
        return await open_channel(host, port, forwarder, deadline=deadline, tls=self._tls)

    async def _run_connection(
        self,
        channel: Channel,
        forwarder: _PushForwarder,
        address: Address,
        expected: NodeLink | None,
    ) -> bool:
        owner = self._owner
        lasted = False
        cause: SsGovernError | None = None
        link: NodeLink | None = None
        try:
            hello, token = await self._hello(channel, address, expected)
            if self._closing.is_set():
                raise ClosedError("the client was closed")
            link = forwarder.link = self._adopt(channel, address, expected, hello)
            if hello.wants_applied:
                # Announce that this client reports applied positions. Do so before subscribing,
                # because a node waits for a subscriber's reports only after this announcement.
                channel.send(link.watch_stream.applied.begin() + self._client_metadata.frame)
            beats = link.beats = HeartbeatSchedule(hello, channel.local_address)
            async with asyncio.TaskGroup() as group:
                group.create_task(self._keep_alive(link, channel, beats))
                group.create_task(self._work(link, channel, hello))
                if self._credential.file:
                    group.create_task(self._follow_token(channel, token))
        except* SsGovernError as errors:
            cause = _first_of(errors)
        finally:
            ended = cause or ClosedError("the client was closed")
            channel.fail(ended)
            if link is None:
                self._on_unreachable(expected, address, channel.cause or ended)
            elif link.open is channel:
                link.lost_s = asyncio.get_running_loop().time()
                lasted = link.ready is channel and link.lost_s - link.ready_s >= STABLE_AFTER_S
                link.open = link.ready = None
                link.follows = False
                idle = isinstance(cause, _IdleError)
                owner.on_lost(link, address, None if idle else channel.cause or cause)
        return lasted

    async def _hello(
        self, channel: Channel, address: Address, expected: NodeLink | None
    ) -> tuple[native_pb2.HelloResponse, str]:
        """Return the node's response, and the token that it has accepted."""
        deadline = asyncio.get_running_loop().time() + HELLO_TIMEOUT_S
        meant_for = NodeId(0) if expected is None else expected.node_id
        token = await self._credential.show(
            channel, meant_for or self._owner.node_at(address), deadline
        )
        lost = self._unanswered.get(address)
        # Track this hello until it is answered, because it may create a new, empty session. If its
        # response is lost, the node answers the next hello with `resumed`, although the session has
        # none of this client's registrations.
        if lost is not None and lost[0] != meant_for:
            meant_for = NodeId(0)
        self._unanswered[address] = meant_for, channel
        self._hello_request.token = token
        body = await channel.send_request(MessageType.HELLO, encode(self._hello_request), deadline)
        hello = decode_or_fail(channel, native_pb2.HelloResponse, body)
        latest = self._unanswered.get(address)
        if lost is None and latest is not None and latest[1] is channel:
            # Remove the entry only if no other hello to this address is unanswered.
            del self._unanswered[address]
        return hello, token

    async def _follow_token(self, channel: Channel, used: str) -> None:
        """Show the node each new token of the file. The connection and its requests go on."""
        credential, pause_s = self._credential, FILE_CHECK_S
        credential.accepted.set()
        while not await channel.wait_lost(pause_s):
            token, pause_s = credential.reload(), FILE_CHECK_S
            if token == used:
                continue
            again = native_pb2.HelloRequest(session_id=self._hello_request.session_id, token=token)
            deadline = asyncio.get_running_loop().time() + HELLO_TIMEOUT_S
            try:
                await channel.send_request(MessageType.HELLO, encode(again), deadline)
            except SsGovernError as error:
                if channel.is_open:
                    text = "the new token in %s was not accepted, so the old one stays in use: %s"
                    credential.faults.fault((text, token, error.code), text, credential.file, error)
                pause_s = _REJECTED_TOKEN_S
            else:
                credential.adopt(used := token)

    def _adopt(
        self,
        channel: Channel,
        address: Address,
        expected: NodeLink | None,
        hello: native_pb2.HelloResponse,
    ) -> NodeLink:
        """Attach a connection to the link of the node that responded."""
        node_id = NodeId(hello.node_id)
        if expected is not None and expected.node_id != node_id:
            if expected.open is None and expected.address == address:
                # A different node answered, so this address may lead to several nodes, as a load
                # balancer's does. Stop using it for the expected node. Each further try could reach
                # another node, and the hello would then replace the connection that this client
                # already has to that node.
                expected.address = None
            raise UnavailableError(
                f"expected node {expected.node_id} at {address}, but node {node_id} answered"
            )
        link = self.of(node_id)
        self._owner.on_hello(link, address, hello)
        unanswered = self._unanswered
        sure = not link.unsure and not any(
            meant_for in (0, node_id) for meant_for, _ in unanswered.values()
        )
        for other in [
            candidate for candidate, (meant_for, _) in unanswered.items() if meant_for == node_id
        ]:
            del unanswered[other]
        unanswered.pop(address, None)
        link.unsure = not (hello.resumed and sure)
        if link.open is not None:
            link.open.fail(UnavailableError(f"replaced by a new connection to {address}"))
            self._owner.on_lost(link, address, None)
        link.open = channel
        link.ready = None
        link.address = address
        was_host, link.local_host = link.local_host, channel.local_host
        if was_host and link.local_host not in ("", was_host):
            self._owner.on_moved(was_host, link.local_host)
        link.name = hello.node_name or str(node_id)
        link.map_version = hello.map_version
        link.busy_s = asyncio.get_running_loop().time()
        link.tries = 0
        return link

    async def _work(
        self, link: NodeLink, channel: Channel, hello: native_pb2.HelloResponse
    ) -> None:
        await self._owner.prepare(link, channel, hello)
        if link.open is not channel:
            raise channel.cause or UnavailableError("the connection was replaced")
        link.unsure = False
        link.ready = channel
        link.ready_s = asyncio.get_running_loop().time()
        _logger.info(
            "connected to %s at %s, session %s",
            link.name,
            link.address,
            "resumed" if hello.resumed else "opened",
        )
        self._owner.on_ready(link)
        await self._owner.attend(link, channel)

    async def _keep_alive(self, link: NodeLink, channel: Channel, beats: HeartbeatSchedule) -> None:
        """Send heartbeats until the connection is lost, silent or idle; raise the reason."""
        loop = asyncio.get_running_loop()
        if beats.keepalive_s and not start_keepalive(channel.transport, beats.keepalive_s):
            beats.keepalive_s = 0
        while not self._closing.is_set():
            now_s, last_packet_s = loop.time(), _last_packet_s(channel, beats)
            is_busy = link.used or channel.in_flight
            may_be_quiet = beats.may_be_quiet(last_packet_s) and not is_busy
            only_follows = may_be_quiet and self._owner.only_follows(link)
            beat = beats.next_beat(now_s, only_follows=only_follows, last_packet_s=last_packet_s)
            due = now_s + beats.pause_s(beat, last_packet_s, now_s)
            applied = link.watch_stream.applied.next_frame(now_s)
            if beat is HeartbeatKind.REQUEST:
                body = encode(native_pb2.HeartbeatRequest(only_follows=only_follows))
                answer = channel.send_request(MessageType.HEARTBEAT, body, due, ahead=applied)
                await self._await_response(link, channel, beats, answer)
            elif applied or beat is HeartbeatKind.ONE_WAY:
                # Any message counts as a heartbeat.
                channel.send(applied or HEARTBEAT_PUSH)
            if self._is_idle(link, channel, loop.time()):
                raise _IdleError("the connection is idle")
            if await channel.wait_lost(max(0.0, due - loop.time())):
                break
        await channel.wait_lost()
        raise channel.cause or UnavailableError(f"connection to {channel.peer} lost")

    async def _await_response(
        self,
        link: NodeLink,
        channel: Channel,
        beats: HeartbeatSchedule,
        answer: asyncio.Future[bytes],
    ) -> None:
        """Wait for the outcome of a heartbeat request. Raises if the node is silent."""
        sent_s, received = asyncio.get_running_loop().time(), channel.messages_received
        try:
            response = decode_or_fail(channel, native_pb2.HeartbeatResponse, await answer)
        except DeadlineExceededError:
            beats.on_timeout(
                received=channel.messages_received != received,
                last_packet_s=_last_packet_s(channel, beats),
            )
            if beats.is_silent:
                raise UnavailableError(
                    f"{channel.peer} has been silent for {beats.silent} heartbeats"
                ) from None
            if beats.silent:
                # The cause may be this client's own network. Quiet connections send heartbeats
                # rarely and would be slow to notice that, so probe all nodes now.
                for node_link in self.by_node.values():
                    node_link.probe()
        else:
            beats.on_response(sent_s, response)
            link.map_version = response.map_version
            self._owner.on_map_version(link, response.map_version)

    def _is_idle(self, link: NodeLink, channel: Channel, now_s: float) -> bool:
        if link.used or self._owner.is_needed(link) or channel.in_flight:
            link.used = False
            link.busy_s = now_s
            return False
        others = any(other is not link for other in self.ready())
        return others and now_s - link.busy_s >= IDLE_CLOSE_S

    async def _sleep(self, pause_s: float) -> None:
        """Pause, unless the client is closed meanwhile."""
        await self._closing.wait(pause_s)

    async def _until_urgent(self, link: NodeLink, pause_s: float) -> None:
        link.urgent.clear()
        if not link.waiting:
            await link.urgent.wait(pause_s)


def decode_or_fail[M: Message](channel: Channel, kind: type[M], body: bytes) -> M:
    """Decode a response; drop the connection if it is malformed."""
    try:
        return decode(kind, body)
    except InvalidArgumentError as error:
        fault = RemoteProtocolError(f"{channel.peer}: {error.message}")
        channel.fail(fault)
        raise fault from None


def _last_packet_s(channel: Channel, beats: HeartbeatSchedule) -> float:
    """Return the seconds since any TCP packet arrived from the node; 0 if TCP keepalive is off."""
    return since_last_packet_s(channel.transport) if beats.keepalive_s else 0.0


def _first_of(errors: ExceptionGroup[SsGovernError]) -> SsGovernError:
    """Return the first error of a group, which is the root cause of the others."""
    found: BaseException = errors
    while isinstance(found, BaseExceptionGroup):
        found = found.exceptions[0]
    assert isinstance(found, SsGovernError), "the group was filtered by this type"
    return found
