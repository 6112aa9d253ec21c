"""A rollout as it is stored, and the conversions from and to the machine's state. Pure.

Nodes of the previous release read and rewrite the record during an upgrade. So a field keeps its
name, type and default, and a new field needs a default that is right after they have dropped it.
"""

from __future__ import annotations

from pydantic import Field

from ssgovern.capabilities.rollouts import model
from ssgovern.capabilities.rollouts.judging.callers import CallerWatch
from ssgovern.capabilities.rollouts.judging.signals import NO_EVIDENCE
from ssgovern.capabilities.rollouts.judging.tally import Baseline, Record, Tally
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.waits import Wait, WaitCategory


class FlatTally(Tally):
    """The evidence against a new version. Two signals have fields of their own, beside `scores`."""

    failing: list[float] = NO_EVIDENCE
    slowing: list[float] = NO_EVIDENCE


class PublicFields(Record):
    """The part of the record that the API shows."""

    namespace: str
    group: str
    service: str
    number: int = Field(description="counts the service's rollouts")
    plan: model.RolloutPlan
    author: str = ""
    comment: str = ""
    started_ms: int
    old_config: int = Field(default=0, description="the item's version at the start")
    new_config: int = Field(default=0, description="the item's version that is rolled out")
    warnings: list[model.RolloutWarning] = Field(default=[])
    readers: list[str] = Field(default=[], description="other services that follow the item")
    state: model.State
    since_ms: int
    step: int = Field(default=0, description="an index into the plan's steps")
    percent: float = Field(default=0, description="the new version's share of the traffic")
    shifted_ms: int = Field(default=0, description="when the share last changed")
    strikes: int = 0
    events: list[model.RolloutEvent] = Field(default=[])
    is_on_hold: bool = False
    waits_for: WaitCategory = ""
    waits_detail: str = ""
    accepted_episode: int = Field(default=0, description="the last of them that a person accepted")
    unjudged: str = Field(default="", description="why it was promoted without being judged")
    old_versions: list[str] = Field(default=[], description="those that ran at the start")
    old_instances: int = Field(default=0, description="how many were healthy at the start")
    wanted_new: int = Field(default=0, description="how many new instances should run now")
    wanted_old: int = Field(default=0, description="0 once the old instances may be stopped")
    running_new: int = Field(default=0, description="healthy instances of the new version")
    running_old: int = 0
    needs_winner: bool = Field(default=True, description="keep the loser while it alone is healthy")
    acknowledged_ms: int = Field(default=0, description="when all callers had left the loser")
    is_alone: bool = Field(default=False, description="whether no healthy old version is compared")
    kept_out: list[str] = Field(
        default=[], description="retired versions that get no calls until they are admitted"
    )
    admitted: list[str] = Field(default=[], description="versions whose marks are being removed")
    takeover: model.Takeover | None = None
    cohort: list[str] = Field(default=[], description="the instances that try the item's version")
    is_tidy: bool = Field(
        default=False, description="whether its rule and marks are gone, but for `kept_out`"
    )
    tally: FlatTally = Field(default_factory=FlatTally)
    baseline: Baseline | None = None
    caller_watch: CallerWatch | None = None
    critical: list[model.CriticalAlarm] = Field(default=[], description="its own and its callers'")
    unwatched: list[str] = Field(default=[], description="those whose calls are not compared")
    is_worker: bool = Field(default=False, description="whether neither did, so no share applies")
    is_proxied: bool = Field(default=False, description="whether a gateway or proxy calls it")
    step_from_calls: int = Field(default=0, description="the tally's new calls at that time")
    gaps_ms: int = Field(default=0, description="how much of the time since has incomplete counts")
    problem: str = Field(default="", description="why the last round could not act")
    cautions: dict[str, str] = Field(default={}, description="further warnings, with their details")
    alarms: list[str] = Field(default=[], description="the service's, if they began meanwhile")


