"""A rollout as the machine has it, and the values that it is made of. Pure.

`record.py` converts it to what is stored, and `view.py` to what the API shows. Both also contain
the classes that derive from `Record`, so those may only gain fields.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from copy import copy
from dataclasses import dataclass
from typing import Annotated, Literal, NamedTuple

from pydantic import Field

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.judging.callers import CallerWatch
from ssgovern.capabilities.rollouts.judging.signals import SignalName
from ssgovern.capabilities.rollouts.judging.tally import Baseline, CallSummary, Record, Tally
from ssgovern.capabilities.rollouts.steps import ALL, StepField
from ssgovern.capabilities.rollouts.waits import NO_WAIT, Wait, WaitKind
from ssgovern.model import DEFAULT_GROUP, ServiceKey

RunningState = Literal[
    "starting", "preparing", "shifting", "judging", "held", "withdrawn", "watching"
]
DecidedState = Literal["retiring", "reverting", "done", "rolled-back"]
State = Literal["proposed", RunningState, DecidedState]
# The previous release cannot read a rollout with a state or cause that it does not know.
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
Text = Annotated[str, Field(max_length=512, pattern=r"^[^\x00-\x1f\x7f]*$")]
Seconds = Annotated[int, Field(ge=0, le=7 * 86_400)]

PROMOTED, ROLLED_BACK = ("retiring", "done"), ("reverting", "rolled-back")
DOUBTFUL_PORTS = "doubtful-ports"
"""The caution that names the Dubbo ports whose version is in doubt."""
AWAITING_ROLLOUT = "ssg-rollout"
"""The label in the audience of a trial that no program receives until its rollout begins."""


class RolloutPlan(Record):
    """What to roll out, and how."""

    to: Text = Field(default="", description="the new version of the service's instances")
    config: Text = Field(default="", description="instead of `to`: an item with a trial version")
    steps: list[StepField] = Field(
        default=[5.0, 25.0, 50.0],
        validate_default=True,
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
    more_since_ms: int = 0
    yielded_ms: int = Field(default=0, description="since when other versions get calls too")
    is_told: bool = Field(default=False, description="whether that went to the receivers")

    def holding(self, versions: Sequence[str]) -> Takeover:
        """Return a takeover that holds back all other versions from now on."""
        anew = {"instances": 0, "fewer_since_ms": 0, "yielded_ms": 0, "is_told": False}
        return self.model_copy(update={"holds": [*versions], "more_since_ms": 0, **anew})


class Proposed(NamedTuple):
    """The phase before a second person's approval."""

    state: Literal["proposed"] = "proposed"


class Running(NamedTuple):
    """The phase in which the new version is tried."""

    state: RunningState
    percent: float = 0
    until_ms: int = 0
    """When callers fall back to the old version, unless this is renewed."""
    needed: int = 0
    """Fewer healthy new instances are a strike."""
    is_on_hold: bool = False


class Decided(NamedTuple):
    """The phase in which the outcome is fixed, and callers leave the version that lost."""

    state: DecidedState
    acknowledged_ms: int = 0
    needs_winner: bool = True
    """Whether the loser keeps running while it alone is healthy."""
    unjudged: str = ""
    """Why the new version was promoted without being judged."""


Phase = Proposed | Running | Decided


def moved(phase: Phase, state: State) -> Phase:
    """Return the phase of a state. Only a move within one phase keeps the other fields."""
    match state:
        case "proposed":
            return Proposed()
        case "retiring" | "reverting" | "done" | "rolled-back":
            return phase._replace(state=state) if isinstance(phase, Decided) else Decided(state)
        case _:
            return phase._replace(state=state) if isinstance(phase, Running) else Running(state)


@dataclass(frozen=True, slots=True)
class SideBySide:
    """The mode in which the new version is compared with the old one, and can be withdrawn."""

    replaced_ms: int = 0
    """Since when only new instances are healthy; 0 while an old one is."""


@dataclass(frozen=True, slots=True)
class Alone:
    """The mode without a healthy old instance: the new version is compared with the time before."""

    replaced_ms: int = 0


class RolloutSetup(NamedTuple):
    """Who started a rollout, and what `preflight` found. It is fixed afterwards."""

    started_ms: int
    author: str = ""
    comment: str = ""
    old_config: int = 0
    new_config: int = 0
    warnings: Sequence[RolloutWarning] = []
    has_callers: bool = False
    has_mixed_rule: bool = False
    is_grpc: bool = False
    readers: Sequence[str] = []


