"""Shared limits with the production nodes and SDK, in a simulated cluster whose primary fails."""

from __future__ import annotations

import asyncio
import math
import os
import random
from bisect import bisect_left, insort
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

import pytest

import ssgovern
from ssgovern import limits
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.language.request import PlainRequest
from ssgovern.capabilities.rules.quota import allowance, asking, demand, overloads, shares
from ssgovern.capabilities.rules.quota.counters import CounterClaim, CounterTable, Reading
from ssgovern.capabilities.rules.quota.estimates import Estimates
from ssgovern.capabilities.rules.sdk import shared_limits
from ssgovern.capabilities.rules.sdk.governor import Governor
from ssgovern.capabilities.rules.sdk.guard import Admission
from ssgovern.capabilities.rules.sdk.waiting import wait
from ssgovern.client.capability import CapabilityClient
from ssgovern.model import shard_of
from ssgovern.node.config.load import load_config
from ssgovern.node.node import Node
from ssgovern.runtime.tasks import TaskGroup
from ssgovern.sim.cluster.few_shards import few_shards
from ssgovern.sim.world.process import Process
from ssgovern.sim.world.runtime import SimRuntime
from ssgovern.sim.world.world import World

pytestmark = pytest.mark.slow

SEEDS = "n1:7420,n2:7420,n3:7420"
LIMIT = 1000
INSTANCES = 8
TICK_S = 0.01
WORLD_SEEDS = range(1, 1 + int(os.environ.get("LIMIT_SEEDS", "1")))
THEN_S = 1.5 if len(WORLD_SEEDS) == 1 else 6.5
"""How long an asked limit is watched after a failover. Longer runs include the recovery's end."""
Load = Callable[[int], float]
"""The calls per second that reach an instance."""


def even(times: float) -> Load:
    return lambda _: times * LIMIT / INSTANCES


def skewed(times: float) -> Load:
    total = sum(1 / (rank + 1) for rank in range(INSTANCES))
    return lambda rank: times * LIMIT / (rank + 1) / total


def poisson(rng: random.Random, mean: float) -> int:
    count = 0
    while (mean := mean - rng.expovariate(1.0)) > 0:
        count += 1
    return count


