"""The HTTP port against clients that send too much, too slowly, too often, or not HTTP."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

import pytest
from support.access_site import Guarded, bearer
from support.builders import ORDERS
from support.waiting import until
from support.web import FarNodes, Site, in_loop

from ssgovern import limits
from ssgovern.errors import ClosedError
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.port.connection_limits import ConnectionTable
from ssgovern.server.api.http.port.proxies import ProxySettings
from ssgovern.server.api.http.port.server import Bounds, HttpServer
from ssgovern.server.node.http import HttpPort
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb.native_pb2 import AuditRequest

LIVE = b"GET /healthz/live HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n"


class Port:
    """A running HTTP port, with client operations."""

    def __init__(self, site: Site, server: HttpServer, port: int) -> None:
        self.site = site
        self.server = server
        self.port = port
        self.clients: list[asyncio.StreamWriter] = []

    async def connect(
        self, address: str = "127.0.0.1"
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect from an address of this machine."""
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", self.port, local_addr=(address, 0)
        )
        self.clients.append(writer)
        return reader, writer

    async def say(self, *pieces: bytes) -> bytes:
        """Send the pieces and return all bytes received until the connection closes."""
        reader, writer = await self.connect()
        for piece in pieces:
            writer.write(piece)
            await writer.drain()
        said = await reader.read()
        writer.close()
        return said


@asynccontextmanager
async def serving(
    bounds: Bounds, proxies: str = "", kind: type[Site] = Site
) -> AsyncIterator[Port]:
    site = kind()
    server = HttpServer(
        site.front, lambda: 1_700_000_000_000, bounds, outside=ProxySettings("", proxies)
    )
    _, port = await server.start("127.0.0.1", 0)
    clients = Port(site, server, port)
    try:
        yield clients
    finally:
        # As a node does: otherwise the server waits out its time limit for open streams.
        site.front.stop()
        await server.stop()
        assert len(server) == 0
        for writer in clients.clients:
            writer.close()
        # Let the peers see the close.
        await asyncio.sleep(0.01)


def on_port(
    body: Callable[[Port], Awaitable[None]],
    *,
    proxies: str = "",
    kind: type[Site] = Site,
    **bounds: int,
) -> None:
    async def run() -> None:
        async with serving(Bounds(**bounds), proxies, kind) as port:
            await body(port)

    in_loop(run)


def status_of(said: bytes) -> int:
    return int(said.split(b" ", 2)[1])


def test_pipelined_requests_are_answered_in_order() -> None:
    """Two pipelined requests are answered in order, dated by the node's clock."""

    async def body(port: Port) -> None:
        said = await port.say(LIVE + LIVE.replace(b"\r\n\r\n", b"\r\nconnection: close\r\n\r\n"))
        assert said.count(b"HTTP/1.1 200 OK") == 2
        assert b"date: Tue, 14 Nov 2023 22:13:20 GMT" in said
        assert port.site.front.answers[2] == 2

    on_port(body)


STREAM = (
    b"GET /api/v1/namespaces/prod/services/default/orders HTTP/1.1\r\n"
    b"host: 127.0.0.1\r\naccept: text/event-stream\r\n\r\n"
)


BODY = b'{"host": "10.0.0.1", "port": 8080}'
CHUNKED = b"%x\r\n%s\r\n0\r\n\r\n" % (len(BODY), BODY)


