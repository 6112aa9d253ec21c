"""The documented times of detection and failover, for clients with one-way and slow heartbeats.

Each caller has an instance on one node, and follows a service on another over a quiet connection,
as a node's relay and a client without a home node do. test_homes_sim.py has the relayed times.
The callers start at different times, so that a fault hits every phase of their heartbeats.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Coroutine, Iterator
from contextlib import closing, suppress
from functools import partial
from typing import Any, TypeVar

import pytest

from ssgovern.core.controller.rows import PlacementRow
from ssgovern.model import NodeId, ServiceKey, SessionId, shard_of
from ssgovern.sdk.client.connections import links
from ssgovern.sdk.client.connections.links import NodeLink
from ssgovern.sdk.client.registry import Registry, connect
from ssgovern.sdk.client.subscriptions.subscription import Subscription
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.node import Node
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.cluster.scenario import scripted_cluster
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

pytestmark = pytest.mark.slow

T = TypeVar("T")
CALLERS = 4
NETWORK_S = 0.02
"""The allowance for a few round trips."""


async def start_sidecar(host: str) -> None:
    """Send the later connections of this process through a TCP proxy on its own machine."""
    loop = asyncio.get_running_loop()
    dial = loop.create_connection

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            while chunk := await reader.read(1 << 16):
                writer.write(chunk)

    async def forward(
        target: tuple[str, int], requests: asyncio.StreamReader, client: asyncio.StreamWriter
    ) -> None:
        replies = asyncio.StreamReader()
        with closing(client), suppress(OSError):
            opened = await dial(lambda: asyncio.StreamReaderProtocol(replies), *target)
            node = asyncio.StreamWriter(*opened, replies, loop)
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(copy(requests, node))
                tasks.create_task(copy(replies, client))

    async def divert(make: Callable[[], asyncio.Protocol], node_host: str, port: int) -> object:
        server = await asyncio.start_server(partial(forward, (node_host, port)), "0.0.0.0", 0)
        return await dial(make, host, server.sockets[0].getsockname()[1])

    loop.create_connection = divert  # type: ignore[method-assign, assignment]


class Client:
    """A connected SDK client on a machine of its own."""

    def __init__(self, world: World, name: str, address: str, *, has_sidecar: bool = False) -> None:
        self.world = world
        self.name = name
        self.registry: Registry
        self.followed: Subscription
        connected: list[None] = []

        async def main(runtime: SimRuntime) -> None:
            if has_sidecar:
                await start_sidecar(name)
            async with connect(address, runtime=runtime) as self.registry:
                connected.append(None)
                await asyncio.Event().wait()

        self.process = world.process(name, main)
        self.process.start()
        world.run_until(lambda: bool(connected), world.now + 1.0)

    @property
    def session_id(self) -> SessionId:
        return SessionId(bytes.fromhex(self.registry.session_id))

    def start(self, call: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        assert self.process.loop is not None, "the client is running"
        return self.process.loop.create_task(call)

    def run(self, call: Coroutine[Any, Any, T], within_s: float = 1.0) -> T:
        task = self.start(call)
        self.world.run_until(task.done, self.world.now + within_s)
        return task.result()

    async def follow(self, service: str) -> None:
        self.followed = self.registry.subscribe(service)
        await self.followed.open()

    def link(self, node: NodeId) -> NodeLink:
        return self.registry._session._nodes.links.of(node)


class Rig:
    """Three nodes with two copies of each shard, a provider, and its callers."""

    def __init__(self, world: World, *, has_sidecars: bool = False) -> None:
        self.world = world
        self.nodes: dict[NodeId, Node] = {}
        self.processes: dict[NodeId, Process] = {}
        scenario = scripted_cluster(int(world.seed), [], copies=2, min_in_sync=1, pace_s=1.0)
        for plan in scenario.nodes:
            process = world.process(plan.name, partial(self._node, plan.number, plan.server))
            self.processes[plan.number] = process
            process.start()
        world.run(4.0)
        # The callers' primary is the controller, so no election follows the loss of another node.
        self.home = NodeId(self.nodes[NodeId(1)].metadata.controller_id)
        own = self._service(lambda row: row.primary == self.home)
        self.service = self._service(lambda row: self.home not in row.in_sync)
        self.primary = self._row(self.service).primary
        address = self.processes[self.home].name
        self.provider = Client(world, "provider", address)
        self.provider.run(self.provider.registry.register(self.service, port=80, instance_id="a"))
        self.callers: list[Client] = []
        for number in range(CALLERS):
            caller = Client(world, f"caller-{number}", address, has_sidecar=has_sidecars)
            caller.registry._session._nodes.ranking.uses_home = False
            caller.run(caller.registry.register(own, port=80))
            caller.run(caller.follow(self.service))
            self.callers.append(caller)
            world.run(world.now + 2.0 / CALLERS)
        world.run(world.now + 4.0)

    async def _node(self, number: NodeId, config: ServerConfig, runtime: SimRuntime) -> None:
        self.nodes[number] = Node(config, runtime)
        await self.nodes[number].run()

    def _row(self, service: str) -> PlacementRow:
        shard = shard_of(*ServiceKey("default", "default", service))
        return self.nodes[self.home].metadata.state.rows[shard]

    def _service(self, suits: Callable[[PlacementRow], bool]) -> str:
        names = (f"service-{number}" for number in range(100))
        return next(name for name in names if suits(self._row(name)))

    def quiet_at(self) -> dict[Client, NodeId]:
        """Return the node that serves each caller's subscription with slow heartbeats."""
        return {
            caller: number
            for caller, (number, node) in itertools.product(self.callers, self.nodes.items())
            if caller.link(number).watch_stream.is_wanted
            and (session := node.registry.sessions.find(caller.session_id))
            and session.quiet_ms == 20_000
        }

    def cut(self, client: Client, node: NodeId, direction: str = "both") -> None:
        ends = [client.name, self.processes[node].name]
        if direction == "to client":
            ends.reverse()
        self.world.network.cut(*ends, both=direction == "both")

    def all_within(self, seconds: float, holds: Callable[[Client], object]) -> None:
        """Assert that a condition comes to hold for every caller in time."""
        end, waiting = self.world.now + seconds + NETWORK_S, self.callers
        while waiting := [caller for caller in waiting if not holds(caller)]:
            assert self.world.now < end, f"late: {[caller.name for caller in waiting]}"
            self.world.run(min(end, self.world.now + 0.01))

    def all_see(self, seconds: float, count: int) -> None:
        self.all_within(seconds, lambda caller: len(caller.followed.instances) == count)


