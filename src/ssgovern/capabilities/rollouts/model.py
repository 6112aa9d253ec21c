"""A rollout as it is stored and as the API shows it. Pure.

The record has five parts. `preflight` gives them their first values, and then each has one owner,
which `test_rollout_ownership.py` checks. They are base classes because the stored JSON is flat.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Annotated, Literal

from pydantic import Field

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging.callers import CallerWatch
from ssgovern.capabilities.rollouts.judging.signals import SignalName
from ssgovern.capabilities.rollouts.judging.tally import Baseline, CallSummary, Record, Tally
from ssgovern.model import DEFAULT_GROUP, ServiceKey

State = Literal[
    "proposed",
    "starting",
    "preparing",
    "shifting",
    "judging",
    "held",
    "withdrawn",
    "watching",
    "retiring",
    "reverting",
    "done",
    "rolled-back",
]
# Older nodes and commands cannot read a rollout with a state, cause or wait that they do not know.
Cause = Literal[
    "",
    "failing",
    "slow",
    "instances-lost",
    "not-ready",
    "unjudged",
    "alarm",
    "rejected",
    "item-changed",
    "aborted",
    "approved",
    "promoted",
    "hold",
    "resumed",
]
Wait = Literal[
    "", "approval", "instances", "callers", "cohort", "counts", "calls", "doubt", "time", "winner"
]
Waiting = tuple[Wait, str]
"""What a rollout waits for, and a detail."""
Step = Annotated[float, Field(ge=0.01, le=100)] | Literal["confirm"]
Text = Annotated[str, Field(max_length=512, pattern=r"^[^\x00-\x1f\x7f]*$")]
Seconds = Annotated[int, Field(ge=0, le=7 * 86_400)]

PROMOTED, ROLLED_BACK = ("retiring", "done"), ("reverting", "rolled-back")
ALL = 100.0
ALARM_WAIT = "alarm-"
"""Begins the detail of a wait for an alarm, as in `alarm-pending orders`."""
AWAITING_ROLLOUT = "ssg-rollout"
"""The label in the audience of a trial that no program receives until its rollout begins."""


class RolloutPlan(Record):
    """What to roll out, and how."""

    to: Text = Field(default="", description="the new version of the service's instances")
    config: Text = Field(default="", description="instead of `to`: an item with a trial version")
    steps: list[Step] = Field(
        default=[5.0, 25.0, 50.0],
        max_length=limits.ROLLOUT_STEPS_MAX,
        description="rising percentages, and `confirm` where a person decides; 100 follows",
    )
    sticky: Text = Field(default="", description="keeps a user on one side: `header:x-user`")
    cookie: bool = Field(default=True, description="a gateway keeps each browser on one version")
    by: Literal["shares", "weights"] = Field(
        default="shares", description="`weights` also sets the weights of the new instances"
    )
    fail_on: list[Text] = Field(
        default=[],
        max_length=limits.ROLLOUT_ALARMS_MAX,
        description="alarms, as NAME or SERVICE/NAME, that roll it back when they fire",
    )
    ignore: list[SignalName] = Field(
        default=[], max_length=20, description="signals that this release changes on purpose"
    )
    ignore_callers: list[Text] = Field(
        default=[],
        max_length=50,
        description="callers whose failures and alarms do not count; `*`: all",
    )
    instances: int = Field(
        default=0, ge=0, le=100_000, description="new instances for all traffic; 0: as many as old"
    )
    calls: int = Field(default=300, ge=1, le=10**9, description="the calls that a step waits for")
    step_s: int = Field(default=120, ge=20, le=86_400, description="the shortest step")
    watch_s: Seconds = Field(default=600, description="with all traffic, before the old may go")
    ready_s: Seconds = Field(default=600, description="for new instances to become healthy")
    grace_s: Seconds = Field(default=90, description="for callers that acknowledge nothing")


class HarmedCaller(Record):
    """A direct caller that got worse. It is empty for a reader who may not see that service."""

    service: str = ""
    route: str = ""
    since_ms: int = 0
    calls: int = 0
    failed: int = 0
    usual: float = Field(default=0, description="the share of its calls that failed before")


class CriticalAlarm(Record):
    """An alarm that began during a rollout. It has no names for a reader who may not see it."""

    episode: int = Field(description="grows with each alarm that fires")
    service: str = ""
    name: str = ""


class RolloutEvent(Record):
    """A change of state, or a person's command."""

    time_ms: int
    state: State
    percent: float = Field(description="the new version's share of the traffic from then on")
    cause: Cause = ""
    detail: str = Field(default="", description="the alarm, or a program's objection")
    sign: str = Field(default="", description="the signal behind the cause `failing` or `slow`")
    by: str = Field(default="", description="the person; empty for the rollout itself")
    new: CallSummary | None = Field(default=None, description="the counts behind a verdict")
    old: CallSummary | None = None
    route: str = Field(default="", description="the method and route that decided, if one did")
    new_on_route: CallSummary | None = None
    old_on_route: CallSummary | None = None
    is_shared: bool = Field(default=False, description="whether `new` counts both versions")
    caller: HarmedCaller | None = None
    reader: str = Field(default="", description="another service that the item made worse")
    is_alone: bool = Field(default=False, description="whether only the new version could serve")


