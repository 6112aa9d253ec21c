"""Counts the calls under rate limits that are too small to divide into shares for each client.

Pure. The counters are kept on the primary of the service's shard. While the primary does not
answer, a replica counts in its place, as the *stand-in*.

The counters are kept only in memory. A node that lacks a counter starts it from the client's
estimate, so that a failover does not give every key a new burst.

For a while after such a start, some clients may be *absent*: they have not contacted this node, and
their calls are still admitted elsewhere. To keep the total within the limit, the node uses only the
part of the rate that belongs to the clients that have contacted it.

An estimate is too coarse for a ceiling or a queue. While a counter is overloaded, clients therefore
*record* each admitted call at the shard's other nodes, which can then continue exactly.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Hashable
from dataclasses import dataclass
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.rules.quota.bucket import Bucket
from ssgovern.capabilities.rules.quota.overloads import CEILING_S, Overload, OverloadTable

_KEPT_S = 5.0
"""How long a counter is kept after its last use, at least."""
_RECOVERY_S = limits.QUOTA_RECOVERY_MS / 1000.0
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
"""An overload ends when the demand is within the rate, and the room has reached this part of the
burst, or of one second's calls.
"""
_FRESH_CALLS = 0.5
"""A client's faded count of rejections shows an overload from this value."""
_FAILOVER_S = 15.0
"""For this long after its last record, a node that has taken a counter over trusts its own count.

Clients with few calls still arrive from the previous node then.
"""
_RECORD_DELAY_S = 0.1
"""The longest expected time between an admission and the arrival of its record."""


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
    rejected: float = 0.0
    """How many calls the client has rejected since its last request, because the counter was full.

    The count fades like `Reading.asked`.
    """
    silent_s: float = 0.0
    """With `stand_in`: how long the primary has not answered this client."""


@dataclass(slots=True)
class _Recovery:
    """The period after a counter was rebuilt from a client's estimate.

    During it, the counter holds back the part of the rate that belongs to the clients that have not
    yet contacted this node.
    """

    since_s: float
    until_s: float
    shares: dict[bytes, float]

    @property
    def absent(self) -> float:
        """The part of the rate that is held back."""
        present = sum(self.shares.values())
        return 0.0 if present >= _ALL_SHARES else 1.0 - present

    def reserved_s(self, from_s: float, to_s: float) -> float:
        """Return how many seconds between `from_s` and `to_s` must not refill the counter's room.

        The calls that the rate allows in those seconds are reserved for the clients that have not
        contacted this node.
        """
        return self.absent * max(0.0, min(to_s, self.until_s) - max(from_s, self.since_s))


class _Counter(NamedTuple):
    used: float
    asked: float
    at_s: float
    recovery: _Recovery | None
    cold_until_s: float
    withheld: float = 0.0
    """The room that the counter does not gain during its cold start.

    It gains that room afterwards, unless it has rejected a call. Otherwise calls that keep to the
    rate would be charged twice for the first second.
    """
    unneeded_s: float = 0.0


def _started(bucket: Bucket, claim: CounterClaim, now_s: float) -> _Counter:
    """Return a new counter, or one that is restored from a client's estimate."""
    used, asked = min(claim.reading.used, bucket.capacity), claim.reading.asked
    if used:
        return _Counter(used, asked, now_s, _Recovery(now_s, now_s + _RECOVERY_S, {}), now_s)
    if not bucket.cold_s:
        return _Counter(0.0, asked, now_s, None, now_s)
    used, withheld = bucket.burst - bucket.cold_calls, bucket.calls_per_s * bucket.cold_s
    return _Counter(used, asked, now_s, None, now_s + bucket.cold_s, withheld)


def _drained(old: _Counter, bucket: Bucket, claim: CounterClaim, now_s: float) -> _Counter:
    """Return a counter as it is at `now_s`."""
    used, seconds = old.used, now_s - max(old.at_s, old.cold_until_s)
    if old.recovery is not None:
        seconds -= old.recovery.reserved_s(old.at_s, now_s)
    withheld = 0.0 if claim.rejected >= _FRESH_CALLS else old.withheld
    if now_s >= old.cold_until_s:
        used, withheld = bucket.drained(used - withheld, seconds), 0.0
    # The rule may have been changed to a smaller burst.
    used, asked = min(used, bucket.capacity), bucket.faded(old.asked, now_s - old.at_s)
    return _Counter(used, asked, now_s, old.recovery, old.cold_until_s, withheld)


def _moved(old: _Counter | None, bucket: Bucket, claim: CounterClaim, now_s: float) -> _Counter:
    """Return a counter that this node takes over from another."""
    used = _continued(old, bucket, claim, now_s)
    recovery = _Recovery(now_s + _MOVING_S, now_s + _RECOVERY_S, {})
    return _Counter(used, claim.reading.asked, now_s, recovery, now_s)


