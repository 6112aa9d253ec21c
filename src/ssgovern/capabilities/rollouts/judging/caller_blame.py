"""Decides whether the new version is why a caller got worse. It changes only the `CallerWatch`.

Invariants: a version is rolled back only after the same caller has twice recovered promptly without
it. Every wait for a caller has an end, or asks a person, whose `promote` ends it.
"""

from __future__ import annotations

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging import callers, signals
from ssgovern.capabilities.rollouts.judging.baseline import PROMPT_MS
from ssgovern.capabilities.rollouts.judging.callers import CallerWatch, WatchedCaller
from ssgovern.capabilities.rollouts.judging.intervals import aligned
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation, Verdict
from ssgovern.capabilities.rollouts.model import HarmedCaller, Rollout
from ssgovern.capabilities.rollouts.steps import ALL
from ssgovern.capabilities.rollouts.waits import Wait, WaitKind

_WITH_SHIFT, _LATER, _PROVEN = 2, 1, 4
"""The blame for harm that began with a shift, for harm that began later, and for a rollback."""
_NOISY_MS, _AGAIN_MS = 120_000, 80_000
"""For how long a noisy caller must be worse, and one that has already caused a withdrawal."""
_FAINT_LIKELY, _FAINT_CLEAR = 1.7, 3.5
"""The standard deviations of faint harm for a rollout's first withdrawal, and for any other."""
_PATIENCE_MS = 300_000
"""The longest wait for a caller to recover, or for a doubt about it to end."""
_LATE_WITHDRAWALS_MAX = 2
"""After so many withdrawals, only harm that begins with a shift causes another."""
_OWN_WITHDRAWALS_MAX, _WITHDRAWALS_MAX = 6, 12
"""After so many for one caller, or for all, a person decides."""


def counted_through_ms(rollout: Rollout) -> int | None:
    """Return the time from which the callers' counts are needed; None if they are not."""
    watch = rollout.caller_watch
    if not (watch and watch.callers and (rollout.percent or rollout.awaits_callers)):
        return None
    return max(watch.through_ms, aligned(rollout.shifted_ms))


def weigh(rollout: Rollout, seen: RoundObservation) -> Verdict | None:
    """Add the callers' new counts; return a suspicion if one of them is worse."""
    if not (watch := rollout.caller_watch) or not rollout.percent:
        return None
    if watch.shifted_ms != rollout.shifted_ms:
        callers.restart(watch, rollout.shifted_ms, rollout.percent)
    for interval in seen.callers:
        callers.add(watch, interval)
    worse = {
        name: watched_caller
        for name, watched_caller in watch.callers.items()
        if _is_lasting(watch, watched_caller)
    }
    if not _can_withdraw(rollout):
        # Without an experiment, only the timing links a caller to the new version.
        watch.worse = [
            name for name, watched_caller in worse.items() if not watched_caller.has_deployed
        ]
        return None
    watch.worse = sorted({*watch.worse, *worse})
    watch.suspects = {
        name: blame
        for name, watched_caller in worse.items()
        if not watched_caller.relief and (blame := _stake(watch, watched_caller))
    }
    for name, watched_caller in watch.callers.items():
        if name not in watch.suspects and _is_faintly_worse(watch, watched_caller):
            watch.suspects[name], worse[name] = _WITH_SHIFT, watched_caller
            watched_caller.calls, watched_caller.failed, _ = watched_caller.steady
            watched_caller.worse_from_ms = watch.shifted_ms
    if not watch.suspects:
        return None
    watch.withdrawals += 1
    for caller in (worse[name] for name in watch.suspects):
        caller.withdrawals += 1
        caller.relief = caller.relief_from_ms = 0
        caller.without = 0, 0
    worst = max(watch.suspects, key=lambda name: worse[name].failed)
    return Verdict("suspicion", caller=_harmed(worst, worse[worst]))