@pytest.mark.parametrize("is_chunked", [True, False])
@pytest.mark.parametrize("size", [1, 100, 1000])
def test_an_upgrade_offer_is_ignored(size: int, is_chunked: bool) -> None:
    """A request with an Upgrade header, as Java sends, is served normally, even with a body."""
    length = b"transfer-encoding: chunked" if is_chunked else b"content-length: %d" % len(BODY)
    offer = b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAEAAEAA\r\n"
    path = b"/api/v1/namespaces/prod/services/default/orders/instances/a"
    head = b"PUT %s HTTP/1.1\r\nhost: 127.0.0.1\r\n%scontent-type: application/json\r\n%s\r\n\r\n"
    request = head % (path, offer, length) + (CHUNKED if is_chunked else BODY)
    last = LIVE.replace(b"\r\n\r\n", b"\r\nconnection: close, upgrade\r\nupgrade: h2c\r\n\r\n")

    async def body(port: Port) -> None:
        sent = 2 * request + last
        said = await port.say(*(sent[at : at + size] for at in range(0, len(sent), size)))
        statuses = [int(part[:3]) for part in said.split(b"HTTP/1.1 ")[1:]]
        assert statuses == [201, 200, 200]
        assert port.site.rig.ids(ORDERS) == ["a"]

    on_port(body)


def test_a_disconnect_ends_a_stream_despite_pipelining() -> None:
    """A stream ends on disconnect even if another request is pipelined behind it."""

    async def body(port: Port) -> None:
        reader, writer = await port.connect()
        writer.write(STREAM + LIVE)
        await reader.readuntil(b"event: snapshot")
        assert len(port.site.front.context.watches) == 1
        writer.close()
        async with asyncio.timeout(2.0):
            await until(lambda: len(port.site.front.context.watches) == 0)

    on_port(body)


def test_pipelining_is_bounded() -> None:
    """The number of pipelined requests queued for one connection is bounded."""

    async def body(port: Port) -> None:
        most = limits.HTTP_PIPELINED_MAX
        last = LIVE.replace(b"\r\n\r\n", b"\r\nconnection: close\r\n\r\n")
        said = await port.say(LIVE * most + last)
        assert said.count(b"HTTP/1.1 200 OK") == most + 1
        said = await port.say(LIVE * 2_000)
        assert port.server.refused == 1
        assert said.count(b"HTTP/1.1 ") == 1
        assert status_of(said) == 400

    on_port(body)


@pytest.mark.parametrize(
    "head",
    [
        b"GET / HTTP/1.1\r\nhost: a\r\nx: " + b"a" * (1 << 20),
        b"GET / HTTP/1.1\r\nhost: a\r\nx: " + b"a" * (limits.HTTP_HEAD_BYTES_MAX + 1) + b"\r\n\r\n",
        b"GET /" + b"a" * (1 << 20),
        b"GET / HTTP/1.1\r\nhost: a\r\n" + b"a: b\r\n" * 10_000,
    ],
    ids=["endless header", "long header", "long path", "many headers"],
)
def test_a_head_that_is_too_large_is_refused_before_it_ends(head: bytes) -> None:
    """An oversized request head is rejected early, with an error readable while still sending."""

    async def body(port: Port) -> None:
        said = await port.say(head)
        assert status_of(said) == 431
        assert b'"code":2' in said
        assert port.server.refused == 1

    on_port(body)


def test_the_largest_head_passes() -> None:
    """A request head exactly at the size limit is accepted."""

    async def body(port: Port) -> None:
        room = limits.HTTP_HEAD_BYTES_MAX - 200
        close = b"\r\nconnection: close\r\nx: " + b"a" * room + b"\r\n\r\n"
        said = await port.say(LIVE.replace(b"\r\n\r\n", close))
        assert status_of(said) == 200

    on_port(body)


@pytest.mark.parametrize(
    "request_",
    [
        b"GET /healthz/live HTTP/1.1\r\nhost: a\r\ncontent-length: 1000000\r\n\r\n"
        + b"a" * 1_000_000,
        b"GET /healthz/live HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n"
        b"10000\r\n" + b"a" * 0x10000 + b"\r\n" + b"10000\r\n" + b"a" * 0x10000 + b"\r\n",
    ],
    ids=["announced", "chunked"],
)
def test_a_body_that_is_too_large_is_cut_off(request_: bytes) -> None:
    """An oversized body is cut off instead of buffered."""

    async def body(port: Port) -> None:
        said = await port.say(request_)
        assert not said or status_of(said) in (200, 413)
        assert port.server.refused == 1

    on_port(body)


