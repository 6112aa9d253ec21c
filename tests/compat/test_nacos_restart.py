"""The nodes of a cluster restart in turn under many Nacos clients, real Java ones among them.

The other clients are played by the benchmark's connection. `COMPAT_NACOS_CLIENTS` sets how many.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import resource
import signal
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import pytest
from harness.programs import (
    HAS_JAVA,
    START_S_MAX,
    Program,
    Terminals,
    is_listening,
    ports_in,
    until_all,
)
from support.clusters import Cluster, has_rejoined, is_whole, until_status
from support.nacos_clients import nacos_port

import ssgovern
from benchmarks.harness.load import LoadError
from benchmarks.peers.nacos import JAVA_WAITS_S, NacosConnection

CLIENTS = int(os.environ.get("COMPAT_NACOS_CLIENTS", "300"))
SIZE = 10
SERVICES = [b"fleet-%d" % number for number in range(CLIENTS // SIZE)]
JAVA_PORTS = (8051, 8052, 8053)
OLD_LEASES_END_S = 45
"""The leases of a stopped node's connections end after 40 s. That must remove no instance."""
_FAILURES = (OSError, LoadError, TimeoutError)

Request = Callable[[NacosConnection], Awaitable[object]]


class Fleet:
    """Clients with two connections each, which reconnect and repeat requests as Java's do."""

    def __init__(self, ports: Sequence[int]) -> None:
        self.served = 0
        """The connections that are open and have repeated all their requests."""
        self.short_lists: list[bytes] = []
        self._ports = ports

    def start(self, tasks: asyncio.TaskGroup, client: int) -> list[asyncio.Task[None]]:
        own, ip = SERVICES[client // SIZE], b"127.1.%d.%d" % divmod(client, 256)
        followed = [SERVICES[(client + step) % len(SERVICES)] for step in range(10)]
        naming: list[Request] = [partial(NacosConnection.register, service=own, ip=ip)]
        naming += [partial(self._subscribe, service) for service in followed]
        listen = partial(NacosConnection.listen, md5s={b"orders.properties": b""})
        return [
            tasks.create_task(self._stay(client, b"naming", naming)),
            tasks.create_task(self._stay(client, b"config", [listen])),
        ]

    async def _subscribe(self, service: bytes, connection: NacosConnection) -> None:
        self._on_push(b"NotifySubscriber", await connection.subscribe(service))

    def _on_push(self, type_: bytes, message: bytes) -> None:
        if type_ == b"NotifySubscriber" and message.count(b'"healthy":true') != SIZE:
            self.short_lists.append(message)

    async def _stay(self, client: int, module: bytes, requests: list[Request]) -> None:
        for attempt in itertools.count(client):
            address = "127.0.0.1", self._ports[attempt % len(self._ports)]
            try:
                async with asyncio.timeout(JAVA_WAITS_S):
                    connection = await NacosConnection.open(address, module, self._on_push)
            except _FAILURES:
                await asyncio.sleep(0.1)
                continue
            try:
                for request in requests:
                    await _redo(connection, request)
                self.served += 1
                await connection.lost.wait()
                self.served -= 1
            finally:
                connection.close()


async def _redo(connection: NacosConnection, request: Request) -> None:
    while not connection.lost.is_set():
        with suppress(*_FAILURES):
            async with asyncio.timeout(JAVA_WAITS_S):
                await request(connection)
            return
        await asyncio.sleep(JAVA_WAITS_S)


async def _until(holds: Callable[[], bool]) -> None:
    async with asyncio.timeout(START_S_MAX):
        while not holds():
            await asyncio.sleep(0.1)


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
    with ExitStack() as stack:
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        yield stack


@pytest.mark.skipif(not HAS_JAVA, reason="needs Java")
@pytest.mark.timeout(1200)
def test_no_living_instance_leaves_a_list_while_nodes_restart(
    tmp_path: Path, stack: ExitStack, measured: list[str]
) -> None:
    """Neither a stop nor a kill shortens a list, for native, Java or played subscribers."""
    cluster = Cluster(tmp_path, 3)
    ports = {number: nacos_port() for number in cluster.nodes}
    addresses = ",".join(f"127.0.0.1:{port}" for port in ports.values())
    stack.callback(cluster.kill)
    terminals = stack.enter_context(Terminals("nacos-restart", tmp_path, NACOS_ADDR=addresses))
    for number, node in cluster.nodes.items():
        node.log = terminals.logs / f"node-{number}.log"
        node.arguments += (f"--nacos-port={ports[number]}",)
    fleet, sizes = Fleet(list(ports.values())), dict[str, int]()
    removed: list[str] = []
    java: list[Program] = []
    views = {
        str(port): lambda at=at: ports_in(java[at].last("orders"))
        for at, port in enumerate(JAVA_PORTS)
    }

    async def until_whole(registry: ssgovern.Registry) -> None:
        await until_status(registry, is_whole(3), START_S_MAX)
        await _until(lambda: all(is_listening(port + 1000) for port in ports.values()))

    async def observe(registry: ssgovern.Registry, service: str) -> None:
        async with registry.subscribe(service, timeout=START_S_MAX) as subscription:
            sizes[service] = len(subscription.instances)
            async for change in subscription:
                removed.extend(f"{service}/{instance.id}" for instance in change.removed)
                sizes[service] = len(subscription.instances)

    async def restart(registry: ssgovern.Registry, number: int, how: signal.Signals) -> None:
        before = await registry.cluster_status()
        begun_s, node = time.monotonic(), cluster.nodes[number]
        await asyncio.to_thread(node.kill, how)
        node.start()
        await _until(lambda: fleet.served == 2 * CLIENTS)
        took_s = time.monotonic() - begun_s
        measured.append(f"{CLIENTS} Nacos clients are served again {took_s:.1f} s after {how.name}")
        await until_status(registry, has_rejoined(number, before), START_S_MAX)
        await until_whole(registry)

    async def main() -> None:
        connecting = cluster.connect(namespace="default", timeout=START_S_MAX)
        async with connecting as registry, asyncio.TaskGroup() as tasks:
            await until_whole(registry)
            await registry.configuration.publish("orders.properties", "greeting=hello")
            spring = partial(terminals.start, "java", "Spring Cloud Alibaba")
            java.extend(spring(PORT=str(port)) for port in JAVA_PORTS)
            await asyncio.to_thread(until_all, views, set(JAVA_PORTS), START_S_MAX)
            names = ["orders", *(service.decode() for service in SERVICES)]
            running = [tasks.create_task(observe(registry, name)) for name in names]
            for client in range(CLIENTS):
                running += fleet.start(tasks, client)
            await _until(lambda: fleet.served == 2 * CLIENTS)
            await _until(lambda: sum(sizes.values()) == CLIENTS + len(java))
            # The lists that were sent while the fleet grew may still be on their way.
            while fleet.short_lists:
                fleet.short_lists.clear()
                await asyncio.sleep(2 * JAVA_WAITS_S)
            printed = [len(program.printed("orders")) for program in java]

            for number, how in ((1, signal.SIGTERM), (2, signal.SIGKILL), (3, signal.SIGTERM)):
                await restart(registry, number, how)
            await asyncio.sleep(OLD_LEASES_END_S)

            assert not removed
            assert not fleet.short_lists
            assert [len(program.printed("orders")) for program in java] == printed
            await registry.register("orders", host="127.0.0.1", port=8050)
            await asyncio.to_thread(until_all, views, {8050, *JAVA_PORTS})
            for task in running:
                task.cancel()

    cluster.start()
    asyncio.run(main())
