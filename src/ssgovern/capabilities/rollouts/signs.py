"""The signs of a bad version. Each is one test of one interval. Pure.

A test asks whether the new version has more than its share of both versions' bad events, so an
outage that hits both blames neither. It returns its evidence: a likelihood ratio for each guess of
how much worse than tolerated the new version is. ADR 56 explains the formula.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import Literal, NamedTuple

SignName = Literal[
    "failing", "ejected", "4xx", "3xx", "dependencies", "error-logs", "slow", "silent"
]
Evidence = list[float]

GUESSES = (2.0, 5.0, 20.0, 100.0)
"""How many times worse than tolerated the new version may be."""
STRIKE = 300.0
"""The mean score at which the new version loses its traffic."""
TAIL = 0.05
"""The share of the old version's calls that may be as slow as they like."""

_TOLERATED = 1.5
"""How many times the old version's share of bad events is no fault."""
_SLOW_TOLERATED = 2.0
_EVIDENCE_MAX = 30.0
"""The most that one interval adds, so that a hiccup cannot decide."""
_BASELINE_EVIDENCE_MAX = 10.0
"""The same with all traffic on the new version, where every instance's hiccup counts against it."""
_BURST_EVIDENCE_MAX = 17.0
"""The same for events that come in bursts, of which two in a row must not decide."""
_FADING = 0.2
"""The evidence of an interval without such a burst."""
_EXPONENT_MAX = 30.0
_GRAVE_CALLS = 5
"""So many failures decide at once, if they are half of the calls and the old version has none."""
_4XX_FLOOR, _ERRORS_FLOOR = 0.1, 0.02
"""Fewer 4xx, and fewer error lines or failed dependencies, for each call are normal."""
_3XX_FLOOR = 0.9
"""High, because a version that improves caching answers far more calls with 304."""
_EVERY_CALL, _EVERY_CALL_MIN = 0.9, 2
"""With errors in this share of at least so many calls, the calls are their likely cause."""
_CONFIRMED_FLOOR = 0.5
"""After steps side by side, only this share of bad events can outweigh them against a baseline."""
_CLEARLY = 3.0
"""A new instance with this many times the events of an old one differs from it."""
_EJECTED_EVIDENCE = 8.0
"""Three intervals decide. An instance that recovers is back within one."""


class Side(NamedTuple):
    """One version in an interval, or in the whole baseline."""

    calls: int
    instances: int
    """For a baseline, summed over its intervals."""
    bad: float
    """The events that the sign counts."""


class Comparison(NamedTuple):
    """The input of a test."""

    new: Side
    old: Side
    is_baseline: bool = False
    """Whether `old` is the time before the new version had all traffic."""
    was_side_by_side: bool = False
    expected: float = 0.0
    """The calls that the new version's share should have brought; 0 if that is not known."""


def _failing(seen: Comparison) -> Evidence | None:
    new, old = seen.new, seen.old
    if not (new.calls and old.calls):
        return None
    evidence = _likelihoods(seen, _TOLERATED * new.calls / old.calls)
    is_grave = new.bad >= max(_GRAVE_CALLS, new.calls / 2) and mean(evidence) > STRIKE
    return evidence if is_grave else _capped(evidence, _most(seen))


def _slow(seen: Comparison) -> Evidence | None:
    new, old = seen.new, seen.old
    if not (new.calls and old.calls):
        return None
    evidence = _likelihoods(seen, _SLOW_TOLERATED * new.calls / old.calls)
    # With many calls, even a harmless difference far out in the tail is significant.
    return _capped(evidence, _most(seen) if new.bad >= TAIL * new.calls else 1.0)


