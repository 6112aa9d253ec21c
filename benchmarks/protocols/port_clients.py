"""The memory and CPU time that one client of each port costs a node, while nothing changes.

Every client has one instance, in one of 100 services, and keeps it alive at the pace of the usual
Java client. The node's cost without clients is subtracted.
"""

import asyncio
import random
import resource
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from typing import NamedTuple

from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, running
from benchmarks.harness.cpu import resident_bytes, scheduled_s
from benchmarks.harness.report import Figure, Result
from benchmarks.peers import jute
from benchmarks.peers.nacos import NacosConnection
from benchmarks.protocols.nacos_cases import port_pair
from benchmarks.protocols.protocol_cases import (
    Exchange,
    http_request,
    our_command,
    to_consul,
    to_eureka,
)
from benchmarks.protocols.zookeeper_cases import ZooKeeperSession, folder_of, provider_of, watch_of

_CLIENTS, _CLIENTS_QUICK = 1_000, 100
_SERVICES, _FOLLOWED = 100, 10
_EMPTY_S = 3.0
_IDLE_S = 30.0
"""A multiple of every client's period."""

_Step = Callable[[], Awaitable[object]]


class _Client(NamedTuple):
    """A registered client. `follow` runs once all are registered, and then `beat` each period."""

    follow: _Step
    beat: _Step | None = None
    period_s: float = 0.0


def _followed(number: int) -> list[int]:
    return random.Random(number).sample(range(_SERVICES), _FOLLOWED)


def _source(number: int) -> str:
    return f"127.0.0.{2 + number % 100}"


async def _exchange(port: int, number: int, stack: AsyncExitStack) -> Exchange:
    exchange = await Exchange.to(port, _source(number))
    stack.callback(exchange.transport.abort)
    return exchange


async def _nacos(port: int, number: int, stack: AsyncExitStack) -> _Client:
    """Two connections, which check the node's health every 5 s; follows 10 services and 5 items."""
    config, naming = [
        await NacosConnection.open((HOST, port), module) for module in (b"config", b"naming")
    ]
    stack.callback(config.close)
    stack.callback(naming.close)
    await naming.register(b"orders-%d" % (number % _SERVICES), b"127.1.%d.%d" % divmod(number, 256))

    async def follow() -> None:
        await config.listen({b"item-%d" % index: b"" for index in _followed(number)[:5]})
        for index in _followed(number):
            await naming.subscribe(b"orders-%d" % index)

    return _Client(follow)


async def _eureka(port: int, number: int, stack: AsyncExitStack) -> _Client:
    """Renews and reads the registry's delta every 30 s."""
    exchange = await _exchange(port, number, stack)
    await exchange.send(to_eureka(number, _SERVICES))
    renewal = http_request("PUT", f"/eureka/apps/ORDERS-{number % _SERVICES}/i-{number}")
    delta = http_request("GET", "/eureka/apps/delta")

    async def beat() -> None:
        await exchange.send(renewal)
        await exchange.send(
            delta.replace(b"\r\n", b"\r\naccept: application/json\r\naccept-encoding: gzip\r\n", 1)
        )

    return _Client(lambda: exchange.send(renewal), beat, 30.0)


async def _consul(port: int, number: int, stack: AsyncExitStack) -> _Client:
    """Passes a TTL check every 10 s, and keeps a blocking query open for one service."""
    exchange, waiting = [await _exchange(port, number, stack) for _ in range(2)]
    await exchange.send(to_consul(number, f"orders-{number % _SERVICES}", Check={"TTL": "30s"}))
    passed = http_request("PUT", f"/v1/agent/check/pass/service:i-{number}")
    await exchange.send(passed)

    async def follow() -> None:
        target = f"/v1/health/service/orders-{_followed(number)[0]}"
        await waiting.send(http_request("GET", target))
        waiting.send(http_request("GET", f"{target}?index={waiting.index.decode()}"))

    return _Client(follow, lambda: exchange.send(passed), 10.0)


async def _zookeeper(port: int, number: int, stack: AsyncExitStack) -> _Client:
    """A Dubbo provider with a session of 30 s, which pings every 10 s and watches 10 interfaces."""
    session = await ZooKeeperSession.open(port, number)
    stack.callback(session.abort)
    await session.ask(provider_of(number % _SERVICES, number))

    async def follow() -> None:
        for index in _followed(number):
            await session.ask(watch_of(folder_of(index)))

    return _Client(follow, lambda: session.ask(jute.PING), 10.0)


_PORTS = {"Nacos": _nacos, "Eureka": _eureka, "Consul": _consul, "ZooKeeper": _zookeeper}


async def _keep_beating(client: _Client, phase: float) -> None:
    await asyncio.sleep(phase * client.period_s)
    while client.beat is not None:
        await asyncio.gather(client.beat(), asyncio.sleep(client.period_s))


async def _cpu_share(pid: int, seconds: float) -> float:
    before_s = scheduled_s(pid)
    await asyncio.sleep(seconds)
    return (scheduled_s(pid) - before_s) / seconds


async def _costs(bench: Bench, name: str) -> list[Result]:
    count, port, start = _CLIENTS_QUICK if bench.quick else _CLIENTS, port_pair(), _PORTS[name]
    async with AsyncExitStack() as stack:
        command = our_command(name.lower(), port)
        node = await stack.enter_async_context(running(command, bench.place(f"{name}-clients")))
        # The first client also makes the node load the code that all clients share.
        clients: list[_Client] = []

        async def start_first() -> None:
            clients.append(await start(port, 0, stack))

        await node.until_serving(start_first, within_s=120.0)
        empty_cpu, empty_bytes = await _cpu_share(node.pid, _EMPTY_S), resident_bytes(node.pid)
        for first in range(1, count, 50):
            numbers = range(first, min(first + 50, count))
            clients += await asyncio.gather(*(start(port, number, stack) for number in numbers))
        for first in range(0, count, 50):
            await asyncio.gather(*(client.follow() for client in clients[first : first + 50]))
        async with asyncio.TaskGroup() as tasks:
            beats = [
                tasks.create_task(_keep_beating(client, n / count))
                for n, client in enumerate(clients)
            ]
            await asyncio.sleep(_EMPTY_S)
            cpu = await _cpu_share(node.pid, _IDLE_S) - empty_cpu
            grown = resident_bytes(node.pid) - empty_bytes
            for task in beats:
                task.cancel()
    what = f"{name} port, {count:,} idle clients"
    return [
        Result(f"{what}: CPU per client and second", {OURS: Figure(cpu / count, "s")}),
        Result(f"{what}: memory per client", {OURS: Figure(grown / count, "bytes")}),
    ]


async def port_clients(bench: Bench) -> list[Result]:
    """One node for each port, one after the other."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    return [row for name in _PORTS for row in await _costs(bench, name)]


CASES = [Case("port-clients", port_clients)]
