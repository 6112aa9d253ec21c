"""The production nodes and SDK with one shared limit, in the simulator."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

import ssgovern
from shared_limits.instance import ITEM, document, limited_guard, receive_calls
from shared_limits.trace import Comparison, Trace
from ssgovern.capabilities.rules.quota.service import QuotaService
from ssgovern.model import shard_of
from ssgovern.sdk.rules import limits
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.node import Node
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

_SEEDS = "n1:7420,n2:7420,n3:7420"
Load = Callable[[int], float]
"""The calls per second that reach the instance with this number."""


class SimulatedService:
    """Three nodes, and instances of a service that has one shared limit."""

    def __init__(self, world: World, fields: str, instances: int, trace: Trace) -> None:
        self.world, self.trace = world, trace
        self.load: Load = lambda _: 0.0
        self._fields = fields
        self._serving: dict[int, Node] = {}
        self._ready = 0
        self.nodes = {n: world.process(f"n{n}", partial(self._node, n)) for n in (1, 2, 3)}
        self.instances = [
            world.process(f"orders{n}", partial(self._instance, n)) for n in range(instances)
        ]
        for process in (*self.nodes.values(), world.process("operator", self._operator)):
            process.start()
        assert world.run_until(lambda: self._ready == instances, 60.0)
        # The shard may have changed its primary while the cluster formed.
        self.wait(limits.QUOTA_RECOVERY_MS / 1000)

    async def _node(self, number: int, runtime: SimRuntime) -> None:
        flags = {
            "cluster.candidates": "1@n1:7420,2@n2:7420,3@n3:7420",
            "cluster.secret": "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9",
            "node.id": str(number),
            "node.name": f"n{number}",
            "data_dir": "data",
            "listen.host": "0.0.0.0",
            "listen.insecure": True,
            "http.port": "0",
            "storage.segment_bytes": str(1 << 20),
        }
        self._serving[number] = Node(load_config(None, {}, flags), runtime)
        await self._serving[number].run()

    async def _operator(self, runtime: SimRuntime) -> None:
        async with ssgovern.connect(_SEEDS, runtime=runtime, timeout=60.0) as registry:
            await registry.configuration.publish(ITEM, document(self._fields))
        for process in self.instances:
            self.world.after(0.0, process.start)

    async def _instance(self, number: int, runtime: SimRuntime) -> None:
        rng = random.Random(runtime.rng.random())
        async with ssgovern.connect(_SEEDS, runtime=runtime) as registry:
            guard = await limited_guard(registry, rng)
            self._ready += 1
            await receive_calls(
                guard, rng, lambda: self.load(number), lambda: self.world.now, self.trace.add
            )

    def _primary(self) -> Process | None:
        shard = shard_of("default", "default", "orders")
        for number, node in self._serving.items():
            if self.nodes[number].alive and node.host.hosted[shard].serving:
                return self.nodes[number]
        return None

    @property
    def primary(self) -> Process:
        primary = self._primary()
        assert primary is not None, "the shard has no primary"
        return primary

    @property
    def quotas(self) -> list[QuotaService]:
        return [node.server.services["rules"] for node in self._serving.values()]

    @property
    def answers(self) -> int:
        """The requests about limits that the nodes have answered."""
        return sum(quota.answers.total() for quota in self.quotas)

    def wait(self, seconds: float) -> float:
        """Let time pass; return the new time."""
        self.world.run(self.world.now + seconds)
        return self.world.now

    def offer(self, calls_per_s: float) -> float:
        """Spread a demand evenly over the instances; return the time."""
        self.load = lambda _: calls_per_s / len(self.instances)
        return self.world.now

    def fail_over(self, *, power: bool = False) -> None:
        """Kill the primary, and wait until another node has taken over."""
        self.primary.kill(power=power)
        assert self.world.run_until(lambda: self._primary() is not None, self.world.now + 30.0)

    def since(self, since: float) -> Comparison:
        return self.trace.compare(since, self.world.now)


@contextmanager
def simulated(
    rate: int,
    more: str = "",
    *,
    burst: int | None = None,
    wait_s: float = 0.0,
    instances: int = 8,
    seed: int = 0,
) -> Iterator[SimulatedService]:
    """Run a service with a limit of `rate` a second. `more` holds further fields of the rule."""
    fields = f"rate: {rate}/s, wait: {round(wait_s * 1000)}ms, "
    fields += f"burst: {burst}, {more}" if burst else more
    with few_shards(8), World(seed) as world:
        yield SimulatedService(world, fields, instances, Trace(rate, burst, wait_s))
        assert world.errors == []