class Story:
    """Three nodes, and instances of a service that has one shared limit."""

    def __init__(self, world: World, rule: str, instances: int) -> None:
        self.world = world
        self.load: Load = even(0)
        self.is_paced = False
        """Whether each instance's calls arrive at regular intervals, instead of at random."""
        self.admitted: list[float] = []
        self.rejected: list[float] = []
        self.waits: list[float] = []
        self._rule = f"kind: limit\nservice: orders\nrules:\n- {{shared: true, {rule}}}\n"
        self._serving: dict[int, Node] = {}
        self._ready = 0
        self.nodes = {n: world.process(f"n{n}", partial(self._node, n)) for n in (1, 2, 3)}
        self.instances = [
            world.process(f"orders{n}", partial(self._instance, n)) for n in range(instances)
        ]
        for process in (*self.nodes.values(), world.process("operator", self._operator)):
            process.start()
        assert world.run_until(lambda: self._ready == instances, 60.0)
        self.wait(limits.QUOTA_RECOVERY_MS / 1000)

    async def _node(self, number: int, runtime: SimRuntime) -> None:
        flags = {
            "cluster.candidates": "1@n1:7420,2@n2:7420,3@n3:7420",
            "cluster.secret": "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9",
            "node.id": str(number),
            "node.name": f"n{number}",
            "data_dir": "data",
            "listen.host": "0.0.0.0",
            "listen.insecure": True,
            "http.port": "0",
            "storage.segment_bytes": str(1 << 20),
        }
        self._serving[number] = Node(load_config(None, {}, flags), runtime)
        await self._serving[number].run()

    async def _operator(self, runtime: SimRuntime) -> None:
        async with ssgovern.connect(SEEDS, runtime=runtime, timeout=60.0) as registry:
            await registry.configuration.publish(check_text(self._rule).name.item, self._rule)
        for process in self.instances:
            self.world.after(0.0, process.start)

    async def _instance(self, number: int, runtime: SimRuntime) -> None:
        rng = random.Random(runtime.rng.random())
        async with ssgovern.connect(SEEDS, runtime=runtime) as registry, TaskGroup() as tasks:
            guard = Governor(registry).guard("orders")
            while not guard.limits:
                await asyncio.sleep(0.1 * rng.random())
            self._ready += 1
            owed = random.Random(f"{self.world.seed} {number}").random()
            while True:
                await asyncio.sleep(TICK_S)
                mean = self.load(number) * TICK_S
                paced, owed = divmod(owed + mean, 1.0)
                for _ in range(int(paced) if self.is_paced else poisson(rng, mean)):
                    admission = guard.admit(PlainRequest(), {})
                    if admission.ticket is None:
                        self._record(admission, self.world.now)
                    else:
                        tasks.create_task(self._wait(admission))

    async def _wait(self, admission: Admission) -> None:
        began = self.world.now
        await wait(admission)
        self.waits.append(self.world.now - began)
        self._record(admission, began)

    def _record(self, admission: Admission, arrived: float) -> None:
        if admission.refusal is None:
            self.admitted.append(self.world.now)
        else:
            insort(self.rejected, arrived)

    @property
    def primary(self) -> Process | None:
        shard = shard_of("default", "default", "orders")
        for number, node in self._serving.items():
            if self.nodes[number].alive and node.host.hosted[shard].serving:
                return self.nodes[number]
        return None

    @property
    def answers(self) -> int:
        """The requests about limits that the nodes have answered."""
        return sum(each.server.services["rules"].answers.total() for each in self._serving.values())

    def wait(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)

    def begin(self, load: Load, settle_s: float = 2.0) -> float:
        """Apply a load and let it settle; return the time."""
        self.load = load
        self.wait(settle_s)
        return self.world.now

    def fail_over(self, *, power: bool, late_s: float = 0.0, then_s: float = 5.5) -> None:
        """Kill the primary, and by default wait until its successor has recovered the shares."""
        primary = self.primary
        assert primary is not None
        primary.kill(power=power)
        assert self.world.run_until(lambda: self.primary is not None, self.world.now + 30.0)
        # Half of the instances reach the successor later than the rest.
        late = [each.name for each in self.instances[1::2]]
        self.world.network.partition(late, [each.name for each in self.nodes.values()])
        self.wait(late_s)
        self.world.network.heal()
        self.wait(then_s)

    def overload_and_fail_over(self, calls_per_s: float, settle_s: float = 2.0) -> tuple[int, int]:
        """Kill the primary under an even load; return the `extremes`. Odd seeds cut its power."""
        since = self.begin(lambda _: calls_per_s / len(self.instances), settle_s)
        self.wait(1.0)
        self.fail_over(power=bool(self.world.seed % 2), then_s=THEN_S)
        return self.extremes(since)

    def extremes(self, since: float) -> tuple[int, int]:
        """Return the fewest and the most admitted calls in any second, in steps of 50 ms."""
        starts = (since + step / 20 for step in range(int((self.world.now - since - 1) * 20) + 1))
        at = partial(bisect_left, self.admitted)
        counts = [at(start + 1.0) - at(start) for start in starts]
        return min(counts), max(counts)

    def clock_seconds(self, since: float, rate: int) -> list[float]:
        """Return the admitted calls in each second of the clock, as percentages of the rate.

        In a second with fewer arrivals than the rate, they are a percentage of the arrivals.
        """

        def count(times: list[float], start: int) -> int:
            return bisect_left(times, start + 1) - bisect_left(times, start)

        starts = range(math.ceil(since), int(self.world.now))
        seconds = [(count(self.admitted, at), count(self.rejected, at)) for at in starts]
        return [100 * yes / min(rate, yes + no) for yes, no in seconds if yes + no]


@contextmanager
def told(seed: int, rule: str = f"rate: {LIMIT}/s", instances: int = INSTANCES) -> Iterator[Story]:
    with few_shards(8), World(seed) as world:
        yield Story(world, rule, instances)
        assert world.errors == []


