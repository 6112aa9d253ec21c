"""Polling programs in a simulated cluster: waits through any node, trials, limits and moves."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from itertools import count, islice

import pytest
from support.pollers import PolledCluster, Poller, ask, until, with_polled_cluster

import ssgovern
from ssgovern.model import LogPosition, ServiceKey, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.sdk.client.admin.delivery import wait_for_delivery
from ssgovern.server.api.foreign.port_loads import TOLERATED_CLIENTS

_ROUTE = "{{kind: route, service: '{}', rules: [{{to: {{version: {}}}}}]}}"


def key_of(service: str) -> ServiceKey:
    return ServiceKey("default", "default", service)


def not_held_by(cluster: PolledCluster, node: int) -> Iterator[str]:
    names = (f"svc-{number}" for number in count())
    return (name for name in names if not cluster.holds(node, key_of(name)))


def routed_to(program: Poller, service: str) -> list[str]:
    routes = program.services[service]["rules"]["routes"]
    return [version for route in routes for version in route["split"][0]["to"]["version"]]


async def wait_applied(
    cluster: PolledCluster, service: str, position: LogPosition, timeout: float
) -> ssgovern.Delivery:
    deadline = asyncio.get_running_loop().time() + timeout
    return await wait_for_delivery(
        cluster.admin._session, key_of(service), position, deadline, None
    )


async def drain(service: str, instance: str, timeout_ms: int = 3_000) -> dict[str, object]:
    path = f"services/default/{service}/instances/{instance}/drain"
    status, answer = await ask(1, "POST", path, {"timeout_ms": timeout_ms})
    assert status == 200, answer
    return dict(answer) | {
        "lacking": [subscriber["client_name"] for subscriber in answer["lacking"]]
    }


def test_a_drain_counts_each_program_of_a_node_that_lacks_the_shard() -> None:
    """It names the one that lags and no relay, also if the position is later than the change."""

    async def body(cluster: PolledCluster) -> None:
        admin, names = cluster.admin, not_held_by(cluster, 5)
        service = next(names)
        neighbour = next(
            name for name in names if shard_of(*key_of(name)) == shard_of(*key_of(service))
        )
        for port in (1, 2):
            await admin.register(service, host="h", port=port)
        fleet = [await Poller(name, 5, service).catch_up() for name in ("quick", "stuck")]
        fleet[1].is_stuck = True
        cluster.start(*fleet)
        late = await drain(service, "h:1")
        assert (late["applied"], late["lacking"], late["subscribers"]) == (False, ["stuck"], 2)
        await admin.register(neighbour, host="h", port=1)
        later = (await admin.subscribers(neighbour)).position
        delivery = await wait_applied(cluster, service, later, timeout=3)
        assert [subscriber.client_name for subscriber in delivery.lacking] == ["stuck"]
        fleet[1].is_stuck = False
        delivery = await wait_applied(cluster, service, later, timeout=3)
        assert (delivery.complete, delivery.subscribers) == (True, 2)

    with_polled_cluster(body, 5)


def test_a_wait_fails_while_the_nodes_own_copy_is_behind() -> None:
    """Its programs have all that the node has, which is not enough."""

    async def body(cluster: PolledCluster) -> None:
        service = next(not_held_by(cluster, 5))
        await cluster.admin.register(service, host="h", port=1)
        program = await Poller("web", 5, service).catch_up()
        cluster.start(program)
        for node in range(1, 5):
            cluster.world.network.delay_connections(f"n{node}", "n5", 2.0)
        await cluster.admin.register(service, host="h", port=2)
        position = (await cluster.admin.subscribers(service)).position
        assert await wait_applied(cluster, service, position, timeout=20)
        assert program.ids(service) == ["h:1", "h:2"]

    with_polled_cluster(body, 5)


def test_a_position_that_never_comes_harms_no_program() -> None:
    """After a wait for a made-up position, a new program still gets the service."""

    async def body(cluster: PolledCluster) -> None:
        first, second = islice(not_held_by(cluster, 5), 2)
        await Poller("earlier", 5, first).catch_up()
        await wait_applied(cluster, second, LogPosition(99, 99), timeout=1)
        async with asyncio.timeout(2):
            await Poller("web", 5, second).catch_up()

    with_polled_cluster(body, 5)


@pytest.mark.parametrize("is_for_all", [False, True], ids=["one service", "all services"])
def test_a_rule_on_trial_reaches_its_audience_alone(is_for_all: bool) -> None:
    """Each wait ends with every program on its version, through trial, promotion and deletion."""

    async def body(cluster: PolledCluster) -> None:
        service, items = next(not_held_by(cluster, 5)), cluster.admin.configuration
        name = f"@{'ssg-all' if is_for_all else service}/ssg-rules.route.yaml"
        fleet = [await Poller(program, 5, service, "other").catch_up() for program in ("a", "b")]
        cluster.start(*fleet)

        async def versions() -> list[list[str]]:
            delivery = await items.wait_applied(name, timeout=5, deleted_too=True)
            assert (delivery.complete, delivery.subscribers) == (True, 2)
            return [routed_to(poller, service) for poller in fleet]

        async def publish(version: str, *names: str) -> list[list[str]]:
            text = _ROUTE.format("*" if is_for_all else service, version)
            audience = ssgovern.Audience(names=names) if names else None
            await items.publish(name, text, audience=audience, force=True)
            return await versions()

        assert await publish("v1") == [["v1"], ["v1"]]
        assert await publish("v2", "b") == [["v1"], ["v2"]]
        seen = len(fleet[1].answers)
        assert await publish("v3", "b") == [["v1"], ["v3"]]
        assert await publish("v4") == [["v4"], ["v4"]]
        assert "v1" not in str(fleet[1].answers[seen:])
        await items.delete(name)
        assert await versions() == [[], []]

    with_polled_cluster(body, 5)


def test_a_drain_counts_a_program_while_it_moves() -> None:
    """The old node counts it until the new one does, and not for the ten seconds of an absence."""

    async def body(cluster: PolledCluster) -> None:
        for port in (1, 2):
            await cluster.admin.register("orders", host="h", port=port)
        program = await Poller("web", 2, "orders").catch_up()
        assert (await drain("orders", "h:1", 1_000))["lacking"] == ["web"]
        program.node, program.is_stuck = 3, True
        cluster.start(program)
        assert (await drain("orders", "h:1"))["lacking"] == ["web"]
        assert (cluster.programs_at(2), cluster.programs_at(3)) == (0, 1)
        program.is_stuck = False
        assert (await drain("orders", "h:1", 1_000))["applied"]

    with_polled_cluster(body, 3)


def test_programs_outlive_their_node_and_spread_when_it_returns() -> None:
    """No list loses an instance, and the moves are paced."""

    async def body(cluster: PolledCluster) -> None:
        fleet = [Poller(f"web-{n}", n % 3 + 1, "web") for n in range(150)]
        for number, poller in enumerate(fleet):
            poller.others = sorted({1, 2, 3} - {poller.node}, reverse=number % 2 == 0)
            await poller.register("web")
        cluster.start(*fleet)
        await until(lambda: all(len(poller.ids("web")) == 150 for poller in fleet))
        tag = fleet[0].services["web"]["tag"]
        cluster.world.processes["n3"].kill()
        await asyncio.sleep(60)
        assert cluster.programs_at(1) + cluster.programs_at(2) == 150
        cluster.world.processes["n3"].start()
        await until(lambda: any(poller.node == 3 for poller in fleet))
        await asyncio.sleep(1)
        assert sum(poller.node == 3 for poller in fleet) < 15
        await asyncio.sleep(30)
        counts = [*map(cluster.programs_at, (1, 2, 3))]
        assert (sum(counts), max(counts) <= 50 + TOLERATED_CLIENTS) == (150, True), counts
        assert {poller.services["web"]["tag"] for poller in fleet} == {tag}

    with_polled_cluster(body, 3)


@pytest.mark.parametrize("size", [1, 3])
def test_programs_divide_a_limit(size: int) -> None:
    """Their shares are equal and add up, also if a balancer sends each request to another node."""

    async def body(cluster: PolledCluster) -> None:
        fleet = [await Poller(name, 1, "sold").catch_up() for name in "abcd"]
        held = dict.fromkeys(fleet, 0)
        for turn in range(4):
            for poller in fleet:
                report = {"limit": "0" * 32, "demand": 600_000, "held": held[poller]}
                asked = {"id": poller.id, "service": "sold", "side": "caller", "reports": [report]}
                _, answer = await ask(1 + turn % size, "POST", "following/default/limits", asked)
                held[poller] = answer["grants"][0]["share"]
        assert [*held.values()] == [250_000] * 4

    with_polled_cluster(body, size)


@pytest.mark.parametrize("change", ["instance", "last instance", "rule", "item", "deleted item"])
def test_a_program_that_moves_to_a_lagging_node_never_goes_back(change: str) -> None:
    """It keeps what it has brought, and gets the changes that follow."""

    async def body(cluster: PolledCluster) -> None:
        admin, items = cluster.admin, cluster.admin.configuration
        service, names = next(not_held_by(cluster, 5)), (f"item-{n}" for n in count())
        item = next(
            name for name in names if not cluster.holds(5, topic_of("config", key_of(name)))
        )
        first = await admin.register(service, host="h", port=1)
        await items.publish(item, "old")
        cluster.start(await Poller("resident", 5, service, items=(item,)).catch_up())
        program = await Poller("web", 1, service, items=(item,)).catch_up()
        for node in range(1, 5):
            cluster.world.network.delay_connections(f"n{node}", "n5", 1.5)
        await {
            "instance": lambda: admin.register(service, host="h", port=2),
            "last instance": first.deregister,
            "rule": lambda: items.publish(
                f"@{service}/ssg-rules.route.yaml", _ROUTE.format(service, "v1"), force=True
            ),
            "item": lambda: items.publish(item, "new"),
            "deleted item": lambda: items.delete(item),
        }[change]()
        await program.poll()
        program.node, program.answers = 5, []
        cluster.start(program)
        await asyncio.sleep(12)
        assert not [answer for answer in program.answers if answer["services"] or answer["items"]]
        await admin.register(service, host="h", port=3)
        await until(lambda: "h:3" in program.ids(service), 1)

    with_polled_cluster(body, 5)


def test_a_program_that_brings_an_older_state_gets_the_newer_one() -> None:
    """The comparison with the primaries ends at once if the node does not lag."""

    async def body(cluster: PolledCluster) -> None:
        service, items = next(not_held_by(cluster, 5)), cluster.admin.configuration
        await items.publish("a.txt", "old")
        program = await Poller("web", 1, service, items=("a.txt",)).catch_up()
        await cluster.admin.register(service, host="h", port=1)
        await items.delete("a.txt")
        program.node = 5
        cluster.start(program)
        await until(lambda: program.ids(service) and not program.items["a.txt"]["version"], 0.5)

    with_polled_cluster(body, 5)


@pytest.mark.parametrize("after_s", [0.1, 3.0])
@pytest.mark.parametrize("fault", ["paused", "cut off"])
def test_a_drain_waits_for_the_programs_of_a_failed_node(fault: str, after_s: float) -> None:
    """Regression: it ended when the node was fenced, while they still waited for their polls."""

    async def body(cluster: PolledCluster) -> None:
        service = next(not_held_by(cluster, 5))
        await cluster.admin.register(service, host="h", port=1)
        program = await Poller("web", 5, service).catch_up()
        program.others = [1, 2]
        cluster.start(program)
        await asyncio.sleep(5 + after_s)
        if fault == "paused":
            cluster.world.processes["n5"].pause()
        else:
            cluster.world.network.partition(["n5"], ["n1", "n2", "n3", "n4"])
        await asyncio.sleep(5.5)
        assert (await cluster.admin.drain(service, "h:1", deregister=True, timeout=8)).complete
        assert not program.ids(service)

    with_polled_cluster(body, 5)
