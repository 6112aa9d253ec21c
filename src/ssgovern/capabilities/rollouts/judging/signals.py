"""The signals in a version's calls, and the test that the judge applies to them. Pure.

There is one test, `likelihoods`: did more events fall on the bad side than the tolerated odds
explain? It returns a likelihood ratio for each guess of how much worse the new version is. ADR 63
explains the formula, and the two ways in which it is applied: to totals and to routes.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import Literal, NamedTuple

from ssgovern.bilingual import Text

SignalName = Literal[
    "failing",
    "ejected",
    "4xx",
    "3xx",
    "dependencies",
    "error-logs",
    "slow",
    "silent",
    "memory",
    "gc-time",
    "threads",
]
"""The names in `SIGNALS` and in `resources.RESOURCE_SIGNALS`, and `silent`."""
Evidence = list[float]

GUESSES = (2.0, 5.0, 20.0, 100.0)
"""How many times worse than tolerated the new version may be."""
NO_EVIDENCE = [1.0] * len(GUESSES)
STRIKE = 300.0
"""The mean score at which the new version loses its traffic."""
CALM = 10.0
"""A step passes only while every mean score is below this."""
FADING = 0.2
"""The evidence of an interval that speaks against a lasting fault."""
TAIL = 0.05
"""The share of the old version's calls that may be as slow as they like."""

_BASELINE_EVIDENCE_MAX = 10.0
"""With all traffic on the new version, every instance's hiccup counts against it."""
_CLEARLY = 3.0
"""A new instance with this many times the events of an old one differs from it."""
_EXPONENT_MAX = 30.0


class Side(NamedTuple):
    """One version in an interval, or in the whole baseline."""

    calls: int
    instances: int
    """For a baseline, summed over its intervals."""
    bad: float
    """The events that the signal counts."""


class Comparison(NamedTuple):
    """The totals of both versions, for one signal."""

    new: Side
    old: Side
    is_baseline: bool = False
    """Whether `old` is the time before the new version had all traffic."""
    was_side_by_side: bool = False
    expected: float = 0.0
    """The calls that the new version's share should have brought; 0 if that is not known."""
    traded: float = 0.0
    """The share of the calls for which only the old version has an even worse outcome."""


class Floors(NamedTuple):
    """For each kind of comparison, the share of bad events that is normal in the totals."""

    side_by_side: float = 0.0
    baseline: float = 0.0
    baseline_after_steps: float = 0.0
    """A baseline cannot tell an outage from a fault, and must outweigh the steps that passed."""


class Signal(NamedTuple):
    """One way in which a version can be worse, with its words, its test and its thresholds."""

    name: SignalName
    finding: Text
    """How a verdict words it. `{new}` and `{old}` are the versions."""
    test: Callable[[Signal, Comparison], Evidence | None]
    """Judges the totals of an interval. It returns None if the interval shows nothing."""
    counted: Text | None = None
    """If collectors count its events under its name, the words for a number of them."""
    tolerated: float = 1.5
    """How many times the old version's share of bad events is no fault."""
    evidence_max: float = 30.0
    """The most that one interval adds. With 30, two intervals can strike; with 17, three."""
    floors: Floors = Floors()
    below_floor: float = 1.0
    """The most evidence of an interval below the floor. Less than 1 lets a burst fade."""
    grave_calls: int = 0
    """If set, so many events can strike at once, if they are at least half of the calls."""
    is_per_instance: bool = False
    """Whether scanners or timers cause such events, which grow with instances and not calls."""
    is_outcome: bool = False
    """Whether each call ends this way or not. Outcomes are also compared route by route."""
    is_normal_at_start: bool = False
    """Whether every version has such events while it starts."""
    better_than: tuple[SignalName, ...] = ()
    """An event does not count if it replaces one of these outcomes of the old version."""

    def capped(self, evidence: Evidence, *, is_baseline: bool) -> Evidence:
        """Limit the evidence of one interval, so that a hiccup cannot decide."""
        most = _BASELINE_EVIDENCE_MAX if is_baseline else self.evidence_max
        return [min(amount, most) for amount in evidence]

    def odds(self, new: Side, old: Side) -> float:
        """Return the tolerated ratio of the new version's events to the old version's."""
        by_calls, by_instances = (
            self.tolerated * new.calls / old.calls,
            new.instances / old.instances,
        )
        # If nearly every call has an event, and old instances have far fewer, calls cause them.
        is_by_calls = (
            new.bad >= max(2, 0.9 * new.calls) and new.bad > _CLEARLY * by_instances * old.bad
        )
        return max(by_calls, by_instances) if self.is_per_instance and not is_by_calls else by_calls


def likelihoods(hits: float, misses: float, odds: float) -> Evidence:
    """Return the likelihood ratio of each guess. `odds` are those of a hit, at the limit."""
    logarithms = (
        hits * math.log(worse) - (hits + misses) * math.log((1 + worse * odds) / (1 + odds))
        for worse in GUESSES
    )
    return [
        math.exp(max(-_EXPONENT_MAX, min(logarithm, _EXPONENT_MAX))) for logarithm in logarithms
    ]


def scored(scores: list[float], evidence: Evidence) -> list[float]:
    """Multiply scores by evidence. They restart from 1, so a late fault is found as fast."""
    return [max(score, 1.0) * amount for score, amount in zip(scores, evidence, strict=True)]


def kept_below(scores: list[float], strike: float) -> list[float]:
    """Lower scores so that they remain a doubt, and strike only with further evidence."""
    return [min(score, strike / 2) for score in scores]