class Overloaded(NamedTuple):
    """A limit, the instances that share it, and their demand as a multiple of the limit."""

    rate: int
    instances: int
    times: float
    more: str = ""
    """Further fields of the rule."""

    def __str__(self) -> str:
        return f"{self.rate}/s, {self.instances} instances, {self.times} times {self.more}".strip()

    def run(self, seed: int) -> tuple[list[float], tuple[int, int]]:
        """Kill the primary; return `Story.clock_seconds` and `Story.extremes`."""
        with told(seed, f"rate: {self.rate}/s, {self.more}", self.instances) as story:
            # Vary the moment of the kill within its second.
            story.wait(random.Random(seed).random())
            # A node needs some calls to tell an overload from chance.
            settle_s = max(3.0, 30 / (self.rate * (self.times - 1)))
            since = story.begin(lambda _: self.times * self.rate / self.instances, settle_s)
            story.wait(1.0)
            story.fail_over(power=bool(seed % 2), then_s=THEN_S)
            return story.clock_seconds(since, self.rate), story.extremes(since)


CASES = [
    Overloaded(1, 4, 3.0),
    Overloaded(5, 8, 3.0, "by: ['header:x-user']"),
    Overloaded(20, 8, 1.5),
    Overloaded(100, 1, 1.3),
    Overloaded(100, 2, 1.3),
    Overloaded(500, 4, 1.3),
    Overloaded(5, 8, 1.5),
    Overloaded(10, 8, 2.0),
    Overloaded(50, 8, 3.0),
    Overloaded(100, 2, 2.0),
    Overloaded(100, 8, 2.0),
    Overloaded(200, 2, 1.3),
    Overloaded(200, 4, 3.0),
    Overloaded(400, 16, 1.2),
    Overloaded(1000, 20, 1.3),
    Overloaded(1000, 20, 3.0),
    Overloaded(1100, 64, 1.3),
    Overloaded(1100, 64, 1.7),
    Overloaded(3200, 256, 1.3),
    Overloaded(5000, 20, 1.3),
]
QUICK_CASES = 6


def in_failover(seed: int, load: Load, *, power: bool) -> tuple[int, int]:
    with told(seed) as story:
        since = story.begin(load)
        story.wait(1.0)
        story.fail_over(power=power, late_s=1.0)
        before = story.answers
        story.wait(0.5)
        assert story.answers - before >= 4 * INSTANCES, "all instances use the new primary"
        assert not story.waits
        return story.extremes(since)


def after_jumps(seed: int) -> tuple[int, int]:
    def pair(first: int) -> Load:
        return lambda number: 0.6 * LIMIT if number in (first, first + 1) else 10.0 * (number % 2)

    with told(seed) as story:
        since = story.begin(pair(0))
        story.wait(1.0)
        for first in (2, 4, 6):
            story.begin(pair(first), 1.53)
        return story.extremes(since)


def after_losing_instances(seed: int) -> tuple[int, int]:
    with told(seed) as story:
        story.begin(even(3), 1.0)
        for process in story.instances[:4]:
            process.kill()
        since = story.begin(even(3), limits.QUOTA_LEASE_MS / 1000 + 0.3)
        story.wait(1.5)
        return story.extremes(since)


def asked_in_failover(
    seed: int, rate: int, instances: int = INSTANCES, times: float = 3.0
) -> tuple[int, int]:
    """Overload a limit whose calls ask the primary, and kill the primary."""
    with told(seed, f"rate: {rate}/s", instances) as story:
        extremes = story.overload_and_fail_over(times * rate)
        assert 0 < max(story.waits) <= limits.QUOTA_ASK_MS / 1000 + 0.001
        return extremes


def asked_after_jumps(seed: int, rate: int, instances: int = INSTANCES) -> tuple[int, int]:
    def pair(first: int) -> Load:
        return lambda number: rate * (0.6 * (number in (first, first + 1)) + 0.015)

    with told(seed, f"rate: {rate}/s", instances) as story:
        since = story.begin(pair(0), 1.5)
        for first in (2, 4):
            story.begin(pair(first), 1.2)
        return story.extremes(since)