class RolloutRecord(PublicFields):
    """The content of a rollout's item. Only the machine needs the fields that are declared here."""

    has_callers: bool = Field(default=False, description="whether clients subscribed at the start")
    has_mixed_rule: bool = Field(default=False, description="whether a route rule ignores versions")
    is_grpc: bool = Field(default=False, description="whether an instance's protocol is gRPC")
    until_ms: int = Field(default=0, description="when callers fall back, unless it is renewed")
    needed: int = Field(default=0, description="fewer healthy new instances are a strike")
    alone_since_ms: int = Field(default=0, description="since when only new instances are healthy")
    last_cohort: list[str] = Field(default=[], description="those before all instances had it")
    disabled: dict[str, str] = Field(default={}, description="the versions of those it disabled")
    weights: dict[str, float] = Field(default={}, description="the weights that it has replaced")
    baseline_from_ms: int = 0
    has_calls: bool = Field(default=False, description="whether either version received a call")
    is_in_gap: bool = Field(default=False, description="whether the last judged interval has")
    stuck: int = Field(default=0, description="the calls that waited at a strike for silence")
    is_told: bool = Field(default=False, description="whether its outcome went to the receivers")
    told_steps: list[int] = Field(default=[], description="the steps whose stall went to them")
    told_strikes: int = Field(default=0, description="the strikes of a worker that went to them")


def record_of(rollout: Rollout) -> RolloutRecord:
    """Return what is stored of a rollout. It shares the judge's sums."""
    setup, fleet, marks = rollout.setup, rollout.fleet, rollout.marks
    evidence, report, phase = rollout.evidence, rollout.report, rollout.phase
    # The fields of other phases get their defaults.
    running = phase if isinstance(phase, model.Running) else model.Running("starting")
    decided = phase if isinstance(phase, model.Decided) else model.Decided("done")
    return RolloutRecord(
        namespace=rollout.namespace,
        group=rollout.group,
        service=rollout.service,
        number=rollout.number,
        plan=rollout.plan,
        state=rollout.state,
        since_ms=rollout.since_ms,
        step=rollout.step,
        percent=rollout.percent,
        shifted_ms=rollout.shifted_ms,
        strikes=rollout.strikes,
        accepted_episode=rollout.accepted_episode,
        baseline=rollout.baseline,
        caller_watch=rollout.caller_watch,
        is_alone=rollout.is_alone,
        events=[*rollout.events],
        tally=_flat(rollout.tally),
        alone_since_ms=rollout.mode.replaced_ms,
        waits_for=rollout.wait.kind.category,
        waits_detail=rollout.wait.detail,
        until_ms=running.until_ms,
        needed=running.needed,
        is_on_hold=running.is_on_hold,
        acknowledged_ms=decided.acknowledged_ms,
        needs_winner=decided.needs_winner,
        unjudged=decided.unjudged,
        started_ms=setup.started_ms,
        author=setup.author,
        comment=setup.comment,
        old_config=setup.old_config,
        new_config=setup.new_config,
        warnings=[*setup.warnings],
        has_callers=setup.has_callers,
        has_mixed_rule=setup.has_mixed_rule,
        is_grpc=setup.is_grpc,
        readers=[*setup.readers],
        old_versions=[*fleet.old_versions],
        old_instances=fleet.old_instances,
        wanted_new=fleet.wanted_new,
        wanted_old=fleet.wanted_old,
        running_new=fleet.running_new,
        running_old=fleet.running_old,
        kept_out=[*marks.kept_out],
        admitted=[*marks.admitted],
        takeover=marks.takeover,
        cohort=[*marks.cohort],
        last_cohort=[*marks.last_cohort],
        disabled={**marks.disabled},
        weights={**marks.weights},
        is_tidy=marks.is_tidy,
        baseline_from_ms=evidence.baseline_from_ms,
        critical=[*evidence.critical],
        unwatched=[*evidence.unwatched],
        has_calls=evidence.has_calls,
        is_worker=evidence.is_worker,
        is_proxied=evidence.is_proxied,
        step_from_calls=evidence.step_from_calls,
        gaps_ms=evidence.gaps_ms,
        is_in_gap=evidence.is_in_gap,
        stuck=evidence.stuck,
        problem=report.problem,
        cautions={**report.cautions},
        alarms=[*report.alarms],
        is_told=report.is_told,
        told_steps=[*report.told_steps],
        told_strikes=report.told_strikes,
    )


