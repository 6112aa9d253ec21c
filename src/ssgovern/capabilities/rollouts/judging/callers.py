"""Compares the failures of each direct caller with its own baseline. No I/O.

Among hundreds of callers, one is always failing for reasons of its own. So a worse caller proves
nothing: `caller_blame` blames a version only if the harm comes and goes with it (ADR 83).
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from pydantic import Field

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import signals
from ssgovern.capabilities.rollouts.judging.tally import Calls, CallSum, Record

_TOLERATED, _GUESSES = 0.02, (0.03, 0.08, 0.2, 0.5)
"""Shares of a caller's sound calls: those that may fail too, and those that a release may break."""
_EVIDENCE_MAX = 10.0
"""So harm must show in three intervals."""
_SCORE_MAX = 10 * signals.STRIKE
_DOUBT = 3.0
_SPELL_INTERVALS = 3
_CALLS_MIN = 20
_RELIEF = 4.0
_EASED, _EASED_CALLS = 0.7, 300
"""A caller's own outage is over once it has shrunk to this part, for so many calls."""
_MISSED_FAILURES = 5
"""Calls show that a harm is absent if it would have failed so many of them."""
_SMALL_PERCENT, _FAINT = 10, 0.006
"""With so small a share, the harm stays below `_TOLERATED`. It then counts from this part on."""


class CallerInterval(NamedTuple):
    """The calls that the callers themselves received in one interval."""

    start_ms: int
    calls: Mapping[str, Mapping[str, Calls]]
    """By caller, and by the caller's version."""


@dataclass(slots=True)
class WatchedCaller:
    """One caller's baseline, and how it has compared since the share last changed."""

    usual: float = 0.0
    """The share of its calls that failed before the change, apart from bursts."""
    version: str = ""
    has_deployed: bool = False
    is_noisy: bool = False
    """Whether it has had a burst of failures that was not the new version's fault."""
    outage: float = 0.0
    """The share that fails in an outage of its own. Until that ends, this is its baseline."""
    scores: list[float] = field(default_factory=list)
    worse_from_ms: int = 0
    calls: int = 0
    """Its calls since `worse_from_ms`."""
    failed: int = 0
    relief: float = 0.0
    """The log-likelihood ratio that it has been back at its baseline since `relief_from_ms`."""
    relief_from_ms: int = 0
    well_calls: int = 0
    """Its calls at this share that looked no worse."""
    eased_calls: int = 0
    without: tuple[int, int] = (0, 0)
    """Its calls and failures since the withdrawal."""
    blame: int = 0
    """Grows each time that its failures come and go with the new version."""
    withdrawals: int = 0
    calm: tuple[int, float] = (0, 0)
    """Its calls before the change, and the share that failed, apart from even short bursts."""
    steady: tuple[int, int, int] = (0, 0, 0)
    """At a small share and apart from bursts: calls, failures, and worse minus other intervals."""

    @property
    def faint_harm(self) -> float:
        """By how many standard deviations it has been steadily worse at a small share, or 0."""
        (calls, failed, lead), (calm_calls, calm) = self.steady, self.calm
        if lead <= 0 or self.outage or not calm_calls or failed / calls < calm + _FAINT:
            return 0
        # The square root makes the deviation the same for rare and for common failures.
        excess = math.sqrt(failed / calls) - math.sqrt(calm)
        return 2 * excess / math.sqrt(1 / calls + 1 / calm_calls)

    @property
    def normal(self) -> float:
        """The share of its calls that would fail without the new version."""
        return self.outage or self.usual

    @property
    def share(self) -> float:
        """The share of its calls that have failed since it got worse."""
        return self.failed / (self.calls or 1)

    @property
    def is_in_doubt(self) -> bool:
        """Whether its last intervals look worse than its baseline."""
        return bool(self.scores) and signals.mean(self.scores) >= _DOUBT

    @property
    def is_worse(self) -> bool:
        """Whether it clearly fails more calls than in its baseline."""
        return bool(self.scores) and signals.mean(self.scores) >= signals.STRIKE

    @property
    def is_relieved(self) -> bool:
        """Whether it is clearly back at its baseline."""
        return self.relief >= _RELIEF

    @property
    def was_well(self) -> bool:
        """Whether `well_calls` would have shown the harm."""
        return self.well_calls * (self.share - self.normal) >= _MISSED_FAILURES


class CallerWatch(Record):
    """The direct callers of a service."""

    callers: dict[str, WatchedCaller] = Field(default={})
    through_ms: int = Field(default=0, description="the end of the last interval that was added")
    shifted_ms: int = Field(default=0, description="the change of share that the scores follow")
    percent: float = 0
    suspects: dict[str, int] = Field(
        default={}, description="those that a withdrawal tests, and the blame if they recover"
    )
    withdrawals: int = 0
    worse: list[str] = Field(default=[], description="those that got worse, whatever the cause")