@pytest.fixture
def rig() -> Iterator[Rig]:
    with few_shards(8), World(1) as world:
        rig = Rig(world)
        assert len(rig.quiet_at()) == CALLERS
        yield rig
        assert not world.errors, world.errors


def test_a_broken_path_to_a_primary_is_noticed_in_3_s(rig: Rig) -> None:
    """One-way heartbeats leave a client as much time to reconnect as answered ones."""
    for caller in rig.callers:
        rig.cut(caller, rig.home)
    rig.all_within(3.0, lambda caller: caller.link(rig.home).open is None)


def test_a_paused_primary_is_left_after_2_to_4_s(rig: Rig) -> None:
    """A short stall breaks no connection, and a long one is noticed before the failover."""
    rig.processes[rig.home].pause()
    rig.world.run(rig.world.now + 1.95)
    assert all(caller.link(rig.home).open for caller in rig.callers)
    rig.all_within(2.05, lambda caller: caller.link(rig.home).open is None)


@pytest.mark.parametrize("direction", ["to node", "to client"])
def test_a_broken_quiet_path_is_noticed_in_3_5_s(rig: Rig, direction: str) -> None:
    """A client that is cut off from a node that it only follows moves within 3.5 s."""
    sources = rig.quiet_at()
    for caller, node in sources.items():
        rig.cut(caller, node, direction)
    if direction == "to client":
        rig.provider.start(rig.provider.registry.register(rig.service, port=81))
        rig.all_see(3.5, 2)
    else:
        rig.all_within(3.5, lambda caller: caller.link(sources[caller]).open is None)


