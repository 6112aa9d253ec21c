"""A repaired candidate that was added again too soon after its removal never began to vote."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest
from support.clusters import is_whole, until_status
from support.simulated_nodes import ADDRESSES, run_node

import ssgovern
from ssgovern.server.node.membership.data_loss import DataLoss
from ssgovern.server.node.offline.markers import Damaged, write_damaged
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World


@pytest.mark.slow
@pytest.mark.parametrize("pause_s", [1, 0], ids=["clearing its marker", "unaware of its removal"])
def test_a_candidate_is_added_again(monkeypatch: pytest.MonkeyPatch, pause_s: int) -> None:
    """The first `add` succeeds."""
    clear_votes, has_lost_votes, done = DataLoss.clear_votes, [], []

    async def slowly(self: DataLoss) -> None:
        await asyncio.sleep(3)
        await clear_votes(self)

    async def second(runtime: SimRuntime) -> None:
        if has_lost_votes:
            root = runtime.open_disk("data")
            await write_damaged(root, Damaged(votes=True))
            await root.close()
        await run_node(2, {}, runtime)

    async def operator(runtime: SimRuntime) -> None:
        async with ssgovern.connect(ADDRESSES, runtime=runtime, timeout=60) as registry:
            await until_status(registry, is_whole(3))
            if has_lost_votes:
                if not pause_s:
                    # It misses the pushes, and later fetches all changes at once.
                    for other in ("n1", "n3"):
                        world.network.cut(other, "n2", both=False)
                    asyncio.get_running_loop().call_later(0.5, world.network.heal)
                await registry.cluster_candidates(remove=2)
                await asyncio.sleep(pause_s)
                await registry.cluster_candidates(add=2)
                await until_status(registry, lambda status: len(status.candidates) == 3)
        done.append(True)

    monkeypatch.setattr(DataLoss, "clear_votes", slowly)
    with few_shards(8), World(0) as world:
        nodes = [world.process(f"n{n}", partial(run_node, n, {})) for n in (1, 3)]
        nodes += [victim := world.process("n2", second), world.process("first", operator)]
        for process in nodes:
            process.start()
        assert world.run_until(lambda: len(done) == 1, 100.0)
        victim.kill(power=False)
        has_lost_votes.append(True)
        victim.start()
        world.run(world.now + 15.0)
        world.process("later", operator).start()
        assert world.run_until(lambda: len(done) == 2, world.now + 60.0), world.exits
