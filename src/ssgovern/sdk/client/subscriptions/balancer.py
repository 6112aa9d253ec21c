"""Client-side load balancing: chooses the instance for the next call.

Pure: lists, time and randomness are passed in. All strategies choose among available instances. If
there are none, they fall back to instances that are unavailable only because they are unhealthy.
Health is the only condition that is ignored, because a measurement can be wrong, whereas an
instance's own status and an operator's override are deliberate. Instances that failed recently are
skipped as long as there are others.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right
from collections.abc import Container, Sequence
from enum import StrEnum
from itertools import accumulate
from typing import Protocol

from ssgovern.model import Instance, Status
from ssgovern.runtime import Rng

AVOID_FIRST_S = 5.0
"""How long an instance is skipped after a failed call; doubles with each further failure."""
AVOID_MOST_S = 60.0
SAME_MOMENT_S = 1.0
"""Failures that are at most this far apart are treated as simultaneous.

They are assumed to have one common cause that lies outside the instances.
"""


class Strategy(StrEnum):
    """How `choose` picks the instance for the next call."""

    __module__ = "ssgovern"

    WEIGHTED_RANDOM = "weighted_random"
    ROUND_ROBIN = "round_robin"
    LEAST_RECENTLY_FAILED = "least_recently_failed"
    ZONE_FIRST = "zone_first"


class _Failure:
    """The consecutive failures of one instance."""

    __slots__ = ("at_s", "avoid_until_s", "count")

    def __init__(self) -> None:
        self.at_s = 0.0
        self.avoid_until_s = 0.0
        self.count = 0


class Balancer:
    """Balances one caller's calls over the instances of one service."""

    __slots__ = ("_failures", "_far", "_near", "_rng", "_source", "_strategy", "_zone")

    def __init__(self, rng: Rng, strategy: Strategy, *, zone: str = "") -> None:
        self._rng = rng
        self._strategy = strategy
        self._zone = zone
        self._failures: dict[str, _Failure] = {}
        self._source: Sequence[Instance] | None = None
        self._far = WeightedPool[Instance]((), rng)
        self._near: WeightedPool[Instance] | None = None

    def __repr__(self) -> str:
        return f"<Balancer {self._strategy.value} failures={len(self._failures)}>"

    def choose(
        self, instances: Sequence[Instance], now_s: float, strategy: Strategy | None = None
    ) -> Instance | None:
        """Return the instance for the next call, or None if none may take traffic.

        Pass the same `instances` object for as long as the list is unchanged. The balancer rebuilds
        its lookup tables whenever it receives a different object.
        """
        if instances is not self._source:
            self._prepare(instances)
        strategy = strategy or self._strategy
        if strategy is Strategy.LEAST_RECENTLY_FAILED:
            return self._choose_least_recently_failed(now_s)
        if strategy is Strategy.ZONE_FIRST and self._near is not None:
            near = self._pick(self._near, Strategy.WEIGHTED_RANDOM, now_s)
            if near is not None:
                return near
        chosen = self._pick(self._far, strategy, now_s)
        # If all instances failed recently, choose among those that have had the most time to
        # recover.
        return chosen or self._choose_least_recently_failed(now_s)

    def report_failure(self, instance_id: str, now_s: float) -> None:
        """Record that a call to an instance failed, so that the instance is skipped for a while.

        That time grows with each consecutive failure.
        """
        failure = self._failures.setdefault(instance_id, _Failure())
        if now_s > failure.avoid_until_s + AVOID_MOST_S:
            failure.count = 0
        elif now_s < failure.avoid_until_s:
            # Calls that were already in flight tend to fail together, so count them as one failure.
            failure.at_s = now_s
            return
        avoid_s = min(AVOID_MOST_S, AVOID_FIRST_S * 2.0**failure.count)
        if avoid_s < AVOID_MOST_S:
            failure.count += 1
        failure.at_s = now_s
        failure.avoid_until_s = now_s + avoid_s

    def report_success(self, instance_id: str) -> None:
        """Forget the failures of an instance."""
        self._failures.pop(instance_id, None)

    def _prepare(self, instances: Sequence[Instance]) -> None:
        self._source = instances
        usable = [instance for instance in instances if instance.available]
        if not usable:
            usable = [instance for instance in instances if lacks_only_health(instance)]
        self._far = WeightedPool(usable, self._rng, before=self._far)
        near = [i for i in usable if i.zone == self._zone] if self._zone else []
        self._near = WeightedPool(near, self._rng) if near else None
        if self._failures:
            ids = {instance.id for instance in instances}
            self._failures = {k: f for k, f in self._failures.items() if k in ids}

    def _pick(
        self, pool: WeightedPool[Instance], strategy: Strategy, now_s: float
    ) -> Instance | None:
        """Pick an instance that has not failed recently; None if there is none."""
        avoided = {
            instance_id for instance_id, f in self._failures.items() if now_s < f.avoid_until_s
        }
        if strategy is Strategy.ROUND_ROBIN:
            return pool.next_in_turn(avoided)
        return pool.weighted_random(avoided)

    def _choose_least_recently_failed(self, now_s: float) -> Instance | None:
        failed_s = {
            instance_id: f.at_s
            for instance_id, f in self._failures.items()
            # Ignore old failures. Otherwise a single instance that has never failed would get every
            # call.
            if now_s <= f.avoid_until_s + AVOID_MOST_S
        }
        chosen = self._far.weighted_random(failed_s.keys())
        if chosen is not None or not self._far.instances:
            return chosen
        # All instances have failed. Choose among the ones whose failures are oldest. Take several,
        # because a single instance could not carry the load alone. The more time has passed since
        # the latest failure, the more instances are included.
        at_s = [failed_s[instance.id] for instance in self._far.instances]
        until_s = min(at_s) + max(SAME_MOMENT_S, now_s - max(at_s))
        return self._far.weighted_random({i for i, at in failed_s.items() if at >= until_s})