def at_most(events: float) -> float:
    """Return the upper end of the 95 % score interval for the mean of a count."""
    return events + 1.92 + 1.96 * math.sqrt(events + 0.96)


def mean(values: list[float]) -> float:
    """Return the mean over the guesses."""
    return sum(values) / len(values)


def _more_than_its_share(signal: Signal, seen: Comparison) -> Evidence | None:
    """Compare the new version's events with the old one's, so that an outage blames neither."""
    new, old = seen.new, seen.old
    if not (new.calls and old.calls):
        # Errors without any call are a timer's.
        return [FADING] * len(GUESSES) if new.bad and not new.calls else None
    # Every interval meets the same baseline, so its chance errors would add up.
    misses, odds = at_most(old.bad) if seen.is_baseline else old.bad, signal.odds(new, old)
    misses += signal.tolerated * seen.traded * new.calls / odds
    evidence = likelihoods(new.bad, misses, odds)
    if new.bad < signal.floors[seen.is_baseline * (1 + seen.was_side_by_side)] * new.calls:
        return [min(amount, signal.below_floor) for amount in evidence]
    is_grave = signal.grave_calls and new.bad >= max(signal.grave_calls, new.calls / 2)
    if is_grave and mean(evidence) > STRIKE:
        return evidence
    return signal.capped(evidence, is_baseline=seen.is_baseline)


def _instead_of_answers(signal: Signal, seen: Comparison) -> Evidence | None:
    """Test a status. A scanner adds calls, while a broken version also lacks its other answers."""
    new, old = seen.new, seen.old
    if (evidence := _more_than_its_share(signal, seen)) is None or not seen.expected:
        return evidence
    others, expected = new.calls - new.bad, seen.expected * (1 - old.bad / old.calls)
    if seen.is_baseline and expected - others < new.bad / 2:
        return [FADING] * len(GUESSES)
    # This is the inverse of the chance that none of the expected answers came.
    absence = math.exp(min(expected, _EXPONENT_MAX)) if others <= 0 else 0.0
    return signal.capped(
        [max(amount, absence) for amount in evidence], is_baseline=seen.is_baseline
    )


def _more_per_instance(signal: Signal, seen: Comparison) -> Evidence:
    """Judge a state that lasts, whose reports are no separate events."""
    new, old = seen.new, seen.old
    differs = new.bad / new.instances > signal.tolerated * old.bad / old.instances
    return [signal.evidence_max if differs else signal.below_floor] * len(GUESSES)


_status = partial(
    Signal,
    test=_instead_of_answers,
    evidence_max=17.0,
    floors=Floors(0.01, 0.1, 0.5),
    below_floor=0.9,
    is_per_instance=True,
    is_outcome=True,
)
_errors = partial(
    Signal,
    test=_more_than_its_share,
    evidence_max=17.0,
    floors=Floors(0.02, 0.02, 0.5),
    below_floor=FADING,
    is_per_instance=True,
    is_normal_at_start=True,
)
SIGNALS = (
    Signal(
        "failing",
        Text("{new} fails more calls than {old}", "{new} 的失败调用多于 {old}"),
        test=_more_than_its_share,
        grave_calls=5,
        is_outcome=True,
    ),
    Signal(
        "ejected",
        Text(
            "callers have ejected instances of {new} from their load balancing",
            "调用方已把 {new} 的实例从负载均衡中摘除",
        ),
        counted=Text("ejected in {} of its callers' reports", "{} 次处于被摘除状态"),
        test=_more_per_instance,
        tolerated=_CLEARLY,
        evidence_max=8.0,
        below_floor=0.5,
    ),
    _status(
        "4xx",
        Text("{new} answers more calls with 4xx than {old}", "{new} 的 4xx 应答多于 {old}"),
        counted=Text("{} answered with 4xx", "{} 次应答为 4xx"),
        better_than=("failing",),
    ),
    _status(
        "3xx",
        Text("{new} redirects more calls than {old}", "{new} 重定向的调用多于 {old}"),
        counted=Text("{} redirected", "{} 次被重定向"),
        better_than=("failing", "4xx"),
    ),
    _errors(
        "dependencies",
        Text(
            "{new}'s calls to its dependencies fail more often than {old}'s",
            "{new} 对其依赖的调用比 {old} 更常失败",
        ),
        counted=Text("{} calls to dependencies failed", "对依赖的调用有 {} 次失败"),
    ),
    _errors(
        "error-logs",
        Text("{new} logs more errors than {old}", "{new} 的错误日志多于 {old}"),
        counted=Text("{} error log lines", "{} 行错误日志"),
    ),
    Signal(
        "slow",
        Text("{new} is slower than {old}", "{new} 比 {old} 慢"),
        test=_more_than_its_share,
        tolerated=2.0,
        floors=Floors(TAIL, TAIL, TAIL),
        is_outcome=True,
    ),
)
"""The first that strikes is named. `silent` has no events to compare; see `judge`."""
OUTCOMES = tuple(signal for signal in SIGNALS if signal.is_outcome)
COUNTED = {
    signal.name: signal.counted
    for signal in sorted(SIGNALS, key=lambda signal: signal.name == "ejected")
    if signal.counted
}
"""The signals that collectors count besides the calls, in the order in which they are shown."""
FINDINGS: dict[str, Text] = {
    **{signal.name: signal.finding for signal in SIGNALS},
    "silent": Text(
        "{new} receives calls, but no completed call was reported",
        "{new} 收到了调用，但没有上报任何已完成的调用",
    ),
}
