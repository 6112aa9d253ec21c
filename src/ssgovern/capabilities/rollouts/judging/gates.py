"""The conditions that a step must meet to pass. Pure: it only reads the rollout."""

from __future__ import annotations

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import baseline, judge, routes, warm_up
from ssgovern.capabilities.rollouts.judging.evidence import NO_CALLS_MS, circumstances
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.steps import ALL, splits_traffic
from ssgovern.capabilities.rollouts.waits import Wait, WaitKind

QUIET_STEPS = 2.5
"""A step with few calls widens after this many times its usual length."""
STALLED_MS = 3 * limits.ROLLOUT_INTERVAL_MS
"""A step is stalled this long after a quiet one would have widened."""
_WORKER_LINES = 10
"""The ordinary log lines that show that a worker's errors would be seen too."""


def lacks(rollout: Rollout, doubtful: Wait | None) -> Wait | None:
    """Return what the present step lacks to pass."""
    plan, tally = rollout.plan, rollout.tally
    is_all, shortest_s = rollout.percent == ALL, rollout.shortest_s
    if not shortest_s:
        return None
    # If the service has callers, its calls may only be missing from the counts.
    has_jobs_or_callers = tally.new.calls or tally.old.calls or rollout.setup.has_callers
    has_only_logs = rollout.evidence.is_worker and not has_jobs_or_callers
    passed_s = (tally.through_ms - rollout.shifted_ms) / 1000
    judged_s = passed_s - rollout.evidence.gaps_ms / 1000
    if rollout.evidence.is_in_gap or judged_s < shortest_s <= passed_s:
        return Wait(WaitKind.GAPS)
    if has_only_logs and tally.new.bad("logs") - tally.new.bad("error-logs") < _WORKER_LINES:
        return Wait(WaitKind.NOTHING) if 1000 * judged_s >= NO_CALLS_MS else Wait(WaitKind.TIME)
    if judged_s < shortest_s:
        return Wait(WaitKind.TIME)
    if tally.is_old_ejected:
        return Wait(WaitKind.EJECTED)
    if rollout.evidence.is_worker and judge.is_idle(tally):
        return Wait(WaitKind.IDLE)
    # A quiet step may widen, since a wider one sees more calls. The last comparison may not.
    may_widen = splits_traffic(plan.steps[rollout.step + 1 :])
    is_quiet = may_widen and judged_s >= QUIET_STEPS * plan.step_s
    has_enough = rollout.step_calls >= (1 if is_quiet else plan.calls)
    has_enough |= is_quiet and rollout.may_keep_browsers and not tally.waiting
    # The old version's calls in earlier steps are no comparison for this one.
    has_old = tally.old.calls if is_quiet else tally.old_seen_ms >= rollout.shifted_ms
    is_compared = (tally.old.calls or tally.passed.calls) if is_all else has_old
    has_evidence = has_only_logs or (has_enough and is_compared)
    if not (has_evidence and (is_all or rollout.fleet.running_old)):
        return Wait(WaitKind.CALLS)
    # A wider step may give an alarm the calls that it needs for a reading.
    if doubtful and (doubtful.kind is WaitKind.ALARM_PENDING or not is_quiet):
        return doubtful
    if rollout.baseline and not rollout.is_alone and baseline.is_in_doubt(rollout.baseline):
        return Wait(WaitKind.BOTH)
    return _doubt(rollout, may_widen=may_widen, is_quiet=is_quiet)


def _doubt(rollout: Rollout, *, may_widen: bool, is_quiet: bool) -> Wait | None:
    """Return what speaks against the new version in a step that has had its time and its calls."""
    plan, tally, given = rollout.plan, rollout.tally, circumstances(rollout)
    may_warm = may_widen and warm_up.may_widen(tally, given)
    if route := routes.in_doubt(tally, plan.calls, ["slow"] if tally.warming_share else []):
        return Wait(WaitKind.ROUTE_DOUBT, tally.routes[route].name)
    is_slow = routes.in_doubt(tally, plan.calls) or not judge.is_calm(tally, plan.calls)
    if tally.warming_share and is_slow and not may_warm:
        is_only_slow = judge.is_calm(tally, plan.calls, ["slow"])
        return Wait(WaitKind.WARMING if is_only_slow else WaitKind.DOUBT)
    is_suspect = judge.looks_worse(tally, given, rollout.evidence.step_from_calls + plan.calls)
    # Afterwards the baseline has the new version's own calls, and would excuse them.
    is_cold = not may_widen and judge.may_be_slow(tally, given, plan.calls)
    # The score of a cold start falls only with calls, of which the next step brings more.
    is_calm = judge.is_calm(tally, plan.calls, ["slow"] if is_quiet or may_warm else [])
    if is_suspect or not is_calm:
        return Wait(WaitKind.DOUBT)
    return Wait(WaitKind.WARMING) if is_cold else None


def lacks_readers(rollout: Rollout, seen: RoundObservation) -> Wait | None:
    """Return why the readers of an item keep a step from passing."""
    if rollout.percent == ALL and not rollout.plan.watch_s:
        return None
    if not seen.is_followed:
        return Wait(WaitKind.UNFOLLOWED)
    watched_ms = rollout.shifted_ms + 1000 * rollout.plan.watch_s
    if rollout.percent != ALL or rollout.tally.through_ms < watched_ms:
        return None
    for reader in map(seen.readers.get, rollout.setup.readers):
        if reader is None or reader.through_ms < watched_ms or baseline.is_in_doubt(reader):
            return Wait(WaitKind.READERS)
    return None
