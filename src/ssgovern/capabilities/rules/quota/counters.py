"""Counts the calls under rate limits that are too small to divide into shares for each client.

Pure. The counters are kept on the primary of the service's shard. While the primary does not
answer, a replica counts in its place, as the *stand-in*.

The counters are kept only in memory. A node that lacks a counter starts it from the client's
estimate, so that a failover does not give every key a new burst.

For a while after such a start, some clients may be *absent*: they have not contacted this node, and
their calls are still admitted elsewhere. To keep the total within the limit, the node uses only the
part of the rate that belongs to the clients that have contacted it.

An estimate is too coarse for the ceiling or the queue of a low rate. While such a counter is
overloaded, clients therefore *record* each admitted call at the shard's other nodes, which can then
continue exactly.
"""

from __future__ import annotations

import math
from collections import OrderedDict, deque
from collections.abc import Hashable
from dataclasses import dataclass
from typing import NamedTuple

from ssgovern import limits

_MEMORY_S = 5.0
_MEMORY_CALLS = 20
_RECOVERING_CLIENTS_MAX = 64
_MOVING_S = 0.3
"""How long a node waits for a counter's clients after the counter has moved to it.

The node assumes that a client that has not contacted it by then has its calls admitted elsewhere.
"""
_ALL_SHARES = 0.9
"""The total share at which a node assumes that all clients of a limit have contacted it.

The node adds up the shares of the clients that have contacted it. Until the sum reaches this value,
it reserves the rest of the rate for the other clients. The value is below 1 because the shares are
only estimates.
"""
_NEARLY_FULL_S = 0.1
"""A counter becomes overloaded when its room falls below the calls of this time, or one call."""
_RELIEVED_PART = 0.9
"""An overload ends when the room reaches this part of the burst, or of one second's calls."""
_PACED_CALLS = 1.5
"""The room that a counter keeps when a ceiling without any margin over the rate rejects a call.

More room would admit calls in clusters, and each cluster would return a second later. Once the
demand is below the rate, the counter keeps all its room, so that the overload ends.
"""
_RECORD_DELAY_S = 0.1
"""The longest expected time between an admission and the arrival of its record."""
_CEILING_S = 1.002
"""The length of the time window in which at most `Bucket.ceiling` calls are admitted.

The ceiling is meant per second. The window is slightly longer, because some answers take longer
than others to reach their client.
"""
_ROUNDING = 1e-9


class Bucket(NamedTuple):
    """The parameters of a counter, which works as a leaky bucket.

    Each admitted call raises the counter by one. The counter drains at `calls_per_s`, and has room
    for `burst` calls.
    """

    calls_per_s: float
    burst: float
    wait_s: float = 0.0
    cold_calls: float = 0.0
    cold_s: float = 0.0
    """In its first `cold_s` seconds, a new counter admits only `cold_calls` calls in total."""
    ceiling: int = 0
    """The most calls that are admitted in any one second; 0 for no cap.

    The cap applies only while the counter is overloaded. Even then calls pause by chance, and the
    next second would admit the room gained in a pause on top of the rate.
    """

    @property
    def capacity(self) -> float:
        """The highest level: the burst, and the calls that may queue for `wait_s`."""
        return self.burst + self.wait_s * self.calls_per_s

    def has_room(self, used: float) -> bool:
        """Whether one more call is admitted, possibly after a delay."""
        return used + 1.0 <= self.capacity + _ROUNDING

    def delay_s(self, used: float) -> float:
        """Return how long a call must wait until the level `used` has drained to `burst`."""
        return max(0.0, used - self.burst) / self.calls_per_s

    def drained(self, used: float, seconds: float) -> float:
        """Return how much of `used` is left after draining for some time."""
        return max(0.0, used - seconds * self.calls_per_s)

    def faded(self, asked: float, seconds: float) -> float:
        """Return a count of recent requests, reduced exponentially for the time that has passed."""
        return asked * math.exp(-seconds / self._memory_s)

    def is_exceeded_by(self, asked: float) -> bool:
        """Whether a count of recent requests is more than the rate allows."""
        return asked > self._memory_s * self.calls_per_s

    @property
    def _memory_s(self) -> float:
        return max(_MEMORY_S, _MEMORY_CALLS / self.calls_per_s)