class RolloutFleet(NamedTuple):
    """The instances of both versions: those at the start, the wanted and the healthy ones."""

    old_versions: Sequence[str] = []
    old_instances: int = 0
    wanted_new: int = 0
    wanted_old: int = 0
    running_new: int = 0
    running_old: int = 0


class RolloutMarks(NamedTuple):
    """What the rollout has changed in routes and instances."""

    kept_out: Sequence[str] = []
    admitted: Sequence[str] = []
    takeover: Takeover | None = None
    cohort: Sequence[str] = []
    last_cohort: Sequence[str] = []
    disabled: Mapping[str, str] = {}
    weights: Mapping[str, float] = {}
    is_tidy: bool = False


class RolloutEvidence(NamedTuple):
    """What telemetry has shown, apart from the sums of calls."""

    baseline_from_ms: int = 0
    critical: Sequence[CriticalAlarm] = []
    unwatched: Sequence[str] = []
    has_calls: bool = False
    is_worker: bool = False
    is_proxied: bool = False
    step_from_calls: int = 0
    gaps_ms: int = 0
    is_in_gap: bool = False
    stuck: int = 0


class RolloutReport(NamedTuple):
    """What people are shown and have been sent."""

    problem: str = ""
    cautions: Mapping[str, str] = {}
    alarms: Sequence[str] = []
    is_told: bool = False
    told_steps: Sequence[int] = []
    told_strikes: int = 0


