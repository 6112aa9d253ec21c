"""An overloaded node paces polling programs, and keeps answering everybody else."""

from __future__ import annotations

import asyncio
from functools import partial

from support.pollers import PolledCluster, Poller, ask, until, with_polled_cluster

from ssgovern_sim.world.runtime import SimRuntime


async def _now_s() -> float:
    return asyncio.get_running_loop().time()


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
        unread = "503 this server is overloaded, and admits clients slowly: try again"
        assert {refusal for program in fleet for refusal in program.refusals} == {unread}
        delays.pop()
        await until(lambda: all(poller.is_served for poller in fleet), 5)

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


def test_further_instances_wait_longer_in_an_overload() -> None:
    """A removal is still sent at once, and the short pause returns after the overload."""

    async def body(cluster: PolledCluster) -> None:
        admin, admission = cluster.admin, cluster.nodes[1].admission
        first = await admin.register("orders", host="h", port=1)
        program = await Poller("web", 1, "orders").catch_up()
        cluster.start(program)
        await asyncio.sleep(0.1)
        admission.behind_s = await cluster.in_node(1, _now_s()) + 15
        await admin.register("orders", host="h", port=2)
        await asyncio.sleep(14)
        assert program.ids("orders") == ["h:1"]
        await until(lambda: len(program.ids("orders")) == 2, 1)
        await first.deregister()
        await until(lambda: program.ids("orders") == ["h:2"], 0.1)
        await asyncio.sleep(10)
        for port in 3, 4:
            await admin.register("orders", host="h", port=port)
        await until(lambda: len(program.ids("orders")) == 3, 0.9)

    with_polled_cluster(body)


def test_a_node_that_does_not_serve_reads_few_retries() -> None:
    """Regression: refusing 4,400 programs left a stopping node no time for its last snapshots."""

    async def body(cluster: PolledCluster) -> None:
        await Poller("first", 1, "orders").catch_up()
        node = cluster.nodes[1]
        node.admission.is_serving = False
        await asyncio.sleep(0.1)
        cluster.start(*(Poller(f"web-{n}", 1, "orders") for n in range(400)))
        await asyncio.sleep(2.5)
        assert 20 < cluster.programs_at(1) <= 90
        assert not node.overload.recent()

    with_polled_cluster(body)