class RolloutWarning(Record):
    """Something that the start found, and that limits what the rollout can do."""

    kind: Literal["callers", "unconfirmed", "no-calls"]
    detail: str = Field(default="", description="such as the callers that cannot obey shares")


class Takeover(Record):
    """The team's route in whose place a rollout steers, and holds back later versions."""

    digest: str = Field(description="of where that route sends calls")
    rule: str = ""
    sticky: str = ""
    order: int = Field(default=0, description="that of the rollout's rules")
    earlier: list[object] = Field(default=[], description="the matches that stay with the team")
    holds: list[str] = Field(default=[], description="the versions that get calls between rollouts")
    instances: int = Field(default=0, description="how many of theirs were lately healthy")
    fewer_since_ms: int = 0
    yielded_ms: int = Field(default=0, description="since when other versions get calls too")
    is_told: bool = Field(default=False, description="whether that went to the receivers")

    def begin(self, versions: list[str]) -> None:
        """Hold back all other versions from now on."""
        self.holds, self.is_told = [*versions], False
        self.instances = self.fewer_since_ms = self.yielded_ms = 0


class RolloutSetup(Record):
    """The plan, and what its start found. It is fixed, but `promote --all` cancels the watch."""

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
    warnings: list[RolloutWarning] = Field(default=[])
    has_callers: bool = Field(default=False, description="whether clients subscribed at the start")
    has_mixed_rule: bool = Field(default=False, description="whether a route rule ignores versions")
    is_grpc: bool = Field(default=False, description="whether an instance's protocol is gRPC")
    readers: list[str] = Field(default=[], description="other services that follow the item")


class RolloutProgress(Record):
    """How far the rollout has come. Only the state machine in `states/` changes it."""

    state: State
    since_ms: int
    step: int = Field(default=0, description="an index into the plan's steps")
    percent: float = Field(default=0, description="the new version's share of the traffic")
    shifted_ms: int = Field(default=0, description="when the share last changed")
    until_ms: int = Field(default=0, description="when callers fall back, unless it is renewed")
    strikes: int = 0
    events: list[RolloutEvent] = Field(default=[])
    is_on_hold: bool = False
    waits_for: Wait = ""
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


class RolloutMarks(Record):
    """What the rollout has changed in routes and instances. Only `states/` changes it."""

    kept_out: list[str] = Field(
        default=[], description="rolled-back versions that get no calls until they are admitted"
    )
    admitted: list[str] = Field(default=[], description="versions whose marks are being removed")
    takeover: Takeover | None = None
    cohort: list[str] = Field(default=[], description="the instances that try the item's version")
    last_cohort: list[str] = Field(default=[], description="those before all instances had it")
    disabled: dict[str, str] = Field(default={}, description="the versions of those it disabled")
    weights: dict[str, float] = Field(default={}, description="the weights that it has replaced")
    is_tidy: bool = Field(
        default=False, description="whether its rule and marks are gone, but for `kept_out`"
    )


class RolloutEvidence(Record):
    """What telemetry has shown about the versions. Only `judging/` changes it."""

    tally: Tally = Field(default_factory=Tally)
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


class RolloutReport(Record):
    """What people are shown and have been sent. Only `driver` changes it."""

    problem: str = Field(default="", description="why the last round could not act")
    cautions: dict[str, str] = Field(default={}, description="further warnings, with their details")
    alarms: list[str] = Field(default=[], description="the service's, if they began meanwhile")
    is_told: bool = Field(default=False, description="whether its outcome went to the receivers")
    told_steps: list[int] = Field(default=[], description="the steps whose stall went to them")
    told_strikes: int = Field(default=0, description="the strikes of a worker that went to them")


