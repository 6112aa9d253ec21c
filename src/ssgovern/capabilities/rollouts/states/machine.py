"""A rollout's state machine. What the driver saw comes in, and the rollout's progress changes.

The machine has no effects. Rules, marks and trials are derived from its state (`traffic_plan`), so
a driver can take over at any point. `table.py` lists the transitions, and `waits.py` the waits.

Invariants: a step passes only on counts or by a person's command, or the verdict says "not judged".
The judge runs in every state with traffic. A decided outcome never changes. The wanted number of a
version's instances falls only after all callers that acknowledge have left it, the others have had
the grace period, and the other version has a healthy instance.
"""

from __future__ import annotations

from typing import Literal, assert_never

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import caller_blame, evidence
from ssgovern.capabilities.rollouts.judging.gates import (
    QUIET_STEPS,
    STALLED_MS,
    lacks,
    lacks_readers,
)
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation, Verdict
from ssgovern.capabilities.rollouts.model import DOUBTFUL_PORTS, Cause, Decided, Rollout
from ssgovern.capabilities.rollouts.states import in_place
from ssgovern.capabilities.rollouts.states.table import Transition
from ssgovern.capabilities.rollouts.states.transitions import (
    PAUSE_MS_MIN,
    act_on,
    await_instances,
    decide,
    discard,
    enter,
    keep_out,
    maybe_renew_lease,
    note,
    prepare,
    retry,
    shift,
    withdraw,
)
from ssgovern.capabilities.rollouts.steps import ALL, LAST, Confirmation, Share, Step
from ssgovern.capabilities.rollouts.waits import NO_WAIT, URGENT, Wait, WaitKind
from ssgovern.errors import NotFoundError, RevisionConflictError

Command = Literal["approve", "promote", "promote-all", "hold", "resume", "abort"]
_NOTHING_MS = 60_000
"""A worker's step is stalled after this long if there is nothing to judge by."""


def propose(rollout: Rollout, now_ms: int, by: str) -> None:
    """Let a rollout wait for a second person's approval."""
    enter(rollout, Transition.PROPOSE, now_ms, by=by)
    rollout.wait = Wait(WaitKind.APPROVAL)


def begin(rollout: Rollout, now_ms: int, by: str, cause: Cause = "") -> None:
    """Start a rollout that needs no further approval."""
    evidence.exclude_before(rollout, now_ms - limits.ROLLOUT_BASELINE_MS)
    fleet, rivals = rollout.fleet, (rollout.plan.to, *rollout.fleet.old_versions)
    has_old = fleet.old_versions or rollout.plan.config
    rollout.fleet = fleet._replace(wanted_old=fleet.old_instances if has_old else 0)
    kept_out = [
        kept_version for kept_version in rollout.marks.kept_out if kept_version not in rivals
    ]
    rollout.marks = rollout.marks._replace(kept_out=kept_out)
    evidence.begin_try(rollout, now_ms)
    enter(rollout, Transition.BEGIN, now_ms, cause, by=by)


def needs_acknowledgement(rollout: Rollout) -> bool:
    """Whether `advance` will look at `RoundObservation.behind`."""
    if isinstance(rollout.phase, Decided):
        return not (rollout.is_over or rollout.phase.acknowledged_ms)
    return rollout.state in ("starting", "shifting")


def needs_counts(rollout: Rollout) -> bool:
    """Whether `advance` will look at `RoundObservation.counts`."""
    return not rollout.is_decided and (not rollout.is_alone or rollout.state == "watching")


def counted_through_ms(rollout: Rollout) -> int:
    """Return the time from which `advance` needs counts."""
    counted = rollout.baseline if rollout.baseline and rollout.awaits_recovery else rollout.tally
    return counted.through_ms


def needs_history(rollout: Rollout) -> bool:
    """Whether `advance` will look at `RoundObservation.before`."""
    if rollout.is_alone:
        return rollout.state == "preparing"
    has_begun = rollout.percent or rollout.tally.new.calls
    is_unread = rollout.baseline is None or rollout.caller_watch is None
    return bool(has_begun) and is_unread and not rollout.is_decided


