"""Run rollouts through the real judge, on seeded traffic: `python -m benchmarks.rollouts.judge`.

Beside it stands a model of the usual fixed threshold: 99 % success in each minute, a minute without
calls is a miss, and five misses roll back. Both use the default steps. The old version fails 0.1 %
of its calls, answers 2 % with 4xx, and logs an error and sees a dependency fail with each failure
and in 0.5 % more. Of several routes, the nth has 1/n of the first one's calls; they differ in their
durations, and some fail 5 %, refuse 30 % or redirect half of their calls in both versions. Counts
arrive 8 s after their interval ends, and a change takes 1 s to apply.
"""

from __future__ import annotations

import argparse
import json
import math
import random
import re
import statistics
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, replace
from typing import NamedTuple

from benchmarks.rollouts.callers import CallerTraffic
from benchmarks.rollouts.processes import Heap
from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.deployments.comparison import DeploymentComparison
from ssgovern.capabilities.rollouts.deployments.model import (
    JUDGING,
    NOT_JUDGED,
    WORSE,
    Deployment,
)
from ssgovern.capabilities.rollouts.judging import baseline, caller_blame, callers, resources
from ssgovern.capabilities.rollouts.judging.intervals import Interval, RouteCalls
from ssgovern.capabilities.rollouts.judging.tally import Calls, CallSum
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation
from ssgovern.capabilities.rollouts.model import Rollout, RolloutPlan
from ssgovern.capabilities.rollouts.states import machine
from ssgovern.capabilities.rollouts.steps import ALL, LAST, Share
from ssgovern.model import ServiceKey

_START_S, _LONGEST_S = 1_000, 7_200
_COUNTED_S, _APPLIED_S = 8, 1


@dataclass(frozen=True)
class Setting:
    """The traffic of one row."""

    failing: float = 0.0
    """The share of its calls that the new version fails in addition."""
    slow: float = 0.0
    base: float = 0.001
    outage: bool = False
    """A dependency fails 30 % of both versions' calls for one to five minutes, at any time."""
    hiccups: bool = False
    """Each instance fails for 1 to 5 s once an hour, and new ones are slow for 30 s."""
    user: bool = False
    """One sticky user makes 0.5 % of the calls, which all fail."""
    sign: str = ""
    """The only way in which every call of the new version fails: the name of a sign."""
    scanner: bool = False
    """For one to five minutes, every instance answers two requests a second with 404."""
    timers: bool = False
    """Each instance logs 20 errors when it starts, and 5 once a minute."""
    doubles: bool = False
    """At any time the traffic doubles for good, and both versions take a fifth longer."""
    spoils: float = 0.0
    """The share of both versions' calls that fail while the new version has traffic."""
    instances: int = 6
    routes: int = 0
    """The routes that the judge can tell apart. With 0, it has only the totals."""
    part: float = 1.0
    """The share of the calls that go to the one route on which `sign` is broken."""
    keys: int = 0
    """Each new instance must cache so many keys for the first route, and each miss is slow."""
    callers: int = 0
    trouble: str = ""
    """What some callers do by themselves; see `CallerTraffic`."""
    breaks: float = 0.0
    """The share of the first caller's calls that fail if the new version answers them."""
    heap: str = ""
    """How the new version's memory grows; see `Heap`."""


class Route(NamedTuple):
    """What one route does in a sound version."""

    weight: float
    failing: float = 0.0
    refused: float = 0.02
    redirected: float = 0.0
    took_ms: float = 20.0
    has_dependency: bool = True


