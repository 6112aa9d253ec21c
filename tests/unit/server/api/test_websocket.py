"""A WebSocket on a real socket: its heartbeats, and its parking with and without TLS."""

import asyncio
import select

import pytest
import uvloop
from support.certificates import Papers
from support.waiting import until
from websockets.frames import Frame, Opcode

from ssgovern import limits
from ssgovern.server.api.http.websocket import WebSocket, WebSockets
from ssgovern.transport.tls import TlsListener

pytestmark = pytest.mark.skipif(not hasattr(select, "epoll"), reason="parking needs Linux")

PING, PONG = (Frame(opcode, b"").serialize(mask=True) for opcode in (Opcode.PING, Opcode.PONG))


class Handler(asyncio.Protocol):
    def __init__(self):
        self.port = WebSockets(lambda _: None, may_park=True)
        self.heard_ms, self.messages, self.is_lost = 0.0, [], None

    def connection_made(self, transport):
        self.socket = WebSocket(self.port, transport, "a2V5", is_congested=False)
        self.socket.start(self)

    def on_message(self, message):
        self.messages.append(message)

    def on_closed(self, *, is_lost):
        self.is_lost = is_lost

    async def receive(self, writer, sent):
        """Send bytes, and wait until they have been read."""
        reads = self.port.reads
        writer.write(sent)
        await until(lambda: self.port.reads > reads)


@pytest.fixture(params=["uvloop", "uvloop with TLS", "asyncio"])
def run(request, monkeypatch, tmp_path):
    monkeypatch.setattr(limits, "PARKING_HEARTBEATS_PER_S_MIN", 0)

    async def main(body):
        handler, options = Handler(), {}

        def accept():
            return handler

        if "TLS" in request.param:
            papers = Papers(tmp_path)
            accept = TlsListener(papers.listening).accepting(accept, b"")
            options = {"ssl": papers.dialler().context, "server_hostname": "localhost"}
        async with await asyncio.get_running_loop().create_server(accept, "127.0.0.1") as server:
            address = server.sockets[0].getsockname()
            reader, writer = await asyncio.open_connection(*address, **options)
            await reader.readuntil(b"\r\n\r\n")
            for _ in range(limits.PARKED_AFTER_READS):
                await handler.receive(writer, PONG)
            assert len(handler.port.parking) == 1
            await body(handler, reader, writer)
            writer.transport.abort()
            await until(lambda: handler.is_lost is not None)
            assert not len(handler.port.parking)
            await until(lambda: handler.port.parking._epoll is None)
        return handler

    loop = uvloop.new_event_loop if "uvloop" in request.param else asyncio.SelectorEventLoop
    return lambda body: asyncio.run(main(body), loop_factory=loop)


def test_a_parked_websocket_is_answered_and_its_loss_is_noticed(run):
    async def body(handler, reader, writer):
        before_ms = handler.heard_ms
        writer.write(PING)
        assert await reader.readexactly(2) == Frame(Opcode.PONG, b"").serialize(mask=False)
        assert handler.heard_ms > before_ms
        await handler.receive(writer, Frame(Opcode.TEXT, b"short").serialize(mask=True))
        assert (handler.messages, len(handler.port.parking)) == ([b"short"], 1)

    assert run(body).is_lost


def test_a_long_message_arrives_whole(run):
    async def body(handler, _reader, writer):
        writer.write(Frame(Opcode.TEXT, b"x" * 100_000).serialize(mask=True))
        await until(lambda: handler.messages)
        assert handler.messages == [b"x" * 100_000]

    run(body)


def test_a_part_of_a_message_is_not_taken_for_a_heartbeat(run):
    async def body(handler, _reader, writer):
        head_with_empty_mask = b"\x82\x86\0\0\0\0"
        await handler.receive(writer, Frame(Opcode.TEXT, b"a").serialize(mask=True))
        await handler.receive(writer, head_with_empty_mask)
        await handler.receive(writer, PING)
        assert handler.messages == [b"a", PING]

    run(body)


def test_a_goodbye_is_no_loss(run):
    async def body(handler, _reader, writer):
        writer.write(Frame(Opcode.CLOSE, b"").serialize(mask=True))
        await until(lambda: handler.is_lost is not None)

    assert run(body).is_lost is False
