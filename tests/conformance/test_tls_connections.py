"""A connection with TLS behaves as one without, for the protocol above it, on both real loops."""

from __future__ import annotations

import asyncio
import gc
import socket
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
from places import PLACES, Run
from support.certificates import Dialler, Papers
from test_connections import HOST, MEGABYTE, Echo, Observer, Recorder

from ssgovern.transport.connection import FrameConnection
from ssgovern.transport.tls import TlsError, TlsListener, dial_tls
from ssgovern.transport.tls_context import dialling_context
from ssgovern.wire.frames import Frame, Kind, encode_frame

PLAIN_ANSWER = b"this port speaks TLS"


@pytest.fixture(params=["stock", "uvloop"])
def run(request: pytest.FixtureRequest) -> Run:
    return PLACES[request.param]


@pytest.fixture(scope="module")
def papers(tmp_path_factory: pytest.TempPathFactory) -> Papers:
    return Papers(tmp_path_factory.mktemp("tls"))


class Site:
    """A listener, its port, and the protocols it made."""

    def __init__(self, listener: TlsListener, port: int) -> None:
        self.listener = listener
        self.port = port
        self.accepted: asyncio.Queue[Any] = asyncio.Queue()


@asynccontextmanager
async def listening(
    papers: Papers,
    make: Callable[[], Any] = Recorder,
    demand: ssl.VerifyMode = ssl.CERT_NONE,
    **bounds: int,
) -> AsyncIterator[Site]:
    context = papers.listening(demand)
    site = Site(TlsListener(lambda: context, **bounds), 0)

    def accept() -> Any:
        protocol = make()
        site.accepted.put_nowait(protocol)
        return protocol

    loop = asyncio.get_running_loop()
    server = await loop.create_server(site.listener.accepting(accept, PLAIN_ANSWER), HOST, 0)
    site.port = server.sockets[0].getsockname()[1]
    try:
        yield site
    finally:
        server.close()
        site.listener.stop()
        await asyncio.sleep(0.01)


@asynccontextmanager
async def connected(
    papers: Papers,
    server_protocol: Callable[[], Observer] = Recorder,
    client_protocol: Callable[[], Observer] = Recorder,
) -> AsyncIterator[tuple[Any, Any]]:
    async with listening(papers, server_protocol) as site:
        client: Any = await dial_tls(client_protocol, HOST, site.port, papers.dialler())
        accepted = await site.accepted.get()
        try:
            yield client, accepted
        finally:
            for end in (client, accepted):
                end.seen = list(end.seen)
                if not end.lost.done():
                    end.transport.abort()
            await asyncio.sleep(0.01)


# --- same behaviour as plain TCP -----------------------------------------------------------


def test_an_echo_comes_back_whole_whatever_its_size(run: Run, papers: Papers) -> None:
    """All bytes arrive once and in order, however records are cut."""

    async def body() -> list[bool]:
        outcomes = []
        async with connected(papers, Echo) as (client, _):
            sent = b""
            for size in (1, 10, 16384, 16385, 70_000, 3 * MEGABYTE):
                payload = (b"%09d\n" % size) * (size // 10 + 1)
                sent += payload
                client.transport.write(payload)
                outcomes.append(await client.received_bytes(len(sent)) == sent)
            client.transport.writelines([b"a", bytearray(b"b"), memoryview(b"c")])
            outcomes.append((await client.received_bytes(len(sent) + 3)).endswith(b"abc"))
        return outcomes

    assert run(body) == [True] * 7


def test_a_record_is_delivered_whole_with_its_last_byte(run: Run, papers: Papers) -> None:
    """Wherever a read ends, OpenSSL keeps no decrypted bytes back."""

    async def body() -> None:
        async with connected(papers) as (client, server):
            texts = b"a" * 100, b"b" * 60
            for cut in range(220):
                records = b"".join(client.transport._encrypt(text) for text in texts)
                received = map(server.transport.decrypt, (records[:cut], records[cut:]))
                assert b"".join(received) == b"".join(texts)

    run(body)


def test_a_cancelled_dial_logs_nothing(run: Run, papers: Papers) -> None:
    """At whichever step a dial is cancelled, the program's loop receives no stray error."""

    async def body() -> list[object]:
        errors: list[object] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, error: errors.append(error))
        async with listening(papers) as site:
            for steps in range(1, 8):
                dial = asyncio.create_task(dial_tls(Recorder, HOST, site.port, papers.dialler()))
                for _ in range(steps):
                    await asyncio.sleep(0)
                dial.cancel()
                with suppress(asyncio.CancelledError):
                    (await dial).transport.abort()
        gc.collect()
        return errors

    assert run(body) == []


