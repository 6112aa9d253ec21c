"""Dialling a name that resolves to several addresses, some of them unresponsive."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
from support.ports import free_port

from ssgovern.errors import UnavailableError
from ssgovern.transport.channel import DialRefusedError, open_channel
from ssgovern.transport.dialling import note_source

SILENT = "10.0.0.1"
TIMEOUT_S = 3.0


class Loop(asyncio.SelectorEventLoop):
    """An event loop with fake name resolution and one address that never responds."""

    addresses: tuple[str, ...] = ()
    names_hang = False
    hanging: tuple[asyncio.Future[None], ...] = ()

    async def getaddrinfo(self, host: Any, port: Any, **_: Any) -> list[Any]:
        if self.names_hang:
            self.hanging += (self.create_future(),)
            await self.hanging[-1]
        if not self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "unknown name")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (a, port)) for a in self.addresses]

    async def sock_connect(self, sock: Any, address: Any) -> None:
        if address[0] == SILENT:
            await self.create_future()
        await super().sock_connect(sock, address)


async def dial(port: int, name: str = "registry.prod", timeout_s: float = TIMEOUT_S) -> str:
    """Return the address that was reached."""
    deadline = asyncio.get_running_loop().time() + timeout_s
    channel = await open_channel(name, port, lambda *_: None, deadline=deadline)
    channel.abort()
    return channel.address


def play(*addresses: str, listening: bool) -> str:
    async def main() -> str:
        loop = asyncio.get_running_loop()
        server = await loop.create_server(asyncio.Protocol, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        if not listening:
            server.close()
        try:
            return await dial(port)
        finally:
            server.close()

    with asyncio.Runner(loop_factory=Loop) as runner:
        loop = runner.get_loop()
        assert isinstance(loop, Loop)
        loop.addresses = addresses
        return runner.run(main())


def test_a_name_is_reached_though_its_first_machine_has_no_power() -> None:
    """One dial reaches a live address even if earlier addresses do not respond."""
    assert play(SILENT, SILENT, "127.0.0.1", listening=True) == "127.0.0.1"


def test_a_dial_is_refused_only_if_all_addresses_refuse() -> None:
    """`DialRefusedError` is raised only if every address refuses the connection."""
    with pytest.raises(DialRefusedError):
        play("127.0.0.2", "127.0.0.1", listening=False)
    with pytest.raises(UnavailableError) as silent:
        play(SILENT, "127.0.0.1", listening=False)
    assert not isinstance(silent.value, DialRefusedError)


def while_names_hang(act: Callable[[int], Coroutine[Any, Any, None]]) -> int:
    """Dial once, then run `act` while lookups hang; return the number of hanging lookups."""

    async def main() -> int:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, Loop)
        loop.addresses = ("127.0.0.1",)
        async with await loop.create_server(asyncio.Protocol, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            await dial(port)
            loop.names_hang = True
            await act(port)
        for lookup in loop.hanging:
            lookup.set_result(None)
        await asyncio.sleep(0.01)
        return len(loop.hanging)

    with asyncio.Runner(loop_factory=Loop) as runner:
        return runner.run(main())


def test_dials_share_a_hanging_lookup() -> None:
    """Repeated dials share one hanging lookup, so they do not exhaust the resolver threads."""

    async def act(port: int) -> None:
        for _ in range(5):
            with pytest.raises(UnavailableError, match="does not answer"):
                await dial(port, "unknown.prod", timeout_s=0.01)

    assert while_names_hang(act) == 1


def test_a_hanging_lookup_falls_back_to_the_last_address() -> None:
    """If name resolution hangs, the last known address is dialled."""

    async def act(port: int) -> None:
        assert await dial(port) == "127.0.0.1"

    assert while_names_hang(act) == 1


def test_an_ipv6_address_is_written_so_that_it_can_be_dialled() -> None:
    """An IPv6 address appears in brackets in peer names and error messages."""

    async def main() -> None:
        loop = asyncio.get_running_loop()
        try:
            server = await loop.create_server(asyncio.Protocol, "::1", 0)
        except OSError:
            pytest.skip("this machine has no IPv6")
        port = server.sockets[0].getsockname()[1]
        channel = await open_channel("::1", port, lambda *_: None, deadline=loop.time() + TIMEOUT_S)
        assert channel.peer == f"[::1]:{port}"
        channel.abort()
        server.close()
        with pytest.raises(DialRefusedError, match=rf"^\[::1\]:{port}: "):
            await open_channel("::1", port, lambda *_: None, deadline=loop.time() + TIMEOUT_S)

    asyncio.run(main())


@pytest.mark.parametrize(
    ("earlier_source", "answer", "reached"),
    [
        pytest.param("127.0.0.1", ("127.0.0.1",), "127.0.0.2", id="a stale answer"),
        pytest.param("127.0.0.1", (), "127.0.0.2", id="a stale denial"),
        pytest.param(None, (SILENT,), "127.0.0.2", id="no earlier link"),
        pytest.param("127.0.0.3", ("127.0.0.1",), "127.0.0.1", id="behind a proxy"),
    ],
)
def test_a_peer_is_reached_before_dns_has_its_new_address(
    earlier_source: str | None, answer: tuple[str, ...], reached: str
) -> None:
    """Regression: a replaced pod withdrew for up to 30 s, and blamed its firewall."""

    async def main() -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, Loop)
        port, loop.addresses = free_port(), ("127.0.0.1",)
        async with (
            await loop.create_server(asyncio.Protocol, "127.0.0.1", port),
            await loop.create_server(asyncio.Protocol, "127.0.0.2", port),
        ):
            await dial(port)
            for source in (earlier_source, None, "::ffff:127.0.0.2"):
                note_source("registry.prod", port, source)
            loop.addresses = answer
            assert await dial(port) == reached

            loop.addresses = ()
            note_source("registry.prod", port, None)
            note_source("mistyped.prod", port, "127.0.0.2")
            for name in ("registry.prod", "mistyped.prod"):
                with pytest.raises(UnavailableError, match="unknown name"):
                    await dial(port, name)

    with asyncio.Runner(loop_factory=Loop) as runner:
        runner.run(main())