@dataclass(init=False)
class Rollout:
    """One rollout of one service. `record.py` describes the fields of its parts.

    A part is replaced, never changed, so a shallow copy keeps the earlier state. Only the judge's
    three sums grow in place. `test_rollout_ownership.py` lists the owner of each field.
    """

    namespace: str
    group: str
    service: str
    number: int
    plan: RolloutPlan
    setup: RolloutSetup
    phase: Phase
    since_ms: int
    fleet: RolloutFleet
    marks: RolloutMarks
    report: RolloutReport
    evidence: RolloutEvidence
    mode: SideBySide | Alone
    tally: Tally
    baseline: Baseline | None = None
    caller_watch: CallerWatch | None = None
    wait: Wait = NO_WAIT
    step: int = 0
    shifted_ms: int = 0
    strikes: int = 0
    accepted_episode: int = 0
    events: Sequence[RolloutEvent] = ()

    def __init__(
        self,
        namespace: str,
        group: str,
        service: str,
        number: int,
        plan: RolloutPlan,
        started_ms: int,
        since_ms: int,
        state: State = "proposed",
        old_versions: Sequence[str] = (),
        old_instances: int = 0,
    ) -> None:
        self.namespace, self.group, self.service = namespace, group, service
        self.number, self.plan, self.setup = number, plan, RolloutSetup(started_ms)
        self.fleet = RolloutFleet([*old_versions], old_instances)
        self.phase, self.since_ms = moved(Proposed(), state), since_ms
        self.marks, self.report, self.evidence = RolloutMarks(), RolloutReport(), RolloutEvidence()
        self.mode, self.tally = SideBySide(), Tally()

    @property
    def key(self) -> ServiceKey:
        """The service."""
        return ServiceKey(self.namespace, self.group, self.service)

    @property
    def state(self) -> State:
        """The state, as `states/table.py` and the manual name it."""
        return self.phase.state

    @property
    def running(self) -> Running:
        """The phase, for code that runs only between the approval and the verdict."""
        assert isinstance(self.phase, Running), f"a rollout that is {self.state} has no share"
        return self.phase

    @property
    def percent(self) -> float:
        """The new version's share of the traffic."""
        if isinstance(self.phase, Running):
            return self.phase.percent
        return ALL if self.state in PROMOTED else 0

    @property
    def wanted_new(self) -> int:
        """How many new instances should run now."""
        return self.fleet.wanted_new

    @property
    def is_on_hold(self) -> bool:
        """Whether a person keeps the rollout at its step."""
        return isinstance(self.phase, Running) and self.phase.is_on_hold

    @property
    def is_alone(self) -> bool:
        """Whether the mode is `Alone`."""
        return isinstance(self.mode, Alone)

    @property
    def is_decided(self) -> bool:
        """Whether the outcome is fixed."""
        return isinstance(self.phase, Decided)

    @property
    def is_over(self) -> bool:
        """Whether all callers have left the version that lost."""
        return self.state in ("done", "rolled-back")

    @property
    def verdict(self) -> RolloutEvent | None:
        """The event that fixed the outcome."""
        return next(
            (event for event in self.events if event.state in ("retiring", "reverting")), None
        )

    @property
    def last_share(self) -> float:
        """The last percentage that the new version had; 0 if it had none."""
        return next((event.percent for event in self.events[::-1] if event.percent), 0)

    @property
    def serves_alone(self) -> bool:
        """Whether the new version has all calls because no old instance is healthy."""
        fleet = self.fleet
        return bool(fleet.old_versions and fleet.running_new and not fleet.running_old)

    @property
    def still_serves(self) -> bool:
        """Whether the new version has lost, but there is no old instance to roll back to."""
        needs_winner = isinstance(self.phase, Decided) and self.phase.needs_winner
        return self.state == "reverting" and self.serves_alone and needs_winner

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
        return [alarm for alarm in self.evidence.critical if alarm.episode > self.accepted_episode]

    @property
    def awaits_alarm(self) -> bool:
        """Whether a critical alarm keeps the rollout at its step."""
        return self.wait.kind is WaitKind.CRITICAL and bool(self.holding_alarms)

    @property
    def can_resume(self) -> bool:
        """Whether the rollout has stopped, and a person may let it go on without passing a step."""
        return self.is_on_hold or self.awaits_recovery or self.awaits_callers or self.awaits_alarm

    @property
    def must_be_stopped(self) -> bool:
        """Whether a worker's new instances had a strike, and work on until somebody stops them."""
        is_struck = self.state == "withdrawn" and not self.fleet.wanted_new
        return is_struck and self.evidence.is_worker and not self.plan.config

    @property
    def only_keeps_out(self) -> bool:
        """Whether `kept_out`, `admitted` and `hold` are all that a driver has to act on."""
        return self.state == "proposed" or (self.marks.is_tidy and self.report.is_told)

    @property
    def hold(self) -> Takeover | None:
        """The takeover, while it keeps new versions without calls."""
        is_between = self.is_decided or self.state == "proposed" or self.plan.config
        return taken if (taken := self.marks.takeover) and taken.holds and is_between else None

    @property
    def sticky(self) -> str:
        """The key that keeps a user on one side: the plan's, or that of the team's split."""
        return self.plan.sticky or (self.marks.takeover.sticky if self.marks.takeover else "")

    @property
    def may_keep_browsers(self) -> bool:
        """Whether a cookie may be keeping all of a few users on the old version."""
        has_cookie = self.plan.cookie and self.evidence.is_proxied
        return has_cookie and bool(self.plan.to) and self.percent < ALL

    @property
    def shortest_s(self) -> int:
        """The least duration of the present step."""
        return self.plan.watch_s if self.percent == ALL and not self.is_alone else self.plan.step_s

    @property
    def step_calls(self) -> int:
        """The new version's calls that count towards the present step."""
        return self.tally.compared_calls - self.evidence.step_from_calls

    def caution(self, kind: str, detail: str = "") -> None:
        """Add a warning that `wording.warnings` shows until the verdict."""
        self.report = self.report._replace(cautions={**self.report.cautions, kind: detail})

    def instances_for(self, percent: float) -> int:
        """Return the number of new instances that a share of the traffic needs."""
        return math.ceil(percent * (self.plan.instances or self.fleet.old_instances) / ALL)

    def seen_by(self, may_read: Callable[[ServiceKey], bool]) -> Rollout:
        """Return a copy without the names and figures of the callers that a reader may not see."""

        def is_shown(service: str) -> bool:
            # Telemetry has no groups, so the right for the default group counts.
            return service == self.service or may_read(
                ServiceKey(self.namespace, DEFAULT_GROUP, service)
            )

        shown, hidden = copy(self), {"caller": HarmedCaller()}
        shown.events = [
            event.model_copy(update=hidden)
            if event.caller and not is_shown(event.caller.service)
            else event
            for event in self.events
        ]
        alarms = self.evidence.critical
        alarms = [
            alarm if is_shown(alarm.service) else CriticalAlarm(episode=alarm.episode)
            for alarm in alarms
        ]
        shown.evidence = self.evidence._replace(critical=alarms)
        if watch := self.caller_watch:
            shown.caller_watch = CallerWatch(
                suspects={name if is_shown(name) else "": n for name, n in watch.suspects.items()},
                worse=sorted({name if is_shown(name) else "" for name in watch.worse}),
                withdrawals=watch.withdrawals,
            )
        return shown