def state_of(record: RolloutRecord) -> Rollout:
    """Return the machine's state for a record of any format."""
    key = record.namespace, record.group, record.service
    rollout = Rollout(*key, record.number, record.plan, record.started_ms, record.since_ms)
    rollout.setup = model.RolloutSetup(
        started_ms=record.started_ms,
        author=record.author,
        comment=record.comment,
        old_config=record.old_config,
        new_config=record.new_config,
        warnings=record.warnings,
        has_callers=record.has_callers,
        has_mixed_rule=record.has_mixed_rule,
        is_grpc=record.is_grpc,
        readers=record.readers,
    )
    rollout.fleet = model.RolloutFleet(
        old_versions=record.old_versions,
        old_instances=record.old_instances,
        wanted_new=record.wanted_new,
        wanted_old=record.wanted_old,
        running_new=record.running_new,
        running_old=record.running_old,
    )
    rollout.marks = model.RolloutMarks(
        kept_out=record.kept_out,
        admitted=record.admitted,
        takeover=record.takeover,
        cohort=record.cohort,
        last_cohort=record.last_cohort,
        disabled=record.disabled,
        weights=record.weights,
        is_tidy=record.is_tidy,
    )
    rollout.evidence = model.RolloutEvidence(
        baseline_from_ms=record.baseline_from_ms,
        critical=record.critical,
        unwatched=record.unwatched,
        has_calls=record.has_calls,
        is_worker=record.is_worker,
        is_proxied=record.is_proxied,
        step_from_calls=record.step_from_calls,
        gaps_ms=record.gaps_ms,
        is_in_gap=record.is_in_gap,
        stuck=record.stuck,
    )
    rollout.report = model.RolloutReport(
        problem=record.problem,
        cautions=record.cautions,
        alarms=record.alarms,
        is_told=record.is_told,
        told_steps=record.told_steps,
        told_strikes=record.told_strikes,
    )
    rollout.phase = _phase_of(record)
    rollout.mode = (model.Alone if record.is_alone else model.SideBySide)(record.alone_since_ms)
    rollout.wait = Wait.parse(record.waits_for, record.waits_detail)
    rollout.tally = Tally(**dict(record.tally))
    rollout.tally.scores |= {"failing": record.tally.failing, "slow": record.tally.slowing}
    rollout.baseline, rollout.caller_watch = record.baseline, record.caller_watch
    rollout.step, rollout.shifted_ms = record.step, record.shifted_ms
    rollout.strikes, rollout.accepted_episode = record.strikes, record.accepted_episode
    rollout.events = record.events
    return rollout


def _phase_of(record: RolloutRecord) -> model.Phase:
    match model.moved(model.Proposed(), record.state):
        case model.Running(state):
            until_ms, needed = record.until_ms, record.needed
            return model.Running(state, record.percent, until_ms, needed, record.is_on_hold)
        case model.Decided(outcome):
            needs_winner = record.needs_winner
            return model.Decided(outcome, record.acknowledged_ms, needs_winner, record.unjudged)
        case proposed:
            return proposed


def _flat(tally: Tally) -> FlatTally:
    scores = {**tally.scores}
    failing, slowing = scores.pop("failing", NO_EVIDENCE), scores.pop("slow", NO_EVIDENCE)
    own = {"scores": scores, "failing": failing, "slowing": slowing}
    return FlatTally.model_validate(dict(tally) | own)
