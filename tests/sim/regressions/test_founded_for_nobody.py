"""Regression: skipping the last step of the documentation created an unusable cluster."""

from __future__ import annotations

import pytest

from ssgovern.server.node.config.keys import (
    AccessConfig,
    ClusterConfig,
    ListenConfig,
    NodeConfig,
    ServerConfig,
)
from ssgovern.server.node.node import Node
from ssgovern.server.node.shards.recovery import StartProgress
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

CANDIDATES = "1@n1:7420,2@n2:7420,3@n3:7420"
HASH = "0123456789:" + "ab" * 32


@pytest.mark.parametrize("hash_", ["", HASH])
def test_a_cluster_is_founded_only_if_somebody_can_use_it(hash_: str) -> None:
    """Remotely reachable nodes without an admin wait and report which command to run."""
    said: dict[int, str] = {}
    nodes: dict[int, Node] = {}

    def start(world: World, number: int) -> None:
        config = ServerConfig(
            node=NodeConfig(name=f"n{number}", id=number),
            listen=ListenConfig(host="0.0.0.0", advertise=f"n{number}:7420"),
            cluster=ClusterConfig(candidates=CANDIDATES, secret="known-to-all-of-them"),
            access=AccessConfig(admin_token_hash=hash_),
        )

        def on_progress(progress: StartProgress) -> None:
            said[number] = progress.what

        async def run(runtime: SimRuntime) -> None:
            nodes[number] = Node(config, runtime, on_progress=on_progress)
            await nodes[number].run()

        world.process(f"n{number}", run).start()

    with World(1) as world:
        for number in (1, 2, 3):
            start(world, number)
        if hash_:
            assert world.run_until(
                lambda: len(nodes) == 3 and not any(node.not_ready() for node in nodes.values()),
                30.0,
            )
        else:
            told = "access init --cluster"
            assert world.run_until(lambda: all(told in said.get(n, "") for n in (1, 2, 3)), 30.0), (
                said
            )
            assert not any(node.metadata.map_version for node in nodes.values())
        assert not world.errors