def _continued(old: _Counter | None, bucket: Bucket, claim: CounterClaim, now_s: float) -> float:
    """Return the initial `used` value of a moved counter."""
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
        self._overloads = OverloadTable()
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
        claim: CounterClaim,
        now_s: float,
        second_left_s: float,
    ) -> tuple[bool, Reading]:
        """Admit and count one call if the counter has room for it.

        `second_left_s` is the rest of the wall clock's current second. Return whether the call was
        admitted, and the counter's new state.
        """
        key, counter = (owner, name), self._pop(owner, name, now_s)
        if claim.moved and self._is_outdated(key, counter, now_s):
            counter = _moved(counter, bucket, claim, now_s)
            self._overloads.end(key)
        elif counter is None or self._has_cooled(key, counter, bucket, now_s):
            counter = _started(bucket, claim, now_s)
        else:
            counter = _drained(counter, bucket, claim, now_s)
        used, asked, _, recovery, cold_until_s, withheld, _ = counter
        if recovery is not None:
            if claim.session not in recovery.shares:
                # Take the highest estimate of any client. The first client to ask may be one with
                # few calls, whose estimate is too low.
                if recovery.absent:
                    used = max(used, min(claim.reading.used, bucket.capacity))
                recovery.shares[claim.session] = claim.share
            if claim.stand_in:
                # This node is a replica that counts in place of the primary. The clients that have
                # not contacted it may go on using the primary indefinitely, so keep reserving their
                # rate.
                recovery.until_s = now_s + _RECOVERY_S
            if now_s >= recovery.until_s or len(recovery.shares) > _RECOVERING_CLIENTS_MAX:
                recovery = None
        if recovery is None:
            used = max(used, min(used + claim.taken, bucket.capacity))
        asked += 1.0 + claim.rejected
        overload = self._maybe_overload(key, bucket, claim, Reading(used, asked), now_s)
        if overload is None:
            admitted = bucket.has_room(used)
            used += admitted
        else:
            # In a cold start, and while clients are absent, a second should have fewer calls.
            is_cold = now_s + second_left_s - 1.0 < cold_until_s
            left_s = None if is_cold or (recovery and recovery.absent) else second_left_s
            if recovery is None and claim.taken:
                overload.on_taken(min(claim.taken, bucket.ceiling), claim.silent_s, now_s)
            admitted, used = overload.take(bucket, used, asked, now_s, left_s)
        unneeded_s = max(now_s, cold_until_s) + max(_KEPT_S, used / bucket.calls_per_s)
        withheld = withheld if admitted else 0.0
        counter = _Counter(used, asked, now_s, recovery, cold_until_s, withheld, unneeded_s)
        self._put(owner, name, counter)
        return admitted, Reading(max(0.0, used), asked, overload is not None)

    def on_record(
        self, owner: Hashable, name: bytes, bucket: Bucket, claim: CounterClaim, now_s: float
    ) -> None:
        """Count a call that another node has admitted under overload.

        `claim.reading` is that node's answer.
        """
        counter, used = self._pop(owner, name, now_s), claim.reading.used
        if counter is not None:
            # Add the call, in case this node admits calls at the same time as the other one.
            used = max(used, bucket.drained(counter.used, now_s - counter.at_s) + 1.0)
        used = min(used, bucket.capacity)
        unneeded_s = now_s + max(_KEPT_S, used / bucket.calls_per_s)
        asked = claim.reading.asked
        self._put(owner, name, _Counter(used, asked, now_s, None, -math.inf, 0.0, unneeded_s))
        overload = self._overloads.use((owner, name), bucket.ceiling, asked, now_s)
        overload.on_record(bucket, asked, now_s, by_primary=not claim.stand_in)

    def is_counted_by_primary(
        self, owner: Hashable, name: bytes, silent_s: float, now_s: float
    ) -> bool:
        """Whether the primary still admits calls, although a client lost it `silent_s` ago."""
        overload = self._overloads.get((owner, name))
        since_s = now_s - min(silent_s - _RECORD_DELAY_S, CEILING_S)
        return overload is not None and overload.primary_recorded_s > since_s

    def _has_cooled(self, key: Hashable, counter: _Counter, bucket: Bucket, now_s: float) -> bool:
        """Whether a counter is so idle that its next request begins a cold start again.

        The counter must have drained, have had no request for at least `bucket.cold_s`, and not be
        in a mere pause of an overload.
        """
        draining_s = max(0.0, counter.used - counter.withheld) / bucket.calls_per_s
        drained_s = max(counter.at_s, counter.cold_until_s) + draining_s
        if not bucket.cold_s or now_s < max(drained_s, counter.at_s + bucket.cold_s):
            return False
        overload = self._overloads.get(key)
        asked = bucket.faded(counter.asked, now_s - counter.at_s)
        return overload is None or overload.is_over(bucket, asked, now_s)

    def _is_outdated(
        self, key: tuple[Hashable, bytes], counter: _Counter | None, now_s: float
    ) -> bool:
        """Whether another node may have admitted calls that this node has not counted."""
        if counter is None:
            return True
        overload = self._overloads.get(key)
        is_recorded = overload is not None and now_s - overload.recorded_s < _FAILOVER_S
        return now_s - counter.at_s > (_KEPT_S if is_recorded else _MOVING_S)

    def _maybe_overload(
        self, key: Hashable, bucket: Bucket, claim: CounterClaim, reading: Reading, now_s: float
    ) -> Overload | None:
        """Begin, continue or end a counter's overload, depending on its state before a call."""
        rate, room = bucket.calls_per_s, bucket.burst - reading.used
        overload = self._overloads.get(key)
        if not bucket.ceiling:
            # Other clients may have a ceiling for the same counter, but it would miss this call.
            if overload is not None and overload.admitted_s.maxlen:
                self._overloads.end(key)
            return None
        if room < _RELIEVED_PART * min(bucket.burst, rate):
            applies = overload is not None or room - 1.0 < max(1.0, _NEARLY_FULL_S * rate)
        elif overload is None:
            applies = claim.rejected >= _FRESH_CALLS
        else:
            applies = not overload.is_over(bucket, reading.asked, now_s)
        if applies:
            return self._overloads.use(key, bucket.ceiling, reading.asked, now_s)
        self._overloads.end(key)
        return None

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
        self._overloads.end((owner, counters.popitem(last=False)[0]))
        self.counters -= 1
        if not counters:
            del self._owners[owner]
