"""The cost of clients: idling in a small and a large cluster, and reading a long list."""

import asyncio
import os
import signal
import statistics
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field, replace

from benchmarks.harness import security
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST
from benchmarks.harness.cpu import keepalive_probes, process_cpu_s, resident_bytes, scheduled_s
from benchmarks.harness.load import LoadError
from benchmarks.harness.nodes import NODES, Nodes, cluster, is_balanced
from benchmarks.harness.ours import OurNode, status
from benchmarks.harness.report import Figure, Result, humane
from benchmarks.loads.idlers import idling
from ssgovern import Instance, Registry, connect
from ssgovern.server.node.config.keys import SessionConfig

_CLIENTS = 3_200
"""For each cluster. With six connections to the two together, they fit into 20,000 descriptors."""
_MANY_NODES = 16
_BALANCE_S_MAX = 600.0
_MOVES_AT_ONCE = 64
_CALL_S_MAX = 60.0
_QUIET_S = SessionConfig().follower_interval_ms / 1000.0
_LIST_BATCH = 1_000


@dataclass(slots=True)
class IdleCost:
    """The cost of idle clients to all nodes of one cluster together.

    Many nodes use more processor time by themselves than the clients add, and that time drifts
    with the machine's speed. So the time of a *control*, an equal cluster without clients, is
    measured in the same seconds and subtracted.
    """

    loaded: Nodes
    control: Nodes
    clients: int
    empty_shares: tuple[float, float] = (0.0, 0.0)
    """The cores that the two clusters used before the clients came."""
    rounds: list[tuple[float, float]] = field(default_factory=list)
    """The same for each round with clients."""
    grown_bytes: int = 0
    connections: int = 0

    @property
    def nodes(self) -> int:
        return len(self.loaded.all())

    @property
    def figure(self) -> Figure:
        """The processor time per client and second: the median and the range of the rounds."""
        costs = [(loaded - control) / self.clients for loaded, control in self.rounds]
        return Figure(statistics.median(costs), "s", min(costs), max(costs))

    @property
    def is_clear(self) -> bool:
        """Whether the clients' cost is well above the difference between two empty clusters."""
        loaded, control = self.empty_shares
        return self.figure.value * self.clients > 4 * abs(loaded - control)

    async def shares(self, seconds: float) -> tuple[float, float]:
        """Measure how many cores the cluster and its control use."""
        return await asyncio.gather(
            _cores_used(self.loaded, seconds), _cores_used(self.control, seconds)
        )

    def __str__(self) -> str:
        loaded, control = map(statistics.mean, zip(*self.rounds, strict=True))
        return (
            f"{self.clients:,} clients with {self.connections / self.clients:.2f} connections each;"
            f" the nodes used {loaded:.1%} of a core and the control {control:.1%};"
            f" before the clients, {self.empty_shares[0]:.1%} and {self.empty_shares[1]:.1%}"
        )


async def idle_clients(bench: Bench) -> list[Result]:
    """Measure the processor time and memory that an idle client costs, at two cluster sizes."""
    async with (
        _with_control(bench, NODES) as few,
        _with_control(bench, NODES + 1 if bench.quick else _MANY_NODES) as many,
    ):
        load = await _measure_together(bench, few, many)
    ratio = many.figure.value / few.figure.value
    what = "processor time of all nodes per idle client (1 registered, 10 followed) and second"
    per_client_bytes = few.grown_bytes / few.clients
    wanted_kb = 20 if security.papers() else 10
    home_bytes, replica_bytes = await _bytes_by_role(bench, few.clients)
    return [
        Result(
            f"{few.nodes} nodes: {what}",
            {OURS: few.figure},
            wanted="≤ 80 µs",
            met=few.figure.value <= 80e-6,
            notes=[str(few)],
        ),
        Result(
            f"{many.nodes} nodes: the same",
            {OURS: many.figure},
            wanted=f"≤ 1.3 × that of {few.nodes} nodes",
            met=ratio <= 1.3 if few.is_clear and many.is_clear else None,
            notes=[f"{ratio:.2f} × that of {few.nodes} nodes", str(many), load],
        ),
        Result(
            f"{few.nodes} nodes: memory of all nodes per idle client, with its instance's copies",
            {OURS: Figure(per_client_bytes, "bytes")},
            wanted=f"≤ {wanted_kb} KB",
            met=per_client_bytes <= wanted_kb * 1000,
            notes=[
                (
                    f"resident, so without the kernel's sockets; at {many.nodes} nodes"
                    f" {humane(many.grown_bytes / many.connections, 'bytes')} per connection"
                )
            ],
        ),
        Result(
            "memory per idle client at the node that holds its connection",
            {OURS: Figure(home_bytes, "bytes")},
            wanted=f"≤ {wanted_kb} KB",
            met=home_bytes <= wanted_kb * 1000,
            notes=[f"{humane(replica_bytes, 'bytes')} at each node that only copies its instance"],
        ),
    ]