def advance(rollout: Rollout, seen: RoundObservation) -> None:
    """Make at most one transition."""
    rollout.fleet = rollout.fleet._replace(running_new=seen.new, running_old=seen.old)
    assert rollout.state != "proposed", "nobody drives a rollout before its approval"
    rollout.wait = NO_WAIT
    keep_out(rollout)
    evidence.note(rollout, seen)
    if rollout.is_over:
        return
    if isinstance(rollout.phase, Decided):
        _leave(rollout, rollout.phase, seen)
    # A hotfix for a version that is down begins under the very alarms that it is to end.
    elif seen.veto is not None and (not rollout.is_alone or in_place.had_share(rollout)):
        decide(rollout, Transition.ROLL_BACK, seen.now_ms, *seen.veto)
    elif rollout.is_alone:
        in_place.proceed_alone(rollout, seen)
    else:
        _advance_side_by_side(rollout, seen)


def _advance_side_by_side(rollout: Rollout, seen: RoundObservation) -> None:
    in_place.time_replacement(rollout, seen.now_ms)
    if in_place.is_left_alone(rollout, seen.now_ms):
        in_place.go_alone(rollout, seen.now_ms)
    elif rollout.state == "withdrawn":
        _pause(rollout, seen)
    elif rollout.percent and seen.now_ms >= rollout.running.until_ms:
        # Callers have fallen back by their own clocks. That is no fault of the new version.
        withdraw(rollout, seen.now_ms, "unjudged")
    else:
        maybe_renew_lease(rollout, seen)
        if verdict := evidence.weigh(rollout, seen):
            act_on(rollout, verdict, seen.now_ms)
        else:
            _proceed(rollout, seen)


def apply_command(rollout: Rollout, command: Command, by: str, now_ms: int) -> None:
    """Apply a person's command. Raises RevisionConflictError if it does not fit the state."""
    state, phase = rollout.state, rollout.phase
    if command == "abort" and state in ("reverting", "rolled-back"):
        return
    if command == "promote" and isinstance(phase, Decided) and needs_acknowledgement(rollout):
        needs_winner = phase.needs_winner and rollout.wait.kind is not WaitKind.WINNER
        rollout.phase = phase._replace(acknowledged_ms=now_ms, needs_winner=needs_winner)
        note(rollout, now_ms, "promoted", by=by)
    elif rollout.is_decided:
        advice = ": to go back, roll out the old version" if command == "abort" else ""
        if rollout.plan.to in rollout.marks.kept_out:
            advice = ": `admit` lets its version in, or start it again"
        raise RevisionConflictError(f"rollout {rollout.number} is {state}{advice}")
    elif command == "abort" and state == "proposed":
        discard(rollout, now_ms, by)
    elif command == "abort":
        decide(rollout, Transition.ROLL_BACK, now_ms, "aborted", by=by)
    elif (command == "approve") != (state == "proposed"):
        raise RevisionConflictError(f"rollout {rollout.number} is {state}: cannot {command} it")
    elif command == "approve":
        begin(rollout, now_ms, by, "approved")
    elif command == "hold":
        if not rollout.is_on_hold:
            rollout.phase = rollout.running._replace(is_on_hold=True)
            note(rollout, now_ms, "hold", by=by)
    elif command == "resume" and not rollout.can_resume:
        raise RevisionConflictError(f"rollout {rollout.number} is not on hold: it goes on already")
    elif command in ("promote", "resume") and rollout.can_resume:
        _resume(rollout, now_ms, by)
    else:
        _promote(rollout, now_ms, by, to_the_end=command == "promote-all")


def _resume(rollout: Rollout, now_ms: int, by: str) -> None:
    if rollout.is_on_hold:
        rollout.phase, rollout.since_ms = rollout.running._replace(is_on_hold=False), now_ms
        note(rollout, now_ms, "resumed", by=by)
    elif rollout.awaits_recovery or rollout.awaits_callers:
        evidence.accept_harm(rollout)
        retry(rollout, now_ms, "resumed", by)
    else:
        rollout.accepted_episode = rollout.evidence.critical[-1].episode
        enter(rollout, Transition.ACCEPT_ALARM, now_ms, "resumed", by=by)


