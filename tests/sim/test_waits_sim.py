"""A successful wait is true for every running client, whichever node it is at or between.

An operator keeps changing a service and waiting for it, while nodes restart, are full or lose each
other. Each success is judged only by what the clients have. Each rule has a bug that is found so.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import suppress
from itertools import count
from typing import NamedTuple

import pytest
from support.homes import Program, holders_of, key_of, names_in
from support.pollers import PolledCluster, Poller, until, with_polled_cluster

from ssgovern import limits
from ssgovern.errors import SsGovernError
from ssgovern.model.topics import topic_of
from ssgovern.sdk.client.admin.subscribers import Delivery
from ssgovern_sim.cluster import wait_mutants as mutants
from ssgovern_sim.cluster.harness import simulate_node
from ssgovern_sim.cluster.mutants import ClusterMutant
from ssgovern_sim.cluster.one_node import draw_one_node
from ssgovern_sim.judges.delivery import ClientState, missed_clients
from ssgovern_sim.taps import Taps

Body = Callable[[PolledCluster], Awaitable[None]]
Mutant = Callable[[Taps], None]

_RETURN_S = limits.AWAIT_APPLIED_RETURN_MS / 1000
_BACKOFF_S = limits.AWAIT_APPLIED_BACKOFF_MS / 1000
_FENCED_S = limits.AWAIT_APPLIED_FENCED_POLLED_MS / 1000
_TWO_COPIES = {"cluster.copies": "2", "cluster.min_in_sync": "1"}
_RULE = "@stock/ssg-rules.route.yaml", "{kind: route, service: stock, rules: [{to: {version: v1}}]}"


class Scenario(NamedTuple):
    name: str
    body: Body
    nodes: int
    settings: Mapping[str, str]

    def play(self, seed: int) -> None:
        with_polled_cluster(self.body, self.nodes, self.settings, seed=seed, shards=16)


_SCENARIOS: dict[str, Scenario] = {}
_FOUND_BY: dict[Mutant, Scenario] = {}


def scenario(
    *finds: Mutant, nodes: int = 1, settings: Mapping[str, str] | None = None, variant: str = ""
) -> Callable[[Body], Body]:
    def add(body: Body) -> Body:
        name = body.__name__ + variant
        _SCENARIOS[name] = Scenario(name, body, nodes, settings or {})
        _FOUND_BY.update(dict.fromkeys(finds, _SCENARIOS[name]))
        return body

    return add


def _now_s() -> float:
    return asyncio.get_running_loop().time()


class Starter(Poller):
    """A polling program that pauses as long as the Spring starter does after many failures."""

    contact_s = 0.0
    """When a node last served it, or had no room for it. No wait asks a node that is starting."""

    async def run(self) -> None:
        failures = 0
        while True:
            answer, refusals = None, len(self.refusals)
            with suppress(OSError, TimeoutError):
                async with asyncio.timeout(8):
                    answer = await self.poll()
            is_refused = any("raise limits" in refusal for refusal in self.refusals[refusals:])
            if answer is not None or is_refused or not failures:
                self.contact_s = _now_s()
            if self.others and (answer is None or answer["move"]):
                self.node, self.others = self.others[0], [*self.others[1:], self.node]
            if answer is None and (failures or not self.others):
                await asyncio.sleep(10 if is_refused else 2)
            failures = failures + 1 if answer is None else 0


class Operator:
    """Changes one instance's weight, waits, and judges each success by the clients' own state."""

    def __init__(self, cluster: PolledCluster, service: str = "stock") -> None:
        self.cluster, self.service = cluster, service
        self.programs: list[Program] = []
        self.starters: list[Starter] = []
        self.allowed_s = _BACKOFF_S
        self.causes: set[str] = set()
        self._weights = count(2)

    async def begin(self) -> Operator:
        await self.cluster.admin.register(self.service, host="h", port=1, ephemeral=False)
        return self

    async def add_programs(self, number: int, own: str = "") -> None:
        for port in range(1, number + 1):
            self.programs.append(await Program(self.cluster).start(own, [self.service], port))

    async def add_starters(self, number: int, node: int = 1, *others: int) -> None:
        for _ in range(number):
            starter = Starter(f"web-{len(self.starters)}", node, self.service)
            starter.others, starter.contact_s = list(others), _now_s()
            self.starters.append(starter)
            await starter.catch_up()
            self.cluster.start(starter)

    async def change(self, timeout_s: float = 30.0) -> Delivery:
        admin, weight = self.cluster.admin, next(self._weights)
        await admin.update(self.service, "h:1", weight=weight, any_owner=True)
        position = admin._watches._acknowledged.of(key_of(self.service))
        delivery = await admin.await_applied(
            self.service, position, timeout=timeout_s, on_progress=self._note
        )
        self._note(delivery)
        if delivery.complete:
            missed = missed_clients(self._states(weight), self.allowed_s)
            assert not missed, f"P2: {missed}"
        return delivery

    async def keep_changing(self, seconds: float) -> None:
        """Change the instance all the time, and end with a wait that succeeds."""
        end_s = _now_s() + seconds
        while _now_s() < end_s:
            # A write may time out during a fault, and then claims nothing.
            with suppress(SsGovernError):
                await self.change()
            await asyncio.sleep(0.05)
        assert await self.change()

    def _note(self, delivery: Delivery) -> None:
        self.causes.update(doubt.cause for doubt in delivery.doubts)

    def _states(self, weight: int) -> Iterator[ClientState]:
        # The SDK's clients know all nodes and can reach them, so none is excused.
        for number, program in enumerate(self.programs):
            [instance] = program.callees[self.service].subscription.instances
            yield ClientState(f"program {number}", instance.weight == weight, 0.0)
        for starter in self.starters:
            weights = [row["weight"] for row in starter.services[self.service].get("instances", ())]
            yield ClientState(starter.name, weights == [weight], _now_s() - starter.contact_s)


async def restart(cluster: PolledCluster, *nodes: int, is_killed: bool, down_s: float) -> None:
    processes = [cluster.world.processes[f"n{node}"] for node in nodes]
    for process in processes:
        process.kill() if is_killed else process.terminate()
    await until(lambda: not any(process.alive for process in processes))
    await asyncio.sleep(down_s)
    for process in processes:
        process.start()
    await asyncio.sleep(0.01)


# --- ordinary waits ----------------------------------------------------------------------------


@scenario()
@scenario(nodes=3, variant="-cluster")
async def nothing_delays_a_wait_at_new_healthy_nodes(cluster: PolledCluster) -> None:
    operator = await Operator(cluster).begin()
    await operator.add_programs(2)
    await operator.add_starters(1)
    await operator.programs.pop().registry.close()
    assert await operator.change(timeout_s=0.5)
    assert not operator.causes


@scenario(nodes=6, settings=_TWO_COPIES)
async def a_wait_for_a_deleted_rule_ends_at_every_node(cluster: PolledCluster) -> None:
    """Copies that began after the deletion have no position for the rule, and need a read."""
    operator, items = await Operator(cluster).begin(), cluster.admin.configuration
    await items.publish(*_RULE, force=True)
    await operator.add_starters(1, 1)
    await items.delete(_RULE[0])
    for node in range(2, 7):
        await operator.add_starters(1, node)
    delivery = await items.wait_applied(_RULE[0], deleted_too=True, timeout=1)
    assert (delivery.complete, delivery.subscribers) == (True, 6)


@scenario(mutants.serves_an_older_copy, nodes=6, settings=_TWO_COPIES)
async def a_starter_that_comes_after_a_wait_gets_its_change(cluster: PolledCluster) -> None:
    admin, names = cluster.admin, (f"{number}.txt" for number in count())
    name = next(name for name in names if not cluster.holds(6, topic_of("config", key_of(name))))
    await admin.configuration.publish(name, "old")
    # The node keeps following the item for a while after its last SDK client has gone.
    program = await Program(cluster).start(next(names_in(cluster, led_by=6)))
    await program.registry.config(name, str)
    await program.registry.close()
    await admin.subscribers("any")
    for node in range(1, 6):
        if cluster.holds(node, topic_of("config", key_of(name))):
            cluster.world.network.delay_connections(f"n{node}", "n6", 1.5)
    await admin.configuration.publish(name, "new")
    assert await admin.configuration.wait_applied(name)
    starter = Poller("web", 6, items=(name,))
    await starter.poll()
    assert starter.items[name]["content"] == "new"


# --- restarts ----------------------------------------------------------------------------------


def _restarts(nodes: int, restarted: int, *finds: Mutant, is_killed: bool, down_s: float) -> None:
    async def waits_outlast_a_restart(cluster: PolledCluster) -> None:
        operator = await Operator(cluster).begin()
        await operator.add_programs(6)
        await operator.add_starters(2, 1)
        if restarted < nodes:
            # The other nodes carry on, and cannot wait for ever for starters that know only one.
            operator.allowed_s = _FENCED_S - 0.1
            await operator.add_starters(2, 1, 2, 3)
            await until(lambda: cluster.nodes[2].port_loads.is_another_polled)
        numbers = range(1, restarted + 1)
        cluster.tasks.create_task(restart(cluster, *numbers, is_killed=is_killed, down_s=down_s))
        await operator.keep_changing(down_s + 12)
        assert "restarted" in operator.causes

    variant = f"-{restarted}-of-{nodes}-{'killed' if is_killed else 'stopped'}-for-{down_s:g}s"
    scenario(*finds, nodes=nodes, variant=variant)(waits_outlast_a_restart)


_restarts(1, 1, mutants.forgets_the_restart, is_killed=False, down_s=0)
_restarts(1, 1, is_killed=True, down_s=8)
_restarts(3, 1, is_killed=True, down_s=0)
_restarts(3, 1, is_killed=False, down_s=8)
_restarts(3, 3, is_killed=True, down_s=8)
_restarts(3, 3, is_killed=False, down_s=0)


# --- full and overloaded nodes -----------------------------------------------------------------


@scenario(mutants.ignores_refused_programs, settings={"limits.polling_programs_max": "2"})
async def a_wait_names_the_starter_that_a_full_node_refuses(cluster: PolledCluster) -> None:
    operator = await Operator(cluster).begin()
    await operator.add_starters(2)
    operator.starters.append(refused := Starter("refused", 1, "stock"))
    [polling] = cluster.start(refused)
    await until(lambda: refused.refusals)
    delivery = await operator.change(timeout_s=2 * _BACKOFF_S)
    assert ([row.client_name for row in delivery.lacking], operator.causes) == (
        ["refused"],
        {"full"},
    )
    assert await (await Operator(cluster, "other").begin()).change(timeout_s=0.5)
    polling.cancel()
    assert await operator.change(timeout_s=_BACKOFF_S + 1)


@scenario(settings={"limits.polling_programs_max": "1"})
async def a_refused_starter_that_leaves_delays_no_wait(cluster: PolledCluster) -> None:
    operator, refused = await Operator(cluster).begin(), Poller("refused", 1, "stock")
    await operator.add_starters(1)
    assert await refused.poll() is None
    refused.services.clear()
    assert await refused.poll()
    assert await operator.change(timeout_s=0.5)


@scenario(settings={"limits.followed_max": "1"})
async def a_wait_counts_a_starter_whose_service_is_one_too_many(cluster: PolledCluster) -> None:
    operator = await Operator(cluster).begin()
    await Poller("first", 1, "other").catch_up()
    operator.starters.append(refused := Starter("refused", 1, "stock"))
    cluster.start(refused)
    await until(lambda: refused.refusals)
    assert (await operator.change(timeout_s=5)).lacking_total == 1


@scenario(mutants.never_finds_elsewhere, nodes=3, settings={"limits.polling_programs_max": "1"})
async def a_refused_starter_confirms_at_another_node(cluster: PolledCluster) -> None:
    operator = await Operator(cluster).begin()
    await operator.add_starters(1)
    operator.starters.append(refused := Starter("refused", 1, "stock"))
    refused.others = [2]
    cluster.start(refused)
    await until(lambda: refused.is_served)
    delivery = await operator.change(timeout_s=3)
    assert (delivery.complete, delivery.subscribers) == (True, 2)


@scenario(mutants.ignores_the_connection_limit, settings={"limits.connections_max": "16"})
async def no_wait_succeeds_while_connections_are_refused(cluster: PolledCluster) -> None:
    operator = await Operator(cluster).begin()
    await operator.add_programs(5)
    node = cluster.nodes[1]
    node.server._limits._most = 3
    for program in operator.programs:
        for channel in program.registry._session._links.open_channels():
            channel.abort()
    await asyncio.sleep(20)
    assert not await operator.change()
    assert operator.causes == {"full"}
    node.server._limits._most = 16
    assert await operator.change()


@scenario(mutants.ignores_overload)
async def a_wait_outlasts_the_admission_queue(cluster: PolledCluster) -> None:
    """The restarted node admits ten connections a second, so its fleet needs more than 6 s."""
    operator = await Operator(cluster).begin()
    await operator.add_starters(120)
    await restart(cluster, 1, is_killed=True, down_s=0)
    calm_s = cluster.world.now + 20
    cluster.nodes[1].admission.queue_delays.append(
        lambda: 0.5 if cluster.world.now < calm_s else 0.0
    )
    operator.allowed_s = 60
    assert await operator.change(timeout_s=60)
    assert "overloaded" in operator.causes


# --- moves and partitions ----------------------------------------------------------------------


def _slow_down(cluster: PolledCluster, nodes: range, seconds: float) -> None:
    """Delay the clients' packets, so that they take long to arrive at these nodes."""
    for node in nodes:
        cluster.world.network.set_link("test", f"n{node}", latency=seconds)


