"""Programs with a stream leave soon after their death, and never because of a node or a proxy."""

import asyncio
import random
from itertools import count

import pytest
from support.pollers import until, with_polled_cluster
from support.streamers import Streamer

from ssgovern.capabilities.polling import liveness
from ssgovern.core.registry.sessions import SessionTable
from ssgovern.model import ServiceKey, shard_of


async def _run_all(programs):
    async with asyncio.TaskGroup() as tasks:
        for program in programs:
            tasks.create_task(program.run())


class Fleet:
    """Programs on machines of their own, and a caller that notes each instance that it loses."""

    def __init__(self, cluster):
        self.cluster, self.world, self.network = cluster, cluster.world, cluster.world.network
        self.programs = {}
        self.lost_s = {}

    async def start(self, *nodes, proxied=0):
        """Start a program at each of these nodes. Node 1 leads none of their services.

        The first `proxied` programs connect from the address of one balancer.
        """
        services = (f"svc-{number}" for number in count())
        for number, node in enumerate(nodes):
            name, service = f"app{number}", next(filter(self._is_led_elsewhere, services))
            program = Streamer(name, node, service, serves=service, host=f"10.0.0.{number + 1}")
            program.others = [other for other in self.cluster.nodes if other != node]
            self.programs[name] = program
            if number >= proxied:
                self.world.process(name, lambda _, program=program: program.run()).start()
        if behind := [*self.programs.values()][:proxied]:
            self.world.process("balancer", lambda _: _run_all(behind)).start()
        for program in self.programs.values():
            await program.ready()
            self.cluster.tasks.create_task(self._watch(program))
        await asyncio.sleep(1)
        return self

    def primary_of(self, service):
        shard = shard_of(*ServiceKey("default", "default", service))
        return self.cluster.nodes[1].cluster_client.known_primary(shard)

    def _is_led_elsewhere(self, service):
        return len(self.cluster.nodes) == 1 or self.primary_of(service) != 1

    async def _watch(self, program):
        async with self.cluster.admin.subscribe(program.serves) as changes:
            async for change in changes:
                if change.removed:
                    self.lost_s.setdefault(program.name, self.world.now)

    async def seconds_until_lost(self, name):
        began_s = self.world.now
        await until(lambda: name in self.lost_s)
        return self.lost_s[name] - began_s


SCENARIOS = {}


def scenario(*sizes):
    def add(body):
        SCENARIOS.update({f"{body.__name__}-{size}": (body, size) for size in sizes})
        return body

    return add


def play(name, seed=0):
    body, size = SCENARIOS[name]
    with_polled_cluster(lambda cluster: body(Fleet(cluster), random.Random(seed)), size, seed=seed)


@scenario(1, 3)
async def a_killed_program_leaves_within_two_seconds(fleet, rng):
    await fleet.start(1, 1, 1)
    await asyncio.sleep(rng.uniform(0, 5))
    fleet.world.processes["app0"].kill()
    assert 1 <= await fleet.seconds_until_lost("app0") <= 2
    await asyncio.sleep(20)
    assert [*fleet.lost_s] == ["app0"]


@scenario(1, 3)
async def a_paused_program_leaves_and_returns_with_its_overrides(fleet, rng):
    await fleet.start(1, 1, 1)
    admin, program = fleet.cluster.admin, fleet.programs["app0"]
    await admin.update(program.serves, "app0", weight=7, any_owner=True)
    await asyncio.sleep(rng.uniform(0, 5))
    fleet.world.processes["app0"].pause()
    assert 4 <= await fleet.seconds_until_lost("app0") <= 6
    await asyncio.sleep(rng.uniform(0, 60))
    fleet.world.processes["app0"].resume()
    await until(lambda: program.registrations == 2, 1)
    assert [instance.weight for instance in await admin.get(program.serves)] == [7]


@scenario(3)
async def a_short_pause_removes_nothing(fleet, rng):
    await fleet.start(1, 1, 1)
    for _ in range(8):
        fleet.world.processes["app0"].pause()
        await asyncio.sleep(3.9)
        fleet.world.processes["app0"].resume()
        await asyncio.sleep(rng.uniform(1.5, 3))
    assert not fleet.lost_s


@scenario(1, 3)
async def a_balancer_that_closes_a_connection_removes_nothing(fleet, rng):
    await fleet.start(1, 1, 1)
    program = fleet.programs["app0"]
    program.reconnect_s = 0.9
    for _ in range(6):
        fleet.network.reset_connections("app0", f"n{program.node}")
        await asyncio.sleep(rng.uniform(3, 6))
    assert not fleet.lost_s