def test_close_flushes_pending_writes(run: Run, papers: Papers) -> None:
    """`close` flushes, and both ends see a clean close with each event once and in order."""

    async def body() -> Any:
        async with connected(papers) as (client, server):
            client.transport.write(b"x" * 3 * MEGABYTE)
            client.transport.close()
            closing = client.transport.is_closing()
            outcome = await asyncio.shield(client.lost), await asyncio.shield(server.lost)
            seen = [event for event in client.seen if event not in ("pause", "resume")]
            return closing, outcome, seen, server.seen, len(server.received)

    closing, outcome, client_seen, server_seen, received = run(body)
    assert closing
    assert outcome == (None, None)
    assert client_seen == ["made", "lost"]
    assert server_seen == ["made", "data", "eof", "lost"]
    assert received == 3 * MEGABYTE


def test_a_blocked_writer_is_paused_and_its_buffer_is_counted(run: Run, papers: Papers) -> None:
    """The write buffer size counts every record that the socket has not accepted."""

    async def body() -> Any:
        async with connected(papers) as (client, server):
            server.transport.pause_reading()
            client.transport.set_write_buffer_limits(high=100_000, low=10_000)
            written = 0
            while "pause" not in client.seen and written < 64 * MEGABYTE:
                client.transport.write(b"x" * 50_000)
                written += 50_000
                await asyncio.sleep(0)
            before = client.transport.get_write_buffer_size()
            client.transport.write(b"x" * 2 * MEGABYTE)
            written += 2 * MEGABYTE
            grown = client.transport.get_write_buffer_size() - before
            held = len(server.received)
            server.transport.resume_reading()
            await client.until(lambda: "resume" in client.seen)
            drained = client.transport.get_write_buffer_size()
            await server.received_bytes(written)
            return before > 100_000, grown, held, drained <= 10_000, len(server.received) == written

    counted, grown, held, drained, whole = run(body)
    assert counted
    assert 2 * MEGABYTE <= grown < 2.1 * MEGABYTE
    assert held == 0
    assert drained
    assert whole


def test_nothing_is_received_while_reading_is_paused(run: Run, papers: Papers) -> None:
    """`pause_reading` holds back data until `resume_reading`, also from inside `data_received`."""

    class OneAtATime(Recorder):
        def data_received(self, data: bytes) -> None:
            assert self.transport.is_reading()
            self.transport.pause_reading()
            super().data_received(data)

    async def body() -> Any:
        async with connected(papers, OneAtATime) as (client, server):
            client.transport.write(b"first")
            first = await server.received_bytes(1)
            client.transport.write(b"second")
            await asyncio.sleep(0.05)
            held = bytes(server.received) == first
            while len(server.received) < 11:
                server.transport.resume_reading()
                await server.received_bytes(len(server.received) + 1)
            return held, bytes(server.received)

    assert run(body) == (True, b"firstsecond")


def test_reading_may_be_paused_before_anything_came(run: Run, papers: Papers) -> None:
    """Data that arrives with the end of the handshake is held while reading is paused."""

    class NotYet(Recorder):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            super().connection_made(transport)
            self.transport.pause_reading()

    class Eager(Recorder):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            super().connection_made(transport)
            self.transport.write(b"hello")

    async def body() -> Any:
        async with connected(papers, NotYet, Eager) as (_, server):
            await asyncio.sleep(0.05)
            held = bytes(server.received)
            server.transport.resume_reading()
            return held, await server.received_bytes(5)

    assert run(body) == (b"", b"hello")