async def _far_from(cluster: PolledCluster, home: int) -> Operator:
    """Return an operator whose service a home node relays to its clients."""
    controller = f"n{(await cluster.admin.cluster_status()).controller_id}"
    names = names_in(cluster, not_at=home)
    service = next(name for name in names if controller not in holders_of(cluster, name))
    operator = await Operator(cluster, service).begin()
    await operator.add_programs(4, own=next(names_in(cluster, led_by=home)))
    await cluster.admin.subscribers("any")
    return operator


@scenario(mutants.ignores_moving_clients, nodes=6, settings=_TWO_COPIES)
async def a_wait_counts_the_clients_of_a_home_that_loses_the_holders(
    cluster: PolledCluster,
) -> None:
    operator = await _far_from(cluster, 6)
    _slow_down(cluster, range(1, 6), 0.1)
    cluster.world.network.partition(["n6"], holders_of(cluster, operator.service))
    await operator.keep_changing(15)
    assert "moving" in operator.causes


@scenario(nodes=6)
async def a_wait_counts_the_clients_of_a_controller_that_loses_the_holders(
    cluster: PolledCluster,
) -> None:
    """The holders become unfit and send clients away too, and the controller then fences them."""
    controller = (await cluster.admin.cluster_status()).controller_id
    operator = await _far_from(cluster, controller)
    _slow_down(cluster, range(1, 7), 0.05)
    cluster.world.network.partition([f"n{controller}"], holders_of(cluster, operator.service))
    cluster.world.after(25, cluster.world.network.heal)
    await operator.keep_changing(45)