@scenario(1, 3)
async def a_balancer_that_restarts_removes_nothing(fleet, _rng):
    await fleet.start(1, 1, 1)
    for name, program in fleet.programs.items():
        program.reconnect_s = 7
        fleet.network.reset_connections(name, "n1")
        await asyncio.sleep(0.3)
    await asyncio.sleep(30)
    assert not fleet.lost_s


@scenario(1, 3)
async def a_balancer_that_most_programs_bypass_removes_nothing(fleet, _rng):
    await fleet.start(1, 1, 1, 1, 1, proxied=2)
    for program in fleet.programs.values():
        program.reconnect_s = 7
    fleet.network.reset_connections("balancer", "n1")
    await asyncio.sleep(30)
    assert not fleet.lost_s


@scenario(3)
async def a_program_that_has_lost_its_node_stays(fleet, rng):
    """Its old node hears nothing, and its release comes after the program has moved."""
    await fleet.start(1, 1, 1)
    await asyncio.sleep(rng.uniform(0, 5))
    fleet.network.cut("app0", "n1")
    await asyncio.sleep(30)
    assert not fleet.lost_s
    fleet.world.processes["app0"].kill()
    assert await fleet.seconds_until_lost("app0") <= 2


def node_fault(fault):
    async def body(fleet, rng):
        await fleet.start(1, 1, 2, 2, 3, 3)
        await asyncio.sleep(rng.uniform(0, 5))
        node = f"n{rng.choice((1, 2))}"
        process, others = fleet.world.processes[node], {"n1", "n2", "n3"} - {node}
        undo = {"kill": process.start, "terminate": process.start, "pause": process.resume}
        if fault == "isolation":
            fleet.network.isolate(node)
        elif fault == "partition":
            fleet.network.partition([node], sorted(others))
        else:
            getattr(process, fault)()
        await asyncio.sleep(rng.choice((3, 4.5, 8, 25)))
        if fault == "terminate":
            await until(lambda: not process.alive)
        undo.get(fault, fleet.network.heal)()
        await asyncio.sleep(30)
        assert not fleet.lost_s

    body.__name__ = f"the_{fault}_of_a_node_removes_nothing"
    return body


for _fault in ("kill", "terminate", "pause", "isolation", "partition"):
    scenario(3)(node_fault(_fault))


@scenario(1)
async def a_stall_of_the_only_node_removes_nothing(fleet, _rng):
    await fleet.start(1)
    for name in ("n1", "app0"):
        fleet.world.processes[name].pause()
    await asyncio.sleep(20)
    for name in ("n1", "app0"):
        fleet.world.processes[name].resume()
        await asyncio.sleep(1)
    await asyncio.sleep(20)
    assert not fleet.lost_s


@scenario(1, 3)
async def an_outage_of_the_network_removes_nothing(fleet, rng):
    nodes = [*fleet.cluster.nodes]
    await fleet.start(*(nodes * 6)[:6])
    await asyncio.sleep(rng.uniform(0, 5))
    fleet.network.partition(fleet.programs, [f"n{node}" for node in nodes])
    await asyncio.sleep(rng.choice((6, 12, 25)))
    fleet.network.heal()
    await asyncio.sleep(40)
    assert not fleet.lost_s


@scenario(3)
async def a_new_primary_learns_of_the_streams(fleet, _rng):
    await fleet.start(1, 1, 1)
    fleet.world.processes[f"n{fleet.primary_of(fleet.programs['app0'].serves)}"].kill()
    await asyncio.sleep(30)
    fleet.world.processes["app0"].kill()
    assert await fleet.seconds_until_lost("app0") <= 2


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 4))]
)
@pytest.mark.parametrize("name", SCENARIOS)
def test_a_scenario_ends_well(name, seed):
    """Each scenario's name is its property. The times are virtual."""
    play(name, seed)


def _obeys_any_release(patch):
    release = SessionTable.release
    patch.setattr(
        SessionTable, "release", lambda self, session, _, now: release(self, session, 1 << 62, now)
    )


def _overlooks_a_mass_close(patch):
    patch.setattr(liveness.Liveness, "_is_mass_close", lambda _: False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "name"),
    [
        (_obeys_any_release, "a_program_that_has_lost_its_node_stays-3"),
        (_overlooks_a_mass_close, "a_balancer_that_restarts_removes_nothing-3"),
    ],
)
def test_a_planted_bug_is_found(plant, name, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(AssertionError, match="app"):
        play(name)
