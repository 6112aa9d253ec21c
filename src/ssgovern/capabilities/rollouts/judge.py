"""Compares the calls of a new version with those of the old one. Pure.

For each interval, the judge asks whether the new version has more than its share of the bad calls
of both. An outage that hits both therefore blames neither. Failed and slow calls are judged apart.

The evidence is a likelihood ratio, for several guesses of how much worse the new version is. Its
product over the intervals is a score that never falls far below 1 (a CUSUM), so a version that
turns bad late is caught as fast as one that starts bad. ADR 56 explains the constants.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Literal, NamedTuple

from pydantic import BaseModel, ConfigDict, Field

from ssgovern.capabilities.rollouts import limits

Strike = Literal["failing", "slow"]

_WORSE = (2.0, 5.0, 20.0, 100.0)
"""The guesses: how many times worse than tolerated the new version is."""
_FAILED_TOLERATED, _SLOW_TOLERATED = 1.5, 2.0
_EVIDENCE_MAX, _BASELINE_EVIDENCE_MAX = 30.0, 10.0
"""The most that one interval adds, so that a hiccup cannot decide. With all traffic on the new
version, every instance's hiccup counts against it.
"""
_STRIKE, _CALM = 300.0, 10.0
_SLOWER, _SLOWER_MS, _TAIL = 1.25, 5.0, 0.05
"""A call is slow if it takes this much longer than all but the tail of the old version's calls."""
_LATENCY_CALLS_MIN = 20
_GRAVE_CALLS = 5


class Calls(NamedTuple):
    """One version's calls in one interval. Attempts that were retried count as calls."""

    total: int = 0
    failed: int = 0
    latencies: Mapping[float, int] = {}
    """The number of calls by their duration in milliseconds."""


class Interval(NamedTuple):
    """The calls of both versions in one interval."""

    start_ms: int
    new: Calls
    old: Calls


class Record(BaseModel):
    """The base of stored state. Fields may be added; unknown ones are ignored."""

    model_config = ConfigDict(defer_build=True)


class CallSummary(Record):
    """One version's calls, for people."""

    calls: int
    failed: int
    slow: int = Field(description="calls clearly slower than the old version's p95")
    p95_ms: float
    failing_at_most: float = Field(description="the highest share of failures that is plausible")


class CallSum(Record):
    """One version's calls, summed over intervals."""

    calls: int = 0
    failed: int = 0
    slow: int = 0
    latencies: dict[float, int] = Field(default={}, description="calls by milliseconds")

    def add(self, calls: Calls) -> None:
        """Add the calls of an interval."""
        self.calls += calls.total
        self.failed += calls.failed
        for duration_ms, count in calls.latencies.items():
            self.latencies[duration_ms] = self.latencies.get(duration_ms, 0) + count

    @property
    def p95_ms(self) -> float:
        """The duration that 95 % of the calls did not exceed; 0 without calls."""
        tail = _TAIL * sum(self.latencies.values())
        for duration_ms in sorted(self.latencies, reverse=True):
            if (tail := tail - self.latencies[duration_ms]) < 0:
                return duration_ms
        return 0.0

    def summary(self) -> CallSummary:
        """Return the figures without the histogram."""
        return CallSummary(
            calls=self.calls,
            failed=self.failed,
            slow=self.slow,
            p95_ms=self.p95_ms,
            failing_at_most=min(1.0, _at_most(self.failed) / (self.calls or 1)),
        )


class Tally(Record):
    """The evidence against a new version."""

    through_ms: int = Field(default=0, description="the end of the last interval that was added")
    baseline_until_ms: int = Field(
        default=0, description="if set, `old` holds the calls before this time, and no later ones"
    )
    new: CallSum = Field(default_factory=CallSum)
    old: CallSum = Field(default_factory=CallSum)
    failing: list[float] = [1.0] * len(_WORSE)
    slowing: list[float] = [1.0] * len(_WORSE)

    @property
    def is_calm(self) -> bool:
        """Whether there is little evidence against the new version."""
        return max(_mean(self.failing), _mean(self.slowing)) < _CALM

    def copied(self) -> Tally:
        """Return a copy that shares nothing that `add` changes."""
        sums = {
            name: each.model_copy(update={"latencies": dict(each.latencies)})
            for name, each in (("new", self.new), ("old", self.old))
        }
        return self.model_copy(update=sums)

    def add(self, interval: Interval, *, is_cold: bool = False) -> Strike | None:
        """Add an interval; return why the new version must lose its traffic, if it must.

        `is_cold` excuses slow calls, as those of instances that have just started.
        """
        start_ms, new, old = interval
        self.through_ms = start_ms + limits.ROLLOUT_INTERVAL_MS
        if self.through_ms <= self.baseline_until_ms:
            self.old.add(old)
            return None
        self.new.add(new)
        if not self.baseline_until_ms:
            self.old.add(old)
        p95_ms = self.old.p95_ms if self.old.calls >= _LATENCY_CALLS_MIN else math.inf
        slow_ms = max(p95_ms * _SLOWER, p95_ms + _SLOWER_MS)
        new_slow = 0 if is_cold else _slower(new.latencies, slow_ms)
        self.new.slow += new_slow
        if self.baseline_until_ms:
            # Every interval meets the same baseline, so its chance errors would add up.
            self.old.slow = _slower(self.old.latencies, slow_ms)
            old_total = self.old.calls
            old_failed, old_slow = _at_most(self.old.failed), _at_most(self.old.slow)
        else:
            old_total, old_failed, old_slow = old.total, old.failed, _slower(old.latencies, slow_ms)
            self.old.slow += 0 if is_cold else int(old_slow)
        if not (new.total and old_total):
            return None

        odds = new.total / old_total
        failing = _evidence(new.failed, old_failed, _FAILED_TOLERATED * odds)
        self.failing = self._scored(self.failing, failing)
        is_grave = new.failed >= max(_GRAVE_CALLS, new.total / 2) and _mean(failing) > _STRIKE
        if is_grave or _mean(self.failing) >= _STRIKE:
            return "failing"
        if not is_cold and slow_ms < math.inf:
            slowing = _evidence(new_slow, old_slow, _SLOW_TOLERATED * odds)
            if new_slow < _TAIL * new.total:
                # With many calls, even a harmless difference far out in the tail is significant.
                slowing = [min(each, 1.0) for each in slowing]
            self.slowing = self._scored(self.slowing, slowing)
        return "slow" if _mean(self.slowing) >= _STRIKE else None

    def _scored(self, scores: list[float], evidence: list[float]) -> list[float]:
        most = _BASELINE_EVIDENCE_MAX if self.baseline_until_ms else _EVIDENCE_MAX
        return [max(s, 1.0) * min(e, most) for s, e in zip(scores, evidence, strict=True)]


def _evidence(new_bad: float, old_bad: float, odds: float) -> list[float]:
    """Return the likelihood ratio of each guess. `odds` is the tolerated new_bad : old_bad."""
    logarithms = (
        new_bad * math.log(worse) - (new_bad + old_bad) * math.log((1 + worse * odds) / (1 + odds))
        for worse in _WORSE
    )
    return [math.exp(max(-30.0, min(each, 30.0))) for each in logarithms]


def _mean(values: list[float]) -> float:
    return sum(values) / len(values)


def _slower(latencies: Mapping[float, int], slow_ms: float) -> int:
    return sum(count for duration_ms, count in latencies.items() if duration_ms > slow_ms)


def _at_most(events: int) -> float:
    """Return the upper end of the 95 % score interval for the mean of a count."""
    return events + 1.92 + 1.96 * math.sqrt(events + 0.96)