@scenario(nodes=6, settings=_TWO_COPIES | {"limits.followed_max": "1"})
async def clients_that_a_full_home_refuses_confirm_at_other_nodes(cluster: PolledCluster) -> None:
    operator = await _far_from(cluster, 6)
    for _ in range(40):
        assert await operator.change(timeout_s=4)
        await asyncio.sleep(1)


@scenario(mutants.forgets_the_stop, nodes=6, settings=_TWO_COPIES)
async def a_wait_counts_the_starters_of_a_node_that_stops(cluster: PolledCluster) -> None:
    operator = await Operator(cluster, next(names_in(cluster, not_at=6))).begin()
    await operator.add_starters(3, 6)
    await cluster.admin.subscribers("any")
    operator.allowed_s = _FENCED_S
    # The controller learns of the stop late, so waits still ask the node for a while.
    controller = (await cluster.admin.cluster_status()).controller_id
    cluster.world.network.set_link("n6", f"n{controller}", latency=0.4)
    cluster.world.after(1, cluster.world.processes["n6"].terminate)
    await operator.keep_changing(8)


@scenario(mutants.forgets_the_lost_node, nodes=4)
async def waits_outlast_a_node_that_leaves(cluster: PolledCluster) -> None:
    operator = await Operator(cluster).begin()
    await operator.add_programs(4, own=next(names_in(cluster, led_by=4)))
    await operator.add_starters(3, 4, 1, 2)
    _slow_down(cluster, range(1, 4), 0.05)
    await cluster.admin.cluster_leave(4)
    await operator.keep_changing(30)
    assert "node_lost" in operator.causes


