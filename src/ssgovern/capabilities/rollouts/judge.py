"""Keeps the counts of both versions, and the evidence of each sign against the new one. Pure.

A sign's score is the product of its evidence over the intervals, and never falls far below 1 (a
CUSUM). So a version that turns bad late is caught as fast as one that starts bad.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from typing import NamedTuple

from pydantic import BaseModel, ConfigDict, Field

from ssgovern.capabilities.rollouts import limits, signs
from ssgovern.capabilities.rollouts.signs import Comparison, Side, SignName

_CALM = 10.0
"""A step passes only while every mean score is below this."""
_SLOWER, _SLOWER_MS = 1.25, 5.0
"""A call is slow if it exceeds the old version's p95 both by this factor and by this time."""
_COLD_SLOWER, _COLD_SLOWER_MS = 3.0, 25.0
"""The same while the new instances warm up."""
_WARM_UP_CALLS = 500
"""The calls that warm an instance up. A JVM compiles its code after hundreds, whatever the time."""
_LATENCY_CALLS_MIN = 20
"""The old version has no p95 with fewer calls."""
_DOUBTFUL_SHARE = 0.1
"""A step with few calls does not pass while so many of them are bad."""
_MISSED_CALLS = 8.0
"""The calls that must be overdue for a silence. Chance leaves so many out once in 3,000 times."""
_CHECKS_MAX = 6
"""The calls of an instance in an interval that may all be health checks."""
_ENDED_WEIGHT = 4
"""Each of those makes up for this many overdue calls, since it may have been a real one."""
_SILENCE_MS_MIN = 2 * limits.ROLLOUT_INTERVAL_MS
_NO_EVIDENCE = [1.0] * len(signs.GUESSES)


class Calls(NamedTuple):
    """One version's calls in one interval. Attempts that were retried count as calls."""

    total: int = 0
    failed: int = 0
    latencies: Mapping[float, int] = {}
    """The number of calls by their duration in milliseconds."""
    signs: Mapping[str, int] | None = {}
    """The counts of the collectors' signs; None if a collector is too old for them."""


class Interval(NamedTuple):
    """The calls of both versions in one interval."""

    start_ms: int
    new: Calls
    old: Calls


class Circumstances(NamedTuple):
    """What the judge has to know about an interval besides its counts."""

    new_instances: int = 1
    old_instances: int = 1
    ignored: Collection[str] = ()
    """The signs that are turned off or excused."""
    share: float = 0.0
    """The share of the calls that was certainly sent to the new version, from 0 to 1."""
    patience_ms: int = 0
    """How long callers may take to find a new instance."""
    stuck: int = 0
    """The calls that waited at the last strike. Their callers may send no others."""
    was_side_by_side: bool = False
    """Whether steps compare both versions before the new one has all traffic."""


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
    signs: dict[str, int] = Field(default={}, description="the counts behind the other signs")
    is_before: bool = Field(default=False, description="both versions, before the last shift")


class CallSum(Record):
    """One version's calls, summed over intervals."""

    calls: int = 0
    failed: int = 0
    slow: int = 0
    latencies: dict[float, int] = Field(default={}, description="calls by milliseconds")
    signs: dict[str, int] = Field(default={}, description="the counts behind the other signs")
    traced: int = Field(default=0, description="the calls of which it sent spans, if any")

    def add(self, calls: Calls) -> None:
        """Add the calls of an interval."""
        self.calls += calls.total
        self.failed += calls.failed
        for duration_ms, count in calls.latencies.items():
            self.latencies[duration_ms] = self.latencies.get(duration_ms, 0) + count
        self.traced += (calls.signs or {}).get("traced", 0)
        for name, count in (calls.signs or {}).items():
            if count and name in signs.COUNTED:
                self.signs[name] = self.signs.get(name, 0) + count

    def side(self, sign: SignName, instances: int) -> Side:
        """Return what the test of a sign reads."""
        if sign == "slow":
            return Side(max(self.served, self.slow), instances, self.slow)
        if sign == "failing":
            return Side(self.calls, instances, self.failed)
        # Spans may be a sample, and then show the dependencies of the sampled calls only.
        calls = self.traced if sign == "dependencies" and self.traced else self.calls
        return Side(calls, instances, self.signs.get(sign, 0))

    @property
    def served(self) -> int:
        """The calls without the 4xx, of which a scanner's would make a version look fast."""
        return max(0, self.calls - self.signs.get("4xx", 0))

    @property
    def p95_ms(self) -> float:
        """The duration that 95 % of the calls did not exceed; 0 without calls."""
        tail = signs.TAIL * (self.served or self.calls)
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
            failing_at_most=min(1.0, signs.at_most(self.failed) / (self.calls or 1)),
            signs=self.signs,
        )