def frozen(history: Sequence[CallerInterval]) -> CallerWatch:
    """Return the baselines of the callers that have received enough calls."""
    watch = CallerWatch()
    for name in sorted({name for interval in history for name in interval.calls}):
        newest_first = [
            interval.calls[name] for interval in reversed(history) if name in interval.calls
        ]
        spells = [
            _sum(
                calls
                for interval in newest_first[n : n + _SPELL_INTERVALS]
                for calls in interval.values()
            )
            for n in range(0, len(newest_first), _SPELL_INTERVALS)
        ]
        if _sum(spells).total < _CALLS_MIN:
            continue
        median = sorted(map(_share, spells))[(len(spells) - 1) // 2]
        bursts = [
            calls for calls in spells if signals.mean(_evidence(calls, median)) >= signals.STRIKE
        ]
        intervals = [_sum(interval.values()) for interval in newest_first]
        # A spell can hide a short burst, which would then hide faint harm.
        calm = _sum(calls for calls in intervals if not _is_burst(calls, median + _TOLERATED))
        watch.callers[name] = WatchedCaller(
            usual=_share(_sum(calls for calls in spells if calls not in bursts)),
            calm=(calm.total, _share(calm)),
            version=max((calls.total, version) for version, calls in newest_first[0].items())[1],
            is_noisy=bool(bursts),
            # A hotfix must be judged by the breakdown that it is to end.
            outage=_share(spells[0]) if spells[0] in bursts else 0.0,
        )
    return watch


def restart(watch: CallerWatch, shifted_ms: int, percent: float) -> None:
    """Drop the evidence from before a change of the share. Only a retry keeps the blame."""
    for caller in watch.callers.values():
        caller.scores, caller.well_calls, caller.steady = [], 0, (0, 0, 0)
        caller.blame = caller.blame if percent == watch.percent else 0
    watch.shifted_ms, watch.percent = shifted_ms, percent


def add(watch: CallerWatch, interval: CallerInterval) -> None:
    """Add an interval in which the new version has traffic."""
    watch.through_ms = interval.start_ms + limits.ROLLOUT_INTERVAL_MS
    for name, caller in watch.callers.items():
        if (calls := _choose_version(caller, interval.calls.get(name, {}))).total:
            _maybe_end_outage(caller, calls)
            _add_calls(caller, interval.start_ms, calls)
            if watch.percent <= _SMALL_PERCENT:
                _add_steady(caller, calls, watch.percent / 100)


def add_withdrawn(caller: WatchedCaller, start_ms: int, by_version: Mapping[str, Calls]) -> None:
    """Add an interval after a withdrawal."""
    calls = _choose_version(caller, by_version)
    caller.without = caller.without[0] + calls.total, caller.without[1] + calls.failed
    _add_relief(caller, start_ms, calls)


def _maybe_end_outage(caller: WatchedCaller, calls: Calls) -> None:
    # An outage that eases may uncover the release's harm, unless a hotfix is what eases it.
    limit = _EASED * caller.outage if caller.withdrawals else caller.usual + _TOLERATED
    is_eased = caller.outage and _share(calls) <= limit
    caller.eased_calls = caller.eased_calls + calls.total if is_eased else 0
    if caller.eased_calls >= _EASED_CALLS:
        caller.outage = caller.eased_calls = caller.well_calls = 0


def _add_calls(caller: WatchedCaller, start_ms: int, calls: Calls) -> None:
    if caller.scores:
        _add_relief(caller, start_ms, calls)
    if caller.scores and caller.is_relieved:
        # The failures have ended although the new version still has its traffic.
        caller.is_noisy |= caller.is_in_doubt
        caller.scores = []
    if not caller.scores:
        caller.worse_from_ms = caller.calls = caller.failed = caller.relief_from_ms = 0
        caller.relief = 0
    evidence = [min(score, _EVIDENCE_MAX) for score in _evidence(calls, caller.normal)]
    scores = signals.scored(caller.scores or signals.NO_EVIDENCE, evidence)
    if max(scores) <= 1:
        caller.scores, caller.well_calls = [], caller.well_calls + calls.total
        return
    caller.scores = [round(min(score, _SCORE_MAX), 2) for score in scores]
    caller.worse_from_ms = caller.worse_from_ms or start_ms
    caller.calls += calls.total
    caller.failed += calls.failed


def _add_steady(caller: WatchedCaller, calls: Calls, share: float) -> None:
    """Add an interval, unless it has more failures than the new version's share explains."""
    _, calm = caller.calm
    if not _is_burst(calls, calm + share):
        total, failed, lead = caller.steady
        lead += 1 if _share(calls) > calm + _FAINT / 4 else -1
        caller.steady = total + calls.total, failed + calls.failed, lead


def _is_burst(calls: Calls, failing: float) -> bool:
    expected = calls.total * failing
    return calls.failed > expected + 2 * math.sqrt(expected)


def _add_relief(caller: WatchedCaller, start_ms: int, calls: Calls) -> None:
    """Add calls to the evidence that a worse caller is back at its baseline."""
    well, worse = (min(max(share, 0.005), 0.995) for share in (caller.normal, caller.share))
    gain = calls.failed * math.log(well / worse)
    gain += (calls.total - calls.failed) * math.log((1 - well) / (1 - worse))
    caller.relief = round(max(0.0, caller.relief + min(gain, _RELIEF)), 2)
    caller.relief_from_ms = (caller.relief_from_ms or start_ms) if caller.relief else 0


def _choose_version(caller: WatchedCaller, by_version: Mapping[str, Calls]) -> Calls:
    """Leave out a caller's own new version, for as long as its old one has calls to judge by."""
    old, whole = by_version.get(caller.version, Calls()), _sum(by_version.values())
    caller.has_deployed = 4 * old.total < whole.total
    return whole if caller.has_deployed else old


def _evidence(calls: Calls, usual: float) -> signals.Evidence:
    """Return likelihood ratios. A release adds to a caller's failures, whatever their number."""
    sound, good = (1 - usual) * (1 - _TOLERATED), calls.total - calls.failed
    logarithms = (
        calls.failed * math.log1p(guess * sound / (1 - sound)) + good * math.log1p(-guess)
        for guess in _GUESSES
    )
    return [math.exp(min(logarithm, math.log(_SCORE_MAX))) for logarithm in logarithms]


def _sum(some: Iterable[Calls]) -> Calls:
    whole = CallSum.of(*some)
    return Calls(whole.calls, whole.failed)


def _share(calls: Calls) -> float:
    return round(calls.failed / (calls.total or 1), 4)