def test_one_way_beats_keep_a_quiet_session_and_its_detection(rig: Rig) -> None:
    """A direct quiet connection outlives its TTL without responses, and still notices a cut."""
    sources = rig.quiet_at()
    channels = {caller: caller.link(node).ready for caller, node in sources.items()}
    received = [channel.messages_received for channel in channels.values() if channel]
    # The cut comes at about the time of the second one-way beat.
    rig.world.run(rig.world.now + 36.0)
    assert rig.quiet_at() == sources
    assert [channel.messages_received for channel in channels.values() if channel] == received
    assert all(channel and channel.is_open for channel in channels.values())
    for caller, node in sources.items():
        rig.cut(caller, node)
    rig.all_within(3.5, lambda caller: caller.link(sources[caller]).ready is not channels[caller])


def test_a_drain_waits_at_most_5_s_for_a_lost_subscriber(rig: Rig) -> None:
    """A drain stops waiting for a quiet subscriber, but only once its list is marked stale."""
    for caller in rig.callers:
        for node in rig.nodes:
            if node != rig.home:
                rig.cut(caller, node)
    draining = rig.provider.registry.drain(rig.service, "a", timeout=5.0)
    assert rig.provider.run(draining, 5.0).complete
    assert not any(caller.followed.is_current for caller in rig.callers)


@pytest.mark.parametrize("blinded_by", ["sidecar", "sandbox"])
def test_a_drain_outlasts_a_subscriber_without_keepalive(
    blinded_by: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A proxy answers probes itself, and a sandbox reports every packet's age as 0."""
    if blinded_by == "sandbox":
        monkeypatch.setattr(links, "since_last_packet_s", lambda _transport: 0.0)
    with few_shards(8), World(1) as world:
        rig = Rig(world, has_sidecars=blinded_by == "sidecar")
        assert all(caller.followed.is_current for caller in rig.callers)
        for caller, node in itertools.product(rig.callers, rig.nodes):
            if node != rig.home:
                rig.cut(caller, node)
        draining = rig.provider.registry.drain(rig.service, "a", timeout=6.0)
        assert rig.provider.run(draining, 6.0).complete
        assert not any(caller.followed.is_current for caller in rig.callers)
        assert not world.errors, world.errors


def test_a_drain_keeps_a_subscriber_that_stalls_briefly(rig: Rig) -> None:
    """A quiet subscriber that answers a drain late keeps its connection, and is quiet again."""
    sources = rig.quiet_at()
    channels = [caller.link(node).open for caller, node in sources.items()]
    for caller in rig.callers:
        caller.process.pause()
    draining = rig.provider.start(rig.provider.registry.drain(rig.service, "a"))
    rig.world.run(rig.world.now + 2.5)
    assert not draining.done()
    for caller in rig.callers:
        caller.process.resume()
    rig.world.run(rig.world.now + 6.0)
    assert draining.result().complete
    assert rig.quiet_at() == sources
    assert [caller.link(node).open for caller, node in sources.items()] == channels


@pytest.mark.parametrize(("power", "seconds"), [(False, 1.5), (True, 5.5)])
def test_quiet_subscribers_learn_of_a_dead_process(rig: Rig, power: bool, seconds: float) -> None:
    """An instance is gone 1 s after its process, or 5 s after its machine, plus at most 0.5 s."""
    rig.provider.process.kill(power=power)
    rig.all_see(seconds, 0)


def test_a_failover_takes_at_most_6_s(rig: Rig) -> None:
    """A write waits out the pause of its primary and reaches that node's quiet subscribers."""
    assert rig.primary in rig.quiet_at().values()
    # Keepalive does not detect a pause, so only the shard map can move the subscriptions.
    rig.processes[rig.primary].pause()
    writing = rig.provider.start(rig.provider.registry.register(rig.service, port=81))
    rig.all_see(6.0, 2)
    rig.world.run(rig.world.now + 6.0)
    writing.result()
    assert all(len(caller.followed.instances) == 2 for caller in rig.callers)
