"""No two candidates lead at once, tokens only rise, and a job moves in time. Times are virtual."""

import asyncio
import random
from contextlib import suppress

import pytest
from support.pollers import until, with_polled_cluster
from support.simulated_nodes import ADDRESSES

from ssgovern.capabilities.election import candidates, terms
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.topics import topic_of
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.sdk.election import election
from ssgovern_sim.workloads.election import SERVICE, Electorate

ELECTION = terms.election_of(ServiceKey("default", "default", SERVICE))


class Scene:
    """A cluster, three candidates with drifting clocks, and an administrator."""

    def __init__(self, cluster, seed, lease_s):
        self.cluster, self.world, self.network = cluster, cluster.world, cluster.world.network
        self.rng, self.lease_s = random.Random(seed), lease_s
        self.voters = Electorate(self.world, ADDRESSES, lease_s)
        self.system = in_namespace(cluster.admin, SYSTEM_NAMESPACE)
        self.nodes = [f"n{number}" for number in cluster.nodes]

    async def start(self):
        """Start the candidates, and return the leader at a random point of its lease."""
        for name, rate in (("app0", 0.97), ("app1", 1.0), ("app2", 1.03)):
            self.voters.add(name, clock_rate=rate)
            await until(self.voters.believers)
        await asyncio.sleep(self.rng.uniform(2, 6))
        [leader] = self.voters.believers()
        return self.world.processes[leader]

    async def seconds_until_next_term(self, seconds=60):
        began_s, count = self.world.now, len(self.voters.terms)
        await until(lambda: len(self.voters.terms) > count, seconds)
        return self.voters.terms[-1].began_s - began_s

    async def remove_sessions(self):
        for session in await self.system.get(ELECTION.service, group=ELECTION.group):
            await self.system.deregister(
                ELECTION.service, session.id, group=ELECTION.group, any_owner=True
            )

    def primary_of(self, topic):
        return f"n{self.cluster.admin._session.map.primary_of(shard_of(*topic))}"


SCENARIOS = {}


def scenario(*sizes, lease_s=15):
    def add(body):
        SCENARIOS.update({f"{body.__name__}-{size}": (body, size, lease_s) for size in sizes})
        return body

    return add


def play(name, seed=0):
    body, size, lease_s = SCENARIOS[name]

    async def judged(cluster):
        scene = Scene(cluster, seed, lease_s)
        try:
            await body(scene)
        finally:
            assert not scene.voters.violations, scene.voters.violations[0]

    with_polled_cluster(judged, size, seed=seed)


@scenario(1, 3)
async def a_clean_stop_hands_over_at_once(scene):
    (await scene.start()).terminate()
    assert await scene.seconds_until_next_term() <= 1


@scenario(1, 3)
async def a_killed_leader_is_replaced_within_its_lease(scene):
    (await scene.start()).kill()
    assert await scene.seconds_until_next_term() <= scene.lease_s


@scenario(1)
async def the_token_stops_a_leader_that_was_paused_in_a_job(scene):
    leader = await scene.start()
    await until(lambda: scene.voters.running)
    leader.pause()
    assert await scene.seconds_until_next_term() <= scene.lease_s
    await asyncio.sleep(1)
    leader.resume()
    await asyncio.sleep(5)
    assert (scene.voters.fenced, len(scene.voters.terms)) == (1, 2)


@scenario(1)
async def a_leader_that_is_cut_off_stops_by_its_own_clock(scene):
    scene.network.isolate((await scene.start()).name)
    assert await scene.seconds_until_next_term() <= scene.lease_s


@scenario(1)
async def a_drained_leader_finishes_its_job_and_stays_out(scene):
    leader = await scene.start()
    scene.voters.job_s = 2 * scene.lease_s
    await asyncio.sleep(1)
    await scene.cluster.admin.drain(SERVICE, leader.name, any_owner=True)
    scene.voters.job_s = 0.05
    assert scene.lease_s < await scene.seconds_until_next_term() <= 2 * scene.lease_s
    for name in ("app1", "app2"):
        scene.world.processes[name].terminate()
    await asyncio.sleep(20)
    assert (scene.voters.believers(), scene.voters.fenced) == ([], 0)


@scenario(1)
async def a_lane_does_not_lead_and_a_worker_without_an_instance_does(scene):
    scene.voters.add("gray", lane="gray")
    await asyncio.sleep(10)
    assert not scene.voters.terms
    scene.voters.add("worker", has_instance=False)
    assert await scene.seconds_until_next_term() <= 1


@scenario(1)
async def a_removed_session_is_waited_out(scene):
    """The leader is cut off, so it cannot learn that an operator has removed its session."""
    scene.network.isolate((await scene.start()).name)
    await scene.remove_sessions()
    assert await scene.seconds_until_next_term() <= scene.lease_s + 2


@scenario(1)
async def a_deleted_item_elects_no_second_leader(scene):
    await scene.start()
    await scene.system.configuration.delete(ELECTION.service, group=ELECTION.group)
    await asyncio.sleep(scene.lease_s)
    scene.world.processes["app0"].terminate()
    assert await scene.seconds_until_next_term() <= 1