def test_a_body_that_is_announced_too_large_is_refused_before_it_comes() -> None:
    """An oversized Content-Length is rejected with a reason before the body arrives."""

    async def body(port: Port) -> None:
        said = await port.say(
            b"GET /healthz/live HTTP/1.1\r\nhost: a\r\ncontent-length: 1000000\r\n\r\n"
        )
        assert status_of(said) == 413
        assert port.site.front.answers[2] == 0

    on_port(body)


@pytest.mark.parametrize(
    "nonsense", [b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc", b"hello\r\n\r\n", b"GET  HTTP/9\r\n\r\n"]
)
def test_non_http_input_is_rejected(nonsense: bytes) -> None:
    """Input that is not HTTP, such as a TLS handshake, is rejected."""

    async def body(port: Port) -> None:
        said = await port.say(nonsense)
        assert status_of(said) == 400
        assert b"application/problem+json" in said

    on_port(body)


def test_a_head_that_comes_too_slowly_is_refused() -> None:
    """A request head that trickles in byte by byte times out."""

    async def body(port: Port) -> None:
        reader, writer = await port.connect()
        said = asyncio.ensure_future(reader.read())
        for byte in b"GET /healthz/live HTTP/1.1\r\nx: " + b"a" * 1000:
            if said.done():
                break
            writer.write(bytes([byte]))
            await asyncio.sleep(0.01)
        assert status_of(await said) == 408
        writer.close()

    on_port(body, head_ms=300)


def test_an_idle_connection_is_closed() -> None:
    """An idle connection is closed, both before and after its first request."""

    async def body(port: Port) -> None:
        assert await port.say() == b""
        said = await port.say(LIVE)
        assert status_of(said) == 200
        assert len(port.server) == 0

    on_port(body, head_ms=100, idle_ms=100)


async def ask_without_reading(port: Port) -> asyncio.StreamWriter:
    """Send requests without reading until the server stops responding."""
    _, writer = await port.connect()
    writer.transport.pause_reading()  # type: ignore[attr-defined]
    request = LIVE.replace(b"/healthz/live", b"/api/v1/cluster/shards")
    asked = 0
    with suppress(TimeoutError):
        while True:
            writer.write(request * 32)
            asked += 32
            async with asyncio.timeout(0.2):
                while port.site.front.answers[2] < asked:
                    await asyncio.sleep(0.01)
    return writer


def test_a_client_that_does_not_read_is_disconnected() -> None:
    """Unread responses pause request processing and eventually close the connection."""

    async def body(port: Port) -> None:
        writer = await ask_without_reading(port)
        assert len(port.server) == 1
        await until(lambda: len(port.server) == 0)
        assert port.server.refused == 0
        writer.transport.abort()

    on_port(body, request_ms=300, idle_ms=300)


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        (b"GET /healthz/live HTTP/1.1\r\nconnection: close\r\n\r\n", 400),
        (b"GET /healthz/live HTTP/1.1\r\nhost: a\r\nHost: a\r\n\r\n", 400),
        (b"GET /healthz/live HTTP/1.0\r\nhost: a\r\nhost: b\r\n\r\n", 400),
        (b"GET /healthz/live HTTP/1.0\r\n\r\n", 200),
    ],
)
def test_a_request_names_its_host_once(request_: bytes, status: int) -> None:
    """A request needs exactly one Host header (RFC 9112, 3.2); HTTP/1.0 may omit it."""

    async def body(port: Port) -> None:
        assert status_of(await port.say(request_)) == status

    on_port(body)


