"""The cost of calls at the Nacos gRPC port, beside r-nacos and a Nacos server (`--nacos-jar`).

Each round uses new names. `benchmarks.company` measures thousands of clients.
"""

import asyncio
import itertools
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import AsyncExitStack
from typing import NamedTuple

from benchmarks.company.peer_servers import RNACOS, nacos_server, rnacos_server
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, Address, free_port, running
from benchmarks.harness.cpu import no_full_collections, process_cpu_s
from benchmarks.harness.load import LoadError
from benchmarks.harness.report import NotMeasured, Result, humane
from benchmarks.peers.nacos import NacosConnection
from benchmarks.protocols.nacos_cases import port_pair
from benchmarks.protocols.protocol_cases import figure_of

_PEER = "Nacos"
_WRITERS = 64
_WARM_UP_ROUNDS = 4
"""A JVM is slow until it has compiled its code."""
_ROUND_S_MAX = 600.0
_SETTLE_S, _GONE_S = 1.5, 7.0
"""How long a server may still work after a load, and after its clients have left."""


_REGISTERED = "registrations and deregistrations per CPU second"
_READ = "reads of 1 KB per CPU second"
_PUBLISHED = "publishes of 1 KB per CPU second"


class _Server(NamedTuple):
    address: Address
    pid: int


def _content(size: int, version: int) -> bytes:
    return (b"version=%d;" % version + b"some.key=some-value;" * (size // 20))[:size]


def _ip(client: int) -> bytes:
    return b"127.1.%d.%d" % divmod(client, 256)


async def _all(work: Iterable[Coroutine[None, None, object]]) -> None:
    async with asyncio.TaskGroup() as tasks:
        for coroutine in work:
            tasks.create_task(coroutine)


class _Round:
    """One round against one server. A failed call ends the benchmark."""

    def __init__(self, server: _Server, measure_s: float) -> None:
        self.figures: dict[str, float] = {}
        self._server = server
        self._measure_s = measure_s
        self._prefix = b"bench%x" % time.time_ns()
        self._items = [self._name(b"item", n) for n in range(_WRITERS)]
        self._opened: list[NacosConnection] = []

    async def run(self) -> None:
        try:
            admin = await self._open(b"config")
            for item in self._items:
                await admin.publish(item, _content(1024, 0))
            await asyncio.sleep(_SETTLE_S)
            await self._saturate_all()
        finally:
            await self._leave()

    def _name(self, kind: bytes, number: int) -> bytes:
        return b"%b-%b-%d" % (self._prefix, kind, number)

    def _cpu_s(self) -> float:
        return process_cpu_s(self._server.pid)

    async def _open(self, module: bytes) -> NacosConnection:
        connection = await NacosConnection.open(self._server.address, module)
        self._opened.append(connection)
        return connection

    async def _saturate_all(self) -> None:
        async def register(connection: NacosConnection, writer: int, count: int) -> None:
            kind = b"deregister" if count // 100 % 2 else b"register"
            await connection.register(self._name(b"busy", count % 100), _ip(writer), kind)

        async def publish(connection: NacosConnection, writer: int, count: int) -> None:
            await connection.publish(self._items[writer], _content(1024, count + 1))

        await self._saturate(
            _READ, b"config", lambda connection, _, __: connection.read(self._items[0])
        )
        await self._saturate(_PUBLISHED, b"config", publish)
        await self._saturate(_REGISTERED, b"naming", register)

    async def _saturate(
        self,
        row: str,
        module: bytes,
        call: Callable[[NacosConnection, int, int], Awaitable[object]],
    ) -> None:
        """Keep one call in flight on each of 64 connections."""
        connections = [await self._open(module) for _ in range(_WRITERS)]
        done, before_s, end_s = 0, self._cpu_s(), time.perf_counter() + self._measure_s

        async def repeat(writer: int) -> None:
            nonlocal done
            for count in itertools.takewhile(
                lambda _: time.perf_counter() < end_s, itertools.count()
            ):
                await call(connections[writer], writer, count)
                done += 1

        await _all(map(repeat, range(_WRITERS)))
        await asyncio.sleep(_SETTLE_S)
        self.figures[row] = done / (self._cpu_s() - before_s)

    async def _leave(self) -> None:
        while self._opened:
            self._opened.pop().close()
        await asyncio.sleep(_GONE_S)


async def _play(bench: Bench, server: _Server) -> dict[str, float]:
    played = _Round(server, bench.timing.measure_s)
    try:
        with no_full_collections():
            await asyncio.wait_for(played.run(), _ROUND_S_MAX)
    except TimeoutError:
        last = next(reversed(played.figures), None)
        raise LoadError(f"a round took over {_ROUND_S_MAX:g} s; it got as far as {last}") from None
    bench.say(" ".join(humane(value, "/s") for value in played.figures.values()))
    return played.figures


async def _measure(bench: Bench, servers: dict[str, _Server]) -> list[Result]:
    for _ in range(_WARM_UP_ROUNDS if _PEER in servers and not bench.quick else 0):
        bench.say(f"{_PEER}: warming up")
        await _play(bench, servers[_PEER])
    rounds: dict[str, list[dict[str, float]]] = {name: [] for name in servers}
    for number, name in itertools.product(range(bench.rounds), servers):
        bench.say(f"{name}: round {number + 1}")
        rounds[name].append(await _play(bench, servers[name]))
    results = []
    for row in rounds[OURS][0]:
        found = {name: figure_of([run[row] for run in runs], "/s") for name, runs in rounds.items()}
        ours, peer = found[OURS], found.get(_PEER)
        results.append(
            Result(
                f"Nacos port, {_WRITERS} connections: {row}",
                {
                    OURS: ours,
                    _PEER: peer or NotMeasured("name its server with --nacos-jar"),
                    RNACOS: found.get(RNACOS) or NotMeasured("ask for it with --rnacos"),
                },
                wanted=f"not behind {_PEER}",
                met=None if peer is None else ours.value >= peer.value,
            )
        )
    return results


async def nacos_calls(bench: Bench) -> list[Result]:
    """Interleaved rounds against our node and the peer, on the same core."""
    place, port = bench.place("nacos-calls"), port_pair()
    argv = [sys.executable, "-m", "ssgovern.cli.main", "server", "--nacos-port", str(port)]
    argv += ["--listen-port", str(free_port()), "--http-port", str(free_port())]

    async def probe() -> None:
        (await NacosConnection.open((HOST, port), b"naming")).close()

    argv += ["--data-dir", str(place.directory / "data")]
    async with running(argv, place) as process, AsyncExitStack() as stack:
        await process.until_serving(probe)
        servers = {OURS: _Server((HOST, port), process.pid)}
        peers = {}
        if bench.nacos_jar is not None:
            peers[_PEER] = nacos_server(bench.place(_PEER), bench.nacos_jar)
        if bench.has_rnacos:
            peers[RNACOS] = rnacos_server(bench.place(RNACOS))
        for name, started in peers.items():
            [peer] = (await stack.enter_async_context(started)).servers
            servers[name] = _Server((HOST, peer.ports["nacos"]), peer.processes()[0].pid)
        return await _measure(bench, servers)


CASES = [Case("nacos-calls", nacos_calls)]