class Tally(Record):
    """The evidence against a new version."""

    through_ms: int = Field(default=0, description="the end of the last interval that was added")
    baseline_until_ms: int = Field(
        default=0, description="if set, `old` holds the calls before this time, and no later ones"
    )
    new: CallSum = Field(default_factory=CallSum)
    old: CallSum = Field(default_factory=CallSum)
    failing: list[float] = _NO_EVIDENCE
    slowing: list[float] = _NO_EVIDENCE
    scores: dict[str, list[float]] = Field(default={}, description="those of the other signs")
    baseline_intervals: int = Field(default=0, description="from its first call on")
    baseline_has_gaps: bool = Field(default=False, description="whether one of them had no call")
    baseline_has_signs: bool = Field(default=False, description="whether all of them had signs")
    is_ejection_shared: bool = Field(default=False, description="whether an outage caused it")
    calm_calls: int = Field(default=0, description="the new calls since a score last rose")
    silent_ms: int = Field(default=0, description="for how long the new version has ended no call")
    waiting: int = Field(default=0, description="the calls that callers last reported as waiting")
    missed: float = Field(default=0, description="the calls that it should have ended by then")
    earlier_calls: int = Field(default=0, description="the new version's, before this tally")

    @property
    def warming_calls(self) -> int:
        """All calls that the new version has had in this rollout."""
        return self.earlier_calls + self.new.calls

    def is_calm(self, enough: int, but_for: Collection[SignName] = ()) -> bool:
        """Whether there is little evidence against the new version, or none in `enough` calls.

        A score does not fall while neither version has a bad event.
        """
        return self.calm_calls >= enough or all(
            signs.mean(self._scores(each)) < _CALM for each in signs.TESTS if each not in but_for
        )

    def looks_worse(self, given: Circumstances, enough: int) -> bool:
        """Whether fewer than `enough` calls speak against the new version, but prove nothing."""
        for sign in ("failing", "4xx", "dependencies", "error-logs"):
            new = self.new.side(sign, given.new_instances)
            old = self.old.side(sign, given.old_instances)
            if not (0 < new.calls < enough and old.calls):
                continue
            odds = new.calls / old.calls if sign == "failing" else signs.fair_odds(new, old)
            is_worse = new.bad >= _DOUBTFUL_SHARE * new.calls and new.bad > 2 * odds * old.bad
            if is_worse and sign not in given.ignored:
                return True
        return False

    def may_be_slow(self, given: Circumstances, enough: int) -> bool:
        """Whether the new version looks slow, and has not had `enough` calls since it is warm."""
        if "slow" in given.ignored or self.old.served < _LATENCY_CALLS_MIN:
            return False
        is_judged = self.warming_calls >= _WARM_UP_CALLS * given.new_instances + enough
        return not is_judged and self.new.p95_ms > self._slow_ms(is_cold=False)

    def copied(self) -> Tally:
        """Return a copy that shares nothing that `add` changes."""
        sums = {
            name: e.model_copy(update={"latencies": dict(e.latencies), "signs": dict(e.signs)})
            for name, e in (("new", self.new), ("old", self.old))
        }
        return self.model_copy(update={**sums, "scores": dict(self.scores)})

    def add(self, interval: Interval, given: Circumstances) -> SignName | None:
        """Add an interval; return the sign by which the new version must lose its traffic."""
        self.through_ms = interval.start_ms + limits.ROLLOUT_INTERVAL_MS
        if self.through_ms <= self.baseline_until_ms:
            self._add_to_baseline(interval, given)
            return None
        new, old = self._add_to_sums(interval, given)
        self.calm_calls += new.calls
        unknown: tuple[SignName, ...] = () if self._has_signs(interval) else signs.COUNTED
        if self._is_ejected_for_both(interval):
            unknown = (*unknown, "ejected")
        expected = self._expected(interval, given.share)
        for sign, test in signs.TESTS.items():
            if sign in given.ignored or sign in unknown:
                continue
            if self._has_struck(sign, test(self._comparison(sign, new, old, given, expected))):
                return sign
        return "silent" if self._is_silent(interval, given, expected) else None

    # --- counting --------------------------------------------------------------------------

    def _add_to_baseline(self, interval: Interval, given: Circumstances) -> None:
        if not self.old.calls:
            self.baseline_intervals, self.baseline_has_gaps = 0, False
            self.baseline_has_signs = True
        # Calls of the new version that have passed a comparison belong to the baseline. Without
        # them, it would lack the users that a sticky split had on that side.
        sides = (interval.old, interval.new) if given.was_side_by_side else (interval.old,)
        for each in sides:
            self.old.add(each)
        self.baseline_intervals += 1
        self.baseline_has_gaps |= not any(each.total for each in sides)
        self.baseline_has_signs &= interval.old.signs is not None

    def _add_to_sums(self, interval: Interval, given: Circumstances) -> tuple[CallSum, CallSum]:
        """Add an interval to the sums. Return its new calls, and those to compare them with."""
        new, old = CallSum(), self.old if self.baseline_until_ms else CallSum()
        new.add(interval.new)
        self.new.add(interval.new)
        if not self.baseline_until_ms:
            old.add(interval.old)
            self.old.add(interval.old)
        if self.old.served >= _LATENCY_CALLS_MIN and "slow" not in given.ignored:
            is_cold = self.warming_calls < _WARM_UP_CALLS * given.new_instances
            slow_ms = self._slow_ms(is_cold=is_cold)
            for each in (new, old):
                each.slow = sum(n for took_ms, n in each.latencies.items() if took_ms > slow_ms)
            self.new.slow += new.slow
            self.old.slow += 0 if self.baseline_until_ms else old.slow
        return new, old

    def _slow_ms(self, *, is_cold: bool) -> float:
        factor, more_ms = (_COLD_SLOWER, _COLD_SLOWER_MS) if is_cold else (_SLOWER, _SLOWER_MS)
        p95_ms = self.old.p95_ms
        return max(p95_ms * factor, p95_ms + more_ms)

    def _has_signs(self, interval: Interval) -> bool:
        is_comparable = self.baseline_has_signs or not self.baseline_until_ms
        return is_comparable and interval.new.signs is not None

    def _is_ejected_for_both(self, interval: Interval) -> bool:
        """Whether an ejection began in an outage, in which callers may eject only some of all."""
        is_outage = interval.old.failed > _DOUBTFUL_SHARE * interval.old.total
        is_ejected = bool((interval.new.signs or {}).get("ejected"))
        self.is_ejection_shared = is_ejected and (is_outage or self.is_ejection_shared)
        return self.is_ejection_shared

    # --- judging ---------------------------------------------------------------------------

    def _comparison(
        self, sign: SignName, new: CallSum, old: CallSum, given: Circumstances, expected: float
    ) -> Comparison:
        return Comparison(
            new.side(sign, given.new_instances),
            old.side(sign, given.old_instances * (self.baseline_intervals or 1)),
            is_baseline=bool(self.baseline_until_ms),
            was_side_by_side=given.was_side_by_side,
            expected=expected,
        )

    def _scores(self, sign: SignName) -> list[float]:
        older = {"failing": self.failing, "slow": self.slowing}
        return older.get(sign) or self.scores.get(sign, _NO_EVIDENCE)

    def _has_struck(self, sign: SignName, evidence: list[float] | None) -> bool:
        if evidence is None:
            return False
        scores = [max(s, 1.0) * e for s, e in zip(self._scores(sign), evidence, strict=True)]
        if max(evidence) > 1:
            self.calm_calls = 0
        if sign == "failing":
            self.failing = scores
        elif sign == "slow":
            self.slowing = scores
        elif max(scores) > 1:
            self.scores[sign] = scores
        else:
            self.scores.pop(sign, None)
        return signs.mean(scores) >= signs.STRIKE

    def _is_silent(self, interval: Interval, given: Circumstances, expected: float) -> bool:
        """Whether calls are sent to the new version and none ends, while the old version's did."""
        counted, ended = interval.new.signs or {}, interval.new.total
        # A scanner that has left takes its calls with it.
        expected *= self.old.served / (self.old.calls or 1)
        is_stuck = given.stuck and not (self.new.calls or self.old.calls)
        self.waiting = waiting = given.stuck if is_stuck else counted.get("waiting", 0)
        # A version that hangs may still answer its health checks.
        is_idle = ended <= _CHECKS_MAX * given.new_instances and (
            waiting or expected >= _ENDED_WEIGHT * ended
        )
        if not is_idle or counted.get("ejected"):
            self.silent_ms, self.missed = 0, 0
            return False
        if "silent" in given.ignored or not (self.old.calls or is_stuck):
            return False
        if overdue := max(waiting, expected - _ENDED_WEIGHT * ended):
            self.silent_ms += limits.ROLLOUT_INTERVAL_MS
            self.missed += overdue
        # The first long polls and streams of a sound version end late too.
        patience_ms = max(_SILENCE_MS_MIN, given.patience_ms, math.ceil(2 * self.old.p95_ms))
        return self.missed >= _MISSED_CALLS and self.silent_ms >= patience_ms

    def _expected(self, interval: Interval, share: float) -> float:
        """Return how many calls the new version's share should have brought in an interval."""
        if share < 1:
            return interval.old.total * share / (1 - share)
        is_steady = self.baseline_intervals and not self.baseline_has_gaps
        return self.old.calls / self.baseline_intervals if is_steady else 0.0
