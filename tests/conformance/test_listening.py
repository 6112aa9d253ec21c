"""One port at several addresses, on the loops that nodes run on."""

from __future__ import annotations

import asyncio
import socket
from contextlib import ExitStack
from typing import Any

import pytest
from places import PLACES, Run
from support.ports import free_port

from ssgovern.transport.listening import listen


@pytest.fixture(params=["stock", "uvloop"])
def run(request: pytest.FixtureRequest) -> Run:
    return PLACES[request.param]


async def reached(host: str, port: int) -> bool:
    try:
        _, writer = await asyncio.open_connection(host, port)
    except OSError:
        return False
    writer.close()
    return True


@pytest.mark.parametrize(
    ("hosts", "answering"),
    [
        ("::", ["127.0.0.1", "127.0.0.2", "::1"]),
        ("0.0.0.0,::", ["127.0.0.1", "127.0.0.2", "::1"]),
        ("127.0.0.1,::1", ["127.0.0.1", "::1"]),
        ("127.0.0.2", ["127.0.0.2"]),
    ],
)
def test_a_port_is_the_same_at_every_address(run: Run, hosts: str, answering: list[str]) -> None:
    """`::` listens on all addresses, including IPv4; otherwise only the named ones are bound."""

    async def body() -> Any:
        # A port that the system chooses for IPv6 may be in use by an IPv4 client.
        found = await listen(asyncio.Protocol, hosts, free_port(), backlog=8)
        port = found.address[1]
        at = [host for host in ("127.0.0.1", "127.0.0.2", "::1") if await reached(host, port)]
        found.close()
        return at

    assert run(body) == answering


def test_an_address_that_is_taken_leaves_no_other_open(run: Run) -> None:
    """If one address is in use, none of the others stays bound."""

    async def body() -> Any:
        first = await listen(asyncio.Protocol, "127.0.0.2", 0, backlog=8)
        port = first.address[1]
        for hosts in ("127.0.0.1,127.0.0.2", "::"):
            with pytest.raises(OSError, match="in use"):
                await listen(asyncio.Protocol, hosts, port, backlog=8)
        still = await reached("127.0.0.1", port)
        first.close()
        return still

    assert run(body) is False


def test_waiting_connections_are_accepted_together(run: Run) -> None:
    """200 connections need a few turns of the loop, and all send without Nagle's delay."""
    opened: list[asyncio.BaseTransport] = []

    class Noting(asyncio.Protocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            opened.append(transport)

    async def body() -> Any:
        found, turns = await listen(Noting, "127.0.0.1", 0, backlog=256), 0
        with ExitStack() as clients:
            for _ in range(200):
                clients.enter_context(socket.create_connection(found.address))
            while len(opened) < 200:
                turns += 1
                await asyncio.sleep(0)
            found.close()
            for transport in opened:
                own = transport.get_extra_info("socket")
                assert own.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
                transport.close()
            await asyncio.sleep(0)
        return turns

    assert run(body) < 20
