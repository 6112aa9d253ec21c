"""The single changes of a rollout's state, among which `machine` chooses. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging.callers import CallerInterval
from ssgovern.capabilities.rollouts.judging.intervals import Interval
from ssgovern.capabilities.rollouts.judging.tally import Baseline, Tally
from ssgovern.capabilities.rollouts.model import (
    ALL,
    ROLLED_BACK,
    Cause,
    Rollout,
    RolloutEvent,
    State,
    Wait,
)

PAUSE_MS_MIN = 2 * limits.ROLLOUT_INTERVAL_MS
"""So that no call of the first try is counted in the second."""


class Seen(NamedTuple):
    """What the driver observed in one round."""

    now_ms: int
    new: int
    """The healthy instances of the new version."""
    old: int
    behind: tuple[Wait, str] | None = ("callers", "")
    """Who has not applied the present state yet; None once everybody has."""
    counts: Sequence[Interval] | None = None
    """The intervals from `tally.through_ms` on, incomplete ones too; None if none were read."""
    blind: str = ""
    """Why counts cannot be read."""
    veto: tuple[Cause, str] | None = None
    """A reason to roll back at once."""
    sighted_ms: int = 0
    """Since when counts could be read. Earlier ones may have been lost with their collector."""
    doubtful: tuple[str, str] | None = None
    """`pending` or `unread`, and the alarm of `fail_on` that is so."""
    before: Sequence[Interval] | None = None
    """The calls before the change, once they have been read; see `needs_history`."""
    readers: Mapping[str, Baseline] = {}
    """How the item's other readers have fared since all have it, as far as that has been read."""
    is_followed: bool = True
    """Whether any program follows the item."""
    callers: Sequence[CallerInterval] = ()
    """The complete intervals of the direct callers, from `caller_blame.counted_through_ms` on."""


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
    if not rollout.percent:
        # A slow spell of the old version before the comparison would excuse a slow new one.
        reset_judge(rollout, now_ms)
    rollout.last_cohort = rollout.cohort
    rollout.percent, rollout.shifted_ms = percent, now_ms
    rollout.gaps_ms, rollout.is_in_gap = 0, False
    rollout.until_ms = now_ms + limits.ROLLOUT_LEASE_MS
    rollout.needed = rollout.wanted_new
    # A worker's old instances keep working, so they can still be compared side by side.
    if percent == ALL and (rollout.plan.config or not rollout.is_worker):
        from_ms = max(rollout.baseline_from_ms, now_ms - limits.ROLLOUT_BASELINE_MS)
        rollout.tally = rollout.tally.restarted(aligned(from_ms), is_same_try=True)
        rollout.tally.baseline_until_ms = now_ms
    rollout.step_from_calls = rollout.tally.compared_calls
    enter(rollout, "shifting", now_ms)


def withdraw(rollout: Rollout, now_ms: int, cause: Cause) -> None:
    """Take all traffic from the new version, for now."""
    rollout.percent = rollout.needed = 0
    if rollout.is_worker and cause != "unjudged":
        # No rule keeps a queue's jobs away from an instance.
        rollout.wanted_new = 0
    rollout.baseline_from_ms = now_ms + limits.ROLLOUT_INTERVAL_MS
    enter(rollout, "withdrawn", now_ms, cause, tally=rollout.tally)


def retry(rollout: Rollout, now_ms: int, cause: Cause = "", by: str = "") -> None:
    """Repeat the step that was withdrawn."""
    reset_judge(rollout, now_ms)
    # A strike during a `confirm`, or before the next share, is against the last share.
    tried = last_share(rollout)
    step = rollout.plan.steps.index(tried) if 0 < tried < ALL else rollout.step
    prepare(rollout, step, now_ms, cause, by)


def last_share(rollout: Rollout) -> float:
    """Return the last percentage that the new version had; 0 if it had none."""
    return next((each.percent for each in rollout.events[::-1] if each.percent), 0)


def reset_judge(rollout: Rollout, from_ms: int) -> None:
    """Begin a new try without the evidence of the last one."""
    rollout.tally = rollout.tally.restarted(aligned(from_ms), is_same_try=False)
    if whole := rollout.baseline:
        whole.scores, whole.harm = {}, None
        whole.through_ms = max(whole.through_ms, aligned(from_ms))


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


def aligned(time_ms: int) -> int:
    """Return the start of the interval that a time is in."""
    return time_ms - time_ms % limits.ROLLOUT_INTERVAL_MS