def in_cold_start(seed: int, rate: int) -> int:
    """Return the most calls admitted in a second when five times the limit arrives at once."""
    with told(seed, f"rate: {rate}/s") as story:
        since = story.world.now
        story.begin(even(5 * rate / LIMIT), 1.3)
        return story.extremes(since)[1]


def holds(extremes: tuple[int, int], least: float = 0.95, most: float = 1.02) -> bool:
    return least * LIMIT <= extremes[0] and extremes[1] <= most * LIMIT


@pytest.mark.parametrize(("load", "power"), [(even(3), False), (skewed(2), True)])
def test_overload_gets_the_limit_in_every_second_of_a_failover(load: Load, power: bool) -> None:
    """Between 95 and 102 % are admitted, and no call waits."""
    extremes = in_failover(0, load, power=power)
    assert holds(extremes), extremes


def test_shares_follow_a_jump_of_demand() -> None:
    """At least 80 % are admitted in the worst second, and at most the default burst too many."""
    extremes = after_jumps(0)
    assert holds(extremes, 0.8, 1.2), extremes


@pytest.mark.parametrize("seed", WORLD_SEEDS)
@pytest.mark.parametrize(
    ("rate", "instances", "times"), [(400, 16, 2.0), (200, 8, 3.0), (100, 8, 3.0)]
)
def test_a_limit_that_asks_holds_in_every_second_of_a_failover(
    rate: int, instances: int, times: float, seed: int
) -> None:
    """Between 95 and 102 % are admitted, and no call waits longer than 20 ms."""
    least, most = asked_in_failover(seed, rate, instances, times)
    assert 95 * rate <= 100 * least <= 100 * most <= 102 * rate


@pytest.mark.parametrize("case", CASES if len(WORLD_SEEDS) > 1 else CASES[:QUICK_CASES], ids=str)
def test_every_second_of_the_clock_is_accurate(case: Overloaded) -> None:
    """With random calls and a killed primary, 95 to 102 % are admitted.

    With `LIMIT_SEEDS=20` and `-s`, this prints the accuracy table of docs/shared-limits.md.
    """
    seeds = WORLD_SEEDS if case.rate <= LIMIT else WORLD_SEEDS[:4]
    runs = [case.run(seed) for seed in seeds]
    seconds = [each for clock, _ in runs for each in clock]
    missed = [each for each in seconds if not 95 <= each <= 102]
    least, most = min(each[0] for _, each in runs), max(each[1] for _, each in runs)
    print(
        f"\n{case}: clock {min(seconds):.1f}-{max(seconds):.1f} %, missed {len(missed)} of "
        f"{len(seconds)}; any second {100 * least / case.rate:.1f}-{100 * most / case.rate:.1f} %"
    )
    assert not missed


@pytest.mark.parametrize("seed", WORLD_SEEDS)
@pytest.mark.parametrize(("rate", "instances"), [(50, 8), (100, 2)])
def test_a_low_limit_holds_under_regular_calls(rate: int, instances: int, seed: int) -> None:
    """Without random pauses, 95 to 102 % are admitted in every second of a failover."""
    with told(seed, f"rate: {rate}/s", instances) as story:
        story.is_paced = True
        least, most = story.overload_and_fail_over(3.0 * rate)
    assert 95 * rate <= 100 * least <= 100 * most <= 102 * rate


@pytest.mark.parametrize("seed", WORLD_SEEDS)
@pytest.mark.parametrize("rate", [5, 20])
def test_a_failover_keeps_the_queue_of_a_limit(rate: int, seed: int) -> None:
    """Calls that may wait start at the rate, give or take one on the edge of a second.

    Regression: the next node forgot the queued calls, and admitted as many again on top of them.
    """
    with told(seed, f"rate: {rate}/s, wait: 1s") as story:
        least, most = story.overload_and_fail_over(3.0 * rate, settle_s=4.0)
    assert rate - 1 <= least <= most <= rate + 1


