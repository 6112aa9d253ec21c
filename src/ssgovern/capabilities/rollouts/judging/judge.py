"""Adds intervals to a tally, and decides whether they speak against the new version. No I/O.

Every signal is tested on the totals, and every outcome also on each route (`routes`). A score is
the product of a test's evidence over the intervals, and restarts from 1 (a CUSUM).
"""

from __future__ import annotations

import math
from collections.abc import Collection

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import routes, signals, warm_up
from ssgovern.capabilities.rollouts.judging.intervals import (
    DOUBTFUL_SHARE,
    SLOW,
    SLOW_WHILE_COLD,
    WARM_UP_CALLS,
    Interval,
    IntervalContext,
    RouteCalls,
    Strike,
    slower_than,
    traded,
)
from ssgovern.capabilities.rollouts.judging.signals import Comparison, Side, Signal, SignalName
from ssgovern.capabilities.rollouts.judging.tally import CallSum, Tally

_LATENCY_CALLS_MIN = 20
"""The old version has no p95 with fewer calls."""
_WORKER_CALLS = 100
"""An error rate needs calls, so a worker without jobs counts as this many in each interval."""
_MISSED_CALLS = 8.0
"""A version is silent if this many expected calls are missing. By chance, that is 1 in 3,000."""
_CHECKS_MAX = 6
"""The calls of an instance in an interval that may all be health checks."""
_ENDED_WEIGHT = 4
"""A completed call cancels this many missing ones, because it may not be a health check."""
_SILENCE_MS_MIN = 2 * limits.ROLLOUT_INTERVAL_MS


def add(tally: Tally, interval: Interval, given: IntervalContext) -> Strike | None:
    """Add an interval; return why the new version must lose its traffic, if it must."""
    tally.through_ms = interval.start_ms + limits.ROLLOUT_INTERVAL_MS
    if tally.through_ms <= tally.baseline_until_ms:
        _add_to_baseline(tally, interval, given)
        return None
    _add_to_totals(tally, interval, given)
    warm_up.note_instances(tally, given.new_instances)
    unknown = routes.add(tally, interval, given)
    usual = _usual(tally)
    new, old = _count_slow(tally, interval, usual, unknown, given)
    skipped = {*given.ignored, *(() if _has_signs(tally) else signals.COUNTED)}
    skipped |= {"ejected"} if tally.is_ejection_shared else set()
    expected = _expected(tally, interval, usual, given)
    for signal in signals.SIGNALS:
        # Without an event, only a score that has risen can change.
        if signal.name in skipped or not (
            new.bad(signal.name) or max(tally.scores_of(signal.name)) > 1
        ):
            continue
        seen = _comparison(tally, signal, new, old, given)._replace(expected=expected)
        if (evidence := signal.test(signal, seen)) is None:
            continue
        scores = signals.scored(tally.scores_of(signal.name), evidence)
        tally.set_scores(signal.name, scores)
        if max(evidence) > 1:
            tally.calm_calls = 0
        if signals.mean(scores) < signals.STRIKE:
            continue
        route = routes.to_blame(tally, signal.name)
        if signal.name != "slow" or not warm_up.is_excused(tally, route or warm_up.TOTALS, given):
            return Strike(signal.name, route)
        warm_up.note_excuse(tally, given)
        tally.set_scores(signal.name, signals.kept_below(scores, signals.STRIKE))
    return _weigh_silence(tally, interval, usual, given, expected) or routes.weigh(tally, given)


def is_calm(tally: Tally, enough: int, but_for: Collection[SignalName] = ()) -> bool:
    """Whether the totals hold little evidence against the new version, or none in `enough` calls.

    A score does not fall while neither version has a bad event.
    """
    scores = (
        tally.scores_of(signal.name) for signal in signals.SIGNALS if signal.name not in but_for
    )
    return tally.calm_calls >= enough or all(
        signals.mean(scores_of_signal) < signals.CALM for scores_of_signal in scores
    )


def is_idle(tally: Tally) -> bool:
    """Whether the new version finishes no jobs, while the old one does.

    That is no strike, because a queue may give a sound consumer no partition.
    """
    return tally.missed_jobs >= _MISSED_CALLS