GOOD = {
    "calm": Setting(),
    "2 % errors in both": Setting(base=0.02),
    "a shared outage": Setting(outage=True),
    "hiccups, cold starts": Setting(hiccups=True),
    "one failing user": Setting(user=True),
    "a scanner's 404s": Setting(scanner=True),
    "timers log errors": Setting(timers=True),
    "traffic doubles": Setting(doubles=True),
}
GOOD |= {
    f"200 routes, {name}": replace(GOOD[name], routes=200)
    for name in ("calm", "a shared outage", "hiccups, cold starts", "a scanner's 404s")
}
_CALLERS = {
    f"{callers} callers, {trouble}": Setting(callers=callers, trouble=trouble)
    for callers in (3, 200)
    for trouble in ("calm", "noisy", "deploying", "with outages")
}
GOOD |= {
    "a cold cache of 50 keys": Setting(keys=50),
    "a cold cache of 500 keys": Setting(keys=500),
    "a cold cache on a route": Setting(keys=50, part=0.3, routes=20, instances=1),
    **{f"a cold cache of {keys} keys in 30 %": Setting(keys=keys, part=0.3) for keys in (50, 150)},
    **{f"a {kind} grows in the heap": Setting(heap=kind) for kind in ("cache", "slow cache")},
    **_CALLERS,
}
_WAYS = ("4xx", "3xx", "dependencies", "error-logs", "ejected", "silent")
BAD = {
    "fails every call": Setting(failing=1.0),
    **{f"always {way}": Setting(sign=way) for way in _WAYS},
    **{f"always {way}, 1 old": Setting(sign=way, instances=1) for way in _WAYS},
    "fails 20 %": Setting(failing=0.2),
    "fails 5 %": Setting(failing=0.05),
    "fails 1 %": Setting(failing=0.01),
    "makes both fail 40 %": Setting(spoils=0.4),
    "makes both fail 10 %": Setting(spoils=0.1),
    "leaks until the heap is full": Setting(heap="leak"),
    "slow in 30 %": Setting(slow=0.3),
    "slow in 30 %, and cold": Setting(slow=0.3, keys=50),
    **{f"breaks 1 of {name}": replace(caller, breaks=1 / 3) for name, caller in _CALLERS.items()},
    "7 % get 4xx, totals only": Setting(sign="4xx", part=0.07, instances=1),
    "40 % get 3xx, totals only": Setting(sign="3xx", part=0.4, instances=1),
    **{
        f"a route of 1 %: {sign}": Setting(sign=sign, part=0.01, routes=20)
        for sign in ("failing", "4xx", "3xx", "slow", "gone")
    },
}


