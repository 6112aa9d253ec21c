"""A port with TLS parks its idle connections too, on real sockets."""

from __future__ import annotations

import asyncio
import os
import select
import socket
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import uvloop
from random_histories import SHARDS
from support.builders import secret_of, session_of
from support.certificates import Papers
from test_socket_twins import PortNode, request, until

from ssgovern import limits
from ssgovern.transport.tls import TlsListener
from ssgovern.wire.frames import HEARTBEAT_PUSH, FrameReader, MessageType
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.cluster.few_shards import few_shards

pytestmark = pytest.mark.skipif(not hasattr(select, "epoll"), reason="parking needs Linux")

Body = Callable[[PortNode, ssl.SSLSocket], Awaitable[None]]
Run = Callable[[Body], None]


async def beat(node: PortNode, client: ssl.SSLSocket, count: int = 1) -> None:
    wanted = node.server.heartbeats + count
    for _ in range(count):
        client.sendall(HEARTBEAT_PUSH)
    await until(lambda: node.server.heartbeats == wanted)


def answer_to(client: ssl.SSLSocket, frame: bytes) -> int:
    """Send a request; return the request id of the next frame."""
    client.sendall(frame)
    reader = FrameReader()
    while (answer := reader.next_frame()) is None:
        reader.receive_data(client.recv(1 << 16))
    return answer[3]


@pytest.fixture(params=[uvloop.new_event_loop, asyncio.SelectorEventLoop], ids=["uvloop", "plain"])
def run(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Run:
    monkeypatch.setattr(limits, "PARKING_HEARTBEATS_PER_S_MIN", 0)

    def run_body(body: Body) -> None:
        with few_shards(SHARDS), asyncio.Runner(loop_factory=request.param) as runner:
            runner.run(with_a_parked_client(body, Papers(tmp_path)))

    return run_body


async def with_a_parked_client(body: Body, papers: Papers) -> None:
    node = PortNode()
    address = await node.server.listen("127.0.0.1", 0, TlsListener(papers.listening))
    raw, context = socket.create_connection(address, 20), papers.dialler().context
    hello = native_pb2.HelloRequest(
        version_min=1, version_max=1, session_id=session_of("a"), session_secret=secret_of("a")
    )
    with await asyncio.to_thread(context.wrap_socket, raw, server_hostname="localhost") as client:
        greeting = request(MessageType.HELLO, 1, hello.SerializeToString())
        await asyncio.to_thread(answer_to, client, greeting)
        for _ in range(limits.PARKED_AFTER_READS):
            await beat(node, client)
        assert len(node.server.parking) == 1
        await body(node, client)
    node.server.stop_accepting()
    await until(lambda: not len(node.server) and node.server.parking._epoll is None)


def test_heartbeats_stay_parked_and_a_request_returns(run: Run) -> None:
    """Heartbeats are answered from the parking; a request is answered too, and ends it."""

    async def body(node: PortNode, client: ssl.SSLSocket) -> None:
        await beat(node, client, 3)
        assert await asyncio.to_thread(answer_to, client, request(MessageType.HEARTBEAT, 7)) == 7
        assert len(node.server.parking) == 1
        assert await asyncio.to_thread(answer_to, client, request(MessageType.SHARD_MAP, 8)) == 8
        assert len(node.server.parking) == 0

    run(body)


def test_more_records_than_one_read_are_all_handled(run: Run) -> None:
    """The transport continues in the middle of a record."""
    run(lambda node, client: beat(node, client, 100))


def test_an_invalid_record_closes_a_parked_connection(run: Run) -> None:
    """The client need not close its socket."""

    async def body(node: PortNode, client: ssl.SSLSocket) -> None:
        os.write(client.fileno(), b"\x17\x03\x03\x00\x20" + bytes(32))
        await until(lambda: not len(node.server))

    run(body)
