"""TLS on the asyncio backend of httpcore, against real servers on loopback."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path

import httpcore
import pytest
from certificates import Papers

from ssgovern.capabilities.rules.hooks.httpcore_sockets import AsyncioBackend

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]
BODY = bytes(range(256)) * 4096


def exchange(papers: Papers, handle: Handler, *, is_tls: bool, connect_s: float = 60.0) -> bytes:
    """Send `BODY` to a server over HTTPS; return the body of the response."""

    async def run() -> bytes:
        served = asyncio.Event()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await handle(reader, writer)
            writer.close()
            await asyncio.gather(writer.wait_closed(), return_exceptions=True)
            served.set()

        tls = papers.listening() if is_tls else None
        async with (
            await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls) as server,
            httpcore.AsyncConnectionPool(
                ssl_context=ssl.create_default_context(cafile=papers.ca),
                network_backend=AsyncioBackend(httpcore),
            ) as pool,
        ):
            url = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
            options = {"timeout": {"connect": connect_s}}
            try:
                response = await pool.request("POST", url, content=BODY, extensions=options)
                # The server's TLS shutdown would wait 30 s for the connection that the pool keeps.
                await pool.aclose()
                return response.content
            finally:
                await served.wait()

    return asyncio.run(run())


def test_large_bodies_pass_in_both_directions(tmp_path: Path) -> None:
    """A response without a length ends with the connection."""

    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n" + await reader.readexactly(len(BODY)))

    assert exchange(Papers(tmp_path), echo, is_tls=True) == BODY


@pytest.mark.parametrize("answer", [b"", b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"])
def test_a_server_without_tls_is_a_failure_to_connect(answer: bytes, tmp_path: Path) -> None:
    """Its plain bytes are never accepted as a response."""

    async def plain(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(answer)

    with pytest.raises(httpcore.ConnectError):
        exchange(Papers(tmp_path), plain, is_tls=False)


def test_a_handshake_without_an_answer_times_out(tmp_path: Path) -> None:
    """The client closes the connection, which ends the server's read."""

    async def mute(reader: asyncio.StreamReader, _writer: asyncio.StreamWriter) -> None:
        await reader.read()

    with pytest.raises(httpcore.ConnectTimeout):
        exchange(Papers(tmp_path), mute, is_tls=False, connect_s=0.3)
