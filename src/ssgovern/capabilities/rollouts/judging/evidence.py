"""Adds what the driver saw to a rollout's evidence, and returns a verdict. No I/O.

It changes only `Rollout.evidence` and the three sums. `states/transitions.py` acts on the verdict.
"""

from __future__ import annotations

from collections.abc import Sequence

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import baseline, caller_blame, judge, resources, warm_up
from ssgovern.capabilities.rollouts.judging.baseline import PROMPT_MS
from ssgovern.capabilities.rollouts.judging.callers import CallerWatch
from ssgovern.capabilities.rollouts.judging.intervals import (
    WARM_UP_CALLS,
    Interval,
    IntervalContext,
    Strike,
    aligned,
)
from ssgovern.capabilities.rollouts.judging.signals import SIGNALS, SignalName
from ssgovern.capabilities.rollouts.judging.tally import Baseline, Calls, Tally
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation, Verdict
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.steps import ALL, splits_traffic
from ssgovern.capabilities.rollouts.waits import NO_WAIT, Wait, WaitKind

NO_CALLS_MS = 3 * limits.ROLLOUT_INTERVAL_MS
"""A service counts as a worker if it has received no call for this long since the start."""
_FIRST_CALLS = 50
"""A version's first calls load code and fill caches. A small share takes minutes to bring them."""
_WITHDRAWALS_MAX = 3
"""After so many for harm to both versions, a person decides whether users meet it again."""


def note(rollout: Rollout, seen: RoundObservation) -> None:
    """Store the baselines and the alarms, which count in every state."""
    if rollout.baseline is None and seen.before is not None:
        rollout.baseline = baseline.frozen(seen.before)
    rollout.caller_watch = rollout.caller_watch or seen.caller_baselines
    if seen.critical is not None:
        rollout.evidence = rollout.evidence._replace(critical=seen.critical)
    if any(interval.is_proxied for interval in (*(seen.counts or ()), *(seen.before or ()))):
        rollout.evidence = rollout.evidence._replace(is_proxied=True)


def position(rollout: Rollout) -> tuple[object, ...]:
    """Return a value that changes whenever the sums change in place without a transition."""
    whole, watch = rollout.baseline or Baseline(), rollout.caller_watch or CallerWatch()
    of_callers = watch.through_ms, watch.shifted_ms, [*watch.worse], [*watch.suspects]
    return rollout.tally.through_ms, whole.through_ms, *of_callers


def weigh(rollout: Rollout, seen: RoundObservation) -> Verdict | None:
    """Add the new counts; return the first verdict against the new version, if there is one."""
    if finding := resources.first_finding(seen.processes, rollout.plan.ignore):
        # It took minutes to show, and a second try would begin with the memory that is used up.
        return Verdict("proof", finding[0], detail=finding[1])
    if rollout.is_alone:
        return caller_blame.weigh(rollout, seen) or _weigh_versions(rollout, seen)
    return (
        _weigh_versions(rollout, seen)
        or _weigh_service(rollout, seen)
        or _weigh_readers(rollout, seen)
        or caller_blame.weigh(rollout, seen)
    )


def _weigh_versions(rollout: Rollout, seen: RoundObservation) -> Verdict | None:
    """Compare the new version with the old one."""
    strike, tally = _add_counts(rollout, seen, seen.counts or ())
    # A loss that hits the old version too, as a failed machine room does, blames neither.
    is_old_whole = seen.old >= rollout.fleet.old_instances - len(rollout.marks.cohort)
    if strike is not None:
        route = tally.routes[strike.route] if strike.route else None
        # So few calls do not rule out a cache that only some of them use.
        patient = circumstances(rollout)._replace(is_first_share=False)
        is_early = strike.signal == "slow" and warm_up.is_excused(tally, strike.route, patient)
        verdict = Verdict(
            "suspicion" if is_early else "strike", strike.signal, tally.summaries(), route
        )
    elif seen.new < rollout.running.needed and is_old_whole:
        verdict = Verdict("strike", counts=tally.summaries(), has_lost_instances=True)
    else:
        return None
    stuck = tally.waiting if verdict.signal == "silent" else 0
    rollout.tally, rollout.evidence = tally, rollout.evidence._replace(stuck=stuck)
    return verdict