def test_abort_loses_the_connection_at_both_ends(run: Run, papers: Papers) -> None:
    """`abort` drops buffered data and closes both ends, locally without an error."""

    async def body() -> Any:
        async with connected(papers) as (client, server):
            server.transport.pause_reading()
            client.transport.write(b"x" * 32 * MEGABYTE)
            client.transport.abort()
            lost = await asyncio.shield(client.lost)
            server.transport.resume_reading()
            await asyncio.shield(server.lost)
            return lost, client.seen, 0 < len(server.received) < 32 * MEGABYTE

    assert run(body) == (None, ["made", "pause", "lost"], True)


def test_a_lost_connection_may_be_closed(run: Run, papers: Papers) -> None:
    """Regression: with uvloop, `close` raised because it wrote its alert to a closed socket."""

    async def body() -> Any:
        async with connected(papers) as (client, _):
            client.transport._raw.abort()
            await asyncio.shield(client.lost)
            client.transport.close()
            return client.seen

    assert run(body) == ["made", "lost"]


def test_a_failing_protocol_loses_its_connection(run: Run, papers: Papers) -> None:
    """An exception in `data_received` is reported and closes the connection with that error."""

    class Failing(Recorder):
        def data_received(self, data: bytes) -> None:
            raise ZeroDivisionError

    async def body() -> Any:
        reported: list[str] = []
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: reported.append(repr(context["exception"])))
        async with connected(papers, Failing) as (client, server):
            client.transport.write(b"x")
            error = await asyncio.shield(server.lost)
            await asyncio.shield(client.lost)
            return reported, repr(error)

    assert run(body) == (["ZeroDivisionError()"], "ZeroDivisionError()")


def test_connection_details_are_exposed(run: Run, papers: Papers) -> None:
    """The transport exposes the socket's addresses, the use of TLS and the peer's certificate."""

    async def body() -> Any:
        async with connected(papers) as (client, server):
            ends = client.transport, server.transport
            return (
                ends[0].get_extra_info("peername") == ends[1].get_extra_info("sockname"),
                [end.get_extra_info("sslcontext") is not None for end in ends],
                bool(ends[0].get_extra_info("peercert")),
                bool(ends[1].get_extra_info("peercert")),
                ends[0].get_extra_info("ssl_object").version(),
                ends[0].get_extra_info("no such thing", "default"),
                ends[0].can_write_eof(),
            )

    assert run(body) == (True, [True, True], True, False, "TLSv1.3", "default", False)


class Frames(FrameConnection):
    """Collects frames and optionally echoes them."""

    def __init__(self, *, answers: bool = False) -> None:
        super().__init__(body_bytes_max=8 * MEGABYTE)
        self.answers = answers
        self.bodies: asyncio.Queue[bytes] = asyncio.Queue()
        self.successor: FrameConnection | None = None
        self.closed = asyncio.Event()

    def on_frame(self, frame: Frame) -> None:
        self.bodies.put_nowait(frame[4])
        if self.answers:
            self.send_all([encode_frame(Kind.PUSH, 1, 1, frame[4])])
        if self.successor is not None:
            self.hand_over(self.successor)

    def on_closed(self, cause: Exception | None) -> None:
        self.closed.set()