def test_a_client_of_http_1_0_gets_a_stream_without_chunks() -> None:
    """An HTTP/1.0 client gets an unchunked stream that ends with the connection."""

    async def body(port: Port) -> None:
        port.site.register("a")
        reader, writer = await port.connect()
        writer.write(STREAM.replace(b"HTTP/1.1", b"HTTP/1.0"))
        head = await reader.readuntil(b"\r\n\r\n")
        assert b"transfer-encoding" not in head
        assert b"connection: close" in head
        assert await reader.readline() == b"event: snapshot\n"
        port.site.front.stop()
        assert (await reader.read()).endswith(b"}\n\n")

    on_port(body)


async def ask(
    port: Port, request: bytes, address: str = "127.0.0.1"
) -> tuple[int, asyncio.StreamReader, Any]:
    """Send a keep-alive request and return the response status."""
    reader, writer = await port.connect(address)
    writer.write(request)
    return status_of(await reader.readuntil(b"\r\n")), reader, writer


NODE = LIVE.replace(b"/healthz/live", b"/api/v1/status")


def test_at_the_limit_the_longest_idle_connection_makes_room() -> None:
    """At the connection limit, a new client evicts the connection that has been idle longest."""

    async def body(port: Port) -> None:
        asked = [await ask(port, NODE) for _ in range(5)]
        assert [status for status, _, _ in asked] == [200] * 5
        async with asyncio.timeout(2.0):
            await asked[0][1].read()
            await asked[1][1].read()
            await until(lambda: len(port.server) == 3)
        assert port.server.refused == 0
        for _, reader, writer in asked[2:]:
            writer.write(LIVE)
            await reader.readuntil(b'"status":"ok"')

    on_port(body, connections_max=3)


def test_health_is_answered_when_all_connections_are_busy() -> None:
    """With all connections busy, health checks succeed and other requests are asked to retry."""

    async def body(port: Port) -> None:
        streams = [await ask(port, STREAM) for _ in range(2)]
        refused = await port.say(NODE)
        assert status_of(refused) == 503
        assert b"retry-after: 1\r\n" in refused
        assert (await ask(port, LIVE))[0] == 200
        streams[0][2].close()
        await until(lambda: len(port.server.room.busy) == 1)
        assert (await ask(port, NODE))[0] == 200

    on_port(body, connections_max=2)


def test_silent_connections_yield_to_active_ones() -> None:
    """Only a few connections over the limit are kept, and only for health checks."""

    async def body(port: Port) -> None:
        for _ in range(limits.HTTP_CONNECTIONS_SPARE + 10):
            await port.connect()
        await until(lambda: len(port.server) == limits.HTTP_CONNECTIONS_SPARE + 2)
        assert (await ask(port, NODE))[0] == 200

    on_port(body, connections_max=2)


def test_an_address_leaves_room_for_others() -> None:
    """An address at its request limit blocks neither other addresses nor health checks."""

    async def body(port: Port) -> None:
        answers = [await ask(port, STREAM) for _ in range(17)]
        assert [status for status, _, _ in answers] == [200] * 17
        assert b"16 of them yours" in await answers[-1][1].read()
        assert (await ask(port, NODE, "127.0.0.2"))[0] == 200
        assert (await ask(port, STREAM, "127.0.0.2"))[0] == 200
        assert (await ask(port, LIVE))[0] == 200

    on_port(body, connections_max=18)


def test_slow_requests_do_not_block_complete_ones() -> None:
    """Unfinished requests do not block complete ones, even from the same address."""

    async def body(port: Port) -> None:
        for _ in range(limits.HTTP_CONNECTIONS_SPARE + 20):
            _, writer = await port.connect()
            writer.write(NODE[:20])
        await until(lambda: len(port.server.room.receiving) == limits.HTTP_CONNECTIONS_SPARE + 4)
        for address in ("127.0.0.1", "127.0.0.2"):
            assert (await ask(port, LIVE, address))[0] == 200
            assert (await ask(port, NODE, address))[0] == 200

    on_port(body, connections_max=4)


