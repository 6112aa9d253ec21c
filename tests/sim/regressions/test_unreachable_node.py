"""A node that sent heartbeats kept its shards, although its peers could not replicate with it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

import pytest
from support.clusters import is_whole
from support.simulated_nodes import ADDRESSES, run_node

import ssgovern
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

pytestmark = pytest.mark.slow

MTU = 1400
ITEMS = 12
PAUSE_S = 2.0


class Site:
    """Simulated nodes, and a client that keeps publishing large items."""

    def __init__(self, world: World, nodes: int, settings: dict[str, str]) -> None:
        self.world = world
        self.numbers = list(range(1, nodes + 1))
        self.status: ClusterStatus | None = None
        self.live_sets: list[list[int]] = []
        """Each set of live nodes that the client has seen, in order."""
        self.writes: list[tuple[float, float]] = []
        """When each attempt to write began and ended."""
        self.acknowledged: dict[str, int] = {}
        self.stored: dict[str, int] | None = None
        self.is_writing = True
        for number in self.numbers:
            joining = {"cluster.candidates": "", "cluster.join": ADDRESSES}
            own = {**joining, "listen.advertise": f"n{number}:7420"} if number > 3 else {}
            world.process(f"n{number}", partial(run_node, number, settings | own)).start()
        world.process("client", self._client).start()
        self.until_whole()
        self.run(2.0)
        self.live_sets = [self.numbers]

    async def _client(self, runtime: SimRuntime) -> None:
        async with ssgovern.connect(ADDRESSES, runtime=runtime, timeout=30) as registry:
            async with asyncio.TaskGroup() as group:
                for number in range(ITEMS):
                    group.create_task(self._write(registry, f"item-{number}"))
                    await asyncio.sleep(PAUSE_S / ITEMS)
                while self.is_writing:
                    self.status = await registry.cluster_status()
                    live = [node.node_id for node in self.status.nodes if node.live]
                    if [live] != self.live_sets[-1:]:
                        self.live_sets.append(live)
                    await asyncio.sleep(0.5)
            items = {name: await registry.configuration.get(name) for name in self.acknowledged}
            self.stored = {name: int(item.content) for name, item in items.items()}

    async def _write(self, registry: ssgovern.Registry, name: str) -> None:
        count = 0
        while self.is_writing:
            count, began_s = count + 1, self.world.now
            await registry.configuration.publish(name, f"{count:<3000}", type="text")
            self.acknowledged[name] = count
            self.writes.append((began_s, self.world.now))
            await asyncio.sleep(PAUSE_S)

    def run(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)

    def until_whole(self) -> None:
        def holds() -> bool:
            return self.status is not None and is_whole(len(self.numbers))(self.status)

        assert self.world.run_until(holds, self.world.now + 60.0), (self.status, self.world.exits)

    def node(self, role: str) -> int:
        assert self.status is not None
        controller = self.status.controller_id
        return controller if role == "controller" else self.others(controller)[-1]

    def others(self, *nodes: int) -> list[int]:
        return [number for number in self.numbers if number not in nodes]

    def assert_quick_after(self, seconds: float) -> None:
        """Let the fault last, and check that it delays no write after `seconds`."""
        from_s = self.world.now + seconds
        self.run(seconds + 10.0)
        late_s = [ended - began for began, ended in self.writes if ended > from_s]
        assert len(late_s) > 4 * ITEMS
        assert max(late_s) < 0.5

    def repair(self) -> None:
        """End the fault, and check that the cluster recovers with every acknowledged write."""
        self.world.network.heal()
        self.run(1.0)
        self.until_whole()
        self.is_writing = False
        assert self.world.run_until(lambda: self.stored is not None, self.world.now + 30.0)
        assert self.stored == self.acknowledged


@contextmanager
def site_of(nodes: int, **settings: str) -> Iterator[Site]:
    with few_shards(8), World(0) as world:
        yield Site(world, nodes, {f"cluster.{key}": value for key, value in settings.items()})


def close_port(site: Site, node: int, other: int) -> None:
    site.world.network.close_ports(f"n{other}", f"n{node}")


def drop_large_in(site: Site, node: int, other: int) -> None:
    site.world.network.drop_large(f"n{other}", f"n{node}", MTU)


def drop_large_out(site: Site, node: int, other: int) -> None:
    drop_large_in(site, other, node)


def drop_large(site: Site, node: int, other: int) -> None:
    drop_large_in(site, node, other)
    drop_large_out(site, node, other)


Fault = Callable[[Site, int, int], None]


@pytest.mark.parametrize(
    ("fault", "role"),
    [(close_port, "controller"), (drop_large_in, "other"), (drop_large_out, "controller")],
)
def test_an_unreachable_node_withdraws_once_and_returns(fault: Fault, role: str) -> None:
    """Writes are quick again within 20 s, and no other node is ever fenced."""
    with site_of(3) as site:
        node = site.node(role)
        for other in site.others(node):
            fault(site, node, other)
        site.assert_quick_after(20.0)
        site.repair()
        assert site.live_sets == [site.numbers, site.others(node), site.numbers]


def test_an_unreachable_primary_does_not_drop_its_replicas() -> None:
    """With `min_in_sync` 1, the node would otherwise be left with the only complete copies."""
    with site_of(3, min_in_sync="1") as site:
        node = site.node("other")
        for other in site.others(node):
            close_port(site, node, other)
        site.assert_quick_after(10.0)
        assert site.live_sets == [site.numbers, site.others(node)]


def test_an_unreachable_controller_fences_no_healthy_node() -> None:
    """One candidate keeps the controller in office, while no other node's heartbeats arrive."""
    with site_of(5) as site:
        node = site.node("controller")
        for other in site.others(node)[1:]:
            close_port(site, node, other)
        site.assert_quick_after(15.0)
        assert site.live_sets == [site.numbers, site.others(node)]