class Weighted(Protocol):
    """An instance, or an object that represents an instance with a different weight."""

    @property
    def id(self) -> str: ...

    @property
    def weight(self) -> float: ...


class WeightedPool[W: Weighted]:
    """A set of instances to choose from, with data precomputed to make each choice fast."""

    __slots__ = ("_rng", "_schedule", "_sums", "instances")

    def __init__(
        self, instances: Sequence[W], rng: Rng, *, before: WeightedPool[W] | None = None
    ) -> None:
        self.instances = instances
        self._rng = rng
        self._sums = list(accumulate(instance.weight for instance in instances))
        self._schedule: list[tuple[float, str, W]] | None = None
        if before is not None and before._schedule is not None:
            self._schedule = self._new_schedule(before._schedule)

    def weighted_random(self, avoided: Container[str]) -> W | None:
        if not self.instances:
            return None
        chosen = self._draw(self.instances, self._sums)
        if chosen.id not in avoided:
            return chosen
        others = [instance for instance in self.instances if instance.id not in avoided]
        if not others:
            return None
        return self._draw(others, list(accumulate(instance.weight for instance in others)))

    def _draw(self, instances: Sequence[W], sums: list[float]) -> W:
        index = bisect_right(sums, self._rng.random() * sums[-1])
        # Floating-point rounding can put the index one past the end.
        return instances[min(index, len(instances) - 1)]

    def next_in_turn(self, avoided: set[str]) -> W | None:
        """Pick the instance with the fewest calls relative to its weight.

        This is known as stride scheduling. Equal weights give plain round robin. Starting offsets
        are random, so that callers that start together do not all call the same instance first.
        """
        if self._schedule is None:
            self._schedule = self._new_schedule([])
        schedule = self._schedule
        passed_over = []
        chosen = None
        while schedule:
            usage, instance_id, instance = heapq.heappop(schedule)
            if instance_id not in avoided:
                chosen = instance
                heapq.heappush(schedule, (usage + 1.0 / instance.weight, instance_id, instance))
                break
            passed_over.append((usage, instance_id, instance))
        now = schedule[0][0] if schedule else 0.0
        for usage, instance_id, instance in passed_over:
            # Advance the counter of a skipped instance. Otherwise it would later get every call
            # until its counter had caught up with the others.
            heapq.heappush(schedule, (max(usage, now), instance_id, instance))
        return chosen

    def _new_schedule(self, before: list[tuple[float, str, W]]) -> list[tuple[float, str, W]]:
        usage = {instance_id: usage for usage, instance_id, _ in before}
        start = before[0][0] if before else 0.0
        schedule = [
            (
                usage[i.id] if i.id in usage else start + self._rng.random() / i.weight,
                i.id,
                i,
            )
            for i in self.instances
        ]
        heapq.heapify(schedule)
        return schedule


def lacks_only_health(instance: Instance) -> bool:
    """Whether an instance could take traffic if its health were ignored.

    Such an instance is used only as a last resort.
    """
    return instance.status is Status.UP and instance.enabled and instance.weight > 0.0
