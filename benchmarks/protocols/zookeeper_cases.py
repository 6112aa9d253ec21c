"""The ZooKeeper port beside ZooKeeper and our Nacos port: registrations, and many watchers."""

import asyncio
import struct
import sys
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from urllib.parse import quote_plus, urlencode

from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, free_port, running
from benchmarks.harness.cpu import scheduled_s
from benchmarks.harness.load import LoadError
from benchmarks.harness.report import Figure, NotMeasured, Result, Unit
from benchmarks.peers import jute
from benchmarks.peers.zookeeper import ZooKeeper
from benchmarks.protocols.nacos_cases import registration, registration_rates
from benchmarks.protocols.protocol_cases import figure_of

_SESSIONS, _INTERFACES = 64, 20
_WATCHERS = 1_000
_GET_CHILDREN, _CLOSE, _EPHEMERAL = 8, -11, 1
_CREATE_MODE_BYTES = 4
_NACOS = "our Nacos port"
_LEVEL = 0.9


class ZooKeeperSession:
    """A session with one request at a time. It sends no pings, so it must not stay idle."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    @classmethod
    async def open(cls, port: int, number: int = 0) -> ZooKeeperSession:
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

    async def close(self) -> None:
        await self.ask(jute.packet(struct.pack(">ii", 1, _CLOSE)))
        self._writer.close()

    def abort(self) -> None:
        self._writer.transport.abort()


def folder_of(interface: int) -> str:
    return f"/dubbo/com.shop.Service{interface}/providers"


def watch_of(folder: str) -> bytes:
    return jute.packet(struct.pack(">ii", 1, _GET_CHILDREN) + jute.text(folder.encode()) + b"\1")


def _parameters(interface: int) -> dict[str, str]:
    return {
        "application": "shop",
        "dubbo": "2.0.2",
        "dynamic": "true",
        "interface": f"com.shop.Service{interface}",
        "methods": "get,put",
        "release": "3.3.6",
        "side": "provider",
    }


def provider_of(interface: int, host: int) -> bytes:
    pairs = _parameters(interface)
    url = f"dubbo://10.0.{host >> 8}.{host & 255}:20880/{pairs['interface']}"
    name = quote_plus(f"{url}?{urlencode(pairs, safe=',')}")
    persistent = jute.create_request(1, f"{folder_of(interface)}/{name}".encode(), b"10.0.0.1")
    return persistent[:-_CREATE_MODE_BYTES] + struct.pack(">i", _EPHEMERAL)


@asynccontextmanager
async def _serving(bench: Bench, name: str) -> AsyncIterator[tuple[int, int]]:
    """Yield a server's port and process id."""
    if name != OURS:
        async with ZooKeeper().start(bench.place(name)) as server:
            yield server.addresses[0][1], server.pids[0]
        return
    port = free_port()
    argv = [sys.executable, "-m", "ssgovern.cli.main", "server", "--data-dir", "data"]
    argv += ["--listen-port", str(free_port()), "--zookeeper-port", str(port)]

    async def probe() -> None:
        await (await ZooKeeperSession.open(port)).close()

    async with running(argv, bench.place(name)) as process:
        await process.until_serving(probe, within_s=120.0)
        yield port, process.pid


async def _rates(port: int, pid: int) -> tuple[float, float]:
    """Return the registrations per second of the clock and of the server's CPU time."""
    requests = [
        [provider_of((host + step) % _INTERFACES, host) for step in range(_INTERFACES)]
        for host in range(_SESSIONS)
    ]
    sessions = [await ZooKeeperSession.open(port, number) for number in range(_SESSIONS)]

    async def provide_all(host: int) -> None:
        for request in requests[host]:
            await sessions[host].ask(request)

    cpu_s, began = scheduled_s(pid), time.perf_counter()
    await asyncio.gather(*map(provide_all, range(_SESSIONS)))
    seconds, cpu_s = time.perf_counter() - began, scheduled_s(pid) - cpu_s
    await asyncio.gather(*(session.close() for session in sessions))
    return _SESSIONS * _INTERFACES / seconds, _SESSIONS * _INTERFACES / cpu_s


async def _delays(port: int, pid: int, changes: int) -> list[tuple[float, float]]:
    """Return the seconds of the clock and of the server's CPU time for each change."""
    watch = watch_of(folder_of(0))
    provider, delays = await ZooKeeperSession.open(port), []
    watchers = [await ZooKeeperSession.open(port, number) for number in range(_WATCHERS)]
    await asyncio.gather(*(watcher.ask(watch) for watcher in watchers))

    async def follow(watcher: ZooKeeperSession) -> None:
        await watcher.receive()
        await watcher.ask(watch)

    for host in range(changes):
        cpu_s, began = scheduled_s(pid), time.perf_counter()
        await asyncio.gather(provider.ask(provider_of(0, host)), *map(follow, watchers))
        delays.append((time.perf_counter() - began, scheduled_s(pid) - cpu_s))
    await asyncio.gather(*(session.close() for session in (provider, *watchers)))
    return delays


def _rows(
    what: str, unit: Unit, series: Mapping[str, Sequence[tuple[float, float]]], absent: str | None
) -> list[Result]:
    """Return one row by the clock, and one by the server's CPU time."""
    rows = []
    for column, title in enumerate((what, f"{what}, by the server's CPU time")):
        figures: dict[str, Figure | NotMeasured] = {
            name: figure_of([value[column] for value in values], unit)
            for name, values in series.items()
        }
        if absent:
            figures[ZooKeeper.name] = NotMeasured(absent)
        rows.append(Result(f"ZooKeeper port: {title}", figures))
    return rows


async def zookeeper_port(bench: Bench) -> list[Result]:
    """The same client drives both servers; the first half of each series is warm-up."""
    rates, delays, absent = {}, {}, ZooKeeper().absent()
    repeats = 1 if bench.quick else 5 * bench.rounds
    for name in (OURS,) if absent else (OURS, ZooKeeper.name):
        async with _serving(bench, name) as (port, pid):
            session = await ZooKeeperSession.open(port)
            for folder in map(folder_of, range(_INTERFACES)):
                for path in ("/dubbo", folder.rpartition("/")[0], folder):
                    await session.ask(jute.create_request(1, path.encode(), b""))
            await session.close()
            rates[name] = [await _rates(port, pid) for _ in range(2 * repeats)][repeats:]
            delays[name] = (await _delays(port, pid, 2 * repeats))[repeats:]
    # Each round has a fresh node, so it needs more registrations to outweigh its warm-up.
    interfaces = range(_INTERFACES * (1 if bench.quick else 5))
    requests = [[registration(n, i, _parameters(i)) for i in interfaces] for n in range(_SESSIONS)]
    rates[_NACOS] = [await registration_rates(bench, n, requests, 1) for n in range(bench.rounds)]
    rate, rate_cpu = _rows(f"Dubbo providers registered, {_SESSIONS} sessions", "/s", rates, absent)
    delay, delay_cpu = _rows(
        f"from a create until {_WATCHERS:,} watchers have the list", "s", delays, absent
    )
    is_prompt = None if absent else delay.ratios()[ZooKeeper.name] <= 1.0
    return [
        replace(rate, wanted=f"≥ {_LEVEL} × {_NACOS}", met=rate.ratios()[_NACOS] >= _LEVEL),
        rate_cpu,
        replace(delay, wanted=f"≤ {ZooKeeper.name}", met=is_prompt),
        delay_cpu,
    ]


CASES = [Case("zookeeper-port", zookeeper_port)]
