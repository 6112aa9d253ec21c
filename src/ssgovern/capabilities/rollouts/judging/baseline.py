"""Freezes the calls from before a change, and compares the whole service with them. No I/O.

Side by side, a version that harms the old one too looks sound. A baseline sees that harm, but
cannot tell it from an outage. So only gross harm counts here, and `evidence` blames a version only
if the harm ends with its traffic and returns with it (ADR 83).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import judge, signals
from ssgovern.capabilities.rollouts.judging.intervals import (
    SLOW_WHILE_COLD,
    Interval,
    IntervalContext,
    slower_than,
    traded,
)
from ssgovern.capabilities.rollouts.judging.signals import (
    Comparison,
    Floors,
    Side,
    Signal,
    SignalName,
)
from ssgovern.capabilities.rollouts.judging.tally import Baseline, Calls, CallSum, Tally

PROMPT_MS = 3 * limits.ROLLOUT_INTERVAL_MS
"""A recovery that begins later after a withdrawal says nothing about the new version."""
_INTERVALS_MAX = limits.ROLLOUT_BASELINE_MS // limits.ROLLOUT_INTERVAL_MS
_INTERVALS_MIN = 6
"""A shorter time between calls of the new version is only a gap in its small share."""
_CALLS_MIN = 20
_FLOORS = {"failing": 0.05, "slow": 0.2}
"""The share of all calls that is gross harm. For the other signals, it is half."""
_SIGNALS: dict[SignalName, Signal] = {
    signal.name: signal._replace(
        floors=Floors(baseline=_FLOORS.get(signal.name, 0.5)),
        below_floor=signals.FADING,
        grave_calls=0,
        is_per_instance=False,
    )
    for signal in signals.SIGNALS
    if signal.name != "ejected"
}
_DOUBT = 3.0
_BUSIER = 1.5
"""With this many times its earlier calls, a service may be slow without anybody's fault."""
_RECOVERED_MS = 2 * limits.ROLLOUT_INTERVAL_MS


# --- freezing ------------------------------------------------------------------------------


def before_change(history: Sequence[Interval], *, is_all: bool) -> list[Interval] | None:
    """Return the last intervals in which only the old version had calls, oldest first.

    Returns None if earlier intervals are needed, unless `is_all` says that there are none.
    """
    found: list[Interval] = []
    for interval in reversed(history):
        if interval.new.total and len(found) >= _INTERVALS_MIN:
            break
        if interval.new.total:
            found.clear()
        elif found or interval.old.total:
            found.insert(0, interval)
        if len(found) == _INTERVALS_MAX:
            break
    else:
        if not is_all:
            return None
    while found and not found[0].old.total:
        del found[0]
    return _since_breakdown(found) if _sum(found).calls >= _CALLS_MIN else []


def _since_breakdown(intervals: list[Interval]) -> list[Interval]:
    """Keep only the end if the service was broken then, since a hotfix must be judged by that."""
    for length in (2, 6, 18):
        earlier, last = frozen(intervals[:-length]), _sum(intervals[-length:])
        if min(earlier.before.calls, last.calls) >= _CALLS_MIN and any(
            signals.mean(_evidence(earlier, signal, last, length)) >= _DOUBT
            for signal in _SIGNALS.values()
        ):
            return intervals[-length:]
    return intervals


def frozen(before: Sequence[Interval]) -> Baseline:
    """Return the baseline of what `before_change` has found."""
    return Baseline(
        before=_sum(before),
        intervals=len(before),
        has_signs=True,
        through_ms=before[-1].start_ms + limits.ROLLOUT_INTERVAL_MS if before else 0,
    )


def tally_against(before: Sequence[Interval], from_ms: int) -> Tally:
    """Return a tally that compares the calls from `from_ms` on with these, route by route too."""
    tally = Tally(baseline_until_ms=before[-1].start_ms + limits.ROLLOUT_INTERVAL_MS)
    for interval in before:
        judge.add(tally, interval, IntervalContext())
    tally.through_ms = max(tally.through_ms, from_ms)
    return tally


def renewed(baseline: Baseline) -> Baseline:
    """Return a baseline for which the harm since the withdrawal is normal."""
    return Baseline(
        before=baseline.harmed,
        intervals=baseline.harmed_intervals,
        has_signs=baseline.has_signs,
        through_ms=baseline.through_ms,
    )


