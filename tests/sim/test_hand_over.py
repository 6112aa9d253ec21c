"""The latency that SDK callers see during planned hand-overs.

Time is virtual, so only waiting counts: a retransmission or a late poll costs at least 100 ms.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from ssgovern.model import NodeId, ServiceKey, shard_of
from ssgovern.sdk.client.registry import Registry, connect
from ssgovern.server.node.node import Node
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.cluster.scenario import scripted_cluster
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

PACE_S = 0.02
SERVICES = [f"orders-{number}" for number in range(4)]
BALANCED_S = 4.0


class Rig:
    """Three nodes, a client that writes to each service all the time, and an operator."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.nodes: dict[int, Node] = {}
        self.processes: dict[int, Process] = {}
        self.gaps_s = dict.fromkeys(SERVICES, 0.0)
        self._operator: Registry
        scenario = scripted_cluster(world.seed, [], copies=3, min_in_sync=2, pace_s=1.0)
        self._addresses = scenario.addresses
        for plan in scenario.nodes:
            self.processes[plan.number] = world.process(plan.name, self._node(plan.number, plan))
        self._clients = [world.process("writer", self._write), world.process("op", self._operate)]
        for process in (*self.processes.values(), *self._clients):
            process.start()
        world.run(6.0)

    def _node(self, number: int, plan: Any) -> Callable[[SimRuntime], Coroutine[Any, Any, None]]:
        async def main(runtime: SimRuntime) -> None:
            node = self.nodes[number] = Node(plan.server, runtime)
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, node.stop)
            await node.run()

        return main

    async def _write(self, runtime: SimRuntime) -> None:
        async def write(registry: Registry, service: str) -> None:
            while True:
                began = self.world.now
                await registry.register(service, host="10.0.0.1", port=80, instance_id="x")
                self.gaps_s[service] = max(self.gaps_s[service], self.world.now - began)
                await asyncio.sleep(PACE_S)

        async with (
            connect(self._addresses, runtime=runtime) as registry,
            asyncio.TaskGroup() as tasks,
        ):
            for service in SERVICES:
                tasks.create_task(write(registry, service))

    async def _operate(self, runtime: SimRuntime) -> None:
        async with connect(self._addresses, runtime=runtime) as self._operator:
            await asyncio.Event().wait()

    @property
    def controller(self) -> int:
        node = next(node for number, node in self.nodes.items() if self.processes[number].alive)
        return node.metadata.controller_id

    def transfer(self, service: str) -> None:
        """Transfer a service's shard to the next node."""
        shard = shard_of(*ServiceKey("default", "default", service))
        primary = self.nodes[self.controller].metadata.state.rows[shard].primary
        self.order(lambda operator: operator.cluster_transfer(shard, primary % 3 + 1))

    def order(self, command: Callable[[Registry], Coroutine[Any, Any, str]]) -> None:
        """Have the operator give a command, and wait for the answer."""
        loop = self._clients[1].loop
        assert loop is not None, "the operator is there"
        ordered = loop.create_task(command(self._operator))
        self.world.run_until(ordered.done, self.world.now + BALANCED_S)
        ordered.result()

    def longest_wait_s(self, seconds: float) -> float:
        """Run for a while; return the highest write latency since the previous call."""
        self.world.run(self.world.now + seconds)
        longest_s = max(self.gaps_s.values())
        assert min(self.gaps_s.values()) > 0.0, f"nobody writes: {self.world.errors}"
        self.gaps_s = dict.fromkeys(SERVICES, 0.0)
        return longest_s


@contextmanager
def cluster(seed: int) -> Iterator[Rig]:
    with few_shards(8), World(seed) as world:
        world.network.defaults.latency = 0.0002
        rig = Rig(world)
        rig.longest_wait_s(1.0)
        yield rig


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
def test_a_transfer_is_hardly_noticed(seed: int) -> None:
    """No write takes 100 ms or more during a shard transfer."""
    with cluster(seed) as rig:
        for service in SERVICES:
            rig.transfer(service)
            assert rig.longest_wait_s(1.0) < 0.1, service


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
def test_a_node_that_stops_in_good_order_is_hardly_noticed(seed: int) -> None:
    """A graceful stop barely delays writes, apart from the election if the controller stops."""
    with cluster(seed) as rig:
        for number, process in rig.processes.items():
            limit_s = 0.25 if number == rig.controller else 0.1
            process.terminate()
            assert rig.longest_wait_s(2.0) < limit_s, f"{process} stopped"
            process.start()
            assert rig.longest_wait_s(BALANCED_S) < 0.25, f"{process} came back"


@pytest.mark.slow
def test_a_node_that_cannot_lead_a_shard_gives_it_up() -> None:
    """A candidate with a full disk still learns of a shard assigned to it, and gives it up."""
    with cluster(1) as rig:
        node = min(number for number in rig.nodes if number != rig.controller)
        for disk in rig.processes[node].machine.disks.values():
            # Without preallocation, the metadata log has no space left either.
            disk.give_back_reserved()
            disk.capacity_bytes = disk.used_bytes
        rig.world.run(rig.world.now + 20.0)
        assert rig.nodes[node].metadata.index == rig.nodes[rig.controller].metadata.index
        led = [shard for member in rig.nodes.values() for shard in member.host.primaries]
        assert sorted(led) == list(range(8))


@pytest.mark.slow
def test_a_node_that_has_left_is_dialled_no_more() -> None:
    """A node that has left is no longer dialled, even if the configuration still lists it."""
    with cluster(1) as rig:
        gone = min(number for number in rig.nodes if number != rig.controller)
        rig.order(lambda operator: operator.cluster_leave(gone))
        left = rig.world.run_until(lambda: not rig.processes[gone].alive, rig.world.now + 20.0)
        assert left
        assert "not one of" in rig.nodes[rig.controller].cluster.links.failure(NodeId(gone))