@scenario(nodes=3)
async def waits_are_true_while_clients_move_back_to_a_node(cluster: PolledCluster) -> None:
    operator = await Operator(cluster).begin()
    await operator.add_programs(6)
    await operator.add_starters(45, 1, 3)
    await restart(cluster, 3, is_killed=False, down_s=1)
    await asyncio.sleep(25)
    await operator.keep_changing(40)
    assert cluster.programs_at(3)


_FAST = (
    "nothing_delays_a_wait_at_new_healthy_nodes",
    "waits_outlast_a_restart-1-of-1-killed-for-8s",
    "a_wait_names_the_starter_that_a_full_node_refuses",
    "a_refused_starter_that_leaves_delays_no_wait",
)
_CASES = [
    pytest.param(name, seed, marks=() if name in _FAST and not seed else pytest.mark.slow)
    for name in _SCENARIOS
    for seed in range(2)
]


@pytest.mark.parametrize(("name", "seed"), _CASES)
def test_a_scenario_ends_well(name: str, seed: int) -> None:
    """Each scenario's name is its property."""
    _SCENARIOS[name].play(seed)


@pytest.mark.slow
@pytest.mark.parametrize("mutant", mutants.WAIT_MUTANTS, ids=lambda mutant: mutant.__name__)
def test_a_planted_bug_is_found(mutant: Mutant) -> None:
    """Without its rule, a wait is untrue for some client, or fails needlessly."""
    is_judged = mutant not in (mutants.never_finds_elsewhere, mutants.serves_an_older_copy)
    with Taps() as taps:
        mutant(taps)
        with pytest.raises(AssertionError, match="P2" if is_judged else None):
            _FOUND_BY[mutant].play(0)


@pytest.mark.slow
def test_random_faults_find_a_forgotten_restart() -> None:
    """The ordinary runs of the simulator judge waits from the clients' side too."""
    mutant = ClusterMutant(mutants.forgets_the_restart)
    seeds = (seed for seed in range(1000) if draw_one_node(seed).are_clients_undisturbed)
    results = (simulate_node(seed, mutant=mutant, ends_early=True) for seed in seeds)
    assert "P2" in next(result.violations[0] for result in results if result.violations)
