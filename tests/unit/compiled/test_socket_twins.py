"""Parked reads and direct writes behave alike with twins and with references, on real sockets."""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
import select
import socket
import struct
from collections.abc import Awaitable, Callable, Iterator

import pytest
import uvloop
from random_histories import SHARDS, HistoryNode
from support.builders import ORDERS, secret_of, session_of

from ssgovern import compiled, limits
from ssgovern.core.registry.entries import Service
from ssgovern.core.registry.topics import TopicChange
from ssgovern.model import ORIGIN
from ssgovern.server.api.native.connection import NativeConnection
from ssgovern.wire.frames import HEARTBEAT_PUSH, FrameReader, Kind, MessageType, encode_frame
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.cluster.few_shards import few_shards

pytestmark = pytest.mark.skipif(not hasattr(select, "epoll"), reason="parking needs Linux")

CHANGE = TopicChange(Service(ORDERS), 0, 1, whole=False)


def request(type_: int, request_id: int, body: bytes = b"") -> bytes:
    return encode_frame(Kind.REQUEST, type_, request_id, body)


async def until(reached: Callable[[], object]) -> None:
    async with asyncio.timeout(20):
        while not reached():
            await asyncio.sleep(0.001)


class PortNode(HistoryNode):
    """A node's native port on loopback, which parks even its only connection."""

    def __init__(self) -> None:
        super().__init__(random.Random(0))
        self.server._has_real_sockets = True
        self.sockets: list[socket.socket] = []

    def wall_ms(self) -> int:
        return 0

    async def parked(self, name: str = "a") -> RawClient:
        """Return a new client whose connection is parked."""
        client = RawClient(self)
        hello = native_pb2.HelloRequest(
            version_min=1,
            version_max=1,
            session_id=session_of(name),
            session_secret=secret_of(name),
        )
        client.socket.sendall(request(MessageType.HELLO, 1, hello.SerializeToString()))
        await client.answered(1)
        session = self.registry.sessions.find(session_of(name))
        assert session is not None
        assert isinstance(session.connection, NativeConnection)
        client.connection = session.connection
        for _ in range(limits.PARKED_AFTER_READS):
            assert not client.is_parked
            await client.beat()
        assert client.is_parked
        return client


class RawClient:
    """A client's socket, and the node's end of it."""

    connection: NativeConnection

    def __init__(self, node: PortNode) -> None:
        self._server = node.server
        self.socket = socket.create_connection(node.server.address)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.setblocking(False)
        node.sockets.append(self.socket)
        self._reader = FrameReader()

    @property
    def is_parked(self) -> bool:
        return self.connection in self._server.parking._parked.values()

    async def beat(self) -> None:
        before = self._server.heartbeats
        self.socket.sendall(HEARTBEAT_PUSH)
        await until(lambda: self._server.heartbeats > before)

    async def answered(self, count: int) -> list[int]:
        """Return the request ids of the next frames."""
        ids: list[int] = []
        async with asyncio.timeout(20):
            while len(ids) < count:
                if (frame := self._reader.next_frame()) is not None:
                    ids.append(frame[3])
                    continue
                received = await asyncio.get_running_loop().sock_recv(self.socket, 1 << 16)
                assert received, "the node has closed the connection"
                self._reader.receive_data(received)
        return ids


Body = Callable[[PortNode], Awaitable[None]]
Run = Callable[[Body], None]


@pytest.fixture(params=["twins", "references"])
def hot_path(request: pytest.FixtureRequest) -> Iterator[None]:
    with contextlib.nullcontext() if request.param == "twins" else compiled.references_only():
        yield


@pytest.fixture(params=[uvloop.new_event_loop, asyncio.SelectorEventLoop], ids=["uvloop", "plain"])
def run(request: pytest.FixtureRequest, hot_path: None, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.setattr(limits, "PARKING_HEARTBEATS_PER_S_MIN", 0)
    monkeypatch.setattr(limits, "PARKED_POLL_MS_MAX", limits.PARKED_POLL_MS_MIN)

    async def main(body: Body) -> None:
        errors: list[object] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, error: errors.append(error))
        node = PortNode()
        await node.server.listen("127.0.0.1", 0)
        try:
            await body(node)
        finally:
            node.server.stop_accepting()
            for sock in node.sockets:
                sock.close()
            await until(lambda: not len(node.server) and node.server.parking._epoll is None)
        assert errors == []

    def run_body(body: Body) -> None:
        with few_shards(SHARDS), asyncio.Runner(loop_factory=request.param) as runner:
            runner.run(main(body))

    return run_body


