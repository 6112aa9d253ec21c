"""SDK clients at the native port of a simulated node that is short of CPU time (ADR 79)."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest
from support.pollers import PolledCluster, until, with_polled_cluster

import ssgovern
from ssgovern.transport.admission import AdmissionRate
from ssgovern.transport.overload import Shortage
from ssgovern_sim.world.runtime import SimRuntime

CLIENTS = 150
WITHOUT_PROTECTION = {"protection.share": "1"}


class Fleet:
    """Programs in one process, each with a client and an instance of `orders`."""

    def __init__(self) -> None:
        self.clients: list[ssgovern.Registry] = []

    async def run(self, runtime: SimRuntime) -> None:
        async with AsyncExitStack() as stack:
            for port in range(1, CLIENTS + 1):
                client = await stack.enter_async_context(ssgovern.connect("n1", runtime=runtime))
                await client.register("orders", host="h", port=port)
                self.clients.append(client)
            await asyncio.Event().wait()

    @property
    def connected(self) -> int:
        return sum(client.connection.connected for client in self.clients)


async def disconnect_in_overload(cluster: PolledCluster, nodes: range) -> Fleet:
    """Start a fleet, slow the nodes to ten admissions a second, and reset its connections."""
    fleet = Fleet()
    cluster.world.process("fleet", fleet.run).start()
    await until(lambda: len(fleet.clients) == CLIENTS)
    await asyncio.sleep(5)
    for number in nodes:
        cluster.nodes[number].admission.queue_delays.append(lambda: 5.0)
        cluster.world.network.reset_connections("fleet", f"n{number}")
    await until(lambda: not fleet.connected, 1)
    return fleet


@pytest.mark.parametrize("size", [1, pytest.param(3, marks=pytest.mark.slow)])
def test_no_instance_expires_while_its_client_waits_for_admission(size: int) -> None:
    """Clients return at the node's pace, an operator goes first, and the dead still leave."""

    async def body(cluster: PolledCluster) -> None:
        async with cluster.admin.subscribe("orders") as orders:
            fleet = await disconnect_in_overload(cluster, range(1, size + 1))
            await asyncio.sleep(0.5)
            async with ssgovern.connect(
                "n1", client_name="ss-govern/1", runtime=cluster.runtime, timeout=0.5
            ) as command:
                assert len(await command.get("orders")) == CLIENTS
            assert fleet.connected < CLIENTS
            for _ in range(600):
                assert len(orders.instances) == CLIENTS
                await asyncio.sleep(0.1)
            assert fleet.connected == CLIENTS
            for node in cluster.nodes.values():
                node.admission.queue_delays.pop()
            cluster.world.processes["fleet"].kill()
            await until(lambda: not orders.instances, 2)

    with_polled_cluster(body, size, WITHOUT_PROTECTION)


def test_clients_that_are_turned_away_retry_less_often(monkeypatch: pytest.MonkeyPatch) -> None:
    """An attempt takes 2 s and a pause of 4 to 8 s. The usual pauses would allow 19 in 80 s."""

    async def body(cluster: PolledCluster) -> None:
        await disconnect_in_overload(cluster, range(1, 2))
        monkeypatch.setattr(AdmissionRate, "take", lambda _rate: False)
        await asyncio.sleep(40)
        episode = cluster.nodes[1].overload.recent()["the native port", Shortage.CPU]
        before = episode.turned_away
        await asyncio.sleep(80)
        assert 8 < (episode.turned_away - before) / CLIENTS < 12

    with_polled_cluster(body, 1, WITHOUT_PROTECTION)
