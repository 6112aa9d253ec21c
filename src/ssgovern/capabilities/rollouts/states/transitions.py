"""The single changes of a rollout's progress, among which `machine` chooses. No I/O.

`act_on` is the only place where a verdict of the judge becomes a transition.
"""

from __future__ import annotations

from collections.abc import Sequence

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import evidence
from ssgovern.capabilities.rollouts.judging.tally import Tally
from ssgovern.capabilities.rollouts.judging.verdict import Seen, Verdict
from ssgovern.capabilities.rollouts.model import (
    ALL,
    ROLLED_BACK,
    Cause,
    Rollout,
    RolloutEvent,
    State,
    Wait,
)

_STRIKES_MAX = 2
PAUSE_MS_MIN = 2 * limits.ROLLOUT_INTERVAL_MS
"""So that no call of the first try is counted in the second."""


def act_on(rollout: Rollout, verdict: Verdict, now_ms: int) -> None:
    """Withdraw or roll back the new version, and record the verdict's reasons in the event."""
    if verdict.kind == "strike":
        rollout.strikes += 1
    if verdict.kind == "proof" or rollout.strikes >= _STRIKES_MAX:
        decide(rollout, "reverting", now_ms, verdict.cause, verdict.detail)
    elif rollout.is_alone:
        # Nothing can be withdrawn. A second look still tells a hiccup from a fault.
        enter(rollout, "preparing", now_ms, verdict.cause)
    else:
        if verdict.kind == "strike" and rollout.percent == ALL and not verdict.reader:
            # A baseline cannot tell a bad version from an outage, so compare side by side again.
            shares = [n for n, each in enumerate(rollout.plan.steps[:-1]) if each != "confirm"]
            rollout.step = shares[-1] if shares else rollout.step
        withdraw(rollout, now_ms, verdict.cause)
    event = rollout.events[-1]
    event.sign, event.is_shared = verdict.signal, verdict.is_shared
    event.caller, event.reader = verdict.caller, verdict.reader
    event.new, event.old = verdict.counts or (None, None)
    if route := verdict.route:
        event.route = route.name
        event.new_on_route, event.old_on_route = route.new.summary(), route.old.summary()


def maybe_renew_lease(rollout: Rollout, seen: Seen) -> None:
    """Extend the new version's share, but only while its counts can be read."""
    until_ms = seen.now_ms + limits.ROLLOUT_LEASE_MS
    if seen.counts is not None and until_ms - rollout.until_ms >= limits.ROLLOUT_RENEWAL_MS:
        rollout.until_ms = until_ms


def await_instances(rollout: Rollout, now_ms: int) -> None:
    """Wait for new instances, and roll back if they take too long."""
    wait(rollout, "instances")
    if not rollout.is_on_hold and now_ms - rollout.since_ms >= 1000 * rollout.plan.ready_s:
        decide(rollout, "reverting", now_ms, "not-ready")


def prepare(
    rollout: Rollout,
    step: int,
    now_ms: int,
    cause: Cause = "",
    by: str = "",
    tally: Tally | None = None,
) -> None:
    """Ask for the instances that a step needs."""
    rollout.step = step
    percent = next(each for each in rollout.plan.steps[step:] if each != "confirm")
    # A person who is asked before the first share wants to try the new instances.
    if not rollout.plan.config and (rollout.plan.steps[step] != "confirm" or not rollout.percent):
        rollout.wanted_new = max(rollout.wanted_new, rollout.instances_for(percent))
    enter(rollout, "preparing", now_ms, cause, by=by, tally=tally)


def shift(rollout: Rollout, percent: float, now_ms: int) -> None:
    """Give the new version a percentage of the traffic."""
    evidence.begin_step(rollout, percent, now_ms)
    rollout.last_cohort = rollout.cohort
    rollout.percent, rollout.shifted_ms = percent, now_ms
    rollout.until_ms = now_ms + limits.ROLLOUT_LEASE_MS
    rollout.needed = rollout.wanted_new
    enter(rollout, "shifting", now_ms)


def withdraw(rollout: Rollout, now_ms: int, cause: Cause) -> None:
    """Take all traffic from the new version, for now."""
    rollout.percent = rollout.needed = 0
    if rollout.is_worker and cause != "unjudged":
        # No rule keeps a queue's jobs away from an instance.
        rollout.wanted_new = 0
    evidence.exclude_before(rollout, now_ms + limits.ROLLOUT_INTERVAL_MS)
    enter(rollout, "withdrawn", now_ms, cause, tally=rollout.tally)


def retry(rollout: Rollout, now_ms: int, cause: Cause = "", by: str = "") -> None:
    """Repeat the step that was withdrawn."""
    evidence.begin_try(rollout, now_ms)
    # A strike during a `confirm`, or before the next share, is against the last share.
    tried = rollout.last_share
    step = rollout.plan.steps.index(tried) if 0 < tried < ALL else rollout.step
    prepare(rollout, step, now_ms, cause, by)


def decide(
    rollout: Rollout, state: State, now_ms: int, cause: Cause = "", detail: str = "", by: str = ""
) -> None:
    """Fix the outcome."""
    was_proposed = rollout.state == "proposed"
    rollout.percent = ALL if state == "retiring" else 0
    rollout.is_on_hold = False
    enter(rollout, state, now_ms, cause, detail, by, rollout.tally)
    if was_proposed:
        # Nobody has approved that it changes anything.
        rollout.state, rollout.is_tidy, rollout.is_told = "rolled-back", True, True
        rollout.takeover = rollout.hold
    elif rollout.takeover and rollout.plan.to:
        rollout.takeover.begin([rollout.plan.to] if state == "retiring" else rollout.old_versions)
    keep_out(rollout)


def keep_out(rollout: Rollout) -> None:
    """Keep a rolled-back version out, also one that an older node has rolled back."""
    if rollout.state in ROLLED_BACK and not rollout.is_tidy:
        add_kept_out(rollout, [rollout.plan.to])


def add_kept_out(rollout: Rollout, versions: Sequence[str]) -> None:
    """Let these versions get no calls until they are admitted."""
    out = dict.fromkeys(filter(None, (*rollout.kept_out, *versions)))
    rollout.kept_out = [*out][-limits.ROLLOUT_KEPT_OUT_MAX :]


def wait(rollout: Rollout, what: Wait, detail: str = "") -> None:
    """Record what the rollout waits for."""
    rollout.waits_for, rollout.waits_detail = what, detail


def enter(
    rollout: Rollout,
    state: State,
    now_ms: int,
    cause: Cause = "",
    detail: str = "",
    by: str = "",
    tally: Tally | None = None,
) -> None:
    """Change the state, and record that as an event."""
    rollout.state, rollout.since_ms = state, now_ms
    wait(rollout, "")
    note(rollout, now_ms, cause, detail, by, tally)


def note(
    rollout: Rollout,
    now_ms: int,
    cause: Cause,
    detail: str = "",
    by: str = "",
    tally: Tally | None = None,
) -> None:
    """Record an event, with the counts of `tally` if it is given."""
    event = RolloutEvent(
        time_ms=now_ms,
        state=rollout.state,
        percent=rollout.percent,
        cause=cause,
        detail=detail,
        by=by,
        is_alone=rollout.serves_alone,
    )
    if tally is not None:
        event.new, event.old = tally.summaries()
    rollout.events.append(event)
    # The first event names the start.
    del rollout.events[1 : max(1, len(rollout.events) + 1 - limits.ROLLOUT_EVENTS_MAX)]
