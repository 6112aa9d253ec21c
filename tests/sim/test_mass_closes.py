"""Mass disconnects: distinguishing dead clients from those that will reconnect.

A node, SDK clients and a caller run in one simulated world. Ten thousand full clients would take
minutes, so that test runs the session table and its real driver without connections.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Iterator
from typing import cast

import pytest
from support.builders import session_of
from support.marks import slow

from ssgovern.core.registry.protection import Protection, ProtectionPolicy
from ssgovern.core.registry.sessions import Connection, ServerSession, SessionTable, SessionTiming
from ssgovern.model import SessionId
from ssgovern.sdk.client.registry import connect
from ssgovern.sdk.client.subscriptions.subscription import Subscription
from ssgovern.server.node.config.keys import ListenConfig, ServerConfig
from ssgovern.server.node.node import Node
from ssgovern.server.node.session_driver import SessionDriver
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

CONFIG = ServerConfig(listen=ListenConfig(host="0.0.0.0", insecure=True))
PORT = 7420


class Pipe(asyncio.Protocol):
    """One half of a connection through the balancer."""

    def __init__(self, other: Pipe | None = None) -> None:
        self.other = other
        self.waiting: list[bytes] = []
        self.transport: asyncio.Transport | None = None
        self.dialling: asyncio.Task[object] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self.transport.writelines(self.waiting)
        if self.other is None:
            self.other = Pipe(self)
            loop = asyncio.get_running_loop()
            dialling = loop.create_connection(lambda: cast("Pipe", self.other), "node", PORT)
            self.dialling = loop.create_task(dialling)

    def data_received(self, data: bytes) -> None:
        assert self.other is not None
        if self.other.transport is None:
            self.other.waiting.append(data)
        else:
            self.other.transport.write(data)

    def connection_lost(self, exc: Exception | None) -> None:
        if self.other is not None and self.other.transport is not None:
            self.other.transport.close()


async def balancer(runtime: SimRuntime) -> None:
    server = await asyncio.get_running_loop().create_server(Pipe, None, PORT)
    await server.serve_forever()


class Rig:
    """A node, and a caller that follows the service of all clients."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.balancer = world.process("balancer", balancer)
        self.node: Node
        self.shop: Subscription
        for process in (world.process("node", self._node), self.balancer):
            process.start()
        world.run(2.0)
        world.process("caller", self._caller).start()
        world.run(3.0)

    async def _node(self, runtime: SimRuntime) -> None:
        self.node = Node(CONFIG, runtime)
        await self.node.run()

    async def _caller(self, runtime: SimRuntime) -> None:
        async with connect("node", runtime=runtime) as registry:
            self.shop = registry.subscribe("shop")
            async with self.shop:
                await asyncio.get_running_loop().create_future()

    def add(self, count: int, address: str = "node") -> list[Process]:
        """Start clients with an instance each, that end by SIGTERM without a goodbye."""

        async def replica(runtime: SimRuntime) -> None:
            async with connect(address, runtime=runtime) as registry:
                await registry.register("shop", port=80)
                await asyncio.get_running_loop().create_future()

        known = len(self.world.processes)
        clients = [self.world.process(f"r{known + number}", replica) for number in range(count)]
        for client in clients:
            client.start()
        return clients

    def settle(self, count: int) -> None:
        """Wait until the caller sees this many instances, and a little longer."""
        self.reaches(count, 10.0)
        self.world.run(self.world.now + 3.0)

    def reaches(self, count: int, seconds: float) -> None:
        """Assert that the caller sees this many instances in time."""
        until = self.world.now + seconds
        while self.listed != count:
            assert self.world.now < until, f"{self.listed} are listed"
            self.world.run(self.world.now + 0.05)

    def fewest(self, seconds: float) -> int:
        """Run for a while; return the lowest instance count that the caller saw."""
        until, fewest = self.world.now + seconds, self.listed
        while self.world.now < until:
            self.world.run(self.world.now + 0.05)
            fewest = min(fewest, self.listed)
        return fewest

    @property
    def listed(self) -> int:
        return len(self.shop.instances)


@pytest.fixture
def rig() -> Iterator[Rig]:
    with World(1) as world:
        rig = Rig(world)
        yield rig
        rig.node.validate()
        assert not world.errors, world.errors


def test_most_replicas_end_at_once(rig: Rig) -> None:
    """Scaled down to a fifth, a service has no dead replicas left after a time to live."""
    rig.add(10)
    ending = rig.add(40)
    rig.settle(50)
    for process in ending:
        process.terminate()
    assert rig.fewest(4.9) == 50
    rig.reaches(10, 1.0)


