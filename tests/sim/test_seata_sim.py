"""Seata's clients on the ports of a simulated cluster that loses nodes."""

from __future__ import annotations

import asyncio
import random
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import pytest
from support.seata_clients import DATABASE, Client, Order, connected, obey
from support.simulated_nodes import run_node

from ssgovern.protocols.seata import wire
from ssgovern.protocols.seata.settings import SeataSettings
from ssgovern.protocols.seata.wire import Type
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

NODES = (1, 2, 3)
SETTINGS = {"seata.host": "0.0.0.0", "seata.port": "8091"}


class Shop:
    """Runs transactions that compete for two rows, and records what clients see."""

    def __init__(self, seed: int) -> None:
        self._rng = random.Random(seed)
        self.is_open = True
        self.joined: list[tuple[str, int]] = []
        self.successes: list[str] = []
        self.orders: defaultdict[str, dict[int, int]] = defaultdict(dict)
        """The type of each branch's order, by xid."""

    def _handle(self, order: Order) -> int | None:
        assert self.orders[order.xid].setdefault(order.number, order.type) == order.type
        return obey(order)

    async def run(self, node: int, version: str, _runtime: SimRuntime) -> None:
        while True:
            with suppress(OSError):
                async with (
                    asyncio.timeout(20) as patience,
                    connected(8091, DATABASE, host=f"n{node}", version=version) as client,
                ):
                    client.handle = self._handle
                    while True:
                        patience.reschedule(asyncio.get_running_loop().time() + 20)
                        await client.exchange(b"", wire.FrameKind.PING)
                        if self.is_open and (xid := await client.begin(3_000)):
                            await self._transact(client, xid)
                        await asyncio.sleep(0.3)
            await asyncio.sleep(1)

    async def _transact(self, client: Client, xid: str) -> None:
        for mode in (wire.AT, wire.TCC):
            joined = await client.join(xid, f"t:{self._rng.randrange(2)}", DATABASE, mode)
            if not joined.fields[0]:
                await client.ask(Type.ROLLBACK, xid, "")
                return
            self.joined.append((xid, joined.fields[0]))
        # Some commits race with the deadline.
        await asyncio.sleep(self._rng.choice((0, 0, 0, 3.1)))
        if await client.commits(xid):
            self.successes.append(xid)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0])
def test_every_branch_gets_the_outcome_that_its_initiator_saw(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That holds while each node fails in turn, and while no shard has a primary."""
    # Simulated machines have names, and no IP addresses.
    monkeypatch.setattr(SeataSettings, "allows", lambda *_: True)
    with few_shards(8), World(seed) as world:
        shop, versions = Shop(seed), ("1.4.2", "1.8.0", "2.6.0")
        nodes = [world.process(f"n{n}", partial(run_node, n, SETTINGS)) for n in NODES]
        clients = [world.process(f"c{n}", partial(shop.run, n, versions[n - 1])) for n in NODES]

        def until(holds: Callable[[], bool]) -> None:
            deadline = world.now + 120.0
            while not holds():
                assert world.now < deadline, world.errors
                world.run(world.now + 0.25)

        def until_more() -> None:
            wanted = len(shop.successes) + 4
            until(lambda: len(shop.successes) >= wanted)

        for process in (*nodes, *clients):
            process.start()
        for victims in (nodes[:1], nodes[1:2], nodes[2:], nodes[:2]):
            until_more()
            for node in victims:
                node.kill(power=True)
            world.run(world.now + (8.0 if len(victims) == 1 else 18.0))
            for node in victims:
                node.start()
        until_more()
        shop.is_open = False
        world.run(world.now + 20.0)
        until(lambda: all(number in shop.orders[xid] for xid, number in shop.joined))
        outcomes = {xid: {*orders.values()} for xid, orders in shop.orders.items()}
        assert all(outcomes[xid] == {Type.CONFIRM} for xid in shop.successes)
        assert {*map(frozenset, outcomes.values())} == {
            frozenset({Type.CONFIRM}),
            frozenset({Type.UNDO}),
        }
        assert world.errors == []
