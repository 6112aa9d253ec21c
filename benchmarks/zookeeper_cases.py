"""The ZooKeeper port beside ZooKeeper: Dubbo's registrations, and one change to many watchers."""

import asyncio
import struct
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from urllib.parse import quote_plus

from benchmarks.bench import OURS, Bench, Case
from benchmarks.contender import HOST, free_port, running
from benchmarks.load import LoadError
from benchmarks.peers import jute
from benchmarks.peers.zookeeper import ZooKeeper
from benchmarks.protocol_cases import figure_of
from benchmarks.report import Figure, NotMeasured, Result

_SESSIONS, _INTERFACES = 64, 20
_WATCHERS = 1_000
_GET_CHILDREN, _CLOSE, _EPHEMERAL = 8, -11, 1
_CREATE_MODE_BYTES = 4


class _Session:
    """A session with one request at a time. It sends no pings, so it must not stay idle."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    @classmethod
    async def open(cls, port: int, number: int = 0) -> "_Session":
        source = f"127.0.0.{2 + number % 100}", 0
        session = cls(*await asyncio.open_connection(HOST, port, local_addr=source))
        session._writer.write(jute.connect_request())
        await session.receive()
        return session

    async def receive(self) -> bytes:
        return await self._reader.readexactly(int.from_bytes(await self._reader.readexactly(4)))

    async def ask(self, request: bytes) -> None:
        self._writer.write(request)
        (error,) = struct.unpack_from(">i", await self.receive(), 12)
        if error not in (0, jute.NODE_EXISTS):
            raise LoadError(f"a request was answered with {error}")

    async def provide(self, interface: int, host: int) -> None:
        name = f"com.shop.Service{interface}"
        url = (
            f"dubbo://10.0.{host >> 8}.{host & 255}:20880/{name}?application=shop&dubbo=2.0.2"
            f"&dynamic=true&interface={name}&methods=get,put&release=3.3.6&side=provider"
        )
        path = f"{_folder(interface)}/{quote_plus(url)}"
        persistent = jute.create_request(1, path.encode(), b"10.0.0.1")
        await self.ask(persistent[:-_CREATE_MODE_BYTES] + struct.pack(">i", _EPHEMERAL))

    async def watch(self) -> None:
        body = struct.pack(">ii", 1, _GET_CHILDREN) + jute.text(_folder(0).encode()) + b"\1"
        await self.ask(jute.packet(body))

    async def close(self) -> None:
        await self.ask(jute.packet(struct.pack(">ii", 1, _CLOSE)))
        self._writer.close()


def _folder(interface: int) -> str:
    return f"/dubbo/com.shop.Service{interface}/providers"


@asynccontextmanager
async def _serving(bench: Bench, name: str) -> AsyncIterator[int]:
    if name != OURS:
        async with ZooKeeper().start(bench.place(name)) as server:
            yield server.addresses[0][1]
        return
    port = free_port()
    argv = [sys.executable, "-m", "ssgovern.cli.main", "server", "--data-dir", "data"]
    argv += ["--listen-port", str(free_port()), "--zookeeper-port", str(port)]

    async def probe() -> None:
        await (await _Session.open(port)).close()

    async with running(argv, bench.place(name)) as process:
        await process.until_serving(probe, within_s=120.0)
        yield port


async def _rate(port: int) -> float:
    sessions = [await _Session.open(port, number) for number in range(_SESSIONS)]

    async def provide_all(host: int) -> None:
        for step in range(_INTERFACES):
            await sessions[host].provide((host + step) % _INTERFACES, host)

    began = time.perf_counter()
    await asyncio.gather(*map(provide_all, range(_SESSIONS)))
    seconds = time.perf_counter() - began
    await asyncio.gather(*(each.close() for each in sessions))
    return _SESSIONS * _INTERFACES / seconds


async def _delays(port: int, changes: int) -> list[float]:
    provider, delays = await _Session.open(port), []
    watchers = [await _Session.open(port, number) for number in range(_WATCHERS)]
    await asyncio.gather(*(each.watch() for each in watchers))

    async def follow(watcher: _Session) -> None:
        await watcher.receive()
        await watcher.watch()

    for host in range(changes):
        began = time.perf_counter()
        await asyncio.gather(provider.provide(0, host), *map(follow, watchers))
        delays.append(time.perf_counter() - began)
    await asyncio.gather(*(each.close() for each in (provider, *watchers)))
    return delays


async def zookeeper_port(bench: Bench) -> list[Result]:
    """The same client drives both servers; the first half of each series is warm-up."""
    rates: dict[str, Figure | NotMeasured] = {}
    delays: dict[str, Figure | NotMeasured] = {}
    repeats = 1 if bench.quick else 5 * bench.rounds
    for name in (OURS, ZooKeeper.name):
        if name != OURS and (why := ZooKeeper().absent()):
            rates[name] = delays[name] = NotMeasured(why)
            continue
        async with _serving(bench, name) as port:
            session = await _Session.open(port)
            for folder in map(_folder, range(_INTERFACES)):
                for path in ("/dubbo", folder.rpartition("/")[0], folder):
                    await session.ask(jute.create_request(1, path.encode(), b""))
            await session.close()
            rates[name] = figure_of([await _rate(port) for _ in range(2 * repeats)][repeats:], "/s")
            delays[name] = figure_of((await _delays(port, 2 * repeats))[repeats:], "s")
    return [
        Result(f"ZooKeeper port: Dubbo providers registered, {_SESSIONS} sessions", rates),
        Result(f"ZooKeeper port: from a create until {_WATCHERS:,} watchers have the list", delays),
    ]


CASES = [Case("zookeeper-port", zookeeper_port)]