def test_heartbeats_keep_a_connection_parked_and_a_request_returns_it(run: Run) -> None:
    """Both are answered, and so is a request that arrives in two pieces."""

    async def body(node: PortNode) -> None:
        client = await node.parked()
        await client.beat()
        client.socket.sendall(request(MessageType.HEARTBEAT, 7))
        assert await client.answered(1) == [7]
        assert client.is_parked
        status = request(MessageType.STATUS, 8)
        client.socket.sendall(status[:5])
        await until(lambda: not client.is_parked)
        client.socket.sendall(status[5:])
        assert await client.answered(1) == [8]

    run(body)


def test_every_heartbeat_of_a_batch_renews_its_session_and_is_counted(run: Run) -> None:
    """One-way beats and requests are mixed, and another request comes between them."""

    async def body(node: PortNode) -> None:
        clients = [await node.parked(name) for name in "abcde"]
        sessions = [
            raw_client.connection.session for raw_client in clients if raw_client.connection.session
        ]
        for session in sessions:
            session.last_heard_ms = 0.0
        before, began_ms = node.server.heartbeats, node.server.now_ms()
        asking, status = request(MessageType.HEARTBEAT, 4), request(MessageType.STATUS, 4)
        sent = (HEARTBEAT_PUSH, asking, status, HEARTBEAT_PUSH, asking)
        for client, frame in zip(clients, sent, strict=True):
            client.socket.sendall(frame)
        await until(
            lambda: all(server_session.last_heard_ms >= began_ms for server_session in sessions)
        )
        assert node.server.heartbeats == before + 4
        assert [await clients[n].answered(1) for n in (1, 2, 4)] == [[4]] * 3

    run(body)


def test_polls_are_postponed_only_once_in_a_row_and_for_a_limited_time(run: Run) -> None:
    """A heartbeat waits during a long push, but is read if the pushes do not end."""

    async def body(node: PortNode) -> None:
        client, parking = await node.parked(), node.server.parking
        before = node.server.heartbeats
        with parking.postponed(math.inf):
            client.socket.sendall(HEARTBEAT_PUSH)
            await until(lambda: parking._is_overdue)
            assert node.server.heartbeats == before
        with parking.postponed(math.inf):
            await until(lambda: node.server.heartbeats > before)
        with parking.postponed(20):
            await client.beat()

    run(body)


def test_a_quiet_heartbeat_renews_the_whole_grant(run: Run) -> None:
    """That holds for the first grant, for a renewal, and after a drain has shortened the grant.

    After a request, the quiet connection is parked again without waiting for its rare heartbeats.
    """
    only_follows = native_pb2.HeartbeatRequest(only_follows=True).SerializeToString()

    async def body(node: PortNode) -> None:
        client, sessions = await node.parked(), node.registry.sessions
        session = client.connection.session
        assert session is not None
        grant = native_pb2.HeartbeatResponse.FromString(node.server.heartbeat_body)
        grant.quiet_ms = sessions.quiet_ms
        expected = encode_frame(Kind.RESPONSE, MessageType.HEARTBEAT, 1, grant.SerializeToString())
        for is_requested in (False, False, True):
            if is_requested:
                sessions.request_heartbeat(session, node.server.now_ms())
            client.socket.sendall(request(MessageType.HEARTBEAT, 1, only_follows))
            async with asyncio.timeout(20):
                assert await asyncio.get_running_loop().sock_recv(client.socket, 99) == expected
            assert session.quiet_ms == sessions.quiet_ms > 0
            assert client.is_parked
        client.socket.sendall(request(MessageType.STATUS, 2))
        assert await client.answered(1) == [2]
        await client.beat()
        for _ in range(client.connection.parked_after_reads - 1):
            assert not client.is_parked
            node.server.sweep()
        assert client.is_parked

    run(body)


def test_input_beyond_one_read_is_handled_in_order(run: Run) -> None:
    """The transport continues where the parked read has stopped, even within a frame."""

    async def body(node: PortNode) -> None:
        client = await node.parked()
        client.socket.sendall(b"".join(request(MessageType.HEARTBEAT, n) for n in range(1, 200)))
        assert await client.answered(199) == list(range(1, 200))

    run(body)


def test_the_end_of_a_parked_connection_is_noticed(run: Run) -> None:
    """A close right after a heartbeat, and a reset, both count as closed by the client."""

    async def body(node: PortNode) -> None:
        closing, resetting = await node.parked("a"), await node.parked("b")
        before = node.server.heartbeats
        closing.socket.sendall(HEARTBEAT_PUSH)
        closing.socket.close()
        resetting.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        resetting.socket.close()
        node.server.push.deliver_all([resetting.connection], CHANGE, [HEARTBEAT_PUSH])
        await until(lambda: not len(node.server))
        assert node.server.heartbeats == before + 1
        for client in (closing, resetting):
            assert client.connection.session is not None
            assert client.connection.session.closed_by_peer

    run(body)


