"""Compares a deployed version with the time before it. No I/O.

It runs the machine of a rollout that has no old instance, in the time of the counts. So the verdict
does not depend on when they are read. After that first verdict, only the processes' resources and
lasting harm can make it "worse", because a later fault is less likely to be the deployment's.
"""

from __future__ import annotations

from collections.abc import Sequence

from ssgovern.bilingual import in_both
from ssgovern.capabilities.rollouts import limits, wording
from ssgovern.capabilities.rollouts.deployments import model
from ssgovern.capabilities.rollouts.judging import baseline, resources
from ssgovern.capabilities.rollouts.judging.callers import CallerInterval, CallerWatch
from ssgovern.capabilities.rollouts.judging.intervals import Interval, aligned
from ssgovern.capabilities.rollouts.judging.tally import Baseline, Calls, CallSum
from ssgovern.capabilities.rollouts.judging.verdict import RoundObservation
from ssgovern.capabilities.rollouts.model import Alone, Rollout, RolloutEvent, RolloutPlan
from ssgovern.capabilities.rollouts.states import machine
from ssgovern.capabilities.rollouts.steps import ALL, LAST
from ssgovern.model import ServiceKey

_SECOND_LOOK_MS = 120_000
"""The time from a strike to the second look. Cold starts and short outages end within it."""
_LASTING_MS = 600_000


class DeploymentComparison:
    """Takes a service's intervals in order, from `through_ms` on, while the verdict is open."""

    def __init__(self, key: ServiceKey, deployment: model.Deployment) -> None:
        self.deployment = deployment
        self.through_ms = aligned(deployment.started_ms) - limits.ROLLOUT_BASELINE_MS
        plan, at_ms = RolloutPlan(to=deployment.version, steps=[LAST]), deployment.started_ms
        old = deployment.old_versions, deployment.old_instances
        self.rollout = Rollout(*key, 0, plan, at_ms, at_ms, "preparing", *old)
        self.rollout.mode = Alone()
        self.before: list[Interval] = []
        self.caller_watch: CallerWatch | None = None
        self._has_gap = False
        self._later: Baseline | None = None

    def add(
        self, intervals: Sequence[Interval], instances: int, callers: Sequence[CallerInterval] = ()
    ) -> None:
        """Add complete intervals. `instances` counts those of the new version."""
        for interval in map(_by_routes, intervals) if self.deployment.is_reported else intervals:
            self.through_ms = interval.start_ms + limits.ROLLOUT_INTERVAL_MS
            if self.through_ms <= self.deployment.started_ms:
                self._add_before(interval)
            elif self.deployment.verdict == model.JUDGING:
                alike = [caller for caller in callers if caller.start_ms == interval.start_ms]
                self._add_after(interval, max(instances, 1), alike)
            elif self.deployment.may_change:
                self._add_later(interval._replace(old=Calls(), whole=None))

    def add_processes(
        self, processes: resources.VersionProcesses, ignored: Sequence[str] = ()
    ) -> None:
        """Judge the samples of both versions' processes."""
        if self.deployment.is_open and (finding := resources.first_finding(processes, ignored)):
            self._record(model.WORSE, _event(*finding))

    def give_up(self, reason: str) -> None:
        """End without a comparison."""
        self.deployment.verdict, self.deployment.detail = model.NOT_JUDGED, model.REASONS[reason]
        self.deployment.may_change = True

    def _add_before(self, interval: Interval) -> None:
        self.before.append(interval)
        if self.through_ms == aligned(self.deployment.started_ms):
            self.before = baseline.before_change(self.before, is_all=True) or []
            if not self.before and self.deployment.verdict == model.JUDGING:
                self.give_up("no-baseline")

    def _add_after(
        self, interval: Interval, instances: int, callers: Sequence[CallerInterval]
    ) -> None:
        rollout, start_ms = self.rollout, interval.start_ms
        self._has_gap |= interval.gap_until_ms > rollout.setup.started_ms
        is_due = start_ms >= rollout.since_ms + _SECOND_LOOK_MS
        has_calls = interval.new.total or interval.new.count("waiting")
        if rollout.state == "preparing" and (is_due if rollout.strikes else has_calls):
            seen = RoundObservation(start_ms, instances, 0, before=self.before)
            machine.advance(rollout, seen._replace(caller_baselines=self.caller_watch))
        if rollout.state == "watching":
            complete_ms = self.through_ms + limits.ROLLOUT_LAG_MS
            machine.advance(
                rollout,
                RoundObservation(complete_ms, instances, 0, counts=[interval], callers=callers),
            )
        if rollout.is_decided or start_ms >= rollout.setup.started_ms + limits.DEPLOYMENT_JUDGED_MS:
            self._conclude()

    def _add_later(self, interval: Interval) -> None:
        later = self._later = self._later or baseline.frozen(self.before)
        if later.harm is None:
            baseline.add(later, interval, ())
        elif baseline.add_withdrawn(later, interval):
            self._later = None
        elif later.harmed_intervals * limits.ROLLOUT_INTERVAL_MS >= _LASTING_MS:
            event = _event(later.harm)
            event.new, event.old = later.harmed.summary(), later.before.summary()
            self._record(model.WORSE, event)

    def _conclude(self) -> None:
        rollout, deployment = self.rollout, self.deployment
        if rollout.caller_watch:
            deployment.callers = rollout.caller_watch.worse[: limits.DEPLOYMENTS_KEPT_MAX]
        strike = next((event for event in reversed(rollout.events) if event.sign), None)
        # Without calls after a strike, the team has taken the version back, or callers avoid it.
        if strike and (rollout.state == "reverting" or not rollout.tally.new.calls):
            self._record(model.WORSE, strike)
        elif rollout.verdict and not wording.why_unjudged(rollout):
            self._record(model.NO_WORSE, rollout.verdict)
        else:
            self.give_up("gaps" if self._has_gap else "few-calls")

    def _record(self, verdict: str, event: RolloutEvent) -> None:
        self.deployment.verdict, self.deployment.may_change = verdict, verdict != model.WORSE
        self.deployment.detail = in_both(
            lambda language: wording.grounds(self.rollout, event, language)
        )


def _event(signal: str, detail: str = "") -> RolloutEvent:
    return RolloutEvent(time_ms=0, state="reverting", percent=ALL, sign=signal, detail=detail)


def _by_routes(interval: Interval) -> Interval:
    """Add up the routes where the totals are the callers', which know only registered versions."""

    def total(own: Calls, routes: list[Calls]) -> Calls:
        summed = CallSum.of(*routes)
        return own if own.total >= summed.calls else summed.as_calls()._replace(signs=own.signs)

    routes = interval.routes.values()
    return interval._replace(
        new=total(interval.new, [calls.new for calls in routes]),
        old=total(interval.old, [calls.old for calls in routes]),
    )
