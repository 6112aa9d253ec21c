"""Thousands of idle clients in one process, which send a cluster what SDK clients would.

Each registers one service and follows ten. The SDK's own code chooses their nodes and heartbeats,
but they keep no lists and run no tasks. As many whole SDK clients would occupy a core, and slow the
nodes down by about as much as the cost that is being measured.
"""

import asyncio
import contextlib
import itertools
import os
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import cast

from benchmarks.harness import security
from benchmarks.harness.contender import HOST, Address
from benchmarks.harness.load import LoadError
from benchmarks.harness.nodes import GROUP, NAMESPACE
from ssgovern.model import Instance, NodeId, ServiceKey, session_id_of, shard_of
from ssgovern.sdk.client.connections import addresses
from ssgovern.sdk.client.connections.heartbeats import (
    QUIET_BEATS_PER_REQUEST,
    HeartbeatKind,
    HeartbeatSchedule,
)
from ssgovern.sdk.client.connections.node_ranking import NodeRanking
from ssgovern.sdk.client.connections.shard_map import ClientMap
from ssgovern.sdk.client.registrations.owned_instances import registration
from ssgovern.transport.keepalive import start_keepalive
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import (
    HEARTBEAT_PUSH,
    PROTOCOL_VERSION_MAX,
    PROTOCOL_VERSION_MIN,
    FrameReader,
    Kind,
    MessageType,
    encode_frame,
)
from ssgovern.wire.pb import applied_pb2, native_pb2, raw_pb2

FOLLOWED = 10
_CLIENTS_PER_SERVICE = 5
_STARTING_AT_ONCE = 32
_START_S_MAX = 600.0
"""With 16 nodes, the clients need about 15,000 TLS handshakes."""
_PUSHES: dict[int, type[raw_pb2.RawSnapshot | raw_pb2.RawDelta]] = {
    MessageType.SNAPSHOT: raw_pb2.RawSnapshot,
    MessageType.DELTA: raw_pb2.RawDelta,
}
_HEARTBEATS = {
    only_follows: encode_frame(
        Kind.REQUEST,
        MessageType.HEARTBEAT,
        1,
        native_pb2.HeartbeatRequest(only_follows=only_follows).SerializeToString(),
    )
    for only_follows in (False, True)
}


class IdleLink(asyncio.Protocol):
    """One connection of an idle client."""

    def __init__(self, *, only_follows: bool) -> None:
        self._only_follows = only_follows
        # A client sends every fifth quiet heartbeat as a request, but none within the measured
        # time. To get the same mix, a fifth of the quiet connections send only requests.
        self._sends_only_requests = only_follows and random.random() < 1 / QUIET_BEATS_PER_REQUEST
        self._reader = FrameReader()
        self._answer: asyncio.Future[bytes] | None = None
        self._beats: HeartbeatSchedule | None = None
        self._sent_s = 0.0
        self.transport: asyncio.Transport
        self.error = ""
        self.relays = False
        self.on_push: Callable[[raw_pb2.RawSnapshot | raw_pb2.RawDelta], None] = lambda _: None
        self._applied: dict[str, raw_pb2.RawSnapshot | raw_pb2.RawDelta] = {}

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    async def greet(self, secret: bytes, token: str) -> None:
        """Open the session, and start the heartbeats that the node asks for."""
        hello = native_pb2.HelloRequest(
            version_min=PROTOCOL_VERSION_MIN,
            version_max=PROTOCOL_VERSION_MAX,
            role=native_pb2.ROLE_CLIENT,
            client_name="idle benchmark client",
            session_id=session_id_of(secret),
            session_secret=secret,
            token=token,
        )
        answer = await self.request(MessageType.HELLO, hello.SerializeToString())
        self.transport.write(encode_frame(Kind.PUSH, MessageType.APPLIED, 0, b""))
        welcome = native_pb2.HelloResponse.FromString(answer)
        self._beats, self.relays = HeartbeatSchedule(welcome), welcome.relays
        start_keepalive(self.transport, self._beats.keepalive_s)

    async def request(self, type_: int, body: bytes) -> bytes:
        """Send one request at a time, and return its response."""
        self._answer = asyncio.get_running_loop().create_future()
        self.transport.write(encode_frame(Kind.REQUEST, type_, 2, body))
        return await self._answer

    def beat(self, now_s: float) -> None:
        """Send the heartbeat that is due."""
        if self._beats is None or self.error:
            return
        beat = self._beats.next_beat(now_s, only_follows=self._only_follows)
        if beat is HeartbeatKind.ONE_WAY and self._sends_only_requests:
            beat = HeartbeatKind.REQUEST
        if beat is HeartbeatKind.REQUEST:
            self._sent_s = now_s
            self.transport.write(self._report() + _HEARTBEATS[self._only_follows])
        elif self._applied or beat is HeartbeatKind.ONE_WAY:
            self.transport.write(self._report() or HEARTBEAT_PUSH)

    def data_received(self, data: bytes) -> None:
        self._reader.receive_data(data)
        while (frame := self._reader.next_frame()) is not None:
            kind, _, type_, _, body = frame
            if kind == Kind.ERROR:
                self._fail(native_pb2.Error.FromString(body).message)
            elif kind == Kind.PUSH:
                if type_ in _PUSHES:
                    push = _PUSHES[type_].FromString(body)
                    self._applied[push.service.service] = push
                    self.on_push(push)
            elif type_ == MessageType.HEARTBEAT and self._beats is not None:
                self._beats.on_response(self._sent_s, native_pb2.HeartbeatResponse.FromString(body))
            elif self._answer is not None and not self._answer.done():
                self._answer.set_result(body)

    def _report(self) -> bytes:
        if not self._applied:
            return b""
        report = applied_pb2.Applied()
        for push in self._applied.values():
            report.services.add(service=push.service, epoch=push.epoch, revision=push.revision)
        self._applied.clear()
        return encode_frame(Kind.PUSH, MessageType.APPLIED, 0, report.SerializeToString())

    def connection_lost(self, exc: Exception | None) -> None:
        self._fail(f"connection lost: {exc}")

    def _fail(self, error: str) -> None:
        self.error = self.error or error
        if self._answer is not None and not self._answer.done():
            self._answer.set_exception(LoadError(error))