def looks_worse(tally: Tally, given: IntervalContext, enough: int) -> bool:
    """Whether fewer than `enough` calls speak against the new version, but prove nothing."""
    usual, given = _usual(tally), given._replace(is_worker=False)
    for signal in signals.SIGNALS:
        seen = _comparison(tally, signal, tally.new, usual, given)
        new, old = seen.new, seen.old
        if signal.name in ("slow", "ejected", *given.ignored) or not (new.calls and old.calls):
            continue
        is_many = new.calls < enough and new.bad >= DOUBTFUL_SHARE * new.calls
        if is_many and new.bad > signal.tolerated * signal.odds(new, old) * old.bad:
            return True
    return False


def may_be_slow(tally: Tally, given: IntervalContext, enough: int) -> bool:
    """Whether the new version looks slow, and has not had `enough` calls since it is warm."""
    if "slow" in given.ignored or (usual := _usual(tally)).timed < _LATENCY_CALLS_MIN:
        return False
    is_judged = tally.warming_calls >= WARM_UP_CALLS * given.new_instances + enough
    return not is_judged and tally.new.p95_ms > SLOW.limit_ms(usual)


# --- counting ------------------------------------------------------------------------------


def _add_to_baseline(tally: Tally, interval: Interval, given: IntervalContext) -> None:
    if not (tally.old.calls or tally.passed.calls or given.is_worker):
        tally.baseline_intervals, tally.baseline_has_gaps = 0, False
    if not tally.baseline_intervals:
        tally.baseline_has_signs = True
    tally.old.add(interval.old)
    if given.was_side_by_side:
        tally.passed.add(interval.new)
    if interval.start_ms < (tally.routes_from_ms or tally.baseline_until_ms):
        routes.add_history(tally, interval)
    tally.baseline_intervals += 1
    has_passed = interval.new.total and given.was_side_by_side
    tally.baseline_has_gaps |= not (interval.old.total or has_passed)


def _add_to_totals(tally: Tally, interval: Interval, given: IntervalContext) -> None:
    new, old = interval.new, interval.old
    tally.new.add(new)
    tally.calm_calls += new.total
    # In an outage, callers may eject only some instances, and those may be of either version.
    is_outage = old.failed > DOUBTFUL_SHARE * old.total or tally.is_ejection_shared
    tally.is_ejection_shared = is_outage and bool(new.count("ejected"))
    if tally.baseline_until_ms:
        return
    tally.old.add(old)
    due_jobs = old.count("jobs") * given.new_instances / given.old_instances
    tally.missed_jobs = 0 if new.total else tally.missed_jobs + due_jobs
    has_lost_half = 2 * old.total <= (1 - given.share) * (old.total + new.total)
    tally.is_old_ejected = has_lost_half and bool(old.count("ejected"))
    if tally.is_old_ejected:
        tally.uncompared += new.total
    elif old.total:
        tally.old_seen_ms = interval.start_ms


def _usual(tally: Tally) -> CallSum:
    """Return the calls that show what is normal for the service.

    A baseline includes the new version's calls that have passed a comparison. Without them, it
    would lack the users that a sticky split had on that side.
    """
    if tally.passed.calls or tally.passed.signs:
        return CallSum.of(tally.old.as_calls(), tally.passed.as_calls())
    return tally.old


