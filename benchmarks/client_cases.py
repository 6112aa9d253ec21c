"""The cost of clients: idling in a small and a large cluster, and reading a long list."""

import asyncio
import os
import signal
import statistics
import time
from dataclasses import dataclass

from benchmarks.bench import OURS, Bench, Case
from benchmarks.contender import HOST
from benchmarks.cpu import keepalive_probes, process_cpu_s, resident_bytes, scheduled_s
from benchmarks.idlers import idling
from benchmarks.load import LoadError
from benchmarks.nodes import NODES, Nodes, cluster, is_balanced
from benchmarks.ours import OurNode, status
from benchmarks.report import Figure, Result, humane
from ssgovern import Instance, Registry, connect
from ssgovern.node.config.keys import SessionConfig

_CLIENTS = 3_500
"""With five connections each, they fit into 20,000 file descriptors."""
_MANY_NODES = 16
_BALANCE_S_MAX = 600.0
_MOVES_AT_ONCE = 64
_CALL_S_MAX = 60.0
_QUIET_S = SessionConfig().follower_interval_ms / 1000.0
_LIST_BATCH = 1_000


@dataclass(frozen=True, slots=True)
class IdleCost:
    """The cost of idle clients to all nodes of one cluster together."""

    nodes: int
    clients: int
    empty_shares: tuple[float, float]
    """Cores used before and after the clients ran."""
    loaded_share: float
    grown_bytes: int
    connections: int
    probes_per_s: float
    """TCP keepalive probes. The kernel answers them, outside the nodes' processor time."""
    load_share: float

    @property
    def per_client_s(self) -> float:
        return (self.loaded_share - statistics.mean(self.empty_shares)) / self.clients

    @property
    def is_clear(self) -> bool:
        """Whether the clients' cost is well above the drift of the cost that is subtracted."""
        before, after = self.empty_shares
        return self.per_client_s * self.clients > 4 * abs(after - before)

    def __str__(self) -> str:
        return (
            f"{self.clients:,} clients with {self.connections / self.clients:.2f} connections each;"
            f" the nodes used {self.loaded_share:.1%} of a core; subtracted is the mean of"
            f" {self.empty_shares[0]:.1%} before and {self.empty_shares[1]:.1%} after the clients;"
            f" the clients used {self.load_share:.0%} of a core, and the kernel answered"
            f" {self.probes_per_s / self.clients:.2f} keepalive probes per client and second"
        )


async def idle_clients(bench: Bench) -> list[Result]:
    """Measure the processor time and memory that an idle client costs, at two cluster sizes."""
    small: list[IdleCost] = []
    large: list[IdleCost] = []
    for _ in range(bench.rounds):
        small.append(await _idle_cost(bench, NODES))
        large.append(await _idle_cost(bench, NODES + 1 if bench.quick else _MANY_NODES))
    (few, few_figure), (many, many_figure) = _median(small), _median(large)
    ratio = many.per_client_s / few.per_client_s
    what = "processor time of all nodes per idle client (1 registered, 10 followed) and second"
    per_client_bytes = few.grown_bytes / few.clients
    home_bytes, replica_bytes = await _bytes_by_role(bench, few.clients)
    return [
        Result(
            f"{few.nodes} nodes: {what}",
            {OURS: few_figure},
            wanted="≤ 80 µs",
            met=few.per_client_s <= 80e-6,
            notes=[str(few)],
        ),
        Result(
            f"{many.nodes} nodes: the same",
            {OURS: many_figure},
            wanted=f"≤ 1.3 × that of {few.nodes} nodes",
            met=ratio <= 1.3 if few.is_clear and many.is_clear else None,
            notes=[f"{ratio:.2f} × that of {few.nodes} nodes", str(many)],
        ),
        Result(
            f"{few.nodes} nodes: memory of all nodes per idle client, with its instance's copies",
            {OURS: Figure(per_client_bytes, "bytes")},
            wanted="≤ 10 KB",
            met=per_client_bytes <= 10_000,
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
            wanted="≤ 10 KB",
            met=home_bytes <= 10_000,
            notes=[f"{humane(replica_bytes, 'bytes')} at each node that only copies its instance"],
        ),
    ]


def _median(rounds: list[IdleCost]) -> tuple[IdleCost, Figure]:
    """Return the round with the median cost, and that cost with the range of all rounds."""
    ordered = sorted(rounds, key=lambda cost: cost.per_client_s)
    middle = ordered[len(ordered) // 2]
    low, high = ordered[0].per_client_s, ordered[-1].per_client_s
    return middle, Figure(middle.per_client_s, "s", low, high)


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


async def _idle_cost(bench: Bench, size: int) -> IdleCost:
    count = 300 if bench.quick else _CLIENTS
    # A whole follower interval, so that every quiet connection is counted once.
    window_s = 4.0 if bench.quick else _QUIET_S
    async with cluster(bench.place(OURS)) as nodes:
        await nodes.registry.cluster_settings(moves_max=_MOVES_AT_ONCE)
        for _ in range(size - NODES):
            nodes.join()
        await nodes.until(
            lambda found: len(found.nodes) == size and is_balanced(found),
            f"grown to {size} nodes",
            within_s=_BALANCE_S_MAX,
        )
        await asyncio.sleep(window_s / 4)
        empty_share = await _cores_used(nodes, window_s / 2)
        empty_bytes, empty_sessions = _resident(nodes), await _sessions(nodes)
        bench.say(f"    {size} nodes use {empty_share:.1%} of a core; starting {count:,} clients")
        async with idling(nodes[1].address, count):
            # Wait for one heartbeat on every connection. The first one after parking still wakes
            # the node, because libuv stops watching a paused socket only at its next event.
            await asyncio.sleep(window_s + 2.0)
            bench.say(f"    the clients have subscribed; measuring for {window_s:.0f} s")
            probes, load_s = keepalive_probes(), process_cpu_s(os.getpid())
            loaded_share = await _cores_used(nodes, window_s)
            probes_per_s = (keepalive_probes() - probes) / window_s
            load_share = (process_cpu_s(os.getpid()) - load_s) / window_s
            grown_bytes = _resident(nodes) - empty_bytes
            connections = await _sessions(nodes) - empty_sessions
            registered = sum(each.instances for each in await nodes.registry.services())
        await asyncio.sleep(window_s / 4)
        empty_shares = (empty_share, await _cores_used(nodes, window_s / 2))
        for node in nodes.all():
            # In an orderly stop, each of many nodes would spend seconds handing its shards over.
            await node.end(signal.SIGKILL)
    if registered != count:
        raise LoadError(f"{count} clients registered, but {registered} instances are left")
    cost = IdleCost(
        size, count, empty_shares, loaded_share, grown_bytes, connections, probes_per_s, load_share
    )
    bench.say(f"    {humane(cost.per_client_s, 's')} per client: {cost}")
    return cost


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
        connect(f"{HOST}:{server.address[1]}", timeout=_CALL_S_MAX) as registry,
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
    async with connect(f"{HOST}:{port}", timeout=_CALL_S_MAX) as registry:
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