def test_a_parked_connection_that_the_node_closes_is_not_read_again(run: Run) -> None:
    """That holds after a protocol error and after the session has moved."""

    async def body(node: PortNode) -> None:
        broken, moved = await node.parked("a"), await node.parked("b")
        broken.socket.sendall(encode_frame(Kind.RESPONSE, MessageType.HEARTBEAT, 3, b""))
        successor = await node.parked("b")
        assert await broken.answered(1) == await moved.answered(1) == [0]
        await until(lambda: len(node.server) == 1)
        assert len(node.server.parking) == 1
        await successor.beat()

    run(body)


def test_a_small_node_parks_nothing(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Below the limit, requests after an idle time are not delayed."""

    async def body(node: PortNode) -> None:
        client = await node.parked()
        monkeypatch.setattr(limits, "PARKING_HEARTBEATS_PER_S_MIN", 1)
        node.server.parking.unpark(client.connection)
        for _ in range(client.connection.parked_after_reads):
            await client.beat()
        assert not client.is_parked

    run(body)


def test_a_delayed_request_postpones_the_next_parking(run: Run) -> None:
    """A request right behind a heartbeat also returns the connection to its transport."""

    async def body(node: PortNode) -> None:
        client = await node.parked()
        client.socket.sendall(HEARTBEAT_PUSH + request(MessageType.STATUS, 8))
        assert await client.answered(1) == [8]
        for _ in range(2 * limits.PARKED_AFTER_READS):
            assert not client.is_parked
            await client.beat()
        assert client.is_parked
        client.socket.sendall(HEARTBEAT_PUSH + request(MessageType.HEARTBEAT, 9))
        assert await client.answered(1) == [9]
        assert client.is_parked

    run(body)


def test_an_exception_leaves_no_request_of_its_batch_unread(run: Run) -> None:
    """The event loop's handler receives the exception, and the transports read the rest."""

    def fail(*_: object) -> None:
        raise OSError("planted")

    async def body(node: PortNode) -> None:
        errors: list[object] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, error: errors.append(error))
        failing, other = await node.parked("a"), await node.parked("b")
        node.server.handlers = {MessageType.STATUS: fail}
        failing.socket.sendall(request(MessageType.STATUS, 1))
        other.socket.sendall(request(MessageType.HEARTBEAT, 2))
        assert await other.answered(1) == [2]
        await until(lambda: errors)

    run(body)


def test_pushes_stay_whole_and_in_order_when_the_socket_fills(run: Run) -> None:
    """A subscriber receives every push until it is congested, and is then marked as behind."""

    async def body(node: PortNode) -> None:
        client, push = await node.parked(), node.server.push
        assert client.connection.transport is not None
        sock = client.connection.transport.get_extra_info("socket")
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 100_000)
        while not client.connection.behind:
            frame = encode_frame(Kind.PUSH, MessageType.DELTA, push.pushes, bytes(30_001))
            push.deliver_all([client.connection], CHANGE, [frame])
            if push.pushes == 20:
                # Make room in the socket while the transport still buffers earlier bytes.
                client._reader.receive_data(client.socket.recv(1 << 20))
        assert client.connection.is_congested
        assert await client.answered(push.pushes) == list(range(push.pushes))

    run(body)


def test_only_subscribers_that_are_up_to_date_receive_a_change(run: Run) -> None:
    """The others are marked as behind, and receive nothing out of order."""

    async def body(node: PortNode) -> None:
        push = node.server.push
        clients = [await node.parked(name) for name in "abcde"]
        first, behind, partly_sent, closing, last = (
            raw_client.connection for raw_client in clients
        )
        behind.behind[ORDERS] = ORIGIN
        push._unsent_frames[partly_sent] = [HEARTBEAT_PUSH]
        closing.close()
        frame = encode_frame(Kind.PUSH, MessageType.DELTA, 5, b"")
        push.deliver_all([first, behind, partly_sent, closing, last], CHANGE, [frame])
        assert push.pushes == 2
        assert [ORDERS in raw_client.connection.behind for raw_client in clients] == [0, 1, 1, 1, 0]
        for client, expected in ((0, 5), (1, 9), (2, 9), (4, 5)):
            clients[client].socket.sendall(request(MessageType.HEARTBEAT, 9))
            assert await clients[client].answered(1) == [expected]

    run(body)


@pytest.mark.usefixtures("twins")
@pytest.mark.parametrize("hot_path", ["twins"], indirect=True)
def test_the_twins_take_part(run: Run) -> None:
    """The tests above would otherwise compare the references with themselves."""

    async def body(node: PortNode) -> None:
        client = await node.parked()
        await client.beat()
        node.server.push.deliver_all([client.connection], CHANGE, [HEARTBEAT_PUSH])

    before = compiled.handled_calls()
    run(body)
    for name in ("Parking._read", "PushService.deliver_all"):
        assert compiled.handled_calls()[name] > before[name]