def test_large_frames_pass_whole_and_a_connection_can_be_handed_over(
    run: Run, papers: Papers
) -> None:
    """A frame spanning many records arrives intact, and the connection can switch protocols."""

    async def body() -> Any:
        async with listening(papers, Frames) as site:
            client = await dial_tls(
                lambda: Frames(answers=False), HOST, site.port, papers.dialler()
            )
            server = await site.accepted.get()
            server.successor = Frames(answers=True)
            large = bytes(range(256)) * 4096 * 5
            client.send(encode_frame(Kind.PUSH, 1, 1, large))
            first = await server.bodies.get()
            client.send(encode_frame(Kind.PUSH, 1, 1, b"to the next"))
            answer = await client.bodies.get()
            is_open = client.is_open, server.is_open, server.closed.is_set()
            client.close()
            await server.successor.closed.wait()
            await client.closed.wait()
            return first == large, answer, is_open, client.is_open, client.outbound_bytes

    assert run(body) == (True, b"to the next", (True, False, True), False, 0)


# --- refusals ------------------------------------------------------------------------------


async def refused(site: Site, dialler: Dialler, host: str = HOST) -> str:
    with pytest.raises(TlsError) as caught:
        await dial_tls(Recorder, host, site.port, dialler)
    return str(caught.value)


def test_an_untrusted_server_is_rejected(run: Run, papers: Papers, tmp_path: Path) -> None:
    """A wrong CA or name fails the dial with a clear error, and the listener counts it."""

    async def body() -> Any:
        other = Papers(tmp_path / "other", "another CA")
        async with listening(papers) as site:
            stranger = await refused(site, other.dialler())
            misnamed = Dialler(papers.dialler().context)
            misnamed.trust = lambda host, port: Dialler.trust(misnamed, "example.org", port)  # type: ignore[method-assign]
            name = await refused(site, misnamed)
            while site.listener.handshakes_failed < 2:
                await asyncio.sleep(0.01)
            return stranger, name, site.listener.handshakes, site.accepted.qsize()

    stranger, name, handshakes, accepted = run(body)
    assert "not signed by a CA that is trusted here" in stranger
    assert "its certificate is not for example.org" in name
    assert (handshakes, accepted) == (0, 0)


def test_a_name_may_end_with_a_dot(run: Run, papers: Papers) -> None:
    """The fully qualified `localhost.` matches a certificate for `localhost`."""

    async def body() -> Any:
        async with listening(papers) as site:
            dotted = Dialler(papers.dialler().context)
            dotted.trust = lambda host, port: Dialler.trust(dotted, "localhost.", port)  # type: ignore[method-assign]
            client = await dial_tls(Recorder, HOST, site.port, dotted)
            client.transport.abort()
            await client.lost
            return site.listener.handshakes_failed

    assert run(body) == 0


def test_a_missing_client_certificate_is_explained(
    run: Run, papers: Papers, tmp_path: Path
) -> None:
    """TLS 1.3 rejects a client after its handshake, so the close carries the reason."""

    async def body() -> Any:
        other = Papers(tmp_path / "other", "another CA")
        foreign = Dialler(dialling_context(str(papers.ca), other.client))
        causes = []
        async with listening(papers, Recorder, ssl.CERT_REQUIRED) as site:
            for dialler in (papers.dialler(), foreign):
                client = await dial_tls(Recorder, HOST, site.port, dialler)
                client.transport.write(b"x" * 1000)
                causes.append(str(await client.lost))
            admitted = await dial_tls(Recorder, HOST, site.port, papers.dialler(shown=True))
            server = await site.accepted.get()
            names = server.transport.get_extra_info("peercert")["subject"]
            admitted.transport.close()
            await admitted.lost
            await server.lost
        return causes, names

    (nothing, foreign), names = run(body)
    assert "it wants a certificate from this side" in nothing
    assert "it does not trust the CA that signed this side's certificate" in foreign
    assert names == ((("commonName", "client"),),)


def test_a_plaintext_client_gets_an_error_in_its_protocol(run: Run, papers: Papers) -> None:
    """A listener answers a plaintext client with a readable error, then closes."""

    async def body() -> Any:
        async with listening(papers) as site:
            reader, writer = await asyncio.open_connection(HOST, site.port)
            writer.write(b"GET / HTTP/1.1\r\n\r\n")
            answer = await reader.read()
            writer.close()
            await writer.wait_closed()
            return answer, site.accepted.qsize(), site.listener.handshakes_failed

    assert run(body) == (PLAIN_ANSWER, 0, 1)


