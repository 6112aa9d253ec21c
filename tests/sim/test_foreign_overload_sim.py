"""Overload, planned restarts and rebalancing at the ports of a simulated cluster (ADR 79)."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial

import pytest

import ssgovern
from benchmarks.harness.load import LoadError
from benchmarks.peers import jute
from benchmarks.peers.nacos import JAVA_WAITS_S, NacosConnection
from benchmarks.protocols.protocol_cases import http_request, to_consul, to_eureka
from benchmarks.protocols.zookeeper_cases import provider_of
from ssgovern import limits
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.node import Node
from ssgovern.server.node.process import serve_protocols
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

pytestmark = pytest.mark.slow

NODES = (1, 2, 3)
PORTS = {"nacos": 8848, "eureka": 8761, "consul": 8500, "zookeeper": 2181}
SERVICES = 6
"""For each kind of client, so that other nodes than the overloaded one are primaries too."""
SILENT_INSTANCES = 5 * SERVICES
LONGEST_TTL_S = 40


class Site:
    """Three nodes, and a subscriber that notes every instance that leaves or becomes unhealthy."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.nodes: dict[int, Node] = {}
        self.processes = {n: world.process(f"n{n}", partial(self._node, n)) for n in NODES}
        self.delays_s = dict.fromkeys(NODES, 0.0)
        """How far behind each node is. Simulated work takes no time, so a test sets this."""
        self.added: set[tuple[str, str]] = set()
        self.lost: set[tuple[str, str]] = set()

    async def _node(self, number: int, runtime: SimRuntime) -> None:
        flags: dict[str, str | bool | None] = {
            "cluster.candidates": "1@n1:7420,2@n2:7420,3@n3:7420",
            "cluster.secret": "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9",
            "node.id": str(number),
            "node.name": f"n{number}",
            "data_dir": "data",
            "listen.insecure": True,
            "http.port": "0",
            "storage.segment_bytes": str(1 << 20),
            **{f"{name}.host": "0.0.0.0" for name in ("listen", *PORTS)},
            **{f"{name}.port": str(port) for name, port in PORTS.items()},
        }
        node = Node(load_config(None, {}, flags), runtime, serve_protocols=serve_protocols)
        node.access_commands.passwords.delay_s = lambda: self.delays_s[number]
        self.nodes[number] = node
        await node.run()

    async def watch(self, runtime: SimRuntime) -> None:
        async with (
            ssgovern.connect([f"n{n}:7420" for n in NODES], runtime=runtime) as registry,
            registry.subscribe_prefix("") as services,
        ):
            async for change in services:
                unhealthy = [instance for instance in change.changed if not instance.healthy]
                self.added |= {(change.service, instance.id) for instance in change.added}
                self.lost |= {
                    (change.service, instance.id) for instance in (*change.removed, *unhealthy)
                }

    def run(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)

    def until(self, holds: Callable[[], object], seconds: float) -> None:
        assert self.world.run_until(lambda: bool(holds()), self.world.now + seconds), (
            f"listed: {sorted(self.added - self.lost)}"
        )

    def stop(self, number: int) -> None:
        self.nodes[number].stop()
        self.until(lambda: not self.processes[number].alive, 30)


@contextmanager
def site_of(seed: int) -> Iterator[Site]:
    with few_shards(16), World(seed) as world:
        site = Site(world)
        for process in site.processes.values():
            process.start()
        site.run(15)
        world.process("watcher", site.watch).start()
        site.run(1)
        yield site


async def register_and_vanish(_runtime: SimRuntime) -> None:
    """Register through each port of node 1, close the connections, and never return."""

    async def send(port: str, *requests: bytes) -> None:
        reader, writer = await asyncio.open_connection("n1", PORTS[port])
        with closing(writer):
            for request in requests:
                writer.write(request)
                assert await reader.read(4096)

    for n in range(SERVICES):
        with closing(await NacosConnection.open(("n1", 8848), b"naming")) as connection:
            await connection.register(b"grpc-%d" % n, b"127.0.0.2")
        target = f"/nacos/v1/ns/instance?serviceName=http-{n}&ip=127.0.0.2&port=80"
        await send("nacos", http_request("POST", target))
        await send(
            "eureka", to_eureka(n, leaseInfo={"durationInSecs": 15, "renewalIntervalInSecs": 5})
        )
        await send("consul", to_consul(n, f"consul-{n}", Check={"TTL": "20s", "Status": "passing"}))
        await send("zookeeper", jute.connect_request(), provider_of(n, 1))


@pytest.mark.parametrize("overloaded", [1, 3])
def test_no_kind_of_instance_expires_while_any_node_is_overloaded(overloaded: int) -> None:
    """Silent clients of every port stay listed during an overload, and leave one TTL after it."""
    with site_of(overloaded) as site:
        site.delays_s[overloaded] = 1.5
        site.world.process("clients", register_and_vanish).start()
        site.run(LONGEST_TTL_S + 20)
        site.delays_s[overloaded] = 0.0
        site.run(8)
        assert (len(site.added), site.lost) == (SILENT_INSTANCES, set())
        site.until(lambda: site.lost == site.added, LONGEST_TTL_S)


