"""Found by seed 252: a prefix subscription waited forever for a service that never existed."""

from __future__ import annotations

import asyncio

import pytest

from ssgovern.errors import UnavailableError
from ssgovern.sdk.client.registry import Registry, connect
from ssgovern.sdk.client.subscriptions.subscription import PrefixSubscription
from ssgovern.server.node.config.keys import ListenConfig, ServerConfig
from ssgovern.server.node.node import Node
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

CONFIG = ServerConfig(listen=ListenConfig(host="0.0.0.0", insecure=True))


async def _wait_for_ghost(registry: Registry) -> None:
    with pytest.raises(UnavailableError):
        await registry.subscribe("ghost", timeout=0.5).open()


def test_an_unanswered_service_subscription_does_not_block_a_prefix() -> None:
    """An unanswered subscription to a service does not block a prefix that covers it."""
    following: list[PrefixSubscription] = []

    async def node(runtime: SimRuntime) -> None:
        await Node(CONFIG, runtime).run()

    async def client(runtime: SimRuntime) -> None:
        registry = connect("node", runtime=runtime)
        async with registry, registry.subscribe_prefix("") as everything:
            following.append(everything)
            while registry.connection.connected:
                await asyncio.sleep(0.1)
            await _wait_for_ghost(registry)
            await asyncio.get_running_loop().create_future()

    with World(1) as world:
        server = world.process("node", node)
        server.start()
        world.process("client", client).start()
        assert world.run_until(lambda: bool(following), 5.0)
        assert following[0].is_current
        server.kill()
        world.run(world.now + 3.0)
        assert not following[0].is_current
        server.start()

        assert world.run_until(lambda: following[0].is_current, world.now + 10.0)
        assert not world.errors
