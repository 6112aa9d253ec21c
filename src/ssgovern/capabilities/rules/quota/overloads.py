"""Decides the calls of a node's overloaded counters, from the times of their last calls. Pure.

The times keep a counter below its ceiling, and tell when a second of the clock must catch up (see
`seconds.py`).
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import OrderedDict, deque
from collections.abc import Hashable
from dataclasses import dataclass
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.rules.quota.bucket import Bucket
from ssgovern.capabilities.rules.quota.seconds import SHORTFALL, catching_up_s

_ANSWER_S = 0.002
"""The time that an answer may need to reach its client, where the admitted call starts."""
CEILING_S = 1.0 + _ANSWER_S
"""Unless a second catches up, no interval of this length has more calls than the ceiling."""
_PACED_CALLS = 1.5
"""The room that a counter keeps when a ceiling without any margin over the rate rejects a call.

More room would admit calls in clusters, and each cluster would return a second later. Once the
demand is below the rate, the counter keeps all its room, so that the overload ends.
"""
_CLEAR_DEVIATIONS = 1.5
"""A demand that differs from the rate by this many standard deviations does so clearly."""
_CALM_S = 3.0
"""A demand that is not clearly below the rate ends an overload after this long."""
_LOST_PART = 0.005
"""A margin for admitted calls whose answers are lost, or arrive in the next second."""
_OWN_SIZE = 32
"""The memory of an `Overload` without its times, as a number of times."""


class _Mark(NamedTuple):
    """A counter's recent requests at one moment."""

    at_s: float
    asked: float


