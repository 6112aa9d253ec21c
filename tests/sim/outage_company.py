"""A simulated company whose programs use every protocol, and a caller that notes its losses.

The SDK is the real one. The other clients are models that keep their originals' timeouts.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import random
import struct
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import NamedTuple

import ssgovern
from benchmarks.harness.load import LoadError
from benchmarks.peers import jute
from benchmarks.peers.nacos import NacosConnection
from benchmarks.protocols.protocol_cases import http_request, to_consul, to_eureka
from ssgovern.protocols.zookeeper import wire
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.http import open_http
from ssgovern.server.node.node import Node
from ssgovern.server.node.process import serve_protocols
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

PORTS = {"http": 7421, "nacos": 8848, "eureka": 8761, "consul": 8500, "zookeeper": 2181}
ZONES = ("east", "west", "north")
_TIMEOUT_S = 3.0
_FAILURES = (OSError, LoadError, asyncio.IncompleteReadError)


class Program(NamedTuple):
    """One program with one instance."""

    kind: str
    number: int
    host: str
    zone: str
    node: str
    """The only node that it knows, unless it uses the SDK."""

    @property
    def service(self) -> str:
        return f"s{self.number}"

    @property
    def port(self) -> int:
        return 8000 + self.number


async def _send(program: Program, port: str, request: bytes) -> bytes:
    """Return the body of a response, or nothing after a failure."""
    with suppress(*_FAILURES):
        async with asyncio.timeout(_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(program.node, PORTS[port])
            with closing(writer):
                writer.write(request.replace(b"\r\n", b"\r\nconnection: close\r\n", 1))
                return (await reader.read()).partition(b"\r\n\r\n")[2]
    return b""


async def _repeat(program: Program, port: str, request: bytes, every_s: float) -> None:
    await asyncio.sleep(random.Random(program.number).uniform(0, every_s))
    while True:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(_send(program, port, request))
            await asyncio.sleep(every_s)


async def _sdk(program: Program, runtime: SimRuntime) -> None:
    async with ssgovern.connect(program.node, runtime=runtime) as registry:
        await registry.register(
            program.service, host=program.host, port=program.port, zone=program.zone
        )
        await asyncio.get_running_loop().create_future()


async def _http(program: Program, _runtime: SimRuntime) -> None:
    path = f"/api/v1/namespaces/default/services/default/{program.service}/instances/i"
    instance = {"host": program.host, "port": program.port, "zone": program.zone}
    body = await _send(program, "http", http_request("PUT", path, instance))
    header = f"\r\nlease: {json.loads(body)['lease']['token']}\r\n".encode()
    renewal = http_request("PUT", f"{path}/lease").replace(b"\r\n", header, 1)
    await _repeat(program, "http", renewal, 5)


async def _nacos_http(program: Program, _runtime: SimRuntime) -> None:
    query = f"serviceName={program.service}&ip={program.host}&port={program.port}"
    query += f"&clusterName={program.zone}"
    await _send(program, "nacos", http_request("POST", f"/nacos/v1/ns/instance?{query}"))
    await _repeat(program, "nacos", http_request("PUT", f"/nacos/v1/ns/instance/beat?{query}"), 5)


async def _eureka(program: Program, _runtime: SimRuntime) -> None:
    registration = to_eureka(
        program.number,
        10_000,
        hostName=program.host,
        ipAddr=program.host,
        port={"$": program.port, "@enabled": "true"},
        metadata={"zone": program.zone},
        leaseInfo={"durationInSecs": 10, "renewalIntervalInSecs": 5},
    )
    await _send(program, "eureka", registration)
    path = f"/eureka/apps/ORDERS-{program.number}/i-{program.number}"
    await _repeat(program, "eureka", http_request("PUT", path), 5)


async def _consul(program: Program, _runtime: SimRuntime) -> None:
    registration = to_consul(
        program.number,
        program.service,
        Address=program.host,
        Port=program.port,
        Meta={"zone": program.zone},
        Check={"TTL": "15s", "Status": "passing"},
    )
    await _send(program, "consul", registration)
    path = f"/v1/agent/check/pass/service:i-{program.number}"
    await _repeat(program, "consul", http_request("PUT", path), 5)


async def _nacos_grpc(program: Program, _runtime: SimRuntime) -> None:
    for attempt in itertools.count():
        with suppress(*_FAILURES):
            async with asyncio.timeout(_TIMEOUT_S):
                connection = await NacosConnection.open((program.node, 8848), b"naming")
            with closing(connection):
                # A client repeats its registrations up to 3 s after it has reconnected.
                await asyncio.sleep(3 if attempt else 0)
                instance = {"ip": program.host, "port": program.port, "clusterName": program.zone}
                request = {"serviceName": program.service, "type": "registerInstance"}
                members = json.dumps({**request, "instance": instance})[1:-1]
                await connection.call(b"InstanceRequest", members.encode())
                await connection.must_move.wait()
        await asyncio.sleep(random.Random(program.number + attempt).uniform(0, 5))


async def _zookeeper(program: Program, _runtime: SimRuntime) -> None:
    timeout_s, session_id, password = 10, 0, b""
    content = json.dumps({"address": program.host, "port": program.port}).encode()
    create = struct.pack(">ii", 1, wire.Op.CREATE) + wire.text(f"/services/{program.service}/i")
    create += wire.buffer(content) + struct.pack(">ii", 0, 1)

    async def exchange(frame: bytes) -> wire.RecordReader:
        writer.write(frame)
        async with asyncio.timeout(timeout_s / 3):
            size = int.from_bytes(await reader.readexactly(4))
            return wire.RecordReader(await reader.readexactly(size))

    while True:
        with suppress(*_FAILURES):
            async with asyncio.timeout(_TIMEOUT_S):
                reader, writer = await asyncio.open_connection(program.node, 2181)
            with closing(writer):
                hello = struct.pack(">iqiq", 0, 0, timeout_s * 1000, session_id)
                accepted = await exchange(wire.buffer(hello + wire.buffer(password)))
                is_new, _, _ = not session_id, accepted.int32(), accepted.int32()
                session_id, password = accepted.int64(), accepted.buffer()
                if is_new:
                    await exchange(wire.buffer(create))
                while True:
                    await asyncio.sleep(timeout_s / 3)
                    await exchange(jute.PING)
        await asyncio.sleep(1)


CLIENTS: dict[str, Callable[[Program, SimRuntime], Awaitable[None]]] = {
    "sdk": _sdk,
    "http": _http,
    "nacos-http": _nacos_http,
    "eureka": _eureka,
    "consul": _consul,
    "nacos-grpc": _nacos_grpc,
    "zookeeper": _zookeeper,
}


class Company:
    """Nodes, machines with programs, and a caller that always reaches the nodes."""

    def __init__(self, world: World, nodes: int) -> None:
        self.world = world
        self.names = [f"n{number}" for number in range(1, nodes + 1)]
        self.nodes: dict[str, Node] = {}
        self.programs: list[Program] = []
        self.machines: dict[str, Process] = {}
        self.tasks: dict[Program, asyncio.Task[None]] = {}
        self.listed: set[int] = set()
        self.lost: set[int] = set()
        """The numbers of the programs whose instance has left or become unavailable."""
        for name in self.names:
            world.process(name, partial(self._node, name)).start()
        self.run(2 if nodes == 1 else 15)
        world.process("caller", self._watch).start()

    async def _node(self, name: str, runtime: SimRuntime) -> None:
        flags: dict[str, str | bool | None] = {
            "data_dir": "data",
            "listen.insecure": True,
            "storage.segment_bytes": str(1 << 20),
            **{f"{port}.host": "0.0.0.0" for port in ("listen", *PORTS)},
            **{f"{port}.port": str(number) for port, number in PORTS.items()},
        }
        if len(self.names) > 1:
            flags |= {"node.id": name[1:], "node.name": name}
            flags["cluster.secret"] = "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9"
            if name in self.names[:3]:
                flags["cluster.candidates"] = "1@n1:7420,2@n2:7420,3@n3:7420"
            else:
                flags |= {"cluster.join": "n1:7420", "listen.advertise": f"{name}:7420"}
        config = load_config(None, {}, flags)
        node = Node(config, runtime, open_http=open_http, serve_protocols=serve_protocols)
        self.nodes[name] = node
        await node.run()

    async def _watch(self, runtime: SimRuntime) -> None:
        async with (
            ssgovern.connect(self.names, runtime=runtime) as registry,
            registry.subscribe_prefix("") as services,
        ):
            async for change in services:
                unavailable = [instance for instance in change.changed if not instance.available]
                self.listed |= {instance.port - 8000 for instance in change.added}
                self.lost |= {instance.port - 8000 for instance in (*change.removed, *unavailable)}

    def start(self, kinds: Sequence[str], machines: Sequence[int]) -> None:
        """Start a program for each machine number, and wait until all have sent heartbeats."""
        for number, machine in enumerate(machines):
            kind, node = kinds[number % len(kinds)], self.names[machine % len(self.names)]
            zone = ZONES[machine // len(self.names) % len(ZONES)]
            host = f"10.1.{machine >> 8}.{machine & 255}"
            self.programs.append(Program(kind, number, host, zone, node))
        for host in dict.fromkeys(program.host for program in self.programs):
            self.machines[host] = self.world.process(f"m{host}", partial(self._machine, host))
            self.machines[host].start()
        self.run(16)
        assert (len(self.listed), self.lost) == (len(self.programs), set())

    async def _machine(self, host: str, runtime: SimRuntime) -> None:
        async def run(program: Program) -> None:
            await asyncio.sleep(random.Random(-program.number).uniform(0, 2))
            await CLIENTS[program.kind](program, runtime)

        async with asyncio.TaskGroup() as tasks:
            for program in self.programs:
                if program.host == host:
                    self.tasks[program] = tasks.create_task(run(program))

    def run(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)
        assert not self.world.errors, self.world.errors

    def cut_off(self, programs: Sequence[Program], nodes: Sequence[str], seconds: float) -> None:
        """Drop all packets between some programs and nodes, and wait until protection is over."""
        machines = dict.fromkeys(self.machines[program.host].name for program in programs)
        self.world.network.partition(machines, nodes)
        self.run(seconds)
        self.world.network.heal()
        self.run(32)

    def seconds_until_lost(self, programs: Sequence[Program]) -> float:
        """Run until the caller has lost exactly these programs."""
        start_s, numbers = self.world.now, {program.number for program in programs}
        assert self.world.run_until(lambda: self.lost >= numbers, start_s + 90), self.lost
        assert self.lost == numbers
        return self.world.now - start_s


@contextmanager
def company_of(nodes: int, seed: int = 1) -> Iterator[Company]:
    """Yield a company without programs, and check its nodes afterwards."""
    with few_shards(32), World(seed) as world:
        company = Company(world, nodes)
        yield company
        for node in company.nodes.values():
            node.validate()