@scenario(1)
async def a_clock_that_is_set_back_lowers_no_token(scene):
    leader = await scene.start()
    scene.world.machine("n1").step_wall_clock(-3_600_000)
    leader.terminate()
    await scene.seconds_until_next_term()


@scenario(3)
async def a_leader_outlasts_a_failover_and_writes_nothing(scene):
    await scene.start()
    scene.world.processes[scene.primary_of(ELECTION)].kill(power=True)
    for _ in range(30):
        await asyncio.sleep(1)
        assert scene.voters.believers() == ["app0"]
    [item] = await scene.system.configuration.items(group=ELECTION.group)
    assert item.version.version == 1


@scenario(3)
async def a_leader_outlasts_a_rolling_restart(scene):
    await scene.start()
    for node in scene.nodes:
        scene.world.processes[node].terminate()
        await until(lambda node=node: not scene.world.processes[node].alive)
        scene.world.processes[node].start()
        await asyncio.sleep(10)
    assert len(scene.voters.terms) == 1
    scene.world.processes["app0"].terminate()
    assert await scene.seconds_until_next_term() <= 1


async def _fault(scene):
    """Begin a random fault, and return the function that ends it."""
    rng, network, processes = scene.rng, scene.network, scene.world.processes
    leader = scene.voters.terms[-1].leader
    node = scene.primary_of(rng.choice((ELECTION, topic_of("config", ELECTION))))
    victim = processes[rng.choice((leader, leader, node if node in processes else "n1"))]
    match rng.choice(("kill", "stop", "pause", "isolate", "split", "deafen", "remove", "clock")):
        case "kill" | "stop" as kind:
            victim.terminate() if kind == "stop" else victim.kill(power=rng.random() < 0.5)
            return lambda: victim.alive or victim.start()
        case "pause":
            victim.pause()
            return victim.resume
        case "isolate":
            network.isolate(victim.name)
        case "split":
            side = [leader, rng.choice(scene.nodes)]
            network.partition(side, [name for name in scene.nodes if name not in side])
        case "deafen":
            for name in scene.nodes:
                network.cut(name, leader, both=False)
        case "remove":
            network.isolate(leader)
            with suppress(SsGovernError):
                await scene.remove_sessions()
        case "clock":
            scene.world.machine(rng.choice(scene.nodes)).step_wall_clock(rng.randint(-(10**5), 0))
    return network.heal


@scenario(3, lease_s=5)
async def random_faults_end_with_one_leader(scene):
    await scene.start()
    for _ in range(8):
        undo = []
        for _ in range(scene.rng.choice((1, 2))):
            undo.append(await _fault(scene))
            await asyncio.sleep(scene.rng.choice((0.01, 1, 3.5, 4.5, 9)))
        for end in undo:
            end()
        await asyncio.sleep(scene.rng.uniform(0, 6))
    await asyncio.sleep(10)
    for process in scene.world.processes.values():
        if not process.alive:
            process.start()
    await asyncio.sleep(30)
    count = len(scene.voters.terms)
    await asyncio.sleep(10)
    assert (len(scene.voters.believers()), len(scene.voters.terms)) == (1, count)


@pytest.mark.parametrize("name", SCENARIOS)
def test_a_scenario_ends_well(name):
    """Each scenario's name is its property."""
    play(name)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 9))
def test_more_random_faults(seed):
    """Leases and tokens hold through partitions, pauses, crashes and failovers."""
    play("random_faults_end_with_one_leader-3", seed)


def _trusts_its_lease_forever(patch):
    extend = election._Term.extend

    def planted(term, sent_s, response):
        extend(term, sent_s, response)
        term.until_s += response.valid_ms

    patch.setattr(election._Term, "extend", planted)


def _allows_for_no_drift(patch):
    patch.setattr(candidates, "valid_ms", lambda ttl_ms: ttl_ms)


def _takes_a_removal_for_an_expiry(patch):
    patch.setattr(terms.Terms, "_missing_s", lambda *_: 1e9)


def _takes_tokens_from_the_clock(patch):
    patch.setattr(terms, "next_token", lambda _, wall_ms: wall_ms)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plant", "name", "violation"),
    [
        (_trusts_its_lease_forever, "random_faults_end_with_one_leader-3", "E1"),
        (_takes_a_removal_for_an_expiry, "a_removed_session_is_waited_out-1", "E1"),
        (_allows_for_no_drift, "a_leader_that_is_cut_off_stops_by_its_own_clock-1", "E1"),
        (_takes_tokens_from_the_clock, "a_clock_that_is_set_back_lowers_no_token-1", "E2"),
    ],
)
def test_a_planted_bug_is_found(plant, name, violation, monkeypatch):
    """The judge reports two leaders, or a token that does not rise."""
    plant(monkeypatch)
    with pytest.raises(AssertionError, match=violation):
        play(name)