def test_an_unreachable_node_expires_no_instances() -> None:
    """Its replicas would still receive the removal. It also keeps following the metadata."""
    emptied: list[str] = []
    statuses: list[ClusterStatus] = []

    async def follow(registry: ssgovern.Registry, name: str) -> None:
        await registry.register(name, host="10.0.0.1", port=1)
        async with registry.subscribe(name) as service:
            async for _ in service:
                emptied.extend([] if service.instances else [name])

    async def provide(runtime: SimRuntime) -> None:
        connecting = ssgovern.connect(ADDRESSES, runtime=runtime, timeout=30)
        async with connecting as registry, asyncio.TaskGroup() as group:
            for number in range(ITEMS):
                group.create_task(follow(registry, f"service-{number}"))

    async def look(runtime: SimRuntime) -> None:
        async with ssgovern.connect(f"n{node}:7420", runtime=runtime) as registry:
            statuses.append(await registry.cluster_status())

    with site_of(3) as site:
        site.world.process("provider", provide).start()
        site.run(2.0)
        node = site.node("controller")
        for other in ("provider", *(f"n{number}" for number in site.others(node))):
            site.world.network.close_ports(other, f"n{node}")
        site.run(12.0)
        site.world.process("operator", look).start()
        site.run(2.0)
        assert not emptied
        assert [
            cluster_node.node_id for cluster_node in statuses[0].nodes if not cluster_node.live
        ] == [node]


def test_a_node_that_reaches_only_the_controller_withdraws() -> None:
    """The controller forwards the node's questions to the peers that it cannot dial."""
    with site_of(5) as site:
        node = site.node("other")
        for other in site.others(node, site.node("controller")):
            site.world.network.cut(f"n{node}", f"n{other}")
        site.assert_quick_after(15.0)
        assert site.live_sets == [site.numbers, site.others(node)]


def test_one_broken_link_evicts_neither_end() -> None:
    """Both ends stay members, because nothing shows which of them is at fault."""
    with site_of(3) as site:
        drop_large(site, *site.others(site.node("controller")))
        site.run(20.0)
        assert site.live_sets == [site.numbers]


def test_a_node_with_the_only_copies_stays() -> None:
    """An unreachable node keeps the shards that no other node could serve."""
    with site_of(3, copies="1", min_in_sync="1") as site:
        node = site.node("other")
        for other in site.others(node):
            close_port(site, node, other)
        site.assert_quick_after(5.0)
        assert site.live_sets == [site.numbers]
