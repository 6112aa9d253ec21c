"""The counts and the scores that a rollout stores.

This is a stored schema: fields may be added, and keep their meaning. `judge` fills it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Annotated, NamedTuple

from pydantic import BaseModel, ConfigDict, Field

from ssgovern.capabilities.rollouts.judging import signals

UNKNOWN_ROUTES = ""
"""The key in `Tally.routes` of all routes that the old version does not serve.

Its calls are all calls of the version, and its 4xx are only those on such routes.
"""
_SUMMED = (*signals.COUNTED, "jobs", "logs")


class Calls(NamedTuple):
    """One version's calls in one interval. Attempts that were retried count as calls."""

    total: int = 0
    failed: int = 0
    latencies: Mapping[float, int] = {}
    """The number of calls by their duration in milliseconds."""
    signs: Mapping[str, int] = {}
    """The counts of the collectors' signals."""

    def count(self, signal: str) -> int:
        """Return the count of one of the collectors' signals."""
        return self.signs.get(signal, 0)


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
    signs: dict[str, int] = Field(default={}, description="the counts behind the other signals")
    is_before: bool = Field(default=False, description="the time before the last shift")


@dataclass(slots=True)
class CallSum:
    """One version's calls, summed over intervals. It is a dataclass because each route has two."""

    calls: int = 0
    failed: int = 0
    slow: int = 0
    latencies: Annotated[dict[float, int], Field(description="calls by milliseconds")] = field(
        default_factory=dict
    )
    signs: Annotated[dict[str, int], Field(description="the counts behind the other signals")] = (
        field(default_factory=dict)
    )
    traced: Annotated[int, Field(description="the calls of which it sent spans, if any")] = 0

    @classmethod
    def of(cls, *some: Calls) -> CallSum:
        """Return the sum of some intervals."""
        found = cls()
        for calls in some:
            found.add(calls)
        return found

    def add(self, calls: Calls) -> None:
        """Add the calls of an interval."""
        self.calls += calls.total
        self.failed += calls.failed
        for duration_ms, count in calls.latencies.items():
            self.latencies[duration_ms] = self.latencies.get(duration_ms, 0) + count
        for name, count in calls.signs.items():
            if name == "traced":
                self.traced += count
            elif count and name in _SUMMED:
                self.signs[name] = self.signs.get(name, 0) + count

    def as_calls(self) -> Calls:
        """Return the sum in the form of one interval."""
        return Calls(self.calls, self.failed, self.latencies, {**self.signs, "traced": self.traced})

    def copied(self) -> CallSum:
        """Return a copy that shares nothing."""
        tables = {**self.latencies}, {**self.signs}
        return CallSum(self.calls, self.failed, self.slow, *tables, self.traced)

    def bad(self, signal: str) -> int:
        """Return the number of events that a signal counts."""
        if signal == "failing":
            return self.failed
        return self.slow if signal == "slow" else self.signs.get(signal, 0)

    @property
    def served(self) -> int:
        """The calls without the 4xx, of which a scanner's would make a version look fast."""
        return max(0, self.calls - self.signs.get("4xx", 0))

    @property
    def timed(self) -> int:
        """The served calls whose duration is known."""
        return min(self.served, sum(self.latencies.values()))

    @property
    def p95_ms(self) -> float:
        """The duration that 95 % of the calls did not exceed; 0 without calls."""
        tail = signals.TAIL * (self.timed or self.calls)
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
            failing_at_most=min(1.0, signals.at_most(self.failed) / (self.calls or 1)),
            signs=self.signs,
        )


@dataclass(slots=True)
class RouteSum:
    """Both versions' calls to one route: the old one's in all tries, the new one's in this try."""

    name: str
    """The method and the route."""
    new: CallSum = field(default_factory=CallSum)
    """It has no latencies."""
    old: CallSum = field(default_factory=CallSum)
    due: float = 0
    """The calls that the new version should have had."""
    lately: dict[str, float] = field(default_factory=dict)
    """The old version's recent share of each bad outcome."""
    scores: dict[str, list[float]] = field(default_factory=dict)
    risen_at: int = 0
    """All calls that the new version had had when a score last rose."""

    def copied(self) -> RouteSum:
        """Return a copy that shares nothing that the judge changes."""
        sums = self.new.copied(), self.old.copied()
        return RouteSum(self.name, *sums, self.due, {**self.lately}, {**self.scores}, self.risen_at)