async def idle_with_tls(bench: Bench) -> list[Result]:
    """Measure an idle client with and without TLS and access control, in the same seconds."""
    window_s = 4.0 if bench.quick else _QUIET_S / 2
    async with AsyncExitStack() as stack:

        async def started(name: str) -> IdleCost:
            own = replace(bench, directory=bench.directory / name)
            cost = await stack.enter_async_context(_with_control(own, NODES))
            await stack.enter_async_context(idling(cost.loaded[1].address, cost.clients))
            return cost

        plain = await started("plain")
        stack.enter_context(security.secured(bench.directory / "papers"))
        costs = {OURS: await started("secured"), "plain": plain}
        await asyncio.sleep(window_s)
        for _ in range(bench.rounds):
            shares = await asyncio.gather(
                *(idle_cost.shares(window_s) for idle_cost in costs.values())
            )
            for cost, measured in zip(costs.values(), shares, strict=True):
                cost.rounds.append(measured)
    return [
        Result(
            f"{NODES} nodes with TLS: processor time per idle client and second",
            {name: idle_cost.figure for name, idle_cost in costs.items()},
            wanted="≤ 2 × plain",
            met=costs[OURS].figure.value <= 2 * plain.figure.value,
        )
    ]


async def _bytes_by_role(bench: Bench, count: int) -> tuple[float, float]:
    """Return the memory per client at the node that all clients connect to, and at a replica."""
    # A new cluster, because a used node would put the clients into memory that it has freed.
    async with cluster(bench.place(OURS)) as nodes:
        before = [resident_bytes(node.pid) for node in nodes.all()]
        async with idling(nodes[1].address, count, home=1):
            await asyncio.sleep(1.0 if bench.quick else _QUIET_S / 4)
            after = [resident_bytes(node.pid) for node in nodes.all()]
        for node in nodes.all():
            await node.end(signal.SIGKILL)
    home, *replicas = ((end - start) / count for start, end in zip(before, after, strict=True))
    return home, statistics.mean(replicas)


@asynccontextmanager
async def _with_control(bench: Bench, size: int) -> AsyncIterator[IdleCost]:
    async with _grown(bench, "loaded", size) as loaded, _grown(bench, "control", size) as control:
        yield IdleCost(loaded, control, 300 if bench.quick else _CLIENTS)


@asynccontextmanager
async def _grown(bench: Bench, role: str, size: int) -> AsyncIterator[Nodes]:
    bench.say(f"    starting the {role} cluster of {size} nodes")
    async with cluster(bench.place(f"{OURS}-{role}-{size}")) as nodes:
        await nodes.registry.cluster_settings(moves_max=_MOVES_AT_ONCE)
        for _ in range(size - NODES):
            nodes.join()
        await nodes.until(
            lambda found: len(found.nodes) == size and is_balanced(found),
            f"grown to {size} nodes",
            within_s=_BALANCE_S_MAX,
        )
        yield nodes
        for node in nodes.all():
            # In an orderly stop, each of many nodes would spend seconds handing its shards over.
            await node.end(signal.SIGKILL)