class Traffic:
    """The calls of one rollout."""

    def __init__(self, setting: Setting, rate: float, seed: str) -> None:
        self._setting, self._rate, self._rng = setting, rate, random.Random(seed)
        self.instances = setting.instances
        self._timers_s = [self._rng.randrange(0, 60, 10) for _ in range(2 * self.instances)]
        self.new_instances = self._warm_instances = 0
        self.started_s = _START_S + 10 * self._rng.random()
        self._shares = [(0.0, 0.0, False)]
        """From when, the new version's share, and whether the split is reversed."""
        outage_s = self.started_s + self._rng.uniform(0, 1_000)
        self._outage = outage_s, outage_s + self._rng.uniform(60, 300)
        self._user = self._rng.random()
        self._routes = self._drawn_routes()
        self._cached = 0.0
        self.callers = CallerTraffic(
            setting.callers, setting.trouble, rate, self._rng, self._binomial
        )
        self.heap = Heap(setting.heap, seed)
        self.harmed = 0.0
        self.first_withdrawal_s = math.inf

    def steer(self, now_s: float, share: float, *, is_reversed: bool = False) -> None:
        """Give the new version a share."""
        if share != self._shares[-1][1]:
            self._shares.append((now_s + _APPLIED_S, share, is_reversed))
            if not share:
                self.first_withdrawal_s = min(self.first_withdrawal_s, now_s - self.started_s)

    def of_callers(self, start_s: int) -> callers.CallerInterval:
        """Draw the calls that the callers receive in ten seconds."""
        moments_s = (start_s + n + 0.5 for n in range(10))
        shares = [
            next(share[1] for share in reversed(self._shares) if share[0] <= at_s)
            for at_s in moments_s
        ]
        broken = self._setting.breaks * sum(shares) / 10
        self.harmed += 10 * self._rate * broken
        return callers.CallerInterval(1000 * start_s, self.callers.draw(start_s - _START_S, broken))

    @property
    def widest(self) -> float:
        """The largest share that the new version has had."""
        return max(share[1] for share in self._shares)

    def _missed(self, calls: int) -> float:
        """Fill the new instances' caches; return the share of these calls that missed them."""
        if not (size := self._setting.keys * self.new_instances):
            return 0.0
        misses = (size - self._cached) * -math.expm1(-calls / size)
        self._cached += misses
        return misses / calls

    def _drawn_routes(self) -> list[Route]:
        """Return the routes. If only a part of the calls is broken, the first route has it."""
        setting, rng = self._setting, self._rng
        broken = [Route(setting.part, refused=0.0)] if setting.part < 1 else []
        left = 1 - sum(route.weight for route in broken)
        if setting.routes <= 1:
            return [*broken, Route(left, refused=0.0 if broken else 0.02)]
        whole = sum(1 / rank for rank in range(1, setting.routes + 1))
        return broken + [
            Route(
                weight=left / rank / whole,
                failing=rng.choices((0.0, 0.01, 0.05), (8, 1, 1))[0],
                refused=rng.choices((0.0, 0.02, 0.3), (5, 4, 1))[0],
                redirected=rng.choices((0.0, 0.5), (9, 1))[0],
                took_ms=rng.choice((2.0, 10.0, 20.0, 100.0)),
                has_dependency=rng.random() < 0.3,
            )
            for rank in range(1, setting.routes + 1)
        ]

    def interval(self, start_s: int) -> Interval:
        """Draw the calls of ten seconds."""
        if self.new_instances:
            self.heap.run(start_s, self._shares[-1][1] * self.instances / self.new_instances)
        drawn: dict[str, tuple[list[Calls], list[Calls]]] = {}
        ends_s = [entry[0] for entry in self._shares[1:]] + [math.inf]
        for (from_s, share, is_reversed), to_s in zip(self._shares, ends_s, strict=True):
            if (seconds := min(to_s, start_s + 10) - max(from_s, start_s)) > 0:
                is_user_new = (self._user if is_reversed else 1 - self._user) < share
                parts = (share, is_user_new, start_s - from_s < 30), (1 - share, not is_user_new, 0)
                for side, (its_share, has_user, is_cold) in enumerate(parts):
                    faults = self._faults(its_share, has_user, is_cold, is_new=not side)
                    for name, calls in self._draw(start_s, seconds * its_share, *faults, not side):
                        drawn.setdefault(name, ([], []))[side].append(calls)
        timers_s = self._timers_s[: self.new_instances], self._timers_s[self.instances :]
        if self._setting.scanner and self._outage[0] <= start_s < self._outage[1]:
            for some, timer_s in zip(drawn.setdefault("unknown", ([], [])), timers_s, strict=True):
                scans = 20 * len(timer_s)
                some.append(Calls(scans, 0, {1.0: scans}, {"4xx": scans}))
        new, old = (
            self._with_errors(
                _sum([call_counts for both in drawn.values() for call_counts in both[n]]),
                start_s,
                timer_s,
            )
            for n, timer_s in enumerate(timers_s)
        )
        routes = {
            name: RouteCalls(name, _sum(samples[0]), _sum(samples[1]))
            for name, samples in drawn.items()
        }
        is_counted = self._setting.routes and self._setting.sign not in ("silent", "ejected")
        return Interval(1000 * start_s, self._spoilt(new), old, routes if is_counted else {})

    def _with_errors(self, calls: Calls, start_s: int, timers_s: list[int]) -> Calls:
        errors = calls.failed + self._binomial(calls.total - calls.count("4xx"), 0.005)
        logged = errors + 5 * self._setting.timers * timers_s.count(start_s % 60)
        signs = {**calls.signs, "dependencies": errors, "error-logs": logged}
        return calls._replace(signs=signs)

    def _spoilt(self, new: Calls) -> Calls:
        """Add what only the new version does, other than the outcomes of its calls."""
        sign, signs = self._setting.sign, dict(new.signs)
        started, self._warm_instances = (
            self.new_instances - self._warm_instances,
            self.new_instances,
        )
        signs["error-logs"] += 20 * started * self._setting.timers
        if sign == "silent":
            return Calls()
        if sign == "ejected":
            # A breaker of slow calls or of 429 leaves no failure to count, and soon no call.
            return Calls(signs={sign: self.new_instances * bool(new.total)})
        is_error = sign in ("dependencies", "error-logs")
        return new._replace(signs=signs | ({sign: new.total} if is_error else {}))

    def _faults(
        self, share: float, has_user: bool, is_cold: object, *, is_new: bool
    ) -> tuple[float, float]:
        """Return the shares of a version's calls that fail and that are slow, on every route."""
        setting = self._setting
        failing = setting.base + is_new * setting.failing
        failing += setting.spoils * (is_new or share < 1)
        slow = 0.02 + is_new * setting.slow
        if setting.user and has_user and share:
            failing += 0.005 / share
        if setting.hiccups and share:
            instances = math.ceil(share * self.instances) if is_new else self.instances
            stalled = self._binomial(instances, 10 / 3_600)
            failing += stalled * self._rng.uniform(0.1, 0.5) / instances
            slow = 0.6 if is_cold else slow
        return failing, slow

    def _draw(
        self, start_s: int, seconds: float, failing: float, slow: float, is_new: bool
    ) -> Iterator[tuple[str, Calls]]:
        """Yield one version's calls to each route, if it had all traffic for so many seconds."""
        setting = self._setting
        is_down = setting.outage and self._outage[0] <= start_s < self._outage[1]
        is_busy = setting.doubles and start_s >= self._outage[0]
        seconds *= 1 + is_busy
        for rank, route in enumerate(self._routes):
            if not (calls := self._binomial(10**6, self._rate * seconds * route.weight / 1e6)):
                continue
            sign = setting.sign if is_new and not rank else ""
            outage = is_down * route.has_dependency * (0.3 if setting.routes <= 1 else 1.0)
            failed = self._binomial(calls, failing + route.failing + outage + (sign == "failing"))
            refused = self._binomial(calls - failed, route.refused + (sign in ("4xx", "gone")))
            answered = calls - failed - refused
            redirected = self._binomial(answered, route.redirected + (sign == "3xx"))
            missed = self._missed(calls) if is_new and not rank else 0.0
            slowest = self._binomial(calls, slow + missed + (sign == "slow"))
            slower = self._binomial(calls - slowest, 0.08)
            counts = calls - slower - slowest, slower, slowest
            took_ms = route.took_ms * (1.2 if is_busy else 1)
            took = {
                took_ms * factor: n for factor, n in zip((1, 2.5, 10), counts, strict=True) if n
            }
            self.harmed += calls * (bool(sign) + is_new * (setting.failing + setting.slow))
            self.harmed += failed * bool(setting.spoils)
            name = "unknown" if sign == "gone" else f"GET /{rank}"
            yield name, Calls(calls, failed, took, {"4xx": refused, "3xx": redirected})

    def _binomial(self, tries: int, chance: float) -> int:
        if chance >= 1 or chance <= 0:
            return tries * (chance >= 1)
        if (variance := tries * chance * (1 - chance)) > 30:
            return min(tries, max(0, round(self._rng.gauss(tries * chance, math.sqrt(variance)))))
        hits, left, log_miss = 0, tries, math.log1p(-chance)
        while (left := left - 1 - int(math.log(1 - self._rng.random()) / log_miss)) >= 0:
            hits += 1
        return hits