def _turning_away(seen: Comparison, *, floor: float) -> Evidence | None:
    """Test 4xx or 3xx. A scanner adds some, while a broken version also lacks its other answers."""
    new, old = seen.new, seen.old
    if not (new.calls and old.calls):
        return None
    others, expected = new.calls - new.bad, seen.expected * (1 - old.bad / old.calls)
    if seen.is_baseline and expected and expected - others < new.bad / 2:
        return [_FADING] * len(GUESSES)
    evidence = _likelihoods(seen, fair_odds(new, old))
    if others <= 0:
        # The inverse of the chance that none of the expected calls came.
        evidence = [max(each, math.exp(min(expected, _EXPONENT_MAX))) for each in evidence]
    return _of_bursts(seen, evidence, floor)


def _erring(seen: Comparison) -> Evidence | None:
    """Test error lines or failed dependencies, which calls cause, and so do timers."""
    new, old = seen.new, seen.old
    if not (new.calls and old.calls):
        # Errors without any call are a timer's.
        return [_FADING] * len(GUESSES) if new.bad and not new.calls else None
    is_by_calls = new.bad >= max(_EVERY_CALL_MIN, _EVERY_CALL * new.calls) and _differs(new, old)
    odds = _TOLERATED * new.calls / old.calls if is_by_calls else fair_odds(new, old)
    return _of_bursts(seen, _likelihoods(seen, odds), _ERRORS_FLOOR)


def _ejected(seen: Comparison) -> Evidence:
    is_shunned = _differs(seen.new, seen.old)
    return [_EJECTED_EVIDENCE if is_shunned else 0.5] * len(GUESSES)


TESTS: dict[SignName, Callable[[Comparison], Evidence | None]] = {
    "failing": _failing,
    "ejected": _ejected,
    "4xx": partial(_turning_away, floor=_4XX_FLOOR),
    "3xx": partial(_turning_away, floor=_3XX_FLOOR),
    "dependencies": _erring,
    "error-logs": _erring,
    "slow": _slow,
}
"""The first that strikes is named. A test returns None if the interval shows nothing."""
COUNTED: tuple[SignName, ...] = ("4xx", "3xx", "dependencies", "error-logs", "ejected")
"""The signs that collectors count besides the calls."""


def fair_odds(new: Side, old: Side) -> float:
    """Return the tolerated ratio of new to old events.

    Those of scanners and timers grow with the instances, and not with the calls.
    """
    return max(_TOLERATED * new.calls / old.calls, new.instances / old.instances)


def at_most(events: float) -> float:
    """Return the upper end of the 95 % score interval for the mean of a count."""
    return events + 1.92 + 1.96 * math.sqrt(events + 0.96)


def mean(values: list[float]) -> float:
    """Return the mean over the guesses."""
    return sum(values) / len(values)


def _most(seen: Comparison) -> float:
    return _BASELINE_EVIDENCE_MAX if seen.is_baseline else _EVIDENCE_MAX


def _differs(new: Side, old: Side) -> bool:
    return new.bad / new.instances > _CLEARLY * old.bad / old.instances


def _of_bursts(seen: Comparison, evidence: Evidence, floor: float) -> Evidence:
    floor = max(floor, _CONFIRMED_FLOOR) if seen.is_baseline and seen.was_side_by_side else floor
    is_many = seen.new.bad >= floor * seen.new.calls
    return _capped(evidence, min(_most(seen), _BURST_EVIDENCE_MAX) if is_many else _FADING)


def _capped(evidence: Evidence, most: float) -> Evidence:
    return [min(each, most) for each in evidence]


def _likelihoods(seen: Comparison, odds: float) -> Evidence:
    """Return the likelihood ratio of each guess. `odds` is the tolerated ratio of bad events."""
    # Every interval meets the same baseline, so its chance errors would add up.
    new, old = seen.new.bad, at_most(seen.old.bad) if seen.is_baseline else seen.old.bad
    logarithms = (
        new * math.log(worse) - (new + old) * math.log((1 + worse * odds) / (1 + odds))
        for worse in GUESSES
    )
    return [math.exp(max(-_EXPONENT_MAX, min(each, _EXPONENT_MAX))) for each in logarithms]
