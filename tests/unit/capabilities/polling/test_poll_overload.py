"""An overloaded node paces polling programs, and keeps answering everybody else."""

from __future__ import annotations

import asyncio
from functools import partial

from support.pollers import PolledCluster, Poller, ask, until, with_polled_cluster

from ssgovern.sim.world.runtime import SimRuntime


async def _ask_often(path: str, statuses: list[int], _runtime: SimRuntime) -> None:
    for _ in range(10):
        async with asyncio.timeout(0.5):
            statuses.append((await ask(1, "GET", path))[0])
        await asyncio.sleep(0.2)


def test_retries_are_not_read_until_their_turn() -> None:
    """Regression: reading and refusing the retries of a fleet kept a slow node overloaded."""

    async def body(cluster: PolledCluster) -> None:
        await cluster.admin.register("orders", host="h", port=1)
        await Poller("first", 1, "orders").catch_up()
        delays = cluster.nodes[1].admission.queue_delays
        delays.append(lambda: 1.0)
        await asyncio.sleep(1)
        fleet = [Poller(f"web-{n}", 1, "orders") for n in range(150)]
        cluster.start(*fleet)
        statuses: list[int] = []
        for name, path in ("probe", "/healthz/live"), ("operator", "services/default/orders"):
            cluster.world.process(name, partial(_ask_often, path, statuses)).start()
        await asyncio.sleep(6)
        assert statuses == [200] * 20
        assert 20 < cluster.programs_at(1) < 100
        assert not [each.refusals for each in fleet if each.refusals]
        delays.pop()
        await until(lambda: all(each.is_served for each in fleet), 5)

    with_polled_cluster(body)


def test_an_address_that_checks_health_is_never_held() -> None:
    """A probe may share its address with programs, as behind a sidecar or a TCP balancer."""

    async def body(cluster: PolledCluster) -> None:
        await ask(1, "GET", "/healthz/live")
        await Poller("first", 1, "orders").catch_up()
        cluster.nodes[1].admission.queue_delays.append(lambda: 1.0)
        await asyncio.sleep(1)
        cluster.start(*(Poller(f"web-{n}", 1, "orders") for n in range(150)))
        statuses: list[int] = []
        await _ask_often("/healthz/live", statuses, cluster.runtime)
        assert statuses == [200] * 10
        assert 0 < cluster.programs_at(1) < 50

    with_polled_cluster(body)
