"""A rollout as the API shows it, and the conversions from and to the machine's state. Pure.

Programs and older commands read the view, so a field stays even if the machine no longer has it.
"""

from __future__ import annotations

from collections.abc import Iterable

from pydantic import Field

from ssgovern.capabilities.rollouts import model
from ssgovern.capabilities.rollouts.judging.callers import CallerWatch
from ssgovern.capabilities.rollouts.judging.tally import Baseline, Record
from ssgovern.capabilities.rollouts.model import CriticalAlarm, Rollout, RolloutPlan
from ssgovern.capabilities.rollouts.record import FlatTally, RolloutRecord, flat_fields, state_of
from ssgovern.capabilities.rollouts.waits import WaitCategory


class RolloutView(Record):
    """One rollout of one service."""

    namespace: str
    group: str
    service: str
    number: int = Field(description="counts the service's rollouts")
    plan: RolloutPlan
    author: str = ""
    comment: str = ""
    started_ms: int
    old_config: int = Field(default=0, description="the item's version at the start")
    new_config: int = Field(default=0, description="the item's version that is rolled out")
    warnings: list[model.RolloutWarning] = Field(default=[])
    has_callers: bool = Field(default=False, description="whether clients subscribed at the start")
    has_mixed_rule: bool = Field(default=False, description="whether a route rule ignores versions")
    is_grpc: bool = Field(default=False, description="whether an instance's protocol is gRPC")
    readers: list[str] = Field(default=[], description="other services that follow the item")
    state: model.State
    since_ms: int
    step: int = Field(default=0, description="an index into the plan's steps")
    percent: float = Field(default=0, description="the new version's share of the traffic")
    shifted_ms: int = Field(default=0, description="when the share last changed")
    until_ms: int = Field(default=0, description="when callers fall back, unless it is renewed")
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
    needed: int = Field(default=0, description="fewer healthy new instances are a strike")
    needs_winner: bool = Field(default=True, description="keep the loser while it alone is healthy")
    acknowledged_ms: int = Field(default=0, description="when all callers had left the loser")
    is_alone: bool = Field(default=False, description="whether no healthy old version is compared")
    alone_since_ms: int = Field(default=0, description="since when only new instances are healthy")
    kept_out: list[str] = Field(
        default=[], description="rolled-back versions that get no calls until they are admitted"
    )
    admitted: list[str] = Field(default=[], description="versions whose marks are being removed")
    takeover: model.Takeover | None = None
    cohort: list[str] = Field(default=[], description="the instances that try the item's version")
    last_cohort: list[str] = Field(default=[], description="those before all instances had it")
    disabled: dict[str, str] = Field(default={}, description="the versions of those it disabled")
    weights: dict[str, float] = Field(default={}, description="the weights that it has replaced")
    is_tidy: bool = Field(
        default=False, description="whether its rule and marks are gone, but for `kept_out`"
    )
    tally: FlatTally = Field(default_factory=FlatTally)
    baseline: Baseline | None = None
    baseline_from_ms: int = 0
    caller_watch: CallerWatch | None = None
    critical: list[CriticalAlarm] = Field(default=[], description="its own and its callers'")
    unwatched: list[str] = Field(default=[], description="those whose calls are not compared")
    has_calls: bool = Field(default=False, description="whether either version received a call")
    is_worker: bool = Field(default=False, description="whether neither did, so no share applies")
    is_proxied: bool = Field(default=False, description="whether a gateway or proxy calls it")
    step_from_calls: int = Field(default=0, description="the tally's new calls at that time")
    gaps_ms: int = Field(default=0, description="how much of the time since has incomplete counts")
    is_in_gap: bool = Field(default=False, description="whether the last judged interval has")
    stuck: int = Field(default=0, description="the calls that waited at a strike for silence")
    problem: str = Field(default="", description="why the last round could not act")
    cautions: dict[str, str] = Field(default={}, description="further warnings, with their details")
    alarms: list[str] = Field(default=[], description="the service's, if they began meanwhile")
    is_told: bool = Field(default=False, description="whether its outcome went to the receivers")
    told_steps: list[int] = Field(default=[], description="the steps whose stall went to them")
    told_strikes: int = Field(default=0, description="the strikes of a worker that went to them")


class RolloutList(Record):
    """Rollouts, newest first."""

    rollouts: list[RolloutView]


def view_of(rollout: Rollout) -> RolloutView:
    """Return what the API shows of a rollout."""
    return RolloutView(**flat_fields(rollout))


def list_of(rollouts: Iterable[Rollout]) -> RolloutList:
    """Return what the API shows of several rollouts."""
    return RolloutList(rollouts=[*map(view_of, rollouts)])


def state_shown(view: RolloutView) -> Rollout:
    """Return the state behind an answer, so that a command can word it as the console does."""
    return state_of(RolloutRecord(**dict(view)))
