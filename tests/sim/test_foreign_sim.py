"""Leases by name and the nodes' copies of services, in a simulated cluster that loses nodes."""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress
from functools import partial

import pytest

from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.registrations.registrar import LeaseRegistrar
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.instance_writer import InstanceWriter, LeaseName, Lifetime
from ssgovern.server.api.foreign.port_topics import CachedServices, PortTopics, ServiceCache
from ssgovern.server.api.topics.copies import ServiceCopy
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.node import Node
from ssgovern.wire.pb import model_pb2
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

NODES = (1, 2, 3, 4)
KEYS = [ServiceKey("default", "default", f"s{number}") for number in range(6)]
NAMES = [LeaseName(key, name) for key in KEYS for name in ("a", "b")]
LIFETIME = Lifetime(unhealthy_after_ms=15_000, remove_after_ms=30_000)
BEAT_S = 5.0
NACOS_REMOVES_AFTER_S = 30.0 + 5.0
"""Nacos has the same lifetime, and looks for expired instances every 5 s."""
SILENCE_S = 3.0
"""A power cut closes no connections, so the failover after it takes this much longer."""
CALLER = Caller(None, "client")


class Fronts:
    """Clients that beat through changing nodes, and each node's view of them."""

    def __init__(self, world: World) -> None:
        self.served_by = dict.fromkeys(NAMES, 1)
        """The node that each living client uses."""
        self.groups: dict[int, CachedServices] = {}
        self.harmed: list[str] = []
        self.stale_reads: list[str] = []
        self.nodes = {n: world.process(f"n{n}", partial(self._main, n)) for n in NODES}

    async def _main(self, number: int, runtime: SimRuntime) -> None:
        peers = {"cluster.candidates": "1@n1:7420,2@n2:7420,3@n3:7420"}
        if number == 4:
            peers = {"cluster.join": "n1:7420,n2:7420", "listen.advertise": "n4:7420"}
        flags = {
            **peers,
            "node.id": str(number),
            "node.name": f"n{number}",
            "data_dir": "data",
            "listen.host": "0.0.0.0",
            "listen.insecure": True,
            "http.port": "0",
            "cluster.secret": "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9",
            "storage.segment_bytes": str(1 << 20),
        }
        ready = asyncio.Event()
        node = Node(load_config(None, {}, flags), runtime, on_ready=lambda _: ready.set())
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(node.run())
            await ready.wait()
            cache = PortTopics(node.topics, ServiceCopy, runtime.wall_ms)
            registrar = LeaseRegistrar(node.cluster_client)
            writer = InstanceWriter("test", registrar, cache, node.access, node.audit)
            for name in NAMES:
                tasks.create_task(self._beat(number, name, writer, cache))
            while True:
                with suppress(SsGovernError):
                    group = self.groups[number] = await cache.group("default", "default")
                    group.listeners[partial(self._on_change, number)] = None
                    break

    async def _beat(
        self, node: int, name: LeaseName, writer: InstanceWriter, cache: ServiceCache
    ) -> None:
        while True:
            await asyncio.sleep(BEAT_S)
            if self.served_by.get(name) != node:
                continue
            with suppress(SsGovernError):
                if await writer.renew(CALLER, name, revive_ms=LIFETIME.unhealthy_after_ms):
                    continue
                instance = model_pb2.Instance(id=name.id, host="h", port=1, weight=1)
                await writer.register(CALLER, name.key, instance, LIFETIME)
                if (await cache.read(name.key)).find(name.id) is None:
                    self.stale_reads.append(f"n{node} {name}")

    def _on_change(self, node: int, key: ServiceKey, upserted: list, removed: list) -> None:
        for instance in (*removed, *(document for document in upserted if document.unhealthy)):
            if LeaseName(key, instance.id) in self.served_by:
                self.harmed.append(f"n{node} {key} {instance.id}")

    def seen(self, name: LeaseName) -> set[str]:
        """Return the states in which the nodes have an instance."""
        found = (group.copy_of(name.key).find(name.id) for group in self.groups.values())
        return {
            "gone" if instance is None else "unhealthy" if instance.unhealthy else "up"
            for instance in found
        }


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_clients_that_beat_survive_failovers_and_silent_ones_go(seed: int) -> None:
    """No living instance is harmed; a silent one sickens, revives or goes; revisions agree."""
    rng = random.Random(seed)
    with few_shards(16), World(seed) as world:
        fronts = Fronts(world)

        def until(state: str, names: list[LeaseName], within_s: float) -> None:
            def holds() -> bool:
                return all(fronts.seen(name) == {state} for name in names)

            deadline = world.now + within_s
            while not holds():
                assert world.now < deadline, (state, [fronts.seen(name) for name in names])
                world.run(world.now + 0.25)

        for process in fronts.nodes.values():
            process.start()
        until("up", NAMES, 60.0)
        for victim, power in zip(rng.sample(NODES, 2), (False, True), strict=True):
            fronts.nodes[victim].kill(power=power)
            del fronts.groups[victim]
            others = [node for node in NODES if node != victim]
            # One client of each service dies with the node, whether or not it led their shard.
            living, dying = NAMES[::2], NAMES[1::2]
            fronts.served_by = {name: rng.choice(others) for name in living}
            until("gone", dying, NACOS_REMOVES_AFTER_S + power * SILENCE_S)
            fronts.nodes[victim].start()
            fronts.served_by |= {name: rng.choice(others) for name in dying}
            world.run(world.now + 8.0)
            until("up", NAMES, BEAT_S)

        sleeper, dead = NAMES[0], NAMES[3]
        del fronts.served_by[sleeper], fronts.served_by[dead]
        until("unhealthy", [sleeper, dead], 32.0)
        fronts.served_by[sleeper] = rng.choice(NODES)
        until("up", [sleeper], BEAT_S + 1.0)
        until("gone", [dead], 15.0 + 1.0)

        assert len(fronts.groups) == len(NODES)
        for key in KEYS:
            assert len({group.copy_of(key).revision for group in fronts.groups.values()}) == 1
        assert (fronts.harmed, fronts.stale_reads, world.errors, world.exits[2:]) == (
            [],
            [],
            [],
            [],
        )