class Reading(NamedTuple):
    """The state of a counter.

    `used` is how much of the burst is used now. `asked` counts the recent requests of all clients,
    with exponential decay. `overloaded` is set while the counter's ceiling applies.
    """

    used: float = 0.0
    asked: float = 0.0
    overloaded: bool = False


class CounterClaim(NamedTuple):
    """The state that a client sends along with its request to count a call.

    `reading` is the client's estimate of the counter, and `share` is its own part of the rate.
    """

    session: bytes = b""
    reading: Reading = Reading()
    share: float = 1.0
    taken: int = 0
    """How many calls the client has admitted since its last request, without asking a node."""
    stand_in: bool = False
    moved: bool = False
    full: bool = False
    """Whether the client has just seen the counter used up, with no room for another call.

    `stand_in` is set if the primary does not answer, so that the client asks a replica to count in
    its place. `moved` is set if another node kept this counter until now.
    """


@dataclass(slots=True)
class _Recovery:
    """The period after a counter was rebuilt from a client's estimate.

    During it, the counter holds back the part of the rate that belongs to the clients that have not
    yet contacted this node.
    """

    since_s: float
    until_s: float
    shares: dict[bytes, float]

    def reserved_s(self, from_s: float, to_s: float) -> float:
        """Return how many seconds between `from_s` and `to_s` must not refill the counter's room.

        The calls that the rate allows in those seconds are reserved for the clients that have not
        contacted this node.
        """
        present = sum(self.shares.values())
        seconds = min(to_s, self.until_s) - max(from_s, self.since_s)
        return 0.0 if present >= _ALL_SHARES else (1.0 - present) * max(0.0, seconds)


@dataclass(slots=True)
class _Overload:
    """The recent admissions of a counter whose ceiling applies, or whose calls queue."""

    admitted_s: deque[float]
    """Empty if the counter has no ceiling."""
    recorded_s: float = -math.inf
    """When a client last recorded a call that another node had admitted."""
    primary_recorded_s: float = -math.inf
    """The same, but only for calls that the primary had admitted."""

    def is_at_ceiling(self, now_s: float) -> bool:
        times = self.admitted_s
        return len(times) == times.maxlen and now_s - times[0] < _CEILING_S


class _Counter(NamedTuple):
    used: float
    asked: float
    at_s: float
    unneeded_s: float
    recovery: _Recovery | None
    cold_until_s: float


def _has_cooled(counter: _Counter, bucket: Bucket, now_s: float) -> bool:
    """Whether a counter is so idle that its next request begins a cold start again.

    The counter must have drained, and have had no request for at least `bucket.cold_s`.
    """
    drained_s = max(counter.at_s, counter.cold_until_s) + counter.used / bucket.calls_per_s
    return now_s >= max(drained_s, counter.at_s + bucket.cold_s)


def _continued(old: _Counter | None, bucket: Bucket, claim: CounterClaim, now_s: float) -> float:
    """Return the initial `used` value of a counter that this node takes over from another."""
    used = 0.0 if old is None else bucket.drained(old.used, now_s - old.at_s)
    used = min(max(used, claim.reading.used), bucket.capacity)
    if not claim.full:
        return used
    # The client saw the counter used up, so assume that the counter is still nearly used up.
    # `stand_in` means that this node is a replica that counts in place of the primary. In that case
    # the client first waited for the primary in vain. No call was admitted during that wait, so
    # leave room for the calls that the rate allows in that time.
    waited_s = limits.QUOTA_SWITCH_MS / 1000.0 if claim.stand_in else 0.0
    # Raise the level by a whole number of calls. Its fractional part then stays the same, so the
    # next call is admitted at the same moment as it would have been on the previous node.
    return used + max(0, math.floor(bucket.capacity - used - waited_s * bucket.calls_per_s))