def _sum(some: list[Calls]) -> Calls:
    return some[0] if len(some) == 1 else CallSum.of(*some).as_calls() if some else Calls()


class Ending(NamedTuple):
    """How a rollout ended."""

    is_rolled_back: bool
    all_traffic_s: float
    has_told: bool = False
    """Whether a person was told that the service or a caller has not recovered."""
    is_stalled: bool = False
    """Whether it had no verdict after 100 minutes."""


def ours(traffic: Traffic) -> Ending:
    """Drive the real machine and judge."""
    now_ms = round(1000 * traffic.started_s)
    rollout = Rollout(
        namespace="default",
        group="default",
        service="orders",
        number=1,
        plan=RolloutPlan(to="v2", steps=[Share(5), Share(25), Share(50), LAST]),
        started_ms=now_ms,
        since_ms=now_ms,
        old_instances=traffic.instances,
        old_versions=["v1"],
        state="proposed",
    )
    machine.begin(rollout, now_ms, "")
    drawn = [traffic.interval(index) for index in range(_START_S - 600, _START_S, 10)]
    all_traffic_s, has_told = math.inf, False
    before = baseline.before_change(drawn, is_all=True)
    of_callers = [traffic.of_callers(index) for index in range(_START_S - 600, _START_S, 10)]
    rollout.caller_watch = callers.frozen(of_callers)
    for start_s in range(_START_S, _LONGEST_S, 10):
        state = None
        while state != rollout.state and not rollout.is_decided:
            state = rollout.state
            through_ms = machine.counted_through_ms(rollout)
            counts = drawn[max(0, (through_ms - drawn[0].start_ms) // 10_000) :]
            running = rollout.wanted_new, traffic.instances
            from_ms = caller_blame.counted_through_ms(rollout) or now_ms
            complete = of_callers[(from_ms - drawn[0].start_ms) // 10_000 : -1]
            seen = RoundObservation(now_ms, *running, None, counts, before=before, callers=complete)
            machine.advance(rollout, seen._replace(processes=traffic.heap.seen_at(now_ms)))
        is_withdrawn = rollout.awaits_recovery or rollout.awaits_callers
        has_told |= is_withdrawn and machine.is_stalled(rollout, now_ms)
        traffic.new_instances = rollout.wanted_new
        traffic.steer(now_ms / 1000, rollout.percent / ALL, is_reversed=bool(rollout.strikes))
        if rollout.percent == ALL:
            all_traffic_s = min(all_traffic_s, now_ms / 1000 - traffic.started_s)
        drawn.append(traffic.interval(start_s))
        of_callers.append(traffic.of_callers(start_s))
        if rollout.is_decided:
            break
        now_ms = 1000 * (start_s + 10 + _COUNTED_S)
    is_worse = rollout.state == "reverting"
    if rollout.state == "retiring" and traffic.heap.kind:
        is_worse = _is_worse_after_promotion(traffic, start_s + 10)
    return Ending(is_worse, all_traffic_s, has_told, not rollout.is_decided)


def _is_worse_after_promotion(traffic: Traffic, from_s: int) -> bool:
    for start_s in range(from_s, from_s + limits.DEPLOYMENT_OPEN_MS // 1000, 10):
        traffic.heap.run(start_s, 1)
        if resources.first_finding(traffic.heap.seen_at(1000 * start_s), ()):
            traffic.steer(start_s, 0)
            return True
    return False


def deployed(traffic: Traffic) -> Ending:
    """Replace an instance every 10 s, without a rollout. A verdict of "worse" is the rollback."""
    deployment = Deployment(
        version="v2",
        started_ms=1000 * _START_S,
        old_versions=["v1"],
        old_instances=traffic.instances,
    )
    comparison = DeploymentComparison(ServiceKey("default", "default", "orders"), deployment)
    first_s, until_ms = math.inf, deployment.started_ms + limits.DEPLOYMENT_OPEN_MS
    while deployment.is_open and comparison.through_ms < until_ms:
        if (start_s := comparison.through_ms // 1000) >= _START_S:
            traffic.new_instances = min(traffic.new_instances + 1, traffic.instances)
            traffic.steer(start_s, traffic.new_instances / traffic.instances)
        comparison.add([traffic.interval(start_s)], traffic.new_instances)
        comparison.add_processes(traffic.heap.seen_at(comparison.through_ms))
        decided_s = comparison.through_ms / 1000 + _COUNTED_S
        if deployment.verdict != JUDGING:
            first_s = min(first_s, decided_s)
    if is_worse := deployment.verdict == WORSE:
        traffic.steer(decided_s, 0)
    return Ending(is_worse, first_s - _START_S, is_stalled=deployment.verdict == NOT_JUDGED)


def fixed(traffic: Traffic) -> Ending:
    """Drive the model of a fixed threshold."""
    misses, now_s = 0, _START_S + 10
    for share in (0.05, 0.25, 0.5):
        traffic.steer(now_s - _APPLIED_S, share)
        passes = 0
        while passes < 2:
            minute = [traffic.interval(index).new for index in range(now_s, now_s + 60, 10)]
            now_s += 60
            calls, failed = (
                sum(call_counts.total for call_counts in minute),
                sum(call_counts.failed for call_counts in minute),
            )
            is_miss = not calls or failed > 0.01 * calls
            passes, misses = passes + (not is_miss), misses + is_miss
            if misses == 5:
                traffic.steer(now_s + _COUNTED_S, 0)
                return Ending(is_rolled_back=True, all_traffic_s=math.inf)
    return Ending(is_rolled_back=False, all_traffic_s=now_s - traffic.started_s)


def cell(
    name: str, rate: float, runs: int, routes: int, *, has_fixed: bool, is_deployed: bool = False
) -> dict[str, dict[str, float]]:
    """Return the figures of the judges for one setting and rate."""
    found, setting = {}, (GOOD | BAD)[name]
    # The fixed threshold knows no routes, and drawing their calls takes long.
    judges = (ours, fixed) if has_fixed and not setting.routes else (ours,)
    setting = replace(setting, routes=setting.routes or routes)
    for judge in (deployed,) if is_deployed else judges:
        traffics = [Traffic(setting, rate, f"{name} {rate} {n}") for n in range(runs)]
        endings = [judge(traffic) for traffic in traffics]
        withdrawals_s = sorted(traffic.first_withdrawal_s + _APPLIED_S for traffic in traffics)
        found[judge.__name__] = {
            "rolled_back": sum(ending.is_rolled_back for ending in endings) / runs,
            "stopped_early": sum(
                ending.is_rolled_back and ending.all_traffic_s == math.inf for ending in endings
            )
            / runs,
            "before_full": sum(
                traffic.started_s + traffic.first_withdrawal_s < traffic.heap.full_s
                for traffic in traffics
            )
            / runs,
            "widest": statistics.median(traffic.widest for traffic in traffics),
            "told": sum(ending.has_told for ending in endings) / runs,
            "stalled": sum(ending.is_stalled for ending in endings) / runs,
            "withdrawn": sum(withdrawal_s < math.inf for withdrawal_s in withdrawals_s) / runs,
            "median_s": withdrawals_s[runs // 2],
            "p95_s": withdrawals_s[math.ceil(0.95 * runs) - 1],
            "harmed": statistics.median(traffic.harmed for traffic in traffics),
            "all_traffic_s": statistics.median(ending.all_traffic_s for ending in endings),
        }
    return found


def _text(name: str, found: dict[str, float]) -> str:
    share = f"{100 * found['rolled_back']:.1f} %"
    if name in GOOD:
        others = ", ".join(
            f"{100 * found[outcome]:.1f} %" for outcome in ("withdrawn", "told", "stalled")
        )
        return f"{share}, {others}, {found['all_traffic_s'] / 60:.0f} min"
    share += f", {100 * found['before_full' if BAD[name].heap else 'stopped_early']:.1f} %"
    return f"{share}, {found['median_s']:.0f}/{found['p95_s']:.0f} s, {found['harmed']:.0f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=1_000, help="rollouts in each cell")
    parser.add_argument("--rates", type=float, nargs="+", default=[1, 10, 100, 1_000])
    parser.add_argument("--only", default="", help="the rows whose names match this")
    parser.add_argument("--routes", type=int, default=0, help="for the rows that have none")
    parser.add_argument("--ours", action="store_true", help="leave out the fixed threshold")
    parser.add_argument("--deployed", action="store_true", help="deploy without a rollout")
    parser.add_argument("--jobs", type=int, default=None)
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    if not arguments.json:
        print("good versions: rolled back, withdrawn, told a person, stalled, median time to all")
        print(
            "bad versions: rolled back, before all traffic, median/p95 to withdrawal, calls harmed"
        )
        print("leaks: called worse, before the heap was full, median/p95 to that verdict")
    with ProcessPoolExecutor(arguments.jobs) as pool:
        cells = {
            (name, rate): pool.submit(
                cell,
                name,
                rate,
                arguments.runs,
                arguments.routes,
                has_fixed=not arguments.ours,
                is_deployed=arguments.deployed,
            )
            for name in GOOD | BAD
            if re.search(arguments.only, name) and not (arguments.deployed and "callers" in name)
            for rate in arguments.rates
        }
        for (name, rate), future in cells.items():
            found = future.result()
            if arguments.json:
                print(json.dumps({"setting": name, "rate": rate, **found}))
            else:
                texts = (f"{judge} {_text(name, result):40}" for judge, result in found.items())
                print(f"{name:34}{rate:6g}/s ", *texts, flush=True)


if __name__ == "__main__":
    main()
