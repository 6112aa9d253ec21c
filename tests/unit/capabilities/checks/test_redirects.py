"""HTTP checks that follow redirects, against a server on loopback."""

from __future__ import annotations

import asyncio

import pytest

from ssgovern.capabilities.checks.probes import probe
from ssgovern.server.service.health import TargetPolicy
from ssgovern.wire.pb import model_pb2

FIRST = "POST /old key"


@pytest.mark.parametrize(
    ("status", "location", "output", "requests"),
    [
        (301, "new", "HTTP 200", [FIRST, "GET /new key"]),
        (308, "/new", "HTTP 200", [FIRST, "POST /new key"]),
        (302, "http://alias.test:{port}/new", "HTTP 200", [FIRST, "GET /new"]),
        (307, "/old", "stopped after 10 redirects", [FIRST] * 10),
        (302, "http://127.0.0.3:{port}/new", "not probed: the host of a redirect is", [FIRST]),
        (302, "http://other.test:{port}/new", "not probed: the host of a redirect is", [FIRST]),
        (302, "ftp://alias.test/", "HTTP 302: the redirect's URL is invalid", [FIRST]),
        (302, "http://[", "HTTP 302: the redirect's URL is invalid", [FIRST]),
    ],
)
def test_a_redirect_is_followed_within_the_policy(
    status: int, location: str, output: str, requests: list[str]
) -> None:
    """Every target must be permitted, and headers stay with the first host."""
    seen: list[str] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        method, path, *_ = head.split()
        seen.append(f"{method} {path}" + (" key" if "x-key" in head else ""))
        target = location.format(port=writer.get_extra_info("sockname")[1])
        code = status if path == "/old" else 200
        writer.write(f"HTTP/1.1 {code} \r\nlocation: {target}\r\n\r\n".encode())
        writer.close()

    async def resolve(host: str) -> list[str]:
        return [{"alias.test": "127.0.0.2", "other.test": "127.0.0.3"}[host]]

    async def main() -> str:
        async with await asyncio.start_server(serve, "127.0.0.2", 0) as server:
            port = server.sockets[0].getsockname()[1]
            check = model_pb2.Check(
                kind=model_pb2.CHECK_KIND_HTTP,
                target=f"http://127.0.0.2:{port}/old",
                method="POST",
                headers={"x-key": "secret"},
                origin="127.0.0.2",
                follow_redirects=True,
            )
            async with await asyncio.start_server(serve, "127.0.0.3", port):
                result = await probe(check, TargetPolicy(), resolve)
        assert result is not None
        return result.output

    assert asyncio.run(main()).startswith(output)
    assert seen == requests