class CounterTable:
    """The counters of one node.

    Counters are grouped by *owner*: a service together with the side, caller or callee, at which
    its limits apply. Eviction works on one owner at a time.
    """

    def __init__(self) -> None:
        self._owners: OrderedDict[Hashable, OrderedDict[bytes, _Counter]] = OrderedDict()
        """Owners and their counters; the least recently used come first."""
        self._largest: Hashable = None
        self._overloads: OrderedDict[tuple[Hashable, bytes], _Overload] = OrderedDict()
        """The overloaded counters with a ceiling or records; the least recently used come first."""
        self.counters = 0
        self.evicted = 0
        """The number of counters that were dropped for lack of room."""

    def __repr__(self) -> str:
        return f"<CounterTable counters={self.counters} evicted={self.evicted}>"

    def on_take(
        self, owner: Hashable, name: bytes, bucket: Bucket, claim: CounterClaim, now_s: float
    ) -> tuple[bool, Reading]:
        """Admit and count one call if the counter has room for it.

        Return whether the call was admitted, and the counter's new state.
        """
        key, counter = (owner, name), self._pop(owner, name, now_s)
        recovered_s = now_s + limits.QUOTA_RECOVERY_MS / 1000.0
        if claim.moved and self._is_outdated(key, counter, now_s):
            used, asked = _continued(counter, bucket, claim, now_s), claim.reading.asked
            recovery: _Recovery | None = _Recovery(now_s + _MOVING_S, recovered_s, {})
            cold_until_s = now_s
            self._overloads.pop(key, None)
        elif counter is None or (bucket.cold_s and _has_cooled(counter, bucket, now_s)):
            used, asked = min(claim.reading.used, bucket.capacity), claim.reading.asked
            recovery = _Recovery(now_s, recovered_s, {}) if used else None
            cold_until_s = now_s
            if bucket.cold_s and not used:
                used, cold_until_s = bucket.burst - bucket.cold_calls, now_s + bucket.cold_s
        else:
            recovery, cold_until_s, used = counter.recovery, counter.cold_until_s, counter.used
            seconds = now_s - max(counter.at_s, cold_until_s)
            if recovery is not None:
                seconds -= recovery.reserved_s(counter.at_s, now_s)
            if now_s >= cold_until_s:
                used = bucket.drained(used, seconds)
            # The rule may have been changed to a smaller burst.
            used = min(used, bucket.capacity)
            asked = bucket.faded(counter.asked, now_s - counter.at_s)
        if recovery is not None:
            if claim.session not in recovery.shares:
                recovery.shares[claim.session] = claim.share
                # Take the highest estimate of any client. The first client to ask may be one with
                # few calls, whose estimate is too low.
                used = max(used, min(claim.reading.used, bucket.capacity))
            if claim.stand_in:
                # This node is a replica that counts in place of the primary. The clients that have
                # not contacted it may go on using the primary indefinitely, so keep reserving their
                # rate.
                recovery.until_s = recovered_s
            if now_s >= recovery.until_s or len(recovery.shares) > _RECOVERING_CLIENTS_MAX:
                recovery = None
        if recovery is None:
            used = max(used, min(used + claim.taken, bucket.capacity))
        admitted, overload = bucket.has_room(used), self._maybe_overload(key, bucket, used)
        if admitted and overload is not None:
            admitted = not overload.is_at_ceiling(now_s)
            if admitted:
                overload.admitted_s.append(now_s)
            elif bucket.ceiling <= bucket.calls_per_s and bucket.is_exceeded_by(asked):
                used = max(used, bucket.burst - _PACED_CALLS)
        used, asked = used + admitted, asked + 1.0
        unneeded_s = max(now_s, cold_until_s) + max(_MEMORY_S, used / bucket.calls_per_s)
        self._put(owner, name, _Counter(used, asked, now_s, unneeded_s, recovery, cold_until_s))
        return admitted, Reading(max(0.0, used), asked, overload is not None)

    def on_record(
        self, owner: Hashable, name: bytes, bucket: Bucket, claim: CounterClaim, now_s: float
    ) -> None:
        """Count a call that another node has admitted under overload.

        `claim.reading` is that node's answer.
        """
        counter, used = self._pop(owner, name, now_s), claim.reading.used
        if counter is not None:
            used = max(used, bucket.drained(counter.used, now_s - counter.at_s))
        used = min(used, bucket.capacity)
        unneeded_s = now_s + max(_MEMORY_S, used / bucket.calls_per_s)
        self._put(owner, name, _Counter(used, claim.reading.asked, now_s, unneeded_s, None, now_s))
        overload = self._overload((owner, name), bucket)
        overload.admitted_s.append(now_s)
        overload.recorded_s = now_s
        if not claim.stand_in:
            overload.primary_recorded_s = now_s

    def is_counted_by_primary(
        self, owner: Hashable, name: bytes, silent_s: float, now_s: float
    ) -> bool:
        """Whether the primary still admits calls, although a client lost it `silent_s` ago."""
        overload = self._overloads.get((owner, name))
        since_s = now_s - min(silent_s - _RECORD_DELAY_S, _CEILING_S)
        return overload is not None and overload.primary_recorded_s > since_s

    def _is_outdated(
        self, key: tuple[Hashable, bytes], counter: _Counter | None, now_s: float
    ) -> bool:
        """Whether another node may have admitted calls that this node has not counted."""
        if counter is None:
            return True
        overload = self._overloads.get(key)
        is_recorded = overload is not None and now_s - overload.recorded_s < _MEMORY_S
        return not is_recorded and now_s - counter.at_s > _MOVING_S

    def _maybe_overload(
        self, key: tuple[Hashable, bytes], bucket: Bucket, used: float
    ) -> _Overload | None:
        """Begin, continue or end a counter's overload, depending on its level before a call."""
        if not bucket.ceiling:
            return None
        room = bucket.burst - used
        if room >= _RELIEVED_PART * min(bucket.burst, bucket.calls_per_s):
            self._overloads.pop(key, None)
        elif key in self._overloads or room - 1.0 < max(1.0, _NEARLY_FULL_S * bucket.calls_per_s):
            return self._overload(key, bucket)
        return None

    def _overload(self, key: tuple[Hashable, bytes], bucket: Bucket) -> _Overload:
        overload = self._overloads.pop(key, None)
        if overload is None or overload.admitted_s.maxlen != bucket.ceiling:
            overload = _Overload(deque(maxlen=bucket.ceiling))
        self._overloads[key] = overload
        if len(self._overloads) > limits.QUOTA_CEILINGS_MAX:
            self._overloads.popitem(last=False)
        return overload

    def _pop(self, owner: Hashable, name: bytes, now_s: float) -> _Counter | None:
        """Remove and return a counter, which the caller must then `_put` back."""
        self._drop_unneeded(owner, now_s)
        self._drop_unneeded(next(iter(self._owners), None), now_s)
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

    def _drop_unneeded(self, owner: Hashable, now_s: float) -> None:
        """Drop up to two drained counters, so that the table shrinks as it is used."""
        for _ in range(2):
            counters = self._owners.get(owner)
            if counters is None or next(iter(counters.values())).unneeded_s > now_s:
                return
            self._drop_oldest(owner)

    def _drop_oldest(self, owner: Hashable) -> None:
        counters = self._owners[owner]
        counters.popitem(last=False)
        self.counters -= 1
        if not counters:
            del self._owners[owner]