def _sum(intervals: Sequence[Interval]) -> CallSum:
    return CallSum.of(*(interval.of_both() for interval in intervals))


# --- comparing -----------------------------------------------------------------------------


def add(baseline: Baseline, interval: Interval, ignored: Collection[str]) -> None:
    """Add an interval in which the new version may have calls. Sets `harm` if both are worse."""
    baseline.through_ms = interval.start_ms + limits.ROLLOUT_INTERVAL_MS
    if not (interval.new.total and baseline.before.calls):
        return
    if not baseline.scores:
        baseline.harmed, baseline.harmed_intervals = CallSum(), 0
    whole = CallSum.of(interval.of_both())
    for name, signal in _SIGNALS.items():
        evidence = [signals.FADING] * len(signals.GUESSES)
        if name not in ignored and _hits_both(baseline, signal, interval, whole):
            evidence = _evidence(baseline, signal, whole, 1)
        scores = signals.scored(baseline.scores.pop(name, signals.NO_EVIDENCE), evidence)
        if max(scores) > 1:
            baseline.scores[name] = scores
        if signals.mean(scores) >= signals.STRIKE:
            baseline.harm = baseline.harm or name
    if baseline.scores:
        _add_harmed(baseline, whole)


def is_in_doubt(baseline: Baseline) -> bool:
    """Whether the last intervals look like harm to both versions."""
    return any(signals.mean(scores) >= _DOUBT for scores in baseline.scores.values())


def add_withdrawn(baseline: Baseline, interval: Interval) -> bool:
    """Add an interval after `harm` was set; return whether the service has recovered."""
    assert baseline.harm is not None, "only a harmed service can recover"
    baseline.through_ms = interval.start_ms + limits.ROLLOUT_INTERVAL_MS
    signal, whole = _SIGNALS[baseline.harm], CallSum.of(interval.of_both())
    normal, harmful, now = (
        _share(_side(baseline, signal, total))
        for total in (baseline.before, baseline.harmed, whole)
    )
    if now > normal + (harmful - normal) / 4:
        baseline.well_from_ms = baseline.well_calls = 0
        _add_harmed(baseline, whole)
        return False
    baseline.well_from_ms = baseline.well_from_ms or interval.start_ms
    baseline.well_calls += whole.calls
    # So many calls would have shown the harm, were it still there.
    is_sure = baseline.well_calls * (harmful - normal) >= _CALLS_MIN / 2
    return is_sure and baseline.through_ms - baseline.well_from_ms >= _RECOVERED_MS


def _add_harmed(baseline: Baseline, whole: CallSum) -> None:
    baseline.harmed.add(whole.as_calls())
    baseline.harmed_intervals += 1


def _evidence(baseline: Baseline, signal: Signal, now: CallSum, intervals: int) -> signals.Evidence:
    expected = intervals * baseline.before.calls / baseline.intervals
    is_excused = signal.name == "slow" and now.calls > _BUSIER * expected
    if is_excused or (signal.name in signals.COUNTED and not baseline.has_signs):
        return [signals.FADING] * len(signals.GUESSES)
    seen = Comparison(
        _side(baseline, signal, now),
        _side(baseline, signal, baseline.before),
        is_baseline=True,
        expected=expected,
        traded=traded(signal, now, baseline.before),
    )
    return signal.test(signal, seen) or signals.NO_EVIDENCE


def _hits_both(baseline: Baseline, signal: Signal, interval: Interval, whole: CallSum) -> bool:
    """Whether neither version is spared. Otherwise the comparison side by side decides."""

    def is_hit(calls: Calls) -> bool:
        side = _side(baseline, signal, CallSum.of(calls))
        return not side.calls or _share(side) >= share / 2

    share = _share(_side(baseline, signal, whole))
    return share > 0 and is_hit(interval.new) and is_hit(interval.old)


def _side(baseline: Baseline, signal: Signal, calls: CallSum) -> Side:
    if signal.name != "slow":
        return Side(calls.calls, 1, calls.bad(signal.name))
    slow = slower_than(SLOW_WHILE_COLD.limit_ms(baseline.before), calls.latencies)
    return Side(max(calls.timed, slow), 1, slow)


def _share(side: Side) -> float:
    return side.bad / (side.calls or 1)
