"""A small POST that arrives in one piece skips the parser, and is treated like any other."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import pytest
from support.waiting import until

from ssgovern.server.api.http.port.server import Bounds, HttpServer
from ssgovern.server.api.http.port.whole_requests import Reply, whole_request
from ssgovern.server.api.http.request import headers_of

USUAL = b"POST /v1/logs HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nX-Token:  b \r\n\r\nhi"


@pytest.mark.parametrize(
    "unusual",
    [
        *(USUAL[:-1], USUAL + b"!", USUAL + USUAL, USUAL[:30], b"\r\n" + USUAL),
        *(USUAL.replace(b"POST", b"GET"), USUAL.replace(b"1.1", b"1.0")),
        *(USUAL.replace(b"logs", each) for each in (b"logs?a", b"%6cogs", b"a b")),
        *(USUAL.replace(b"Host", each) for each in (b"Other", b"Host ", b" Host")),
        *(USUAL.replace(b": 2", each) for each in (b": +2", b": 2, 2", b": 2\r\n 2")),
        USUAL.replace(b": 2", b": 70000")[:-2] + bytes(70_000),
        *(
            USUAL.replace(b"X-Token:  b ", each)
            for each in (
                *(b"Content-Length: 2", b"CONTENT-LENGTH: 2", b"Transfer-Encoding: chunked"),
                *(b"Expect: 100-continue", b"Upgrade: h2c", b"Connection: close", b"host: b"),
                *(b"A: b\nC: d", b"A: \0", b"A: " + b"b" * 3_000, b"Proxy-Connection: close"),
            )
        ),
    ],
    ids=lambda each: str(len(each)),
)
def test_anything_unusual_is_left_to_the_parser(unusual: bytes) -> None:
    assert whole_request(USUAL) is not None
    assert whole_request(unusual) is None


class Echo:
    """Answers with all that it knows of a request, once `may_answer` is set."""

    def __init__(self) -> None:
        self.may_answer, self.parsed = asyncio.Event(), 0

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        self.parsed += 1
        known = scope["method"], scope["path"], headers_of(scope["headers"])
        status, headers, body = await self.reply(*known, receive, scope["client"][0])
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": body})

    async def reply(
        self, method: str, path: str, headers: Mapping[str, str], receive: Any, sender: str
    ) -> Reply:
        content = (await receive()).get("body")
        await self.may_answer.wait()
        body = repr((method, path, headers["x-token"].strip(), content, sender)).encode() + b"\n"
        return 200, [(b"content-length", b"%d" % len(body))], body


def serve(use: Callable[..., Awaitable[None]], **bounds: int) -> None:
    async def run() -> None:
        server = HttpServer(app := Echo(), lambda: 0, Bounds(**bounds))
        reader, writer = await asyncio.open_connection(*await server.start("127.0.0.1", 0))
        writer.write(USUAL)
        await until(lambda: bool(server.room.busy))
        try:
            await use(server, app, reader, writer)
        finally:
            app.may_answer.set()
            writer.close()
            await server.stop()
        assert len(server) == 0

    asyncio.run(asyncio.wait_for(run(), 60))


def test_both_ways_give_the_same_bytes_and_keep_the_order() -> None:
    async def use(server: HttpServer, app: Echo, reader: Any, writer: Any) -> None:
        writer.write(USUAL.replace(b"hi", b"ho"))
        await until(lambda: bool(next(iter(server.room.busy)).pipeline))
        app.may_answer.set()
        first, second = [await reader.readuntil(b")\n") for _ in range(2)]
        assert (first.replace(b"'hi'", b"'ho'"), app.parsed) == (second, 1)
        assert first.endswith(b"('POST', '/v1/logs', 'b', b'hi', '127.0.0.1')\n")
        writer.write(USUAL)
        assert (await reader.readuntil(b")\n"), app.parsed) == (first, 1)
        assert repr(server.room) == "<ConnectionTable idle=1 receiving=0 busy=0 leaving=0>"

    serve(use)


def test_a_body_that_looks_like_a_request_stays_a_body() -> None:
    async def use(server: HttpServer, app: Echo, reader: Any, writer: Any) -> None:
        app.may_answer.set()
        await reader.readuntil(b")\n")
        writer.write(USUAL[:-2].replace(b": 2", b": %d" % len(USUAL)))
        await until(lambda: bool(app.parsed))
        writer.write(USUAL)
        assert repr(USUAL).encode() in await reader.readuntil(b")\n")

    serve(use)


def test_a_stopping_server_answers_and_then_closes() -> None:
    async def use(server: HttpServer, app: Echo, reader: Any, _writer: Any) -> None:
        stopping = asyncio.create_task(server.stop())
        await asyncio.sleep(0)
        app.may_answer.set()
        assert re.match(rb"(?s)HTTP/1.1 200 OK.*connection: close.*'hi'", await reader.read())
        await stopping

    serve(use)


def test_a_request_without_an_answer_in_time_is_ended() -> None:
    async def use(_server: HttpServer, _app: Echo, reader: Any, _writer: Any) -> None:
        assert await reader.read() == b""

    serve(use, request_ms=100)


def test_the_limit_of_connections_holds() -> None:
    async def use(_server: HttpServer, app: Echo, _reader: Any, writer: Any) -> None:
        reader, other = await asyncio.open_connection(*writer.get_extra_info("peername"))
        other.write(USUAL)
        assert ((await reader.read())[:12], app.parsed) == (b"HTTP/1.1 503", 0)
        other.close()

    serve(use, connections_max=1)
