"""Clients follow through their home, with real nodes. Each scenario also finds a planted bug."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from itertools import islice

import pytest
from support.clusters import is_whole
from support.foreign import ADMIN, GUARDED
from support.homes import Callee, Program, holders_of, key_of, names_in
from support.pollers import PolledCluster, Poller, until, with_polled_cluster

from ssgovern import limits
from ssgovern.errors import LimitExceededError
from ssgovern.model import LogPosition, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.connections.links import IDLE_CLOSE_S
from ssgovern.sdk.client.subscriptions.watch import ShardPattern
from ssgovern.sdk.client.subscriptions.watches import REBALANCE_LAST_S
from ssgovern_sim.cluster import home_mutants as mutants
from ssgovern_sim.taps import Taps

Scenario = Callable[[PolledCluster], Awaitable[None]]
Mutant = Callable[[Taps], None]

HOME, NODES = 6, 6
_SETTLED_S = REBALANCE_LAST_S + IDLE_CLOSE_S + 2
_ROUTE = "{{kind: route, service: '{}', rules: [{{to: {{version: v1}}}}]}}"
_SCENARIOS: list[Scenario] = []
_FOUND_BY: dict[Mutant, Scenario] = {}


def scenario(*finds: Mutant) -> Callable[[Scenario], Scenario]:
    def add(body: Scenario) -> Scenario:
        _SCENARIOS.append(body)
        _FOUND_BY.update(dict.fromkeys(finds, body))
        return body

    return add


async def at_home(cluster: PolledCluster, *callees: str, port: int = 1) -> Program:
    """Start a program whose home is `HOME`."""
    own = next(names_in(cluster, led_by=HOME))
    return await Program(cluster, token=ADMIN.text).start(own, callees, port)


async def far_service(cluster: PolledCluster) -> str:
    """Return a service with one instance, whose holders are neither `HOME` nor the controller."""
    controller = f"n{(await cluster.admin.cluster_status()).controller_id}"
    names = names_in(cluster, not_at=HOME)
    service = next(name for name in names if controller not in holders_of(cluster, name))
    await cluster.admin.register(service, host="h", port=1)
    return service


async def add_instance(cluster: PolledCluster, service: str, port: int) -> LogPosition:
    await cluster.admin.register(service, host="h", port=port)
    return cluster.admin._watches._acknowledged.of(key_of(service))


async def connect_admin_to_all(cluster: PolledCluster) -> None:
    """Its waits then ask each node directly, and do not depend on the paths between the nodes."""
    await cluster.admin.subscribers("any")


def delay_holders(cluster: PolledCluster, service: str, seconds: float) -> None:
    for holder in holders_of(cluster, service):
        cluster.world.network.delay_connections(holder, f"n{HOME}", seconds)


def rules_of(service: str) -> str:
    return f"@{service}/ssg-rules.route.yaml"


# --- the main path -----------------------------------------------------------------------------


@scenario()
async def one_connection_carries_lists_rules_items_and_a_drain(cluster: PolledCluster) -> None:
    admin, services = cluster.admin, list(islice(names_in(cluster, not_at=HOME), 8))
    await admin.configuration.publish("a.json", '{"n": 1}')
    program = await at_home(cluster, *services)
    item = await program.registry.config("a.json")
    await asyncio.sleep(_SETTLED_S)
    for service in services:
        await admin.register(service, host="h", port=1)
        await admin.configuration.publish(rules_of(service), _ROUTE.format(service), force=True)
    await admin.configuration.publish("a.json", '{"n": 2}')
    delivery = await admin.configuration.wait_applied("a.json")
    assert (delivery.complete, delivery.subscribers, item.value["n"]) == (True, 1, 2)
    await until(
        lambda: all(callee.ids and callee.feed.versions for callee in program.callees.values()), 0.1
    )
    own = next(names_in(cluster, led_by=HOME))
    caller = await Program(cluster, token=ADMIN.text).start(services[0], [own], port=2)
    assert (await program.registry.drain(own, "h:1", deregister=True)).complete
    assert (caller.callees[own].ids, program.connected) == ([], [HOME])


@scenario()
async def starters_and_sdk_clients_share_one_subscription(cluster: PolledCluster) -> None:
    service = await far_service(cluster)
    poller = await Poller("web", HOME, service, token=ADMIN.text).catch_up()
    cluster.start(poller)
    programs = [await at_home(cluster, service, port=port) for port in (1, 2, 3)]
    holders = [cluster.nodes[int(holder[1:])] for holder in holders_of(cluster, service)]
    assert sum(len(holder.push.subscriptions.audience(key_of(service))) for holder in holders) == 1
    delivery = await cluster.admin.await_applied(service, await add_instance(cluster, service, 2))
    assert (delivery.complete, delivery.subscribers) == (True, 4)
    assert {
        len(ids) for ids in (poller.ids(service), *(p.callees[service].ids for p in programs))
    } == {2}
    assert len((await cluster.admin.subscribers(service)).subscribers) == 4


@scenario()
async def an_unused_copy_ends(cluster: PolledCluster) -> None:
    program, home = await at_home(cluster, await far_service(cluster)), cluster.nodes[HOME].home
    assert home is not None
    await asyncio.sleep(60)
    assert (len(home.copies) >= 2, program.is_current) == (True, True)
    await program.registry.close()
    await asyncio.sleep(60)
    assert not len(home.copies)
    assert not sum(node.push.subscriptions.count for node in cluster.nodes.values())


@scenario()
async def a_deleted_rule_holds_no_new_subscriber_back(cluster: PolledCluster) -> None:
    service, items = await far_service(cluster), cluster.admin.configuration
    await items.publish(rules_of(service), _ROUTE.format(service), force=True)
    await at_home(cluster, service)
    await items.delete(rules_of(service))
    await asyncio.sleep(0.5)
    program = await at_home(cluster, port=2)
    before = program.connected
    await program.follow(service)
    assert program.connected == before


# --- order -------------------------------------------------------------------------------------


@scenario()
async def a_client_reads_its_own_write_through_a_lagging_home(cluster: PolledCluster) -> None:
    service = await far_service(cluster)
    await at_home(cluster, service)
    writer = await at_home(cluster, port=2)
    delay_holders(cluster, service, 1.0)
    await writer.registry.update(service, "h:1", weight=7, any_owner=True)
    async with writer.registry.subscribe(service) as found:
        assert (found.instances[0].weight, writer.feeding) == (7, [HOME])


@scenario(mutants.passes_net_changes)
async def a_client_that_is_ahead_of_its_home_keeps_no_ghost(cluster: PolledCluster) -> None:
    """The client has an instance from another node, whose whole life the home gets as one delta."""
    service = await far_service(cluster)
    program = await at_home(cluster, service)
    watches, key = program.registry._watches, key_of(service)
    holders = [cluster.nodes[int(name[1:])] for name in holders_of(cluster, service)]
    [(holder, relay)] = [
        (n, subscriber) for n in holders for subscriber in n.push.subscriptions.audience(key)
    ]
    relay._write_paused = True  # type: ignore[attr-defined]
    ghost = await cluster.admin.register(service, host="ghost", port=1)
    await asyncio.sleep(0.2)
    state = holder.registry.state_of(key)
    encoded = state.catch_up(key, LogPosition(0, 0)).upserted
    view = watches._entries[key].view
    view.on_snapshot(state.position, view.read(encoded, 0))
    await ghost.deregister()
    await asyncio.sleep(0.2)

    async def resume() -> None:
        relay._write_paused = False  # type: ignore[attr-defined]
        relay.schedule_catch_up()

    await cluster.in_node(holder.membership.identity.node_id, resume())
    await asyncio.sleep(0.5)
    assert [document.id for document in view.documents] == ["h:1"]


# --- waits -------------------------------------------------------------------------------------


@scenario(mutants.wait_trusts_the_copy)
async def a_wait_ends_only_when_the_homes_subscriber_has_the_change(cluster: PolledCluster) -> None:
    service = await far_service(cluster)
    program = await at_home(cluster, service)
    await connect_admin_to_all(cluster)
    delay_holders(cluster, service, 1.5)
    assert await cluster.admin.await_applied(service, await add_instance(cluster, service, 2))
    assert program.callees[service].ids == ["h:1", "h:2"]


@scenario(mutants.never_reads)
async def a_wait_for_a_later_position_of_the_shard_ends(cluster: PolledCluster) -> None:
    service = await far_service(cluster)
    await at_home(cluster, service)
    others = (name for name in names_in(cluster) if name != service)
    neighbour = next(
        other for other in others if shard_of(*key_of(other)) == shard_of(*key_of(service))
    )
    later = await add_instance(cluster, neighbour, 7)
    delivery = await cluster.admin.await_applied(service, later, timeout=2)
    assert (delivery.complete, delivery.subscribers) == (True, 1)


@scenario(mutants.forgets_waits)
async def a_subscriber_that_comes_after_a_wait_gets_its_change(cluster: PolledCluster) -> None:
    service = await far_service(cluster)
    program = await at_home(cluster)
    async with program.registry.subscribe(service):
        await connect_admin_to_all(cluster)
    delay_holders(cluster, service, 1.5)
    assert await cluster.admin.await_applied(service, await add_instance(cluster, service, 2))
    async with program.registry.subscribe(service) as found:
        assert len(found.instances) == 2


@scenario(mutants.wait_ignores_held)
async def a_wait_counts_a_client_whose_home_has_lost_the_holders(cluster: PolledCluster) -> None:
    service = await far_service(cluster)
    callee = (await at_home(cluster, service)).callees[service]
    cluster.world.network.partition([f"n{HOME}"], holders_of(cluster, service))
    await until(lambda: not callee.subscription.is_current)
    await connect_admin_to_all(cluster)
    assert await cluster.admin.await_applied(service, await add_instance(cluster, service, 2))
    assert callee.ids == ["h:1", "h:2"]


@scenario(mutants.wait_ends_at_the_fence)
async def a_wait_counts_the_clients_of_a_home_that_is_cut_off(cluster: PolledCluster) -> None:
    service = await far_service(cluster)
    callee = (await at_home(cluster, service)).callees[service]
    cluster.world.network.set_link("test", f"n{HOME}", latency=0.3)
    cluster.world.network.partition([f"n{HOME}"], [f"n{index}" for index in range(1, HOME)])
    assert await cluster.admin.await_applied(service, await add_instance(cluster, service, 2))
    assert callee.ids == ["h:1", "h:2"]


@scenario(mutants.trusts_the_homes_path)
async def a_drain_goes_around_a_home_that_cannot_reach_a_node(cluster: PolledCluster) -> None:
    program = await at_home(cluster)
    await asyncio.sleep(_SETTLED_S)
    shard_map = cluster.admin._session.map
    own = next(names_in(cluster, led_by=HOME))
    other = next(
        node for node in (4, 5) if node not in shard_map.rows[shard_of(*key_of(own))].holders
    )
    cluster.world.network.cut(f"n{HOME}", f"n{other}")
    assert (await program.registry.drain(own, "h:1", timeout=5)).complete


@scenario()
async def a_position_that_never_comes_harms_no_client(cluster: PolledCluster) -> None:
    service = await far_service(cluster)
    await at_home(cluster, service)
    program = await at_home(cluster, port=2)
    assert not await cluster.admin.await_applied(service, LogPosition(99, 99), timeout=1)
    async with asyncio.timeout(1.5):
        await program.follow(service)
    assert program.feeding == [HOME]


# --- faults ------------------------------------------------------------------------------------


@scenario(mutants.never_interrupts)
async def a_list_is_stale_once_the_home_has_lost_its_holders(cluster: PolledCluster) -> None:
    service = await far_service(cluster)
    program = await at_home(cluster, service)
    await asyncio.sleep(10)
    cluster.world.network.partition([f"n{HOME}"], holders_of(cluster, service))
    await until(lambda: not program.callees[service].subscription.is_current, 5)
    await add_instance(cluster, service, 2)
    await until(lambda: program.callees[service].ids == ["h:1", "h:2"], 4)
    cluster.world.network.heal()
    await until(lambda: program.is_current and len(program.feeding) == 1, 120)


@scenario()
async def nobody_stays_on_a_subscription_that_the_holder_has_ended(cluster: PolledCluster) -> None:
    service, home = await far_service(cluster), cluster.nodes[HOME].home
    assert home is not None
    fleet = [await at_home(cluster, service)]

    async def end() -> None:
        watches = (await home.copies.cache.connect()).watches
        [feed] = watches._watches[key_of(service)].feeds()
        watches.on_refused(feed, LimitExceededError("too many subscriptions"))

    await cluster.in_node(HOME, end())
    fleet.append(await at_home(cluster, service, port=2))
    await add_instance(cluster, service, 2)
    await until(lambda: all(len(program.callees[service].ids) == 2 for program in fleet), 1.5)
    await until(lambda: all(program.feeding == [HOME] for program in fleet), 120)


@scenario()
async def a_client_goes_elsewhere_if_its_homes_relay_is_closed(cluster: PolledCluster) -> None:
    service, home = await far_service(cluster), cluster.nodes[HOME].home
    assert home is not None
    relay = await cluster.in_node(HOME, home.copies.cache.connect())
    await cluster.in_node(HOME, relay.registry.close())
    assert (await at_home(cluster, service)).callees[service].ids == ["h:1"]


@scenario()
async def a_holders_death_interrupts_nobody(cluster: PolledCluster) -> None:
    service = await far_service(cluster)
    callee = (await at_home(cluster, service)).callees[service]
    audience = {
        holder: cluster.nodes[int(holder[1:])].push.subscriptions
        for holder in holders_of(cluster, service)
    }
    cluster.world.processes[
        next(node for node, its in audience.items() if its.audience(key_of(service)))
    ].kill()
    for _ in range(200):
        assert callee.subscription.is_current
        await asyncio.sleep(0.05)
    await add_instance(cluster, service, 2)
    await until(lambda: len(callee.ids) == 2, 0.5)


def _home_fails(fault: Callable[[PolledCluster], object], name: str) -> None:
    async def body(cluster: PolledCluster) -> None:
        services = [await far_service(cluster), *islice(names_in(cluster), 3)]
        fleet = [await at_home(cluster, *services, port=port) for port in range(1, 21)]
        fault(cluster)
        await until(
            lambda: all(HOME not in program.feeding and program.is_current for program in fleet), 7
        )
        assert max(len(program.feeding) for program in fleet) <= 2
        # A node that is cut off sends them away once the successor, their next home, is known.
        assert name == "cut_off" or len({program.feeding[0] for program in fleet}) >= 3, (
            "they spread"
        )
        position = await add_instance(cluster, services[0], 2)
        delivery = await cluster.admin.await_applied(services[0], position)
        assert (delivery.complete, delivery.subscribers) == (True, 20)
        assert {len(program.callees[services[0]].ids) for program in fleet} == {2}
        await asyncio.sleep(2 * _SETTLED_S)
        assert {len(program.connected) for program in fleet} == {1}

    body.__name__ = f"clients_leave_a_{name}_home"
    scenario()(body)


_home_fails(lambda cluster: cluster.world.processes[f"n{HOME}"].kill(), "killed")
_home_fails(lambda cluster: cluster.world.processes[f"n{HOME}"].pause(), "paused")
_home_fails(
    lambda cluster: cluster.world.network.partition([f"n{HOME}"], [f"n{n}" for n in range(1, 6)]),
    "cut_off",
)


@scenario(mutants.relays_while_unfit)
async def clients_follow_at_the_holders_while_no_majority_runs(cluster: PolledCluster) -> None:
    service = next(
        name for name in names_in(cluster, not_at=HOME) if holders_of(cluster, name)[0] > "n2"
    )
    await add_instance(cluster, service, 1)
    program = await at_home(cluster, service)
    for node in ("n1", "n2"):
        cluster.world.processes[node].kill()
    await asyncio.sleep(20)
    [feed] = program.registry._watches._watches[key_of(service)].feeds()
    assert (feed.is_current, feed.is_relayed) == (True, False)
    newcomer = await Program(cluster, token=ADMIN.text).start()
    async with newcomer.registry.subscribe(service) as found:
        assert len(found.instances) == 1


@scenario(mutants.stays_on_a_dropped_shard)
async def lists_stay_current_while_shards_come_and_go(cluster: PolledCluster) -> None:
    """A node leaves and returns, which gives each other node shards, and takes some away."""
    services = list(
        {shard_of(*key_of(name)): name for name in islice(names_in(cluster), 200)}.values()
    )
    fleet = [await Program(cluster, token=ADMIN.text).start("", services) for _ in range(6)]
    administration = cluster.admin
    cluster.world.processes["n5"].kill()
    await administration.cluster_settings(lost_after_ms=10_000)
    await until(
        lambda: all(5 not in route.holders for route in cluster.admin._session.map.rows.values())
    )
    await asyncio.sleep(_SETTLED_S)
    cluster.world.processes["n5"].start()
    for port in range(1, 41):
        for service in services:
            await add_instance(cluster, service, port)
        await asyncio.sleep(1)
        assert all(program.is_current for program in fleet)
        assert {len(callee.ids) for program in fleet for callee in program.callees.values()} == {
            port
        }
    assert is_whole(NODES)(await administration.cluster_status())


@scenario(mutants.crowd_stays)
async def the_clients_of_a_large_service_spread_over_more_homes(cluster: PolledCluster) -> None:
    service = await far_service(cluster)
    fleet = [await at_home(cluster, service, port=port) for port in range(1, 51)]
    await asyncio.sleep(2 * REBALANCE_LAST_S)
    homes = Counter(node for program in fleet for node in program.feeding)
    assert (homes.total(), homes[HOME], len(homes)) == (50, limits.HOME_CLIENTS_PER_SERVICE_MAX, 6)


# --- rights ------------------------------------------------------------------------------------


@scenario()
async def a_revoked_right_ends_a_relayed_subscription(cluster: PolledCluster) -> None:
    service, access = await far_service(cluster), AccessAdministration(cluster.admin)
    own = next(names_in(cluster, led_by=HOME))
    registers = ("default", f"default/{own}", ["register"])
    await access.set_role("web", [registers, ("default", f"default/{service}", ["read"])])
    token = (await access.create_token(roles=["web"])).token
    program, other = (
        await Program(cluster, token=token).start(own),
        await at_home(cluster, service, port=2),
    )
    async with program.registry.subscribe(service) as found:
        assert program.feeding == [HOME]
        await access.set_role("web", [registers])
        await asyncio.sleep(2)
        await add_instance(cluster, service, 2)
        await asyncio.sleep(10)
        assert (len(found.instances), found.is_current) == (1, False)
    assert len(other.callees[service].ids) == 2


@scenario(mutants.lists_beyond_rights)
async def a_relayed_pattern_shows_only_what_the_client_may_read(cluster: PolledCluster) -> None:
    service, access = await far_service(cluster), AccessAdministration(cluster.admin)
    own = next(names_in(cluster, led_by=HOME))
    for name in ("open.json", "closed.json"):
        await cluster.admin.configuration.publish(f"@{service}/{name}", "{}")
    rights = [("default", f"default/{own}", ["register"])]
    await access.set_role("web", [*rights, ("default", f"*/@{service}/open.json", ["config-read"])])
    token = (await access.create_token(roles=["web"])).token
    program = await Program(cluster, token=token).start(own)
    pattern = ShardPattern(*topic_of("config", key_of(f"@{service}/")))
    watch = program.registry._watches.open(pattern, Callee(program.registry, service))
    await until(lambda: watch.is_current, 1)
    assert ([key.service for key in watch.views], program.feeding) == (
        [f"@{service}/open.json"],
        [HOME],
    )


_SEEDS = {clients_follow_at_the_holders_while_no_majority_runs: 8}
"""At some seeds the kills also interrupt the relay's feed, which hides the planted bug."""


