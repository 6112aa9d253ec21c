"""A rollout without a healthy old instance, as after a rolling update or a crash. No I/O."""

from __future__ import annotations

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import evidence
from ssgovern.capabilities.rollouts.judging.gates import QUIET_STEPS, STALLED_MS, lacks
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation
from ssgovern.capabilities.rollouts.model import Alone, Decided, Rollout, SideBySide
from ssgovern.capabilities.rollouts.states.table import Transition
from ssgovern.capabilities.rollouts.states.transitions import (
    PAUSE_MS_MIN,
    act_on,
    await_instances,
    decide,
    enter,
    maybe_renew_lease,
    prepare,
)
from ssgovern.capabilities.rollouts.steps import ALL, Confirmation
from ssgovern.capabilities.rollouts.waits import Wait, WaitKind

_ALONE_MS = 2 * limits.ROLLOUT_INTERVAL_MS
"""Old instances that return within this time have only restarted."""


def had_share(rollout: Rollout) -> bool:
    """Whether the rollout has given the new version calls beside the old one."""
    return any(event.state == "shifting" for event in rollout.events)


def time_replacement(rollout: Rollout, now_ms: int) -> None:
    """Record since when the new instances have replaced the old ones without having won."""
    is_struck_worker = rollout.evidence.is_worker and rollout.strikes
    is_replaced = rollout.serves_alone and rollout.percent != ALL and not is_struck_worker
    rollout.mode = SideBySide((rollout.mode.replaced_ms or now_ms) if is_replaced else 0)


def is_left_alone(rollout: Rollout, now_ms: int) -> bool:
    """Whether the old instances have been gone for longer than a restart takes."""
    return 0 < rollout.mode.replaced_ms <= now_ms - _ALONE_MS


def go_alone(rollout: Rollout, now_ms: int) -> None:
    """Skip the remaining steps, but not the decision of a person."""
    steps = rollout.plan.steps
    is_on_hold = rollout.is_on_hold or Confirmation() in steps[rollout.step :]
    rollout.phase = rollout.running._replace(percent=ALL, needed=0, is_on_hold=is_on_hold)
    prepare(rollout, Transition.GO_ALONE, len(steps) - 1, now_ms)
    rollout.mode = Alone(rollout.mode.replaced_ms)


def proceed_alone(rollout: Rollout, seen: RoundObservation) -> None:
    """Callers use the new version anyway, and only the time before can judge it."""
    now_ms, plan = seen.now_ms, rollout.plan
    is_forced = not plan.watch_s and any(event.cause == "promoted" for event in rollout.events)
    if rollout.state == "starting" and seen.behind is not None:
        rollout.wait = seen.behind
    elif rollout.state == "starting":
        prepare(rollout, Transition.PREPARE, len(plan.steps) - 1, now_ms)
    elif seen.old and (rollout.percent or seen.new >= rollout.wanted_new):
        old = max(seen.old, rollout.fleet.old_instances)
        rollout.fleet = rollout.fleet._replace(old_instances=old, wanted_old=old)
        rollout.phase = rollout.running._replace(percent=0)
        evidence.begin_try(rollout, now_ms)
        prepare(rollout, Transition.REJOIN, rollout.step if is_forced else 0, now_ms)
        rollout.mode = SideBySide()
    elif rollout.state == "watching":
        _watch_alone(rollout, seen)
    elif seen.new and seen.before and not is_forced:
        from_ms = now_ms + (PAUSE_MS_MIN if rollout.strikes else 0)
        evidence.begin_in_place(rollout, seen.before, from_ms)
        rollout.phase, rollout.shifted_ms = rollout.running._replace(percent=ALL), from_ms
        enter(rollout, Transition.WATCH_ALONE, now_ms)
    elif seen.new < rollout.wanted_new:
        await_instances(rollout, now_ms)
    elif is_forced or seen.before is not None:
        _end_alone(rollout, now_ms, "forced" if is_forced else "no-baseline")
    elif seen.blind and now_ms - rollout.since_ms >= 1000 * plan.step_s:
        _end_alone(rollout, now_ms, "no-counts")
    elif seen.blind:
        rollout.wait = Wait(WaitKind.COUNTS, seen.blind)


def _watch_alone(rollout: Rollout, seen: RoundObservation) -> None:
    now_ms, plan = seen.now_ms, rollout.plan
    maybe_renew_lease(rollout, seen)
    if verdict := evidence.weigh(rollout, seen):
        act_on(rollout, verdict, now_ms)
        return
    deadline_ms = rollout.shifted_ms + 1000 * max(plan.watch_s, QUIET_STEPS * plan.step_s)
    lacking = lacks(rollout, seen.doubtful if had_share(rollout) else None)
    if seen.new < rollout.wanted_new:
        await_instances(rollout, now_ms)
    elif lacking is None:
        _end_alone(rollout, now_ms, "")
    elif now_ms >= deadline_ms + STALLED_MS:
        has_gaps = seen.blind or rollout.evidence.gaps_ms
        _end_alone(rollout, now_ms, "no-counts" if has_gaps else "few-calls")
    else:
        rollout.wait = lacking


def _end_alone(rollout: Rollout, now_ms: int, unjudged: str) -> None:
    if rollout.is_on_hold:
        return
    kept_out = rollout.marks.kept_out
    decide(rollout, Transition.PROMOTE, now_ms)
    rollout.phase = Decided("retiring", unjudged=unjudged)
    if unjudged:
        # Without a verdict, nothing says that the old version is the worse one.
        rollout.marks = rollout.marks._replace(kept_out=kept_out)