def lacks_callers(rollout: Rollout) -> Wait | None:
    """Return why the callers keep a step from passing."""
    watch, through_ms = rollout.caller_watch, counted_through_ms(rollout)
    if not watch or through_ms is None or not _can_withdraw(rollout):
        return None
    if rollout.percent == ALL and not rollout.plan.watch_s:
        return None
    if through_ms < rollout.tally.through_ms:
        return Wait(WaitKind.CALLER_COUNTS)
    is_patient = through_ms < rollout.shifted_ms + 1000 * rollout.shortest_s + _PATIENCE_MS
    # One good interval must not clear a caller that has already recovered without the version.
    doubts = (
        caller.blame or (caller.is_in_doubt and _stake(watch, caller))
        for caller in watch.callers.values()
    )
    if is_patient and any(doubts):
        return Wait(WaitKind.CALLER_DOUBT)
    return None


def weigh_recovery(rollout: Rollout, watch: CallerWatch, seen: RoundObservation) -> Verdict | Wait:
    """Watch whether the suspects recover without the new version, and how soon."""
    most = max(watch.callers[name].withdrawals for name in watch.suspects)
    if most >= _OWN_WITHDRAWALS_MAX or watch.withdrawals >= _WITHDRAWALS_MAX:
        return Wait(WaitKind.CALLER_AGAIN)
    withdrawn_ms = next(
        (event.time_ms for event in rollout.events[::-1] if event.caller), rollout.since_ms
    )
    for start_ms, calls in seen.callers:
        watch.through_ms = start_ms + limits.ROLLOUT_INTERVAL_MS
        for name, stake in [*watch.suspects.items()]:
            caller = watch.callers[name]
            callers.add_withdrawn(caller, start_ms, calls.get(name, {}))
            if caller.is_relieved and start_ms > caller.relief_from_ms:
                # A quiet caller may look well by chance just before the withdrawal.
                is_prompt = caller.relief_from_ms <= withdrawn_ms + PROMPT_MS
                is_prompt &= start_ms > withdrawn_ms
                caller.blame += stake if is_prompt else 0
                caller.is_noisy |= not is_prompt
            elif start_ms >= withdrawn_ms + _PATIENCE_MS:
                total, failed = caller.without
                caller.outage = round(min(1.0, signals.at_most(failed) / (total or 1)), 4)
                caller.blame = 0
            else:
                continue
            del watch.suspects[name]
            if caller.blame >= _PROVEN:
                return Verdict("proof", caller=_harmed(name, caller))
    return Wait(WaitKind.CALLER_RECOVERY)


def _can_withdraw(rollout: Rollout) -> bool:
    return not rollout.is_alone and bool(rollout.plan.config or not rollout.evidence.is_worker)


def _is_lasting(watch: CallerWatch, caller: WatchedCaller) -> bool:
    least_ms = _NOISY_MS if caller.is_noisy else _AGAIN_MS if caller.withdrawals else 0
    return caller.is_worse and watch.through_ms - caller.worse_from_ms >= least_ms


def _stake(watch: CallerWatch, caller: WatchedCaller) -> int:
    """Return the blame that a prompt recovery would add; 0 if that is not worth a withdrawal."""
    if caller.worse_from_ms <= watch.shifted_ms + PROMPT_MS or not caller.was_well:
        return _WITH_SHIFT
    if caller.is_noisy:
        return 0
    return _LATER if caller.blame or watch.withdrawals < _LATE_WITHDRAWALS_MAX else 0


def _is_faintly_worse(watch: CallerWatch, caller: WatchedCaller) -> bool:
    """Whether harm that shows only in the sum of a small share's intervals is worth a test."""
    lasted_ms = watch.through_ms - watch.shifted_ms
    is_tested = caller.withdrawals or watch.withdrawals >= _LATE_WITHDRAWALS_MAX
    if lasted_ms < _NOISY_MS or (is_tested and not caller.blame):
        return False
    # Weak evidence is worth one withdrawal, shortly before a quiet step widens.
    is_due = not watch.withdrawals and lasted_ms >= 2 * _NOISY_MS
    return caller.faint_harm >= (_FAINT_LIKELY if is_due else _FAINT_CLEAR)


def _harmed(name: str, caller: WatchedCaller) -> HarmedCaller:
    return HarmedCaller(
        service=name,
        since_ms=caller.worse_from_ms,
        calls=caller.calls,
        failed=caller.failed,
        usual=caller.normal,
    )