def _add_counts(
    rollout: Rollout, seen: RoundObservation, counts: Sequence[Interval]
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
            tally = tally.copied(interval.routes)
        excused = _excused(rollout, tally, end_ms)
        # Calls may be missing from an interval for other reasons than the new version.
        has_gap = min(interval.gap_until_ms, end_ms) > rollout.shifted_ms
        is_whole = start_ms >= max(rollout.shifted_ms, seen.sighted_ms) and not has_gap
        may_get_none = rollout.is_alone or rollout.may_keep_browsers
        is_unasked = may_get_none and not (interval.new.count("waiting") or rollout.evidence.stuck)
        if is_unasked or not (is_whole and is_complete):
            excused.append("silent")
        given = circumstances(rollout)
        ignored, is_drawn = [*given.ignored, *excused], given.is_drawn and is_whole
        calls_before = tally.compared_calls
        if strike := judge.add(tally, interval, given._replace(ignored=ignored, is_drawn=is_drawn)):
            return strike, tally
        if is_complete:
            rollout.evidence = rollout.evidence._replace(is_in_gap=has_gap)
        if is_complete and has_gap:
            # The missing counts may be the failures. So the others can strike, but pass no step.
            gaps_ms = rollout.evidence.gaps_ms + end_ms - max(start_ms, rollout.shifted_ms)
            calls = rollout.evidence.step_from_calls + tally.compared_calls - calls_before
            rollout.evidence = rollout.evidence._replace(gaps_ms=gaps_ms, step_from_calls=calls)
    return None, tally


def has_incoming_calls(interval: Interval) -> bool:
    """Whether callers called either version. A job from a queue is no such call."""
    return any(
        calls.total > calls.count("jobs") or calls.count("waiting") or calls.count("ejected")
        for calls in (interval.new, interval.old)
    )


def _note_calls(rollout: Rollout, interval: Interval) -> None:
    """Find out whether the service is a worker. One call shows for good that it is none."""
    # A record of an early format has the calls that were seen, but not `has_calls`.
    has_earlier = rollout.evidence.stuck or rollout.tally.old.calls > rollout.tally.old.bad("jobs")
    is_late = interval.start_ms >= rollout.setup.started_ms + NO_CALLS_MS
    if has_incoming_calls(interval) or has_earlier:
        rollout.evidence = rollout.evidence._replace(has_calls=True, is_worker=False)
    elif is_late and not rollout.evidence.has_calls:
        rollout.evidence = rollout.evidence._replace(is_worker=True)


def circumstances(rollout: Rollout) -> IntervalContext:
    plan = rollout.plan
    # A few sticky users, or a balancer's hash, may all choose the old version.
    is_drawn = rollout.percent == ALL or not (rollout.sticky or plan.config)
    has_slow_callers = any(warning.kind == "callers" for warning in rollout.setup.warnings)
    has_steps = bool(plan.config) or splits_traffic(plan.steps)
    was_withdrawn = any(event.sign == "slow" for event in rollout.events)
    return IntervalContext(
        new_instances=rollout.fleet.running_new or 1,
        old_instances=rollout.fleet.running_old or rollout.fleet.old_instances or 1,
        ignored=plan.ignore,
        stuck=rollout.evidence.stuck,
        share=rollout.percent / ALL,
        is_drawn=is_drawn and rollout.state != "shifting" and not rollout.evidence.is_worker,
        is_worker=rollout.evidence.is_worker,
        patience_ms=1000 * plan.grace_s if has_slow_callers else 0,
        was_side_by_side=has_steps and not rollout.is_alone,
        step_ms=None if rollout.is_alone else rollout.tally.through_ms - rollout.shifted_ms,
        trend_calls=min(WARM_UP_CALLS, 2 * plan.calls),
        is_first_share=all(event.percent in (0, rollout.percent) for event in rollout.events),
        was_slow=was_withdrawn and rollout.strikes > 0,
        was_withdrawn=was_withdrawn,
    )


def _excused(rollout: Rollout, tally: Tally, end_ms: int) -> list[SignalName]:
    """Return the signals that an interval cannot hold against the new version."""
    if not rollout.percent:
        # A worker takes jobs while a person is asked, although it has no share yet.
        if rollout.evidence.is_worker and rollout.state == "held":
            return ["silent"]
        return ["silent", *(signal.name for signal in SIGNALS if not signal.is_outcome)]
    excused: list[SignalName] = []
    is_early = rollout.shifted_ms < end_ms <= rollout.shifted_ms + 500 * rollout.plan.step_s
    if is_early or tally.warming_calls < min(_FIRST_CALLS, rollout.plan.calls / 2):
        # Instances that have just started are slow.
        excused.append("slow")
    is_starting = rollout.state == "preparing" and rollout.fleet.running_new < rollout.wanted_new
    if is_starting or end_ms <= rollout.shifted_ms:
        # Every version logs some errors while it starts, but only the new one starts now.
        excused += [signal.name for signal in SIGNALS if signal.is_normal_at_start]
    return excused


def _weigh_service(rollout: Rollout, seen: RoundObservation) -> Verdict | None:
    """Compare both versions together with the baseline."""
    # A worker's instances cannot be withdrawn to see whether that helps.
    whole = rollout.baseline
    if whole is None or (rollout.evidence.is_worker and not rollout.plan.config):
        return None
    for interval in _complete(seen, whole.through_ms):
        excused = _excused(rollout, rollout.tally, interval.start_ms + limits.ROLLOUT_INTERVAL_MS)
        is_warming = rollout.percent == ALL and rollout.tally.warming_share
        if is_warming and warm_up.is_excused(rollout.tally, warm_up.TOTALS, circumstances(rollout)):
            excused.append("slow")
        baseline.add(whole, interval, [*rollout.plan.ignore, *excused])
        if whole.harm:
            break
    else:
        return None
    counts = whole.harmed.summary(), whole.before.summary()
    if whole.suspect_at == rollout.percent:
        return Verdict("proof", whole.harm, counts, is_shared=True)
    whole.withdrawals += 1
    whole.well_from_ms = whole.well_calls = 0
    return Verdict("suspicion", whole.harm, counts, is_shared=True)


def _weigh_readers(rollout: Rollout, seen: RoundObservation) -> Verdict | None:
    """Look for harm to the other services that read the item."""
    if uncalled := {name for name, reader in seen.readers.items() if not reader.before.calls}:
        unwatched = sorted({*rollout.evidence.unwatched, *uncalled})
        rollout.evidence = rollout.evidence._replace(unwatched=unwatched)
    for name, reader in sorted(seen.readers.items()):
        if reader.harm:
            # Somebody who may see this rollout may have no right to the reader's counts.
            return Verdict("strike", reader.harm, reader=name)
    return None


def weigh_recovery(rollout: Rollout, whole: Baseline, seen: RoundObservation) -> Wait:
    """Watch whether the harm to both versions ends without the new one, and how soon."""
    if whole.withdrawals >= _WITHDRAWALS_MAX:
        return Wait(WaitKind.HARMED_AGAIN)
    withdrawn_ms = next(event.time_ms for event in reversed(rollout.events) if event.is_shared)
    for interval in _complete(seen, whole.through_ms):
        if baseline.add_withdrawn(whole, interval):
            is_prompt = aligned(withdrawn_ms) <= whole.well_from_ms <= withdrawn_ms + PROMPT_MS
            whole.harm, whole.suspect_at = None, rollout.last_share if is_prompt else None
            exclude_before(rollout, max(rollout.evidence.baseline_from_ms, whole.well_from_ms))
            return NO_WAIT
    is_late = not whole.well_calls and whole.through_ms > withdrawn_ms + 2 * PROMPT_MS
    return Wait(WaitKind.UNRECOVERED if is_late else WaitKind.RECOVERY)


def _complete(seen: RoundObservation, from_ms: int) -> list[Interval]:
    last_ms = seen.now_ms - limits.ROLLOUT_LAG_MS - limits.ROLLOUT_INTERVAL_MS
    return [interval for interval in seen.counts or () if from_ms <= interval.start_ms <= last_ms]


# --- what the transitions ask for ----------------------------------------------------------


def begin_try(rollout: Rollout, from_ms: int) -> None:
    """Begin a new try without the evidence of the last one."""
    rollout.tally = rollout.tally.restarted(aligned(from_ms), is_same_try=False)
    if whole := rollout.baseline:
        whole.scores, whole.harm = {}, None
        whole.through_ms = max(whole.through_ms, aligned(from_ms))


def begin_step(rollout: Rollout, percent: float, now_ms: int) -> None:
    """Prepare the evidence for a share that the new version is about to get."""
    if not rollout.percent:
        # A slow spell of the old version before the comparison would excuse a slow new one.
        begin_try(rollout, now_ms)
    # A worker's old instances keep working, so they can still be compared side by side.
    if percent == ALL and (rollout.plan.config or not rollout.evidence.is_worker):
        from_ms = max(rollout.evidence.baseline_from_ms, now_ms - limits.ROLLOUT_BASELINE_MS)
        rollout.tally = rollout.tally.restarted(aligned(from_ms), is_same_try=True)
        rollout.tally.baseline_until_ms = now_ms
    _count_step_from(rollout, rollout.tally.compared_calls)


def begin_in_place(rollout: Rollout, before: Sequence[Interval], from_ms: int) -> None:
    """Compare the calls from `from_ms` on with `before`, because no old instance is left."""
    calls = rollout.tally.warming_calls
    rollout.tally = baseline.tally_against(before, aligned(from_ms))
    rollout.tally.earlier_calls = calls
    _count_step_from(rollout, 0)
    if any(map(has_incoming_calls, before)):
        rollout.evidence = rollout.evidence._replace(has_calls=True)


def _count_step_from(rollout: Rollout, calls: int) -> None:
    rollout.evidence = rollout.evidence._replace(step_from_calls=calls, gaps_ms=0, is_in_gap=False)


def exclude_before(rollout: Rollout, time_ms: int) -> None:
    """Keep earlier calls out of the baseline of the step with all traffic."""
    rollout.evidence = rollout.evidence._replace(baseline_from_ms=time_ms)


def accept_harm(rollout: Rollout) -> None:
    """Treat the harm behind a withdrawal as normal, because a person has accepted it."""
    if rollout.baseline and rollout.awaits_recovery:
        rollout.baseline = baseline.renewed(rollout.baseline)
    elif watch := rollout.caller_watch:
        watch.callers = {
            name: caller for name, caller in watch.callers.items() if name not in watch.suspects
        }
        watch.suspects = {}