def _play(body: Scenario, monkeypatch: pytest.MonkeyPatch) -> None:
    async def guarded(cluster: PolledCluster) -> None:
        await AccessAdministration(cluster.admin).create_token(roles=["admin"])
        await body(cluster)

    monkeypatch.setattr(limits, "HOME_CLIENTS_PER_SERVICE_MAX", 20)
    settings = GUARDED | {"cluster.copies": "2", "cluster.min_in_sync": "1"}
    for seed in range(_SEEDS.get(body, 1)):
        with_polled_cluster(guarded, NODES, settings, token=ADMIN.text, seed=seed, shards=16)


_FAST = (
    starters_and_sdk_clients_share_one_subscription,
    a_revoked_right_ends_a_relayed_subscription,
)


@pytest.mark.parametrize(
    "body",
    [pytest.param(case, marks=() if case in _FAST else pytest.mark.slow) for case in _SCENARIOS],
    ids=lambda case: case.__name__,
)
def test_a_scenario_ends_well(body: Scenario, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each scenario's name is its property."""
    _play(body, monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize("mutant", mutants.HOME_MUTANTS, ids=lambda case: case.__name__)
def test_a_planted_bug_is_found(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each rule of the relay has a scenario that fails without it."""
    body = _FOUND_BY[mutant]
    with Taps() as taps:
        mutant(taps)
        with pytest.raises((AssertionError, TimeoutError)):
            _play(body, monkeypatch)
