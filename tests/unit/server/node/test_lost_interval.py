"""Clients restore the registrations that a node with a sync interval lost in a power cut."""

from __future__ import annotations

import asyncio

from ssgovern.sdk.client.registry import Registry, connect
from ssgovern.server.node.config.keys import ListenConfig, ServerConfig
from ssgovern.server.node.node import Node
from ssgovern.wire.pb import model_pb2
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

CONFIG = ServerConfig(
    listen=ListenConfig(host="0.0.0.0", insecure=True), durability="interval(1000ms)"
)


def test_a_client_reregisters_after_a_power_cut() -> None:
    """A client re-registers instances lost in a power cut, even if its session survived."""
    nodes: list[Node] = []
    clients: list[Registry] = []
    late = asyncio.Event()
    registered: list[str] = []

    async def node(runtime: SimRuntime) -> None:
        nodes.append(Node(CONFIG, runtime))
        await nodes[-1].run()

    async def client(runtime: SimRuntime) -> None:
        async with connect("node", runtime=runtime) as registry:
            clients.append(registry)
            orders = await registry.register("orders", port=80)
            async with connect("node", runtime=runtime) as operator:
                await operator.update("orders", orders.instance.id, weight=0.0, any_owner=True)
            await late.wait()
            await registry.register("billing", port=81)
            registered.append("billing")
            await asyncio.get_running_loop().create_future()

    with World(1) as world:
        server = world.process("node", node)
        server.start()
        world.process("client", client).start()
        world.run(5.0)
        late.set()
        assert world.run_until(lambda: bool(registered), world.now + 5.0)
        server.kill(power=True)
        server.start()
        assert world.run_until(lambda: not clients[0].connection.connected, world.now + 60.0)
        assert world.run_until(lambda: clients[0].connection.connected, world.now + 60.0)
        world.run(world.now + 2.0)
        assert nodes[1].registry.totals() == (2, 2)
        weights = [
            model_pb2.Instance.FromString(entry.encoded).weight
            for state in nodes[1].states
            for entry in state.entries()
        ]
        assert sorted(weights) == [0.0, 100.0], "what an operator changed and is there stays"