class Baseline(Record):
    """The whole service before the change's first call, and how it has compared since."""

    before: CallSum = Field(default_factory=CallSum, description="empty if it had no calls")
    intervals: int = 0
    has_signs: bool = False
    through_ms: int = Field(default=0, description="the end of the last interval that was added")
    scores: dict[str, list[float]] = Field(default={}, description="of the signals that have risen")
    harm: signals.SignalName | None = Field(default=None, description="how both versions are worse")
    harmed: CallSum = Field(default_factory=CallSum, description="the calls that show it")
    harmed_intervals: int = 0
    well_from_ms: int = Field(default=0, description="since when it has not shown")
    well_calls: int = 0
    withdrawals: int = Field(default=0, description="how often harm has withdrawn the new version")
    suspect_at: float | None = Field(
        default=None, description="the percentage whose withdrawal promptly ended the harm"
    )


class Tally(Record):
    """The evidence against a new version."""

    through_ms: int = Field(default=0, description="the end of the last interval that was added")
    baseline_until_ms: int = Field(
        default=0, description="if set, `old` holds the calls before this time, and no later ones"
    )
    new: CallSum = Field(default_factory=CallSum)
    old: CallSum = Field(default_factory=CallSum)
    passed: CallSum = Field(default_factory=CallSum, description="the new version's in that time")
    scores: dict[str, list[float]] = Field(default={}, description="by signal")
    routes: dict[str, RouteSum] = Field(default={}, description="those that the old version serves")
    routes_from_ms: int = Field(default=0, description="the first interval that `routes` received")
    has_more_routes: bool = Field(default=False, description="whether `routes` was full")
    baseline_intervals: int = Field(default=0, description="from its first call on")
    baseline_has_gaps: bool = Field(default=False, description="whether one of them had no call")
    baseline_has_signs: bool = Field(default=False, description="whether all of them had signals")
    is_ejection_shared: bool = Field(default=False, description="whether an outage caused it")
    is_old_ejected: bool = Field(default=False, description="in the last interval")
    old_seen_ms: int = Field(default=0, description="the last interval with old calls to compare")
    uncompared: int = Field(default=0, description="the new calls while the old one was ejected")
    calm_calls: int = Field(default=0, description="the new calls since a score last rose")
    silent_ms: int = Field(default=0, description="for how long the new version has ended no call")
    waiting: int = Field(default=0, description="the calls that callers last reported as waiting")
    missed: float = Field(default=0, description="the calls that it should have ended by then")
    missed_jobs: float = Field(default=0, description="its share of the jobs since its last one")
    earlier_calls: int = Field(default=0, description="the new version's, before this tally")
    trends: dict[str, list[tuple[int, int]]] = Field(
        default={}, description="the new version's calls and slow calls, oldest first, by route"
    )
    trend_instances: int = Field(default=0, description="the instances that `trends` covers")
    warming_share: float = Field(default=0, description="the first at which it seemed to warm up")

    @property
    def warming_calls(self) -> int:
        """All calls that the new version has had in this rollout."""
        return self.earlier_calls + self.new.calls

    @property
    def compared_calls(self) -> int:
        """The new version's calls that count towards passing a step."""
        return self.new.calls - self.uncompared

    def summaries(self) -> tuple[CallSummary, CallSummary]:
        """Return the totals of the new and the old version, for people."""
        new, old = self.new.summary(), self.old.summary()
        old.is_before = bool(self.baseline_until_ms)
        return new, old

    def scores_of(self, signal: str) -> list[float]:
        """Return the scores of a signal in the totals."""
        return self.scores.get(signal, signals.NO_EVIDENCE)

    def set_scores(self, signal: str, scores: list[float]) -> None:
        """Store the scores of a signal in the totals."""
        if max(scores) > 1 or signal in ("failing", "slow"):
            self.scores[signal] = scores
        else:
            self.scores.pop(signal, None)

    def copied(self, routes_called: Iterable[str]) -> Tally:
        """Return a copy that shares nothing that an interval with these routes changes."""
        sums = {name: getattr(self, name).copied() for name in ("new", "old", "passed")}
        keys = (key for key in (UNKNOWN_ROUTES, *routes_called) if key in self.routes)
        routes = self.routes | {key: self.routes[key].copied() for key in keys}
        tables = {"scores": {**self.scores}, "trends": {**self.trends}, "routes": routes}
        return self.model_copy(update=sums | tables)

    def restarted(self, from_ms: int, *, is_same_try: bool) -> Tally:
        """Return a tally with empty totals. Routes keep their counts, since some are rare."""
        routes = self.routes
        if not is_same_try:
            routes = {
                k: RouteSum(name=route.name, old=route.old, lately=route.lately)
                for k, route in routes.items()
            }
        return Tally(
            through_ms=from_ms,
            earlier_calls=self.warming_calls,
            trends=self.trends,
            trend_instances=self.trend_instances,
            warming_share=self.warming_share,
            routes=routes,
            routes_from_ms=self.routes_from_ms,
            has_more_routes=self.has_more_routes,
        )