@dataclass(slots=True)
class Overload:
    """A counter whose ceiling applies, or whose calls queue."""

    since: _Mark
    """The demand is measured from here: at first the overload's start, later a recent moment."""
    next_since: _Mark
    admitted_s: deque[float]
    """Empty if the counter has no ceiling."""
    is_confirmed: bool = False
    """Whether the demand has exceeded the rate by more than chance explains.

    Until then only the bucket decides, because calls below the rate can fill it too.
    """
    calm_since_s: float = math.inf
    """Since when the demand has been within the rate."""
    recorded_s: float = -math.inf
    """When a client last recorded a call that another node had admitted."""
    primary_recorded_s: float = -math.inf
    """The same, but only for calls that the primary had admitted."""

    def take(
        self, bucket: Bucket, used: float, asked: float, now_s: float, left_s: float | None
    ) -> tuple[bool, float]:
        """Decide one call at the level `used`. Return whether it is admitted, and the new level.

        `left_s` is the rest of the clock's current second, or None if seconds must not catch up.
        """
        rate, times = bucket.calls_per_s, self.admitted_s
        calls, seconds = self._measure(bucket, asked, now_s)
        left_s = None if bucket.is_spaced else left_s
        # Prefer too low a demand, which only makes a second catch up sooner.
        demand_per_s = max(rate, (calls - math.sqrt(calls)) / seconds if seconds else 0.0)
        is_at_ceiling = (
            self.is_confirmed and len(times) == times.maxlen and now_s - times[0] < CEILING_S
        )
        is_behind = not self._until_behind_s(rate, demand_per_s, now_s, left_s)
        # A call that is admitted now could start, or be recorded, in this second or in the next.
        is_on_edge = self.is_confirmed and left_s is not None and left_s <= 3 * _ANSWER_S
        admitted = is_behind or (bucket.has_room(used) and not is_at_ceiling and not is_on_edge)
        if admitted:
            times.append(now_s)
            used = min(used + 1.0, bucket.capacity)
        elif is_at_ceiling and bucket.ceiling <= rate and calls > rate * seconds:
            used = max(used, bucket.burst - _PACED_CALLS)
        # Clients reject calls by themselves until the level leaves room, so it must do so in time.
        drained = rate * self._until_behind_s(rate, demand_per_s, now_s, left_s)
        return admitted, min(used, bucket.capacity - 1.0 + drained)

    def on_taken(self, calls: int, seconds: float, now_s: float) -> None:
        """Count calls that a client has admitted by itself during the last `seconds`."""
        taken_s = (now_s - seconds * (number + 0.5) / calls for number in range(calls))
        self.admitted_s = deque(sorted([*self.admitted_s, *taken_s]), self.admitted_s.maxlen)

    def on_record(self, bucket: Bucket, asked: float, now_s: float, *, by_primary: bool) -> None:
        """Count a call that another node has admitted."""
        self._measure(bucket, asked, now_s)
        self.admitted_s.append(now_s)
        self.recorded_s = now_s
        if by_primary:
            self.primary_recorded_s = now_s

    def is_over(self, bucket: Bucket, asked: float, now_s: float) -> bool:
        """Whether the demand has fallen below the rate: clearly, or for some time.

        Call this only while the counter has refilled, when no batch of calls inflates the demand.
        """
        calls, seconds = self._measure(bucket, asked, now_s)
        allowed = seconds * bucket.calls_per_s
        self.calm_since_s = min(self.calm_since_s, now_s) if calls <= allowed else math.inf
        return (
            calls <= allowed - _CLEAR_DEVIATIONS * math.sqrt(allowed)
            or now_s > self.calm_since_s + _CALM_S
        )

    def _measure(self, bucket: Bucket, asked: float, now_s: float) -> tuple[float, float]:
        """Compare the demand with the rate; return the faded requests and seconds."""
        # Drop old requests entirely, because those of a heavy overload would take long to fade.
        if now_s - self.next_since.at_s >= bucket.memory_s:
            self.since, self.next_since = self.next_since, _Mark(now_s, asked)
        age_s = now_s - self.since.at_s
        calls = max(0.0, asked - bucket.faded(self.since.asked, age_s))
        seconds = bucket.memory_s - bucket.faded(bucket.memory_s, age_s)
        allowed = seconds * bucket.calls_per_s
        self.is_confirmed |= calls > allowed + _CLEAR_DEVIATIONS * max(2.0, math.sqrt(allowed))
        if calls > allowed + bucket.burst:
            self.calm_since_s = math.inf
        return calls, seconds

    def _until_behind_s(
        self, rate: float, demand_per_s: float, now_s: float, left_s: float | None
    ) -> float:
        """Return how long the counter may reject calls before a second must catch up."""
        if left_s is None or not self.is_confirmed or now_s - self.since.at_s < 1.0:
            return math.inf
        least = min(math.ceil((1.0 - SHORTFALL) * rate) + int(_LOST_PART * rate), int(rate))
        times = self.admitted_s
        missing = least - len(times) + bisect_left(times, now_s + left_s - CEILING_S)
        if missing > 0:
            return max(0.0, left_s - catching_up_s(missing, demand_per_s))
        return left_s + max(0.0, 1.0 - catching_up_s(least, demand_per_s))


class OverloadTable:
    """The overloads of one node, in bounded memory."""

    def __init__(self) -> None:
        self._overloads: OrderedDict[Hashable, Overload] = OrderedDict()
        """The least recently used come first."""
        self._size = 0

    def __repr__(self) -> str:
        return f"<OverloadTable counters={len(self._overloads)} size={self._size}>"

    def get(self, key: Hashable) -> Overload | None:
        """Return a counter's overload, if it has one."""
        return self._overloads.get(key)

    def use(self, key: Hashable, ceiling: int, asked: float, now_s: float) -> Overload:
        """Return a counter's overload, and begin one if necessary."""
        overload = self._overloads.get(key)
        if overload is None or overload.admitted_s.maxlen != ceiling:
            self.end(key)
            mark = _Mark(now_s, asked)
            overload = self._overloads[key] = Overload(mark, mark, deque(maxlen=ceiling))
            self._size += _OWN_SIZE + ceiling
        self._overloads.move_to_end(key)
        while self._size > limits.QUOTA_CEILING_TIMES_MAX:
            self.end(next(iter(self._overloads)))
        return overload

    def end(self, key: Hashable) -> None:
        """Forget a counter's overload, if it has one."""
        if (overload := self._overloads.pop(key, None)) is not None:
            self._size -= _OWN_SIZE + (overload.admitted_s.maxlen or 0)
