"""Applies the counts to a rollout: strikes, harm to both versions, and what a step lacks. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import baseline, judge, routes, warm_up
from ssgovern.capabilities.rollouts.judging.intervals import (
    WARM_UP_CALLS,
    Circumstances,
    Interval,
    Strike,
)
from ssgovern.capabilities.rollouts.judging.signals import SignalName
from ssgovern.capabilities.rollouts.judging.tally import Baseline, Calls, Tally
from ssgovern.capabilities.rollouts.model import (
    ALARM_WAIT,
    ALL,
    Cause,
    Rollout,
    Wait,
)
from ssgovern.capabilities.rollouts.states.transitions import (
    Seen,
    aligned,
    decide,
    enter,
    last_share,
    wait,
    withdraw,
)

_STRIKES_MAX = 2
QUIET_STEPS = 2.5
"""A step with few calls widens after this many times its usual length."""
STALLED_MS = 3 * limits.ROLLOUT_INTERVAL_MS
"""A step is stalled this long after a quiet one would have widened."""
_NO_CALLS_MS = 3 * limits.ROLLOUT_INTERVAL_MS
"""A service counts as a worker if it has received no call for this long since the start."""
_FIRST_CALLS = 50
"""A version's first calls load code and fill caches. A small share takes minutes to bring them."""
PROMPT_MS = 3 * limits.ROLLOUT_INTERVAL_MS
"""A recovery that begins later after a withdrawal says nothing about the new version."""
_WITHDRAWALS_MAX = 3
"""After so many for harm to both versions, a person decides whether users meet it again."""
_WORKER_LINES = 10
"""The ordinary log lines that show that a worker's errors would be seen too."""


def lacks(rollout: Rollout, doubtful: tuple[str, str] | None) -> tuple[Wait, str] | None:
    """Return what the present step lacks to pass, and a detail."""
    plan, tally = rollout.plan, rollout.tally
    is_all = rollout.percent == ALL
    shortest_s = plan.watch_s if is_all and not rollout.is_alone else plan.step_s
    if not shortest_s:
        return None
    # If the service has callers, its calls may only be missing from the counts.
    has_jobs_or_callers = tally.new.calls or tally.old.calls or rollout.has_callers
    has_only_logs = rollout.is_worker and not has_jobs_or_callers
    passed_s = (tally.through_ms - rollout.shifted_ms) / 1000
    judged_s = passed_s - rollout.gaps_ms / 1000
    if rollout.is_in_gap or judged_s < shortest_s <= passed_s:
        return "calls", "gaps"
    if has_only_logs and tally.new.bad("logs") - tally.new.bad("error-logs") < _WORKER_LINES:
        return ("calls", "nothing") if 1000 * judged_s >= _NO_CALLS_MS else ("time", "")
    if judged_s < shortest_s:
        return "time", ""
    if tally.is_old_ejected:
        return "calls", "ejected"
    if rollout.is_worker and judge.is_idle(tally):
        return "calls", "idle"
    # A quiet step may widen, since a wider one sees more calls. The last comparison may not.
    may_widen = any(each not in ("confirm", ALL) for each in plan.steps[rollout.step + 1 :])
    is_quiet = may_widen and judged_s >= QUIET_STEPS * plan.step_s
    has_enough = tally.compared_calls - rollout.step_from_calls >= (1 if is_quiet else plan.calls)
    has_enough |= is_quiet and rollout.may_keep_browsers and not tally.waiting
    # The old version's calls in earlier steps are no comparison for this one.
    has_old = tally.old.calls if is_quiet else tally.old_seen_ms >= rollout.shifted_ms
    is_compared = (tally.old.calls or tally.passed.calls) if is_all else has_old
    if not (is_all or rollout.running_old) or not (has_only_logs or (has_enough and is_compared)):
        return "calls", ""
    # A wider step may give an alarm the calls that it needs for a reading.
    if doubtful and (doubtful[0] == "pending" or not is_quiet):
        return "calls", ALARM_WAIT + " ".join(doubtful)
    if rollout.baseline and not rollout.is_alone and baseline.is_in_doubt(rollout.baseline):
        return "calls", "both"
    return _doubt(rollout, may_widen=may_widen, is_quiet=is_quiet)