def test_a_port_without_tls_is_recognised(run: Run, papers: Papers) -> None:
    """The error says so when a server closes or answers the handshake without TLS."""

    class Rude(Recorder):
        def data_received(self, data: bytes) -> None:
            self.transport.write(b"\0\0\0\x08what?")

    class Gone(Recorder):
        def data_received(self, data: bytes) -> None:
            self.transport.close()

    async def body() -> Any:
        loop = asyncio.get_running_loop()
        causes = []
        for make in (Rude, Gone):
            server = await loop.create_server(make, HOST, 0)
            site = Site(TlsListener(papers.listening), server.sockets[0].getsockname()[1])
            causes.append(await refused(site, papers.dialler()))
            server.close()
        await asyncio.sleep(0.01)
        return causes

    rude, gone = run(body)
    assert rude == "it does not speak TLS"
    assert "does it speak TLS?" in gone


def test_garbage_amid_records_ends_the_connection_with_an_error(run: Run, papers: Papers) -> None:
    """Data that cannot be decrypted is never delivered."""

    async def body() -> Any:
        async with connected(papers) as (client, server):
            raw = client.transport.get_extra_info("socket")
            duplicate = socket.socket(fileno=socket.dup(raw.fileno()))
            duplicate.setblocking(True)
            duplicate.sendall(b"\x17\x03\x03\x00\x20" + b"\0" * 32)
            duplicate.close()
            return repr(await asyncio.shield(server.lost)), bytes(server.received)

    error, received = run(body)
    assert error.startswith("TlsError(")
    assert received == b""


def test_handshakes_under_way_are_limited(run: Run, papers: Papers) -> None:
    """A connection over the handshake limit is closed immediately; the others stay open."""

    async def body() -> Any:
        async with listening(papers, handshakes_max=2) as site:
            idle = [await asyncio.open_connection(HOST, site.port) for _ in range(2)]
            reader, writer = await asyncio.open_connection(HOST, site.port)
            ended = await reader.read()
            for _, stream_writer in [*idle, (reader, writer)]:
                stream_writer.close()
                await stream_writer.wait_closed()
            while site.listener.handshakes_failed < 3:
                await asyncio.sleep(0.01)
            client = await dial_tls(Recorder, HOST, site.port, papers.dialler())
            client.transport.close()
            await client.lost
            await (await site.accepted.get()).lost
            return ended, site.listener.handshakes

    assert run(body) == (b"", 1)


def test_an_address_leaves_handshakes_for_others(run: Run, papers: Papers) -> None:
    """One address cannot use up the handshake slots and lock out other addresses."""

    async def body() -> Any:
        async with listening(papers, handshakes_max=18) as site:
            idle = [await asyncio.open_connection(HOST, site.port) for _ in range(16)]
            reader, writer = await asyncio.open_connection(HOST, site.port)
            ended = await reader.read()
            context = papers.dialler().context
            other = await asyncio.open_connection(
                HOST, site.port, ssl=context, local_addr=("127.0.0.2", 0)
            )
            for _, stream_writer in [*idle, (reader, writer), other]:
                stream_writer.close()
                with suppress(ConnectionError, ssl.SSLError):
                    await stream_writer.wait_closed()
            await (await site.accepted.get()).lost
            return ended, site.listener.handshakes

    assert run(body) == (b"", 1)


def test_a_stalled_handshake_times_out(run: Run, papers: Papers) -> None:
    """A silent client is disconnected after the handshake timeout."""

    async def body() -> Any:
        async with listening(papers, handshake_ms=50) as site:
            reader, writer = await asyncio.open_connection(HOST, site.port)
            ended = await reader.read()
            writer.close()
            await writer.wait_closed()
            return ended, site.listener.handshakes_failed

    assert run(body) == (b"", 1)
