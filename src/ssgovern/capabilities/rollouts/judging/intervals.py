"""What the judge receives and returns for one interval, and the measures that it shares. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging.signals import Signal, SignalName
from ssgovern.capabilities.rollouts.judging.tally import Calls, CallSum, Tally

WARM_UP_CALLS = 500
"""The calls that warm an instance up. A JVM compiles its code after hundreds, whatever the time."""
DOUBTFUL_SHARE = 0.1
"""So many bad calls are worth a closer look, even if they prove nothing yet."""


class RouteCalls(NamedTuple):
    """Both versions' calls to one route in one interval. Only successes have latencies."""

    name: str
    new: Calls = Calls()
    old: Calls = Calls()
    is_guessed: bool = False
    """Whether only callers use this name, while the service reports names of its own."""


class Interval(NamedTuple):
    """The calls of both versions in one interval."""

    start_ms: int
    new: Calls
    old: Calls
    routes: Mapping[str, RouteCalls] = {}
    """The same calls by the key of their route."""
    whole: Calls | None = None
    """Both versions' calls, if a proxy knows more about them together than about each."""
    gap_until_ms: int = 0
    """If counts may be missing because of a collector, the end of that period; otherwise 0."""
    is_proxied: bool = False
    """Whether a gateway or a proxy has counted calls to the service."""

    def of_both(self) -> Calls:
        """Return the calls to the whole service."""
        return self.whole or CallSum.of(self.new, self.old).as_calls()


class IntervalContext(NamedTuple):
    """What the judge has to know about an interval besides its counts."""

    new_instances: int = 1
    old_instances: int = 1
    ignored: Collection[str] = ()
    """The signals that are turned off or excused."""
    share: float = 0.0
    """The share of the calls that the rule gives to the new version, from 0 to 1."""
    is_drawn: bool = False
    """Whether that share of the calls certainly reached it."""
    patience_ms: int = 0
    """How long callers may take to find a new instance."""
    stuck: int = 0
    """The calls that waited at the last strike. Their callers may send no others."""
    was_side_by_side: bool = False
    """Whether steps compare both versions before the new one has all traffic."""
    is_worker: bool = False
    """Whether the service receives no calls. Its only calls are then the jobs that it consumes."""
    step_ms: int | None = None
    """For how long the new version has had its share; None if no rollout controls its traffic."""
    trend_calls: int = WARM_UP_CALLS
    """The calls of an instance after which its slow calls must show a falling trend."""
    was_slow: bool = False
    """Whether it has had a strike for slow calls."""
    was_withdrawn: bool = False
    """Whether it has been withdrawn for slow calls, with or without a strike."""
    is_first_share: bool = False

    def is_cold(self, tally: Tally) -> bool:
        """Whether the new instances are still warming up."""
        return tally.warming_calls < WARM_UP_CALLS * self.new_instances


class Strike(NamedTuple):
    """Why the new version must lose its traffic."""

    signal: SignalName
    route: str = ""
    """The key of the route that decided, if one did."""


class Slowness(NamedTuple):
    """A call is slow if it exceeds the old version's p95 both by a factor and by a time."""

    factor: float
    more_ms: float

    def limit_ms(self, old: CallSum) -> float:
        """Return the longest duration that is not slow."""
        p95_ms = old.p95_ms
        return max(p95_ms * self.factor, p95_ms + self.more_ms)


SLOW, SLOW_ON_ROUTE, SLOW_WHILE_COLD = Slowness(1.25, 5), Slowness(1.5, 20), Slowness(3, 25)


def slower_than(limit_ms: float, latencies: Mapping[float, int]) -> int:
    """Return how many calls took longer than a limit."""
    return sum(count for took_ms, count in latencies.items() if took_ms > limit_ms)


def traded(signal: Signal, new: CallSum, old: CallSum) -> float:
    """Return the share of its calls for which the old version has a worse outcome instead."""
    if not (signal.better_than and new.calls and old.calls):
        return 0.0
    new_share, old_share = (
        sum(map(total.bad, signal.better_than)) / total.calls for total in (new, old)
    )
    return max(0.0, old_share - new_share)


def aligned(time_ms: int) -> int:
    """Return the start of the interval that a time is in."""
    return time_ms - time_ms % limits.ROLLOUT_INTERVAL_MS