def test_a_switch_resets_all_connections(rig: Rig) -> None:
    """After all connections are reset, clients reconnect and no instance is removed."""
    clients = rig.add(50)
    rig.settle(50)
    for process in clients:
        assert rig.world.network.reset_connections(process.name, "node") == 1
    assert rig.fewest(15.0) == 50
    assert rig.node.registry.expirations == 0


@pytest.mark.parametrize("direct", [10, *slow(0, 4, 50)])
def test_a_balancer_restarts(rig: Rig, direct: int) -> None:
    """A 10 s balancer outage removes no instance, however many clients connect directly."""
    rig.add(direct)
    behind = rig.add(40, "balancer")
    rig.settle(40 + direct)
    rig.balancer.kill()
    assert rig.fewest(10.0) == 40 + direct
    rig.balancer.start()
    behind[0].kill()
    assert rig.fewest(5.0) == 40 + direct
    # A client that could reconnect but does not expires long before protection ends.
    rig.reaches(39 + direct, 5.0)
    assert rig.fewest(10.0) == 39 + direct


@pytest.mark.parametrize("cut_off", [35, *slow(50)])
def test_a_network_that_lost_most_clients_works_again(rig: Rig, cut_off: int) -> None:
    """After a partition heals, early reconnects do not cause slower clients to expire."""
    clients = rig.add(50)
    rig.settle(50)
    rig.world.network.partition(["node"], [process.name for process in clients[:cut_off]])
    assert rig.fewest(12.0) == 50
    rig.world.network.heal()
    assert rig.fewest(15.0) == 50
    assert rig.node.registry.expirations == 0


# --- ten thousand ---------------------------------------------------------------------------


class Wire:
    """A connection."""

    def refuse(self, error: object) -> None:
        raise AssertionError("nobody is refused")


class Crowd:
    """A node's sessions and their clients; acts as the registry for `SessionDriver`."""

    def __init__(self, count: int) -> None:
        timing = SessionTiming()
        self.sessions = SessionTable(timing, Protection(ProtectionPolicy()))
        self.sessions.start(0.0)
        self.ended: dict[SessionId, None] = {}
        self.members: list[ServerSession] = []
        for number in range(count):
            shard = 1 << number % 8
            self.members.append(self.sessions.open(session_of(str(number)), 0.0, shard))
            self.sessions.attach(self.members[-1], cast("Connection", Wire()), 0.0)

    def end_session(self, session: ServerSession, *_: object) -> None:
        self.ended[session.id] = None
        self.sessions.end(session)

    def retry_ends(self) -> int:
        return 0

    def sweep(self) -> None:
        """Do nothing: there are no connections to sweep."""


@pytest.mark.parametrize("others", [0, *slow(15_000)])
def test_a_switch_resets_ten_thousand_connections(others: int) -> None:
    """No session expires when 10,000 reset clients reconnect within two seconds."""
    crowd = Crowd(10_000 + others)
    sessions, rng = crowd.sessions, random.Random(1)
    hit = crowd.members[:10_000]
    # The resets reach the node over a third of a second.
    resets = sorted((rng.uniform(5.0, 5.3), number) for number in range(len(hit)))
    returns = sorted((when + rng.uniform(0.1, 2.0), number) for when, number in resets)

    async def program(runtime: SimRuntime) -> None:
        loop = asyncio.get_running_loop()
        start = loop.time()
        sessions.renew_all(start * 1000.0)
        sessions.start(start * 1000.0)
        driver = SessionDriver(crowd, 250.0)  # type: ignore[arg-type]
        running = asyncio.create_task(driver.run(crowd))  # type: ignore[arg-type]
        for step in range(120):
            await asyncio.sleep(0.1)
            now_s, now_ms = loop.time() - start, loop.time() * 1000.0
            while resets and resets[0][0] <= now_s:
                session = hit[resets.pop(0)[1]]
                assert session.connection is not None
                sessions.detach(session, session.connection, now_ms, by_peer=True)
            while returns and returns[0][0] <= now_s:
                sessions.attach(hit[returns.pop(0)[1]], cast("Connection", Wire()), now_ms)
            # A tenth of the clients per step gives one heartbeat per client per second.
            for session in crowd.members[step % 10 :: 10]:
                if session.connection is not None:
                    sessions.touch(session, now_ms)
        running.cancel()
        assert not resets
        assert not returns

    with World(1) as world:
        world.process("node", program).start()
        world.run(20.0)
        assert not world.errors, world.errors
    assert not crowd.ended
    assert sessions.held == 0
    sessions.validate()
