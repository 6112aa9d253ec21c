"""The token buckets that the primary keeps for limits that are not divided into shares.

Pure. This is soft state: it is in no log. A primary that lacks a counter starts it from the
client's estimate, so that a failover does not give every key a new burst.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable
from typing import NamedTuple

from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.quota.bucket import Bucket, CounterState

_KEPT_S = 5.0
"""How long a counter is kept after its last use, at least."""


class _Counter(NamedTuple):
    used: float
    asked: float
    at_s: float
    expires_s: float


class CounterTable:
    """The counters of one node.

    Counters are grouped by *owner*: a service together with the side, caller or callee, at which
    its limits apply. Eviction works on one owner at a time.
    """

    def __init__(self) -> None:
        self._owners: OrderedDict[Hashable, OrderedDict[bytes, _Counter]] = OrderedDict()
        """Owners and their counters; the least recently used come first."""
        self._largest: Hashable = None
        self.counters = 0
        self.evicted = 0
        """The number of counters that were dropped for lack of room."""

    def __repr__(self) -> str:
        return f"<CounterTable counters={self.counters} evicted={self.evicted}>"

    def on_take(
        self,
        owner: Hashable,
        name: bytes,
        bucket: Bucket,
        estimate: CounterState,
        now_s: float,
        *,
        was_alone: bool = False,
    ) -> tuple[bool, CounterState]:
        """Admit and count one call if there is room. Return the decision and the new state.

        `was_alone` means that the client's `estimate` includes calls that no node has counted.
        """
        used, asked = estimate
        if (counter := self._pop(owner, name, now_s)) is not None:
            seconds = now_s - counter.at_s
            # Each client's estimate covers the calls of all clients, so do not add estimates up.
            used = max(bucket.drained(counter.used, seconds), used if was_alone else 0.0)
            asked = bucket.faded(counter.asked, seconds)
        # An estimate can be too high, and the rule may have been changed to a smaller burst.
        used = min(used, bucket.capacity)
        admitted = bucket.has_room(used)
        state = CounterState(used + admitted, asked + 1.0)
        expires_s = now_s + max(_KEPT_S, state.used / bucket.calls_per_s)
        self._put(owner, name, _Counter(*state, now_s, expires_s))
        return admitted, state

    def _pop(self, owner: Hashable, name: bytes, now_s: float) -> _Counter | None:
        """Remove and return a counter, which the caller must then `_put` back."""
        self._drop_expired(owner, now_s)
        self._drop_expired(next(iter(self._owners), None), now_s)
        counters = self._owners.get(owner)
        if counters is None:
            counters = self._owners[owner] = OrderedDict()
        self._owners.move_to_end(owner)
        counter = counters.pop(name, None)
        self.counters += counter is None
        return counter

    def _put(self, owner: Hashable, name: bytes, counter: _Counter) -> None:
        counters = self._owners[owner]
        counters[name] = counter
        if len(counters) >= len(self._owners.get(self._largest, ())):
            self._largest = owner
        if self.counters > limits.QUOTA_COUNTERS_MAX:
            # Evict from the owner with the most counters, so that a flood of keys at one service
            # does not reset the counters of another.
            self._drop_oldest(self._largest)
            self.evicted += 1

    def _drop_expired(self, owner: Hashable, now_s: float) -> None:
        """Drop up to two drained counters, so that the table shrinks as it is used."""
        for _ in range(2):
            counters = self._owners.get(owner)
            if counters is None or next(iter(counters.values())).expires_s > now_s:
                return
            self._drop_oldest(owner)

    def _drop_oldest(self, owner: Hashable) -> None:
        counters = self._owners[owner]
        counters.popitem(last=False)
        self.counters -= 1
        if not counters:
            del self._owners[owner]
