"""The single changes of a rollout's progress, among which `machine` chooses. No I/O.

`act_on` is the only place where a verdict of the judge becomes a transition, and `enter` the only
one where the state changes.
"""

from __future__ import annotations

from collections.abc import Sequence

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import evidence
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation, Verdict
from ssgovern.capabilities.rollouts.model import ROLLED_BACK, Cause, Rollout, RolloutEvent, moved
from ssgovern.capabilities.rollouts.states.table import Transition
from ssgovern.capabilities.rollouts.steps import ALL, Share, percentages
from ssgovern.capabilities.rollouts.waits import NO_WAIT, Wait, WaitKind

_STRIKES_MAX = 2
PAUSE_MS_MIN = 2 * limits.ROLLOUT_INTERVAL_MS
"""So that no call of the first try is counted in the second."""


def act_on(rollout: Rollout, verdict: Verdict, now_ms: int) -> None:
    """Withdraw or roll back the new version, and record the verdict's reasons in the event."""
    if verdict.kind == "strike":
        rollout.strikes += 1
    # A rollout on hold makes no second try, so its first strike decides.
    is_final = verdict.kind == "strike" and rollout.is_on_hold and not rollout.is_alone
    if verdict.kind == "proof" or is_final or rollout.strikes >= _STRIKES_MAX:
        decide(rollout, Transition.ROLL_BACK, now_ms, verdict.cause, verdict.detail)
    elif rollout.is_alone:
        # Nothing can be withdrawn. A second look still tells a hiccup from a fault.
        enter(rollout, Transition.LOOK_AGAIN, now_ms, verdict.cause)
    else:
        if verdict.kind == "strike" and rollout.percent == ALL and not verdict.reader:
            # A baseline cannot tell a bad version from an outage, so compare side by side again.
            earlier = rollout.plan.steps[:-1]
            shares = [index for index, step in enumerate(earlier) if isinstance(step, Share)]
            rollout.step = shares[-1] if shares else rollout.step
        withdraw(rollout, now_ms, verdict.cause)
    event = rollout.events[-1]
    event.sign, event.is_shared = verdict.signal, verdict.is_shared
    event.caller, event.reader = verdict.caller, verdict.reader
    event.new, event.old = verdict.counts or (None, None)
    if route := verdict.route:
        event.route = route.name
        event.new_on_route, event.old_on_route = route.new.summary(), route.old.summary()


def maybe_renew_lease(rollout: Rollout, seen: RoundObservation) -> None:
    """Extend the new version's share, but only while its counts can be read."""
    until_ms = seen.now_ms + limits.ROLLOUT_LEASE_MS
    if seen.counts is not None and until_ms - rollout.running.until_ms >= limits.ROLLOUT_RENEWAL_MS:
        rollout.phase = rollout.running._replace(until_ms=until_ms)


def await_instances(rollout: Rollout, now_ms: int) -> None:
    """Wait for new instances, and roll back if they take too long."""
    rollout.wait = Wait(WaitKind.INSTANCES)
    if not rollout.is_on_hold and now_ms - rollout.since_ms >= 1000 * rollout.plan.ready_s:
        decide(rollout, Transition.ROLL_BACK, now_ms, "not-ready")


def prepare(
    rollout: Rollout, how: Transition, step: int, now_ms: int, cause: Cause = "", by: str = ""
) -> None:
    """Ask for the instances that a step needs."""
    rollout.step = step
    percent = percentages(rollout.plan.steps[step:])[0]
    is_share = isinstance(rollout.plan.steps[step], Share)
    # A person who is asked before the first share wants to try the new instances.
    if not rollout.plan.config and (is_share or not rollout.percent):
        wanted = max(rollout.wanted_new, rollout.instances_for(percent))
        rollout.fleet = rollout.fleet._replace(wanted_new=wanted)
    enter(rollout, how, now_ms, cause, by=by)


def shift(rollout: Rollout, percent: float, now_ms: int) -> None:
    """Give the new version a percentage of the traffic."""
    evidence.begin_step(rollout, percent, now_ms)
    rollout.marks = rollout.marks._replace(last_cohort=rollout.marks.cohort)
    until_ms, needed = now_ms + limits.ROLLOUT_LEASE_MS, rollout.wanted_new
    rollout.phase = rollout.running._replace(percent=percent, until_ms=until_ms, needed=needed)
    rollout.shifted_ms = now_ms
    enter(rollout, Transition.SHIFT, now_ms)