def _count_slow(
    tally: Tally, interval: Interval, usual: CallSum, unknown: RouteCalls, given: IntervalContext
) -> tuple[CallSum, CallSum]:
    """Count an interval's slow calls; return its new calls, and those to compare them with.

    On a route that the old version does not serve, only failures count. So do 4xx if they may be
    the answers to a route that the new version has lost.
    """
    is_baseline = bool(tally.baseline_until_ms)
    new, old = CallSum.of(interval.new), usual if is_baseline else CallSum.of(interval.old)
    if tally.old.timed >= _LATENCY_CALLS_MIN:
        slow = slower_than(SLOW.limit_ms(tally.old), new.latencies)
        warm_up.add(tally, warm_up.TOTALS, new.timed, slow)
    if usual.timed >= _LATENCY_CALLS_MIN and "slow" not in given.ignored:
        limit_ms = (SLOW_WHILE_COLD if given.is_cold(tally) else SLOW).limit_ms(usual)
        new.slow, old.slow = (slower_than(limit_ms, total.latencies) for total in (new, old))
        tally.new.slow += new.slow
        before = tally.old.slow + old.slow
        tally.old.slow = slower_than(limit_ms, tally.old.latencies) if is_baseline else before
        new.slow = max(0, new.slow - slower_than(limit_ms, unknown.new.latencies))
    if unknown.new.total:
        may_be_lost = is_baseline or tally.has_more_routes or routes.missing(tally)
        for signal in ("3xx",) if may_be_lost else ("3xx", "4xx"):
            new.signs[signal] = max(0, new.bad(signal) - unknown.new.count(signal))
            if not is_baseline:
                old.signs[signal] = max(0, old.bad(signal) - unknown.old.count(signal))
    return new, old


def _has_signs(tally: Tally) -> bool:
    """Whether signals can be compared. A baseline stored in an early format has none."""
    return tally.baseline_has_signs or not tally.baseline_until_ms


# --- judging -------------------------------------------------------------------------------


def _comparison(
    tally: Tally, signal: Signal, new: CallSum, old: CallSum, given: IntervalContext
) -> Comparison:
    def side(calls: CallSum, instances: int) -> Side:
        bad, total = calls.bad(signal.name), calls.calls
        if signal.name == "slow":
            total = max(calls.timed, bad)
        elif given.is_worker and not signal.is_outcome and not (new.calls and old.calls):
            total = _WORKER_CALLS * instances
        elif signal.name == "dependencies":
            # Spans may be a sample, and then show the dependencies of the sampled calls only.
            total = calls.traced or total
        return Side(total, instances, bad)

    old_instances = given.old_instances * (tally.baseline_intervals or 1)
    return Comparison(
        side(new, given.new_instances),
        side(old, old_instances),
        is_baseline=bool(tally.baseline_until_ms),
        was_side_by_side=given.was_side_by_side,
        traded=traded(signal, new, old),
    )


def _expected(tally: Tally, interval: Interval, usual: CallSum, given: IntervalContext) -> float:
    """Return how many calls the new version's share should have brought in an interval."""
    if not given.is_drawn:
        return 0.0
    if given.share < 1:
        return interval.old.total * given.share / (1 - given.share)
    is_steady = tally.baseline_intervals and not tally.baseline_has_gaps
    return usual.calls / tally.baseline_intervals if is_steady else 0.0


def _weigh_silence(
    tally: Tally, interval: Interval, usual: CallSum, given: IntervalContext, expected: float
) -> Strike | None:
    """Count the calls that the new version should have completed; strike if too many are late."""
    ended = interval.new.total
    # Do not expect the calls that got 4xx, because they may be from a scanner that has stopped.
    expected *= usual.served / (usual.calls or 1)
    is_stuck = given.stuck and not (tally.new.calls or usual.calls)
    tally.waiting = waiting = given.stuck if is_stuck else interval.new.count("waiting")
    # A version that hangs may still answer its health checks.
    is_idle = ended <= _CHECKS_MAX * given.new_instances and (
        waiting or expected >= _ENDED_WEIGHT * ended
    )
    if not is_idle or interval.new.count("ejected"):
        tally.silent_ms, tally.missed = 0, 0
        return None
    if "silent" in given.ignored or not (usual.calls or is_stuck):
        return None
    if overdue := max(waiting, expected - _ENDED_WEIGHT * ended):
        tally.silent_ms += limits.ROLLOUT_INTERVAL_MS
        tally.missed += overdue
    # The first long polls and streams of a sound version end late too.
    patience_ms = max(_SILENCE_MS_MIN, given.patience_ms, math.ceil(2 * usual.p95_ms))
    is_silent = tally.missed >= _MISSED_CALLS and tally.silent_ms >= patience_ms
    return Strike("silent") if is_silent else None