def test_a_stand_in_counts_the_calls_that_waited_for_the_primary(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Clients that wait for a dead primary admit calls by themselves for the first 100 ms.

    Regression: the stand-in admitted as many again, 10 % too many in that second.
    """
    monkeypatch.setattr(shared_limits, "_PATIENT_S", 60.0)
    with told(0, "rate: 200/s") as story:
        story.begin(lambda _: 50.0, 1.0)
        # One late answer makes a client patient with the primary.
        primary = story.primary
        assert primary is not None
        primary.pause()
        story.wait(0.05)
        primary.resume()
        assert story.overload_and_fail_over(400.0)[1] <= 208


def test_a_lone_instance_reports_the_calls_that_it_rejects_itself(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The node receives few of the calls, but its counter knows the whole demand."""
    readings: list[Reading] = []
    on_answer = Estimates.on_answer
    monkeypatch.setattr(
        Estimates, "on_answer", lambda *given: readings.append(given[2]) or on_answer(*given)
    )
    with told(0, "rate: 1/s", 1) as story:
        story.begin(lambda _: 20.0, 4.0)
    assert len(readings) < 40
    assert readings[-1].asked > 50


def test_many_instances_get_a_high_limit_under_slight_overload() -> None:
    """Between 95 and 102 % are admitted, because their calls ask the primary."""
    with told(0, "rate: 1100/s", 32) as story:
        since = story.begin(lambda _: 1.1 * 1100 / 32, 2.5)
        story.wait(1.2)
        least, most = story.extremes(since)
        assert story.waits
        assert 0.95 * 1100 <= least <= most <= 1.02 * 1100


def test_clients_that_start_to_ask_lose_no_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    """At least 90 % are admitted while two busy and many quiet instances change to asking.

    Regression: the first request of each quiet instance filled the new counter.
    """
    with told(0, "rate: 1100/s", 48) as story:
        with monkeypatch.context() as delayed:
            delayed.setattr(asking, "_STARTING_GRANTS", math.inf)
            since = story.begin(lambda number: 570.0 if number < 2 else 3.5, 2.5)
        assert not story.waits
        story.wait(1.2)
        assert story.waits
        assert story.extremes(since - 0.5)[0] >= 0.9 * 1100


@pytest.mark.parametrize("seed", WORLD_SEEDS)
def test_a_limit_that_asks_follows_a_jump_of_demand(seed: int) -> None:
    """At least 80 % are admitted in the worst second."""
    least, most = asked_after_jumps(seed, 200)
    assert 160 <= least <= most <= 240


def test_a_stand_in_admits_only_the_parts_of_its_clients() -> None:
    """Two of eight instances that lose only the primary get a quarter of the limit on top."""
    with told(0, "rate: 50/s") as story:
        story.begin(even(0.15), 3.0)
        assert story.primary is not None
        cut_off = [each.name for each in story.instances[:2]]
        story.world.network.partition(cut_off, [story.primary.name])
        since = story.begin(even(0.15), 0.5)
        story.wait(1.5)
        least, most = story.extremes(since)
        assert 55 <= least <= most <= 70


@pytest.mark.parametrize("rate", [LIMIT, 50])
def test_a_cold_start_stays_within_the_limit(rate: int) -> None:
    """The burst is part of the first second's calls, not an addition to them."""
    assert 0.8 * rate <= in_cold_start(0, rate) <= rate


def test_the_shares_of_killed_instances_are_reassigned() -> None:
    """One lease after half of the instances died, the rest use the whole limit."""
    extremes = after_losing_instances(0)
    assert holds(extremes), extremes


def test_a_primary_that_was_paused_does_not_give_the_limit_away() -> None:
    """The limit holds although every lease ended at the primary and none at the instances."""
    with told(0) as story:
        since = story.begin(skewed(2))
        primary = story.primary
        assert primary is not None
        primary.pause()
        story.wait(1.5)
        primary.resume()
        story.wait(2.0)
        assert holds(story.extremes(since)), story.extremes(since)


def test_light_load_is_admitted_and_idle_instances_are_silent() -> None:
    """Calls below the limit pass, from the first on, and reports end with them."""
    with told(0) as story:
        assert story.answers == 0
        story.begin(skewed(0.5))
        story.begin(lambda _: 1.0, 4.0)
        assert len(story.rejected) <= len(story.admitted) / 200
        story.begin(even(0), 1.5)
        before = story.answers
        story.wait(3.0)
        assert story.answers == before
        assert not any(n.server.services["rules"].shares.holders for n in story._serving.values())


@pytest.mark.parametrize("rate", [f"{LIMIT}/s", "50/s"])
@pytest.mark.parametrize("alone", ["open", "closed"])
def test_without_a_primary_the_rule_decides(rate: str, alone: str) -> None:
    """`open` admits and `closed` rejects every call, until a primary answers again."""
    with told(0, f"rate: {rate}, alone: {alone}") as story:
        story.begin(even(1.5 if rate != "50/s" else 0.15), 1.0)
        for node in story.nodes.values():
            node.pause()
        story.wait(limits.QUOTA_LEASE_MS / 1000)
        story.admitted.clear()
        story.rejected.clear()
        story.wait(0.5)
        assert (bool(story.admitted), bool(story.rejected)) == (alone == "open", alone == "closed")
        for node in story.nodes.values():
            node.resume()
        story.wait(2.0)
        assert min(story.admitted[-1], story.rejected[-1]) > story.world.now - 0.5


# --- planted bugs --------------------------------------------------------------------------


def test_a_new_primary_that_forgets_absent_holders_is_found(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Planted bug: the first client that reports gets the whole limit."""
    monkeypatch.setattr(shares, "_recovery_end", lambda _held, now_s, _took_over_s: now_s)
    assert not holds(in_failover(0, even(3), power=False))


def test_a_burst_on_top_of_a_cold_start_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted bug: clients keep the tokens that they started with."""
    monkeypatch.setattr(allowance.Allowance, "_keep_cold_start", lambda *_: None)
    assert in_cold_start(0, LIMIT) > 1.1 * LIMIT


def test_shares_that_never_expire_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted bug: a dead client keeps its share."""
    monkeypatch.setattr(shares.ShareTable, "expire", lambda *_: None)
    assert not holds(after_losing_instances(0))


def test_a_demand_that_is_always_smoothed_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted bug: a jump of demand is treated as noise."""
    monkeypatch.setattr(demand, "_JUMP_DEVIATIONS", 1e9)
    assert not holds(after_jumps(0), 0.8, 1.2)


def test_a_counter_that_restarts_empty_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted bug: a new primary ignores the client's estimate."""
    on_take = CounterTable.on_take
    monkeypatch.setattr(
        CounterTable,
        "on_take",
        lambda self, *given: on_take(self, *given[:3], CounterClaim(), *given[4:]),
    )
    monkeypatch.setattr(CounterTable, "on_record", lambda *_: None)
    assert asked_in_failover(0, 50)[1] > 55


def misses_a_second(case: Overloaded) -> bool:
    return any(not 95 <= each <= 102 for seed in range(6) for each in case.run(seed)[0])


def test_replicas_that_ignore_records_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted bug: a node that takes over knows only the clients' estimates."""
    monkeypatch.setattr(CounterTable, "on_record", lambda *_: None)
    assert misses_a_second(Overloaded(10, 8, 3.0))


def test_seconds_that_never_catch_up_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted bug: a counter keeps its pace, however short the second becomes."""
    monkeypatch.setattr(overloads, "catching_up_s", lambda *_: 0.0)
    assert misses_a_second(Overloaded(10, 8, 3.0))


def test_instances_that_decide_alone_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted bug: no node stands in for the primary."""
    monkeypatch.setattr(CapabilityClient, "copies_of", lambda *_: [])
    least, most = asked_in_failover(0, 50)
    assert least < 47 or most > 52
