"""Chooses one of the instances that lanes and routes allow.

Pure: time and randomness are passed in. A pool is built when instances, rules or ejections change,
so that a choice takes constant time.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Sequence
from itertools import accumulate
from math import inf, log
from random import Random
from typing import NamedTuple
from zlib import crc32

from ssgovern.model import Instance
from ssgovern.sdk.client.subscriptions.balancer import WeightedPool
from ssgovern.sdk.rules.language.matching import compile_key, labels_of, sticky_point
from ssgovern.sdk.rules.language.model import BalancePolicy
from ssgovern.sdk.rules.language.request import RequestFacts

WARMUP_FLOOR = 0.1
WARMUP_STEPS = 20
NEAR_INSTANCES_MIN = 2
"""A caller prefers its own zone only if that zone has at least this many instances.

Otherwise a lone instance would receive all the calls made in its zone.
"""
HASH_SLOTS = 4096
REFUSAL_MEMORY = 10
"""How many attempts an instance must serve after a refusal before its low load counts again."""


class Upstream:
    """A caller's state for one instance, such as its number of calls in flight.

    The object is kept while the instance stays in the list with the same id and address.
    """

    __slots__ = (
        "address",
        "distrust",
        "has_timed_out",
        "host",
        "id",
        "in_flight",
        "instance",
        "is_outside",
        "labels",
        "port",
        "rests_until_s",
        "since_s",
        "streams",
    )

    def __init__(self, instance: Instance, since_s: float, *, is_outside: bool = False) -> None:
        self.id = instance.id
        self.is_outside = is_outside
        """Whether this stands for the host that the request names, and has no address."""
        self.in_flight = 0
        self.streams = 0
        """The calls in flight whose answer has begun."""
        self.distrust = 0
        """Counts down from `REFUSAL_MEMORY` after each refused or failed attempt."""
        self.has_timed_out = False
        """Whether the last failed attempt was accepted, and then got no answer in time."""
        self.rests_until_s = -inf
        """The end of the `Retry-After` that came with the instance's last 503."""
        self.since_s = since_s
        """When the instance became available; used for warm-up."""
        self.update(instance)

    def __repr__(self) -> str:
        return f"<Upstream {self.address} in_flight={self.in_flight}>"

    def update(self, instance: Instance) -> None:
        """Adopt a new state of the instance."""
        self.instance = instance
        self.host, self.port, self.address = instance.host, instance.port, instance.address
        self.labels = labels_of(instance)


class _WeightedUpstream(NamedTuple):
    id: str
    weight: float
    upstream: Upstream


class UpstreamPool:
    """A non-empty set of instances, with one balancing strategy."""

    __slots__ = (
        "_by_slot",
        "_key",
        "_random",
        "_sums",
        "_weighted",
        "_weights",
        "fresh_until_s",
        "pick",
        "upstreams",
    )

    def __init__(
        self, upstreams: Sequence[Upstream], balance: BalancePolicy, now_s: float, rng: Random
    ) -> None:
        self.upstreams = upstreams
        self._random = rng.random
        self._weights = [member.instance.weight for member in upstreams]
        self.fresh_until_s = inf
        """The time at which the weights must be recomputed; infinite unless an instance warms up.
        """
        for index, upstream in enumerate(upstreams if balance.warmup_s else ()):
            if (warmth := (now_s - upstream.since_s) / balance.warmup_s) < 1.0:
                self._weights[index] *= max(WARMUP_FLOOR, warmth)
                self.fresh_until_s = now_s + balance.warmup_s / WARMUP_STEPS
        self._sums = list(accumulate(self._weights))
        self.pick: Callable[[RequestFacts], Upstream] = self._least_loaded
        if balance.by == "hash" and balance.key:
            self._key = compile_key(balance.key)
            self._by_slot: dict[int, Upstream] = {}
            self.pick = self._by_hash
        elif balance.by in ("weighted-random", "round-robin"):
            pairs = zip(upstreams, self._weights, strict=True)
            self._weighted = WeightedPool([_WeightedUpstream(u.id, w, u) for u, w in pairs], rng)
            self.pick = self._in_turn if balance.by == "round-robin" else self._at_random

    def _least_loaded(self, _: RequestFacts) -> Upstream:
        """Draw two instances at random by weight; pick the one with less load for its weight."""
        sums, last = self._sums, len(self._sums) - 1
        first = bisect_right(sums, self._random() * sums[last], 0, last)
        one = self.upstreams[first]
        if not one.in_flight or not last:
            return one
        weight = self._weights[first]
        point = self._random() * (sums[last] - weight)
        second = bisect_right(
            sums, point if point < sums[first] - weight else point + weight, 0, last
        )
        other = self.upstreams[second]
        if other.distrust:
            # An instance that refuses quickly looks idle, and would win every comparison.
            return one
        # Compare the loads as they would be with the new call added. Otherwise an idle instance
        # would always win, however low its weight.
        if (other.in_flight + 1) * weight < (one.in_flight + 1) * self._weights[second]:
            return other
        return one

    def _at_random(self, _: RequestFacts) -> Upstream:
        chosen = self._weighted.weighted_random(())
        assert chosen is not None, "a pool is not empty"
        return chosen.upstream

    def _in_turn(self, _: RequestFacts) -> Upstream:
        chosen = self._weighted.next_in_turn(set())
        assert chosen is not None, "a pool is not empty"
        return chosen.upstream

    def _by_hash(self, facts: RequestFacts) -> Upstream:
        """Choose an instance by the hash of the request's key, using weighted rendezvous hashing.

        When an instance is added or removed, only the keys that it gains or loses change instance.
        """
        value = self._key(facts)
        if not value:
            return self._least_loaded(facts)
        slot = crc32(value.encode(errors="replace")) % HASH_SLOTS
        owner = self._by_slot.get(slot)
        if owner is None:
            scores = [
                -log(1.0 - sticky_point(upstream.id, str(slot))) / weight
                for upstream, weight in zip(self.upstreams, self._weights, strict=True)
            ]
            owner = self._by_slot[slot] = self.upstreams[scores.index(min(scores))]
        return owner


class ZonedPool:
    """A pool that prefers the instances in the caller's zone.

    If the instance that it picks there already has `spill_calls` calls in flight, it picks among
    all zones instead.
    """

    __slots__ = ("_everywhere", "_near", "_spill_calls", "fresh_until_s", "pick", "upstreams")

    def __init__(
        self,
        upstreams: Sequence[Upstream],
        balance: BalancePolicy,
        *,
        zone: str,
        spill_calls: float,
        now_s: float,
        rng: Random,
    ) -> None:
        self.upstreams = upstreams
        self._everywhere = UpstreamPool(upstreams, balance, now_s, rng)
        self.fresh_until_s = self._everywhere.fresh_until_s
        self.pick = self._everywhere.pick
        if zone and balance.near == "zone":
            near = [upstream for upstream in upstreams if upstream.instance.zone == zone]
            if NEAR_INSTANCES_MIN <= len(near) < len(upstreams):
                self._near = UpstreamPool(near, balance, now_s, rng)
                self._spill_calls = spill_calls
                self.pick = self._near_first

    def _near_first(self, facts: RequestFacts) -> Upstream:
        chosen = self._near.pick(facts)
        return chosen if chosen.in_flight < self._spill_calls else self._everywhere.pick(facts)