@pytest.mark.parametrize(
    ("delay_s", "extra_s"), [(0.5, 0), (1.5, limits.EXPIRY_HOLD_MS_MAX / 1000)]
)
def test_dead_instances_leave_on_time_or_within_the_bound(delay_s: float, extra_s: float) -> None:
    """A busy node changes no time, and an endless overload adds only its bound."""
    with site_of(0) as site:
        site.delays_s[3] = delay_s
        site.world.process("clients", register_and_vanish).start()
        site.until(lambda: len(site.lost) == 2 * SERVICES, extra_s + 8)
        site.until(lambda: len(site.lost) == SILENT_INSTANCES, LONGEST_TTL_S)


class JavaClients:
    """Nacos clients that use the next of their nodes after a failure or a reset."""

    def __init__(self, site: Site, name: str, count: int, known: Sequence[int] = NODES) -> None:
        self.at: dict[int, int] = {}
        self.resets: Counter[int] = Counter()
        self.failures = 0
        self.redo_s = 0.0
        self._name, self._count, self._known = name, count, known
        site.world.process(name, self._run).start()
        site.until(lambda: len(self.at) == count, 60)

    def spread(self) -> list[int]:
        return [list(self.at.values()).count(node) for node in NODES]

    async def _run(self, _runtime: SimRuntime) -> None:
        async with asyncio.TaskGroup() as tasks:
            for number in range(self._count):
                tasks.create_task(self._stay(number))

    async def _stay(self, number: int) -> None:
        name = f"{self._name}-{number}".encode()
        for turn in itertools.count(number):
            node, loop = self._known[turn % len(self._known)], asyncio.get_running_loop()
            make = partial(NacosConnection, lambda *_: None)
            with suppress(OSError, LoadError):
                async with asyncio.timeout(JAVA_WAITS_S):
                    _, connection = await loop.create_connection(make, f"n{node}", 9848)
                    await connection.check()
                with closing(connection):
                    await connection.set_up(b"naming", name)
                    await asyncio.sleep(self.redo_s)
                    await connection.register(name, b"127.0.0.2")
                    self.at[number] = node
                    await connection.must_move.wait()
                    self.resets[number] += not connection.lost.is_set()
                    del self.at[number]
                continue
            self.failures += 1
            await asyncio.sleep(1)


def test_a_node_that_stays_behind_still_admits_every_client() -> None:
    """The node turns some attempts away and reports that, but all clients get their turn."""
    with site_of(0) as site:
        site.delays_s[1] = 0.5
        site.run(1)
        clients = JavaClients(site, "many", 200, [1])
        episode = site.nodes[1].overload.recent()["the nacos port", "cpu"]
        assert episode.turned_away == clients.failures > 0


def test_a_rolling_restart_moves_clients_and_they_spread_out_again() -> None:
    """Clients are reset and keep their leases, and are rebalanced except during overload."""
    with site_of(0) as site:
        clients = JavaClients(site, "java", 240)
        clients.redo_s = 8.0
        for number in NODES:
            leaving, before = clients.spread()[number - 1], clients.resets.total()
            site.stop(number)
            assert clients.resets.total() - before >= leaving
            site.processes[number].start()
            site.run(12)
        site.delays_s[2], before = 1.5, clients.resets.total()
        site.run(60)
        assert (clients.resets.total(), min(clients.spread())) == (before, 0)
        site.delays_s[2] = 0.0
        site.until(lambda: len(clients.at) == 240 and max(clients.spread()) <= 1.3 * 80, 200)
        site.run(45)
        assert not site.lost


def test_a_client_that_knows_one_address_is_moved_at_most_once() -> None:
    """A client that comes straight back stays, and its node's restart does not expire it."""
    with site_of(0) as site:
        clients = JavaClients(site, "single", 60, [1])
        site.run(150)
        assert max(clients.resets.values()) == 1
        site.stop(1)
        site.run(15)
        site.processes[1].start()
        site.run(45)
        assert (len(clients.at), site.lost) == (60, set())


class PythonConnection(NacosConnection):
    """Stays open after its stream has ended, as that of Nacos's Python client does."""

    version = b"Nacos-Python-Client:v3.2.0"

    def on_pushes_ended(self) -> None:
        self.must_move.set()


@pytest.mark.parametrize("does_leave", [True, False])
def test_a_stopping_node_answers_a_python_clients_health_checks_while_it_moves(
    does_leave: bool,
) -> None:
    """Regression: a failed check made the client reconnect twice, and lose its instance."""
    unmoved_java: list[int] = []
    checks: list[bytes] = []

    async def python(_runtime: SimRuntime) -> None:
        make = partial(PythonConnection, lambda *_: None)
        _, old = await asyncio.get_running_loop().create_connection(make, "n1", 9848)
        await old.check()
        await old.set_up(b"naming", b"python")
        await old.register(b"python", b"127.0.0.2")
        await old.must_move.wait()
        unmoved_java.append(len(java.at))
        await asyncio.sleep(JAVA_WAITS_S)
        checks.append(await old.call(b"HealthCheckRequest", b'"module":"internal"'))
        if does_leave:
            old.close()
        await old.lost.wait()

    with site_of(0) as site:
        java = JavaClients(site, "java", 120, [1])
        site.world.process("python", python).start()
        site.until(lambda: len(site.added) == 121, 10)
        site.stop(1)
        assert len(checks) == 1
        assert unmoved_java[0] > 60, "it connected last, but moves first"
        site.run(20)
        assert not site.lost