def admit(rollout: Rollout, version: str) -> None:
    """Let in a version that is kept out, by default the one just rolled back, or the only one."""
    if not rollout.is_over:
        raise RevisionConflictError(
            f"rollout {rollout.number} is {rollout.state}: let it end first"
        )
    keep_out(rollout)
    out = rollout.marks.kept_out
    likely = [rollout.plan.to] if rollout.plan.to in out else out
    version = version or (likely[0] if len(likely) == 1 else "")
    if version not in out:
        choice = f"name one of {', '.join(out)}" if out else "no version is kept out"
        raise NotFoundError(f"cannot admit {version or 'a version'}: {choice}")
    losers = rollout.fleet.old_versions if rollout.state == "done" else [rollout.plan.to]
    marks, hold = rollout.marks, rollout.hold
    rollout.marks = marks._replace(
        kept_out=[kept_version for kept_version in out if kept_version != version],
        admitted=[*marks.admitted, version],
        takeover=hold.holding([*hold.holds, version]) if hold else marks.takeover,
        is_tidy=marks.is_tidy or version in losers,
    )


def is_stalled(rollout: Rollout, now_ms: int) -> bool:
    """Whether the rollout has waited so long for evidence or callers that a person should know."""
    kind = rollout.wait.kind
    if rollout.is_on_hold or kind.category in ("", "approval", "instances", "time"):
        return False
    if rollout.still_serves:
        # Otherwise the message about the verdict has said so.
        return not (rollout.verdict and rollout.verdict.is_alone)
    if kind in URGENT:
        return True
    if rollout.awaits_callers and kind.category == "calls":
        return False
    if rollout.is_alone and rollout.state == "watching":
        return False
    if rollout.state == "withdrawn":
        return rollout.events[-1].cause == "unjudged" or _has_waited(rollout, now_ms, 1)
    if kind is WaitKind.NOTHING:
        return now_ms - rollout.since_ms >= _NOTHING_MS
    if kind in (WaitKind.ALARM_PENDING, WaitKind.ALARM_UNREAD):
        return _has_waited(rollout, now_ms, 1)
    has_half = rollout.step_calls >= rollout.plan.calls / 2
    return _has_waited(rollout, now_ms, 3 if kind.category == "calls" and has_half else 1)


def _has_waited(rollout: Rollout, now_ms: int, times: int) -> bool:
    quiet_ms = 1000 * QUIET_STEPS * rollout.plan.step_s
    return now_ms - rollout.since_ms > times * quiet_ms + STALLED_MS


def _promote(rollout: Rollout, now_ms: int, by: str, *, to_the_end: bool) -> None:
    if rollout.state in ("starting", "preparing", "withdrawn") and not to_the_end:
        raise RevisionConflictError(
            f"rollout {rollout.number} is {rollout.state}, so there is no step to pass yet"
        )
    rollout.phase = rollout.running._replace(is_on_hold=False)
    if to_the_end:
        rollout.plan = rollout.plan.model_copy(update={"watch_s": 0})
        rollout.accepted_episode = max(
            (alarm.episode for alarm in rollout.evidence.critical), default=0
        )
    if rollout.percent == ALL:
        decide(rollout, Transition.PROMOTE, now_ms, "promoted", by=by)
        return
    if rollout.awaits_recovery:
        evidence.accept_harm(rollout)
    if rollout.state == "withdrawn":
        evidence.begin_try(rollout, now_ms)
    step = len(rollout.plan.steps) - 1 if to_the_end else rollout.step + 1
    prepare(rollout, Transition.SKIP, step, now_ms, "promoted", by)


