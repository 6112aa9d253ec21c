"""A cluster whose addresses had all changed dialled the old ones for ever."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

import pytest
from support.clusters import is_whole, until_status
from support.simulated_nodes import run_node

import ssgovern
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World


@pytest.mark.slow
@pytest.mark.parametrize("moved", [(1, 2, 3, 4), (1, 2)], ids=["all", "a majority"])
def test_a_cluster_returns_at_new_addresses(moved: tuple[int, ...]) -> None:
    """It keeps its data, also with a candidate that joined later, and can move back."""
    ports = dict.fromkeys((1, 2, 3, 4), 7420)
    done: list[bool] = []

    def address(number: int) -> str:
        return f"n{number}:{ports[number]}"

    async def node(number: int, runtime: SimRuntime) -> None:
        settings: Mapping[str, str] = {
            "listen.port": str(ports[number]),
            "listen.advertise": address(number),
            "cluster.candidates": ",".join(f"{n}@{address(n)}" for n in (1, 2, 3) if number < 4),
            "cluster.join": f"{address(1)},{address(2)}" if number == 4 else "",
        }
        await run_node(number, settings, runtime)

    async def operator(runtime: SimRuntime) -> None:
        async with ssgovern.connect(address(1), runtime=runtime, timeout=60) as registry:
            status = await until_status(registry, is_whole(4))
            if not done:
                await registry.cluster_candidates(add=4)
                await registry.register("kept", host="h", port=1, ephemeral=False)
            wanted = [address(cluster_node.node_id) for cluster_node in status.nodes]
            await until_status(
                registry, lambda cluster_status: [n.address for n in cluster_status.nodes] == wanted
            )
            assert len(await registry.get("kept")) == 1
        done.append(True)

    with few_shards(8), World(0) as world:
        nodes = {n: world.process(f"n{n}", partial(node, n)) for n in ports}
        for turn, port in enumerate((7420, 7500, 7420)):
            for number in moved if turn else nodes:
                if turn:
                    nodes[number].kill(power=False)
                ports[number] = port
            for number in moved if turn else nodes:
                nodes[number].start()
            world.process(f"operator{turn}", operator).start()
            world.run(world.now + 40.0)
            assert len(done) == turn + 1, world.exits