class Rollout(RolloutReport, RolloutEvidence, RolloutMarks, RolloutProgress, RolloutSetup):
    """One rollout of one service."""

    @property
    def key(self) -> ServiceKey:
        """The service."""
        return ServiceKey(self.namespace, self.group, self.service)

    @property
    def is_decided(self) -> bool:
        """Whether the outcome is fixed."""
        return self.state in (*PROMOTED, *ROLLED_BACK)

    @property
    def is_over(self) -> bool:
        """Whether all callers have left the version that lost."""
        return self.state in ("done", "rolled-back")

    @property
    def verdict(self) -> RolloutEvent | None:
        """The event that fixed the outcome."""
        return next((e for e in self.events if e.state in ("retiring", "reverting")), None)

    @property
    def last_share(self) -> float:
        """The last percentage that the new version had; 0 if it had none."""
        return next((each.percent for each in self.events[::-1] if each.percent), 0)

    @property
    def serves_alone(self) -> bool:
        """Whether the new version has all calls because no old instance is healthy."""
        return bool(self.old_versions and self.running_new and not self.running_old)

    @property
    def still_serves(self) -> bool:
        """Whether the new version has lost, but there is no old instance to roll back to."""
        return self.state == "reverting" and self.serves_alone and self.needs_winner

    @property
    def awaits_recovery(self) -> bool:
        """Whether the new version is withdrawn because the whole service got worse."""
        return self.state == "withdrawn" and bool(self.baseline and self.baseline.harm)

    @property
    def awaits_callers(self) -> bool:
        """Whether the new version is withdrawn because a caller got worse."""
        return self.state == "withdrawn" and bool(self.caller_watch and self.caller_watch.suspects)

    @property
    def holding_alarms(self) -> list[CriticalAlarm]:
        """The critical alarms that nobody has accepted, oldest first."""
        return [each for each in self.critical if each.episode > self.accepted_episode]

    @property
    def awaits_alarm(self) -> bool:
        """Whether a critical alarm keeps the rollout at its step."""
        return self.waits_detail == "critical" and bool(self.holding_alarms)

    @property
    def must_be_stopped(self) -> bool:
        """Whether a worker's new instances had a strike, and work on until somebody stops them."""
        is_struck = self.state == "withdrawn" and not self.wanted_new
        return is_struck and self.is_worker and not self.plan.config

    @property
    def only_keeps_out(self) -> bool:
        """Whether `kept_out`, `admitted` and `hold` are all that a driver has to act on."""
        return self.state == "proposed" or (self.is_tidy and self.is_told)

    @property
    def hold(self) -> Takeover | None:
        """The takeover, while it keeps new versions without calls."""
        is_between = self.is_decided or self.state == "proposed" or self.plan.config
        return self.takeover if self.takeover and self.takeover.holds and is_between else None

    @property
    def sticky(self) -> str:
        """The key that keeps a user on one side: the plan's, or that of the team's split."""
        return self.plan.sticky or (self.takeover.sticky if self.takeover else "")

    @property
    def may_keep_browsers(self) -> bool:
        """Whether a cookie may be keeping all of a few users on the old version."""
        return self.plan.cookie and self.is_proxied and bool(self.plan.to) and self.percent < ALL

    def instances_for(self, percent: float) -> int:
        """Return the number of new instances that a share of the traffic needs."""
        return math.ceil(percent * (self.plan.instances or self.old_instances) / ALL)

    def seen_by(self, may_read: Callable[[ServiceKey], bool]) -> Rollout:
        """Return a copy without the names and figures of the callers that a reader may not see."""

        def is_shown(service: str) -> bool:
            # Telemetry has no groups, so the right for the default group counts.
            return service == self.service or may_read(
                ServiceKey(self.namespace, DEFAULT_GROUP, service)
            )

        shown, hidden = self.model_copy(), {"caller": HarmedCaller()}
        shown.events = [
            e.model_copy(update=hidden) if e.caller and not is_shown(e.caller.service) else e
            for e in self.events
        ]
        shown.critical = [
            e if is_shown(e.service) else CriticalAlarm(episode=e.episode) for e in self.critical
        ]
        if watch := self.caller_watch:
            shown.caller_watch = CallerWatch(
                suspects={name if is_shown(name) else "": n for name, n in watch.suspects.items()},
                worse=sorted({name if is_shown(name) else "" for name in watch.worse}),
                withdrawals=watch.withdrawals,
            )
        return shown