def _proceed(rollout: Rollout, seen: RoundObservation) -> None:
    now_ms, step = seen.now_ms, rollout.plan.steps[rollout.step]
    is_judged = step != LAST or rollout.plan.watch_s
    doubtful = rollout.report.cautions.get(DOUBTFUL_PORTS)
    if rollout.state in ("starting", "shifting") and seen.behind is not None:
        rollout.wait = seen.behind
    elif rollout.state == "starting":
        # The approval may have come long after the plan.
        old = seen.old or rollout.fleet.old_instances
        rollout.fleet = rollout.fleet._replace(old_instances=old, wanted_old=old)
        prepare(rollout, Transition.PREPARE, 0, now_ms)
    elif rollout.state == "shifting":
        enter(rollout, Transition.WATCH if step == LAST else Transition.JUDGE, now_ms)
    elif rollout.state == "preparing" and seen.new < rollout.wanted_new:
        await_instances(rollout, now_ms)
    elif rollout.state == "held":
        return
    elif doubtful and rollout.plan.to and is_judged:
        rollout.wait = Wait(WaitKind.PROVIDERS, doubtful)
    elif seen.blind and is_judged:
        rollout.wait = Wait(WaitKind.COUNTS, seen.blind)
    elif rollout.holding_alarms and not _is_retry(rollout):
        rollout.wait = Wait(WaitKind.CRITICAL)
    elif rollout.state == "preparing":
        _take_step(rollout, step, now_ms)
    elif (
        lacking := lacks_readers(rollout, seen)
        or lacks(rollout, seen.doubtful)
        or caller_blame.lacks_callers(rollout)
    ):
        rollout.wait = lacking
    elif rollout.is_on_hold:
        return
    elif step == LAST:
        decide(rollout, Transition.PROMOTE, now_ms)
    else:
        prepare(rollout, Transition.PASS_STEP, rollout.step + 1, now_ms)


def _take_step(rollout: Rollout, step: Step, now_ms: int) -> None:
    match step:
        case Confirmation():
            enter(rollout, Transition.ASK_PERSON, now_ms)
        case Share(percent):
            if not rollout.is_on_hold:
                shift(rollout, percent, now_ms)
        case _:
            assert_never(step)


def _is_retry(rollout: Rollout) -> bool:
    """Whether the next shift only repeats a share. The first try's alarm must not delay that."""
    step = rollout.plan.steps[rollout.step]
    return not rollout.percent and any(Share(event.percent) == step for event in rollout.events)


def _pause(rollout: Rollout, seen: RoundObservation) -> None:
    if seen.blind:
        rollout.wait = Wait(WaitKind.COUNTS, seen.blind)
    elif rollout.baseline and rollout.awaits_recovery:
        rollout.wait = evidence.weigh_recovery(rollout, rollout.baseline, seen)
    elif rollout.caller_watch and rollout.awaits_callers:
        outcome = caller_blame.weigh_recovery(rollout, rollout.caller_watch, seen)
        if isinstance(outcome, Verdict):
            act_on(rollout, outcome, seen.now_ms)
        else:
            rollout.wait = outcome
    elif seen.now_ms - rollout.since_ms < max(PAUSE_MS_MIN, 500 * rollout.plan.step_s):
        rollout.wait = Wait(WaitKind.TIME)
    elif not rollout.is_on_hold:
        retry(rollout, seen.now_ms)


def _leave(rollout: Rollout, phase: Decided, seen: RoundObservation) -> None:
    is_promoted = rollout.state == "retiring"
    winners, losers = (seen.new, seen.old) if is_promoted else (seen.old, seen.new)
    has_callers = not rollout.plan.config and losers
    if has_callers and not winners and phase.needs_winner and rollout.fleet.old_versions:
        # Callers fall back to the loser, so they have to leave it again later.
        rollout.phase = phase._replace(acknowledged_ms=0)
        rollout.wait = Wait(WaitKind.WINNER)
        return
    if not phase.acknowledged_ms:
        if seen.behind is not None:
            rollout.wait = seen.behind
            return
        rollout.phase = phase = phase._replace(acknowledged_ms=seen.now_ms)
    is_called = rollout.setup.has_callers or not rollout.evidence.is_worker
    is_draining = has_callers and (is_promoted or is_called)
    if is_draining and seen.now_ms - phase.acknowledged_ms < 1000 * rollout.plan.grace_s:
        rollout.wait = Wait(WaitKind.TIME)
        return
    if not is_promoted:
        rollout.fleet = rollout.fleet._replace(wanted_new=0)
    elif not rollout.plan.config:
        rollout.fleet = rollout.fleet._replace(wanted_old=0)
    how = Transition.END_PROMOTED if is_promoted else Transition.END_ROLLED_BACK
    enter(rollout, how, seen.now_ms)