def withdraw(rollout: Rollout, now_ms: int, cause: Cause) -> None:
    """Take all traffic from the new version, for now."""
    rollout.phase = rollout.running._replace(percent=0, needed=0)
    if rollout.evidence.is_worker and cause != "unjudged":
        # No rule keeps a queue's jobs away from an instance.
        rollout.fleet = rollout.fleet._replace(wanted_new=0)
    evidence.exclude_before(rollout, now_ms + limits.ROLLOUT_INTERVAL_MS)
    enter(rollout, Transition.WITHDRAW, now_ms, cause)


def retry(rollout: Rollout, now_ms: int, cause: Cause = "", by: str = "") -> None:
    """Repeat the step that was withdrawn."""
    evidence.begin_try(rollout, now_ms)
    # A strike during a `confirm`, or before the next share, is against the last share.
    tried = rollout.last_share
    step = rollout.plan.steps.index(Share(tried)) if 0 < tried < ALL else rollout.step
    prepare(rollout, Transition.RETRY, step, now_ms, cause, by)


def decide(
    rollout: Rollout,
    how: Transition,
    now_ms: int,
    cause: Cause = "",
    detail: str = "",
    by: str = "",
) -> None:
    """Fix the outcome."""
    enter(rollout, how, now_ms, cause, detail, by)
    if (taken := rollout.marks.takeover) and rollout.plan.to:
        winners = [rollout.plan.to] if how is Transition.PROMOTE else rollout.fleet.old_versions
        rollout.marks = rollout.marks._replace(takeover=taken.holding(winners))
    if how is Transition.PROMOTE and rollout.plan.to:
        # A supervisor may start the retired version again.
        _add_kept_out(rollout, rollout.fleet.old_versions)
    keep_out(rollout)


def discard(rollout: Rollout, now_ms: int, by: str) -> None:
    """End a proposal. Nobody has approved that it changes anything, so nothing is left to do."""
    enter(rollout, Transition.DISCARD, now_ms, "aborted", by=by)
    # Readers find the verdict by this state.
    rollout.events[-1].state = "reverting"
    rollout.marks = rollout.marks._replace(is_tidy=True, takeover=rollout.hold)
    rollout.report = rollout.report._replace(is_told=True)


def keep_out(rollout: Rollout) -> None:
    """Keep a rolled-back version out, also if a record of an early format lacks the mark."""
    if rollout.state in ROLLED_BACK and not rollout.marks.is_tidy:
        _add_kept_out(rollout, [rollout.plan.to])


def _add_kept_out(rollout: Rollout, versions: Sequence[str]) -> None:
    """Let these versions get no calls until they are admitted."""
    out = dict.fromkeys(filter(None, (*rollout.marks.kept_out, *versions)))
    rollout.marks = rollout.marks._replace(kept_out=[*out][-limits.ROLLOUT_KEPT_OUT_MAX :])


def enter(
    rollout: Rollout,
    how: Transition,
    now_ms: int,
    cause: Cause = "",
    detail: str = "",
    by: str = "",
) -> None:
    """Make a transition, and record it as an event."""
    assert how.fits(rollout), f"the table has no {how.name} from {rollout.state} in {rollout.mode}"
    was_decided = rollout.is_decided
    rollout.phase = moved(rollout.phase, how.target or rollout.state)
    rollout.since_ms, rollout.wait = now_ms, NO_WAIT
    event = note(rollout, now_ms, cause, detail, by)
    if how in (Transition.PASS_STEP, Transition.WITHDRAW) or rollout.is_decided != was_decided:
        event.new, event.old = rollout.tally.summaries()


def note(
    rollout: Rollout, now_ms: int, cause: Cause, detail: str = "", by: str = ""
) -> RolloutEvent:
    """Record an event, and return it."""
    event = RolloutEvent(
        time_ms=now_ms,
        state=rollout.state,
        percent=rollout.percent,
        cause=cause,
        detail=detail,
        by=by,
        is_alone=rollout.serves_alone,
    )
    # The first event names the start.
    first, *later = *rollout.events, event
    rollout.events = [first, *later[1 - limits.ROLLOUT_EVENTS_MAX :]]
    return event