def _doubt(rollout: Rollout, *, may_widen: bool, is_quiet: bool) -> tuple[Wait, str] | None:
    """Return what speaks against the new version in a step that has had its time and its calls."""
    plan, tally, given = rollout.plan, rollout.tally, _circumstances(rollout)
    # A small share keeps a cache cold, so a version that may be warming up gets one wider step.
    may_warm = may_widen and tally.warming_share == given.share and not given.was_slow
    if route := routes.in_doubt(tally, plan.calls, ["slow"] if tally.warming_share else []):
        return "doubt", tally.routes[route].name
    is_slow = routes.in_doubt(tally, plan.calls) or not judge.is_calm(tally, plan.calls)
    if tally.warming_share and is_slow and not may_warm:
        return ("calls", "warming") if judge.is_calm(tally, plan.calls, ["slow"]) else ("doubt", "")
    is_suspect = judge.looks_worse(tally, given, rollout.step_from_calls + plan.calls)
    # Afterwards the baseline has the new version's own calls, and would excuse them.
    is_suspect |= not may_widen and judge.may_be_slow(tally, given, plan.calls)
    # The score of a cold start falls only with calls, of which the next step brings more.
    is_calm = judge.is_calm(tally, plan.calls, ["slow"] if is_quiet or may_warm else [])
    return ("doubt", "") if is_suspect or not is_calm else None


def has_struck(rollout: Rollout, seen: Seen) -> bool:
    """Judge the new counts, and withdraw the new version if they speak against it."""
    now_ms = seen.now_ms
    strike, tally = None, rollout.tally
    if seen.counts is not None:
        if rollout.until_ms - now_ms <= limits.ROLLOUT_LEASE_MS - limits.ROLLOUT_RENEWAL_MS:
            rollout.until_ms = now_ms + limits.ROLLOUT_LEASE_MS
        strike, tally = _judged(rollout, seen, seen.counts)
    signal = None if strike is None else strike.signal
    cause: Cause = "" if signal is None else "slow" if signal == "slow" else "failing"
    # A loss that hits the old version too, as a failed machine room does, blames neither.
    if not cause and seen.new < rollout.needed and seen.old >= _old_needed(rollout):
        cause = "instances-lost"
    if not cause:
        return False
    rollout.strikes += 1
    rollout.tally, rollout.stuck = tally, tally.waiting if signal == "silent" else 0
    if rollout.strikes >= _STRIKES_MAX:
        decide(rollout, "reverting", now_ms, cause)
    elif rollout.is_alone:
        # Nothing can be withdrawn. A second look still tells a hiccup from a fault.
        enter(rollout, "preparing", now_ms, cause, tally=tally)
    else:
        if rollout.percent == ALL:
            # A baseline cannot tell a bad version from an outage, so compare side by side again.
            shares = [n for n, each in enumerate(rollout.plan.steps[:-1]) if each != "confirm"]
            rollout.step = shares[-1] if shares else rollout.step
        withdraw(rollout, now_ms, cause)
    event = rollout.events[-1]
    event.sign = signal or ""
    if strike is not None and strike.route:
        route = tally.routes[strike.route]
        event.route = route.name
        event.new_on_route, event.old_on_route = route.new.summary(), route.old.summary()
    return True


def _old_needed(rollout: Rollout) -> int:
    return rollout.old_instances - len(rollout.cohort)