def test_behind_a_trusted_proxy_its_clients_count() -> None:
    """Limits apply per forwarded client address, but only behind a trusted proxy."""

    async def body(port: Port) -> None:
        def stream_of(address: str) -> bytes:
            return STREAM.replace(b"\r\n\r\n", f"\r\nX-Forwarded-For: {address}\r\n\r\n".encode())

        room = port.server.room
        await ask(port, stream_of("10.0.0.3"), "127.0.0.2")
        assert set(room.busy.values()) == {"127.0.0.2"}
        for _ in range(17):
            await ask(port, stream_of("2001:db8::1"))
        assert room.busy_for("2001:db8::/64") == 16
        await ask(port, stream_of("10.0.0.1"))
        assert room.busy_for("10.0.0.1") == 1

    on_port(body, connections_max=18, proxies="127.0.0.1")


def test_an_address_pushes_out_its_own_idle_connections() -> None:
    """An address that keeps connecting gets half the slots and evicts only its own connections."""
    room: ConnectionTable[str] = ConnectionTable(10, 0)
    for number in range(4):
        room.on_opened(f"other {number}", "10.0.0.2")
    for number in range(40):
        room.on_opened(f"{number}", "10.0.0.1")
        if room.is_full:
            gone = room.first_to_go(f"{number}")
            assert gone is not None
            room.on_closed(gone)
    assert [connection for connection in room.idle if connection.startswith("other")] == [
        f"other {number}" for number in range(4)
    ]
    for connection in room.all():
        room.on_closed(connection)
    assert (len(room), room._idle_at, room._addresses) == (0, {}, {})


def test_stopping_leaves_nothing_behind() -> None:
    """`stop` closes idle connections and those with partial requests or unread responses."""

    async def body(port: Port) -> None:
        _, idle = await port.connect()
        _, half = await port.connect()
        half.write(LIVE[:20])
        deaf = await ask_without_reading(port)
        assert len(port.server) == 3
        await port.server.stop()
        assert len(port.server) == 0
        for writer in (idle, half, deaf):
            writer.transport.abort()

    on_port(body)


class Patient(FarNodes):
    """A cluster client that waits for an answer until it is closed."""

    held: asyncio.Event | None = None

    async def close(self) -> None:
        self.fails = ClosedError("the client was closed")
        assert self.held is not None
        self.held.set()

    async def call(self, *asked: Any, **more: Any) -> Any:
        self.asked.append(MessageType(asked[0]))
        self.held = asyncio.Event()
        await self.held.wait()
        return await super().call(*asked, **more)


def test_stopping_does_not_wait_for_other_nodes() -> None:
    """On shutdown, a pending drain gets only the usual grace period and is audited."""

    async def body(port: Port) -> None:
        cluster_client = port.site.cluster_client = Patient(port.site.rig)
        console = Console(port.site, int)
        _, writer = await port.connect()
        writer.write(
            b"DELETE /api/v1/namespaces/prod/services/default/orders/instances/a HTTP/1.1\r\n"
            b"host: 127.0.0.1\r\nauthorization: %b\r\n\r\n"
            % bearer("operator")["authorization"].encode()
        )
        await until(lambda: bool(cluster_client.asked))
        async with asyncio.timeout(limits.HTTP_STOP_MS / 1000.0 + 1.0):
            await HttpPort(port.site.front, console, port.server, cluster_client).stop()  # type: ignore[arg-type]
        writer.close()
        assert isinstance(port.site, Guarded)
        [entry] = port.site.audit.page(AuditRequest()).entries
        assert (entry.action, entry.outcome) == ("delete", "closed")

    on_port(body, kind=Guarded)


def test_two_servers_listen_on_one_port_only_if_both_share_it() -> None:
    async def run() -> None:
        first, second, other = (HttpServer(Site().front, lambda: 0) for _ in range(3))
        address = await first.start("127.0.0.1", 0, is_shared=True)
        try:
            assert await second.start(*address, is_shared=True) == address
            with pytest.raises(OSError, match="in use"):
                await other.start(*address)
        finally:
            await first.stop()
            await second.stop()

    asyncio.run(run())