async def _measure_together(bench: Bench, few: IdleCost, many: IdleCost) -> str:
    """Fill in both costs from the same seconds. Return a description of the load's own cost."""
    # A whole follower interval, so that every quiet connection is counted once.
    window_s = 4.0 if bench.quick else _QUIET_S
    await asyncio.sleep(window_s / 4)
    few.empty_shares, many.empty_shares = await asyncio.gather(
        few.shares(window_s / 2), many.shares(window_s / 2)
    )
    empty = [(cost, _resident(cost.loaded), await _sessions(cost.loaded)) for cost in (few, many)]
    bench.say(f"    starting {few.clients:,} clients for each of the two loaded clusters")
    async with (
        idling(few.loaded[1].address, few.clients),
        idling(many.loaded[1].address, many.clients),
    ):
        # Wait for one heartbeat on every connection. The first one after parking still wakes
        # the node, because libuv stops watching a paused socket only at its next event.
        await asyncio.sleep(window_s + 2.0)
        seconds = bench.rounds * window_s
        bench.say(f"    the clients have subscribed; measuring for {seconds:.0f} s")
        probes, load_s = keepalive_probes(), process_cpu_s(os.getpid())
        for _ in range(bench.rounds):
            small, large = await asyncio.gather(few.shares(window_s), many.shares(window_s))
            few.rounds.append(small)
            many.rounds.append(large)
        probes, load_s = keepalive_probes() - probes, process_cpu_s(os.getpid()) - load_s
        for cost, empty_bytes, empty_sessions in empty:
            cost.grown_bytes = _resident(cost.loaded) - empty_bytes
            cost.connections = await _sessions(cost.loaded) - empty_sessions
            left = sum(service.instances for service in await cost.loaded.registry.services())
            if left != cost.clients:
                raise LoadError(f"{cost.clients} clients registered, but {left} instances are left")
    return (
        f"the clients of both sizes used {load_s / seconds:.0%} of a core; outside the nodes' time,"
        f" the kernel answered {probes / seconds:,.0f} keepalive probes per second"
    )


async def _cores_used(nodes: Nodes, seconds: float) -> float:
    pids = [node.pid for node in nodes.all()]
    before, began = sum(map(scheduled_s, pids)), time.perf_counter()
    await asyncio.sleep(seconds)
    return (sum(map(scheduled_s, pids)) - before) / (time.perf_counter() - began)


def _resident(nodes: Nodes) -> int:
    return sum(resident_bytes(node.pid) for node in nodes.all())


async def _sessions(nodes: Nodes) -> int:
    return sum([(await status(node.address)).sessions for node in nodes.all()])


async def long_list(bench: Bench) -> list[Result]:
    """Read a list with the SDK, and one that is ten times as long."""
    short = 500 if bench.quick else 5_000
    times: dict[int, list[float]] = {short: [], 10 * short: []}
    async with (
        OurNode().start(bench.place(OURS)) as server,
        connect(
            f"{HOST}:{server.address[1]}", timeout=_CALL_S_MAX, **security.sdk_options()
        ) as registry,
    ):
        for count in times:
            await _fill(server.address[1], count)
        for _ in range(3 * bench.rounds):
            for count, measured in times.items():
                measured.append(await _read_s(registry, count))
    few_s, many_s = map(statistics.median, times.values())
    return [
        Result(
            f"`get` of {10 * short:,} instances through the SDK",
            {OURS: Figure(many_s, "s", min(times[10 * short]), max(times[10 * short]))},
            wanted=f"about 10 × the time for {short:,} (≤ 12 ×)",
            met=many_s <= 12 * few_s,
            notes=[f"{many_s / few_s:.1f} × the {humane(few_s, 's')} for {short:,}"],
        )
    ]


async def _fill(port: int, count: int) -> None:
    """Register persistent instances from a client that then closes, and frees its copies."""
    metadata = {"protocol": "http", "build": "2f1c9e", "team": "payments", "lane": "stable"}
    async with connect(f"{HOST}:{port}", timeout=_CALL_S_MAX, **security.sdk_options()) as registry:
        for first in range(0, count, _LIST_BATCH):
            await registry.register_all(
                (f"list-{count}", Instance(f"i-{n}", HOST, 80, ephemeral=False, metadata=metadata))
                for n in range(first, min(first + _LIST_BATCH, count))
            )


async def _read_s(registry: Registry, count: int) -> float:
    began = time.perf_counter()
    instances = await registry.get(f"list-{count}")
    elapsed_s = time.perf_counter() - began
    if len(instances) != count:
        raise LoadError(f"{count} instances were registered, but {len(instances)} were read")
    return elapsed_s


NODE_CASES = [Case("long-list", long_list)]
CLUSTER_CASES = [Case("idle-clients", idle_clients)]
TLS_CASE = Case("idle-tls", idle_with_tls)