def _judged(
    rollout: Rollout, seen: Seen, counts: Sequence[Interval]
) -> tuple[Strike | None, Tally]:
    """Add complete intervals to the tally. Incomplete ones can strike, but are not kept."""
    tally = rollout.tally
    for interval in counts:
        start_ms = interval.start_ms
        end_ms = start_ms + limits.ROLLOUT_INTERVAL_MS
        if start_ms < tally.through_ms:
            continue
        _note_calls(rollout, interval)
        if (
            rollout.plan.config
            and start_ms < rollout.shifted_ms
            and end_ms > tally.baseline_until_ms
        ):
            # The cohort did not have the new version for all of this interval.
            interval = Interval(start_ms, Calls(), Calls())
        is_complete = end_ms <= seen.now_ms - limits.ROLLOUT_LAG_MS
        if not is_complete:
            tally = tally.copied(interval.routes or ())
        excused = _excused(rollout, tally, end_ms)
        # Calls may be missing from an interval for other reasons than the new version.
        has_gap = min(interval.gap_until_ms, end_ms) > rollout.shifted_ms
        is_whole = start_ms >= max(rollout.shifted_ms, seen.sighted_ms) and not has_gap
        may_get_none = rollout.is_alone or rollout.may_keep_browsers
        is_unasked = may_get_none and not (interval.new.count("waiting") or rollout.stuck)
        if is_unasked or not (is_whole and is_complete):
            excused.append("silent")
        given = _circumstances(rollout)
        ignored, is_drawn = [*given.ignored, *excused], given.is_drawn and is_whole
        calls_before = tally.compared_calls
        if strike := judge.add(tally, interval, given._replace(ignored=ignored, is_drawn=is_drawn)):
            return strike, tally
        if is_complete:
            rollout.is_in_gap = has_gap
        if is_complete and has_gap:
            # The missing counts may be the failures. So the others can strike, but pass no step.
            rollout.gaps_ms += end_ms - max(start_ms, rollout.shifted_ms)
            rollout.step_from_calls += tally.compared_calls - calls_before
    return None, tally


def has_incoming_calls(interval: Interval) -> bool:
    """Whether callers called either version. A job from a queue is no such call."""
    return any(
        each.total > each.count("jobs") or each.count("waiting") or each.count("ejected")
        for each in (interval.new, interval.old)
    )


def _note_calls(rollout: Rollout, interval: Interval) -> None:
    """Find out whether the service is a worker. One call shows for good that it is none."""
    # An older node has stored the calls that it saw, but not `has_calls`.
    has_earlier = rollout.stuck or rollout.tally.old.calls > rollout.tally.old.bad("jobs")
    if has_incoming_calls(interval) or has_earlier:
        rollout.has_calls, rollout.is_worker = True, False
    elif not rollout.has_calls and interval.start_ms >= rollout.started_ms + _NO_CALLS_MS:
        rollout.is_worker = True


def _circumstances(rollout: Rollout) -> Circumstances:
    plan = rollout.plan
    # A few sticky users, or a balancer's hash, may all choose the old version.
    is_drawn = rollout.percent == ALL or not (rollout.sticky or plan.config)
    has_slow_callers = any(each.kind == "callers" for each in rollout.warnings)
    has_steps = bool(plan.config) or any(each != "confirm" for each in plan.steps[:-1])
    return Circumstances(
        new_instances=rollout.running_new or 1,
        old_instances=rollout.running_old or rollout.old_instances or 1,
        ignored=plan.ignore,
        stuck=rollout.stuck,
        share=rollout.percent / ALL,
        is_drawn=is_drawn and rollout.state != "shifting" and not rollout.is_worker,
        is_worker=rollout.is_worker,
        patience_ms=1000 * plan.grace_s if has_slow_callers else 0,
        was_side_by_side=has_steps and not rollout.is_alone,
        step_ms=None if rollout.is_alone else rollout.tally.through_ms - rollout.shifted_ms,
        trend_calls=min(WARM_UP_CALLS, 2 * plan.calls),
        was_slow=any(each.sign == "slow" for each in rollout.events),
    )


def _excused(rollout: Rollout, tally: Tally, end_ms: int) -> list[SignalName]:
    """Return the signals that an interval cannot hold against the new version."""
    if not rollout.percent:
        # A worker takes jobs while a person is asked, although it has no share yet.
        if rollout.is_worker and rollout.state == "held":
            return ["silent"]
        return ["silent", "ejected", "dependencies", "error-logs"]
    excused: list[SignalName] = []
    is_early = rollout.shifted_ms < end_ms <= rollout.shifted_ms + 500 * rollout.plan.step_s
    if is_early or tally.warming_calls < min(_FIRST_CALLS, rollout.plan.calls / 2):
        # Instances that have just started are slow.
        excused.append("slow")
    is_starting = rollout.state == "preparing" and rollout.running_new < rollout.wanted_new
    if is_starting or end_ms <= rollout.shifted_ms:
        # Every version logs some errors while it starts, but only the new one starts now.
        excused += ["dependencies", "error-logs"]
    return excused