class Idler:
    """One client: a session with a connection to each node that it needs."""

    def __init__(self, shard_map: ClientMap, own: ServiceKey, followed: list[ServiceKey]) -> None:
        self._map = shard_map
        self._own = own
        self._followed = followed
        self._secret = os.urandom(16)
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self.links: dict[NodeId, IdleLink] = {}

    async def register(self) -> None:
        """Register the instance, and follow the shard map on the same node."""
        home = await self._link(self._map.primary_of(shard_of(*self._own)))
        # A random phase, because heartbeats that arrive together are cheaper.
        self._timer = self._loop.call_later(random.random(), self._beat)
        follow = native_pb2.ShardMapRequest(known_version=self._map.version, follow=True)
        await home.request(MessageType.SHARD_MAP, follow.SerializeToString())
        instance = Instance(self._secret[:8].hex(), HOST, 80)
        request = native_pb2.RegisterRequest(registrations=[registration(self._own, instance)])
        await home.request(MessageType.REGISTER, request.SerializeToString())

    async def subscribe(self) -> None:
        """Subscribe on the nodes at which an SDK client ends up."""
        spread = NodeRanking(session_id_of(self._secret), self._map, lambda: [shard_of(*self._own)])
        for node, link in self.links.items():
            spread.on_hello(node, relays=link.relays)
        home, shards = spread.home(0.0), [shard_of(*key) for key in self._followed]
        nodes = dict.fromkeys(shards, home) if home else spread.assign(shards, (), 0.0)
        for key, shard in zip(self._followed, shards, strict=True):
            link = await self._link(nodes[shard])
            request = native_pb2.SubscribeRequest(service=key_to_wire(key))
            if spread.relays(home, shard, 0.0):
                request.relay, request.relay_for = True, str(self._own)
            await link.request(MessageType.SUBSCRIBE, request.SerializeToString())

    async def _link(self, node: NodeId) -> IdleLink:
        if node not in self.links:
            address = self._map.address_of(node)
            assert address is not None, "the map lists every node"
            link = IdleLink(only_follows=bool(self.links))
            await self._open(link, address.port)
            self.links[node] = link
        return self.links[node]

    async def _open(self, link: IdleLink, port: int) -> None:
        await security.dial(lambda: link, HOST, port)
        await link.greet(self._secret, security.token())

    def _beat(self) -> None:
        self._timer = self._loop.call_later(1.0, self._beat)
        now_s = self._loop.time()
        for link in self.links.values():
            link.beat(now_s)

    def close(self) -> None:
        """End the session."""
        if self._timer is not None:
            self._timer.cancel()
        for link in self.links.values():
            if not link.error:
                link.transport.write(encode_frame(Kind.REQUEST, MessageType.GOODBYE, 2, b""))
            link.transport.close()


@contextlib.asynccontextmanager
async def idling(seed: Address, count: int, *, home: int | None = None) -> AsyncIterator[None]:
    """Run clients that have registered and subscribed. Raises LoadError if one is disconnected.

    If `home` is given, that node is the primary of every service, so all clients connect to it.
    """
    shard_map = await fetch_map(seed, security.token())
    keys = (ServiceKey(NAMESPACE, GROUP, f"service-{number}") for number in itertools.count())
    suitable = (key for key in keys if home in (None, shard_map.primary_of(shard_of(*key))))
    services = list(itertools.islice(suitable, count // _CLIENTS_PER_SERVICE))
    chosen = random.Random(1)
    clients = [
        Idler(shard_map, services[number % len(services)], chosen.sample(services, FOLLOWED))
        for number in range(count)
    ]

    async def work(step: Callable[[Idler], Awaitable[None]], left: Iterator[Idler]) -> None:
        for client in left:
            await step(client)

    try:
        for step in (Idler.register, Idler.subscribe):
            left = iter(clients)
            async with asyncio.timeout(_START_S_MAX), asyncio.TaskGroup() as workers:
                for _ in range(_STARTING_AT_ONCE):
                    workers.create_task(work(step, left))
        yield
        errors = [link.error for client in clients for link in client.links.values() if link.error]
        if errors:
            raise LoadError(f"{len(errors)} idle connections failed, the first with: {errors[0]}")
    finally:
        for client in clients:
            client.close()


async def fetch_map(seed: Address, token: str) -> ClientMap:
    """Return a cluster's shard map."""
    link = await security.dial(lambda: IdleLink(only_follows=False), *seed)
    with contextlib.closing(link.transport):
        await link.greet(os.urandom(16), token)
        update = await link.request(MessageType.SHARD_MAP, b"")
    shard_map = ClientMap()
    shard_map.apply(native_pb2.ShardMapUpdate.FromString(update), addresses.Address(*seed))
    return shard_map