def has_harmed_both(rollout: Rollout, seen: Seen) -> bool:
    """Compare the whole service with the baseline, and withdraw the new version if it is worse."""
    # A worker's instances cannot be withdrawn to see whether that helps.
    if (whole := rollout.baseline) is None or (rollout.is_worker and not rollout.plan.config):
        return False
    for interval in _complete(seen, whole.through_ms):
        excused = _excused(rollout, rollout.tally, interval.start_ms + limits.ROLLOUT_INTERVAL_MS)
        is_warming = rollout.percent == ALL and rollout.tally.warming_share
        if is_warming and warm_up.excuses(rollout.tally, warm_up.TOTALS, _circumstances(rollout)):
            excused.append("slow")
        baseline.add(whole, interval, [*rollout.plan.ignore, *excused])
        if whole.harm:
            break
    else:
        return False
    cause: Cause = "slow" if whole.harm == "slow" else "failing"
    if whole.suspect_at == rollout.percent:
        decide(rollout, "reverting", seen.now_ms, cause)
    else:
        whole.withdrawals += 1
        whole.well_from_ms = whole.well_calls = 0
        withdraw(rollout, seen.now_ms, cause)
    event = rollout.events[-1]
    event.sign, event.is_shared = whole.harm, True
    event.new, event.old = whole.harmed.summary(), whole.before.summary()
    return True


def has_harmed_reader(rollout: Rollout, seen: Seen) -> bool:
    """Withdraw an item's version if another service that reads it has got worse."""
    harmed = [(name, each.harm) for name, each in seen.readers.items() if each.harm]
    if not harmed:
        return False
    reader, signal = min(harmed)
    cause: Cause = "slow" if signal == "slow" else "failing"
    rollout.strikes += 1
    if rollout.strikes >= _STRIKES_MAX:
        decide(rollout, "reverting", seen.now_ms, cause)
    else:
        withdraw(rollout, seen.now_ms, cause)
    # Somebody who may see this rollout may have no right to the reader's figures.
    event = rollout.events[-1]
    event.sign, event.reader, event.new, event.old = signal, reader, None, None
    return True


def lacks_readers(rollout: Rollout, seen: Seen) -> tuple[Wait, str] | None:
    """Return why the readers of an item keep a step from passing."""
    if rollout.percent == ALL and not rollout.plan.watch_s:
        return None
    if not seen.is_followed:
        return "calls", "unfollowed"
    watched_ms = rollout.shifted_ms + 1000 * rollout.plan.watch_s
    if rollout.percent != ALL or rollout.tally.through_ms < watched_ms:
        return None
    for each in map(seen.readers.get, rollout.readers):
        if each is None or each.through_ms < watched_ms or baseline.is_in_doubt(each):
            return "calls", "readers"
    uncalled = {name for name, each in seen.readers.items() if not each.before.calls}
    rollout.unwatched = sorted({*rollout.unwatched, *uncalled})
    return None


def await_recovery(rollout: Rollout, whole: Baseline, seen: Seen) -> None:
    """Watch whether the harm to both versions ends without the new one, and how soon."""
    if whole.withdrawals >= _WITHDRAWALS_MAX:
        wait(rollout, "calls", "harmed-again")
        return
    withdrawn_ms = next(e.time_ms for e in reversed(rollout.events) if e.is_shared)
    for interval in _complete(seen, whole.through_ms):
        if baseline.add_withdrawn(whole, interval):
            is_prompt = aligned(withdrawn_ms) <= whole.well_from_ms <= withdrawn_ms + PROMPT_MS
            whole.harm, whole.suspect_at = None, last_share(rollout) if is_prompt else None
            rollout.baseline_from_ms = max(rollout.baseline_from_ms, whole.well_from_ms)
            return
    is_late = not whole.well_calls and whole.through_ms > withdrawn_ms + 2 * PROMPT_MS
    wait(rollout, "calls", "unrecovered" if is_late else "recovery")


def _complete(seen: Seen, from_ms: int) -> list[Interval]:
    last_ms = seen.now_ms - limits.ROLLOUT_LAG_MS - limits.ROLLOUT_INTERVAL_MS
    return [each for each in seen.counts or () if from_ms <= each.start_ms <= last_ms]
