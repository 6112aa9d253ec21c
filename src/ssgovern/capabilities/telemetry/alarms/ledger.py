"""The stored state of alarms: three configuration items in the cluster's log. Pure.

One item is the ledger, which the evaluator writes. Nodes write the silences and the notices.
To allow rolling upgrades, fields may be added but are never renamed, and unknown fields are
ignored. A `Literal` gains no values, because an older node would reject the whole item.
"""

from __future__ import annotations

import zlib
from collections import Counter
from typing import Literal

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.quotas import in_turns
from ssgovern.errors import InvalidArgumentError

EVERY = "*"
LEVELS = ("critical", "warning", "info")
AlarmPhase = Literal["ok", "pending", "firing", "clearing", "no-data"]
AlarmChange = Literal["firing", "no-data", "resolved", "ended"]
MessageStatus = Literal["waiting", "sending", "sent", "silenced", "failed", "unknown"]
AlarmKey = tuple[str, str, str, str]
Bilingual = tuple[str, str]
"""A stored `Text`."""


class AlarmRecord(BaseModel):
    """The base class of the models in which the state of alarms is stored."""

    model_config = ConfigDict(defer_build=True)


class AlarmFacts(AlarmRecord):
    """An alarm's rule and subject, and its latest reading."""

    namespace: str
    service: str = Field(description="`*` for a machine that a rule for all services watches")
    name: str = Field(description="the rule's name")
    subject: str = Field(default="", description="empty for a whole service")
    on: str = Field(default="", description="the subject is a route, version, instance or machine")
    level: Literal["info", "warning", "critical"] = "warning"
    metric: str = ""
    condition: str = Field(default="", description="such as `above 5%`")
    value: float | None = Field(default=None, description="seconds, bytes, a share of 1 or a count")
    scale_out: int = Field(default=0, description="how many more instances are needed")
    hint: str = ""

    @property
    def key(self) -> AlarmKey:
        """The alarm's identity."""
        return self.namespace, self.service, self.name, self.subject


class AlarmProgress(AlarmRecord):
    """The variables of one alarm's state machine."""

    phase: AlarmPhase = "ok"
    is_open: bool = False
    """Whether the alarm has fired and is not resolved. Missing data does not close it."""
    streak_s: int = 0
    """How long the readings have contradicted the alarm's state, without interruption.

    While the alarm is not open, this is how long its condition has been met. While the alarm is
    open, this is how long its condition has not been met.
    """
    quiet_s: int = 0
    """How long the alarm's metric has had no value."""
    unseen_s: int = 0
    """How long nothing has been reported for the alarm's service, instance or machine."""
    has_lost_data: bool = False
    """Whether `no-data` has been announced since the alarm fired."""


class TrackedAlarm(AlarmFacts):
    """One rule applied to one service, or to one of its subjects."""

    progress: AlarmProgress = Field(default_factory=AlarmProgress)
    unmarked: AlarmProgress | None = None
    """If a switch follows it, the state that it would have without marked failures."""
    since_ms: int = 0
    """When the alarm entered its current phase."""
    episode: int = 0
    """While the alarm is open, the id of the `firing` event that opened it; otherwise 0."""
    announced_ms: int = 0
    """The time of the alarm's latest event."""


class AlarmMessage(AlarmRecord):
    """The delivery of one event to one receiver."""

    receiver: str
    status: MessageStatus = Field(
        default="waiting", description="unknown: it may have arrived, and is not repeated"
    )
    attempts: int = 0
    next_ms: int = Field(default=0, description="the earliest time of the next attempt")
    error: str = ""


class RecentChange(AlarmRecord):
    """A change shortly before an alarm, to its service or to a service that it calls."""

    time_ms: int
    service: str
    text: Bilingual
    path: str = Field(default="", description="the console's page with it and its way back")
    undo_command: str = ""


class AlarmEvent(AlarmFacts):
    """An entry of the history."""

    id: int
    time_ms: int
    change: AlarmChange | Literal["switch-on", "switch-off"]
    episode: int = Field(default=0, description="the id of the `firing` event that it belongs to")
    fired_ms: int = 0
    detail: str = ""
    is_reminder: bool = Field(default=False, description="it repeats an earlier `firing` event")
    is_test: bool = False
    recent_changes: list[RecentChange] = Field(default=[], description="only in messages")
    exceptions: dict[str, str] = Field(default={}, description="types by service; only in messages")
    origin: dict[str, str] = Field(
        default={},
        description="the `callee`, `instance` or `version` with the errors; only in messages",
    )
    lacks_changes: bool = Field(default=False, description="`recent_changes` may be incomplete")
    messages: list[AlarmMessage] = []


class Notice(AlarmRecord):
    """A message that is not about an alarm. It is sent once for each `id`."""

    id: str
    kind: str
    """The word by which receivers subscribe, such as `rollouts`."""
    namespace: str
    service: str = ""
    time_ms: int
    title: Bilingual
    lines: list[Bilingual] = []
    path: str = ""
    """The console's page about it, starting with a slash."""


class QueuedNotice(Notice):
    """A notice and its deliveries."""

    messages: list[AlarmMessage] = []


class StoredNotices(AlarmRecord):
    """The recent notices that nodes have posted."""

    notices: list[Notice] = []


Sendable = AlarmEvent | QueuedNotice


class WatchedRule(AlarmRecord):
    """A rule as the evaluator last saw it."""

    namespace: str
    service: str
    name: str
    ok: int = Field(default=0, description="how many services, instances or machines are fine")
    metric: str = ""
    problem: str = ""
    has_gap: bool = Field(default=False, description="the last round skipped more than its window")


class FineVersions(AlarmRecord):
    """The versions for which a rule with `on: version` is `ok`, as (service, version)."""

    rule: tuple[str, str, str]
    versions: list[tuple[str, str]] = []


class SwitchHold(AlarmRecord):
    """A switch whose alarm is firing, or was firing less than `off-after` ago."""

    namespace: str
    group: str
    service: str
    rule_id: str
    alarm: str
    stage: Literal["throw", "hold", "release"] = "throw"
    calm_since_ms: int = 0
    problem: str = ""


class AlarmLedger(AlarmRecord):
    """The state that an evaluator hands to its successor."""

    evaluator: str = ""
    writer: str = ""
    """An id that is different each time the ledger is written.

    A write of the ledger must fail if somebody else has written it in the meantime. Nodes skip that
    version check if the content is unchanged, so this id makes every write change the content.
    """
    through_ms: int = 0
    """The end of the last interval that was evaluated."""
    last_id: int = 0
    alarms: list[TrackedAlarm] = []
    """The tracked alarms. Alarms in the phase `ok` are left out when the ledger is stored."""
    events: list[AlarmEvent] = []
    notices: list[QueuedNotice] = []
    forgotten_ms: int = 0
    """The time of the newest notice that was dropped. Notices up to this time count as sent."""
    rules: list[WatchedRule] = []
    fine_versions: list[FineVersions] = []
    """Lets a rollout tell a version that is `ok` from one that has never had a reading."""
    expected: list[AlarmKey] = []
    """The `ok` alarms on the number of instances, under rules for `*`.

    The registry forgets a service that has no instances. Without this list, a service that dies
    together with the evaluator would be unknown to the next one.
    """
    is_late: bool = False
    """Whether the last round took so long that its readings were out of date."""
    holds: list[SwitchHold] = []
    receivers: list[str] = []
    receiver_namespaces: dict[str, tuple[str, ...]] = {}
    """For each receiver that serves only some namespaces, their names."""
    problems: list[str] = []
    limits_hit: list[str] = []
    """Those of the problems in which a limit hides data from an alarm."""
    unlisted: dict[str, int] = {}
    """For each namespace, the number of its alarms that were not stored for lack of room."""

    def serves(self, receiver: str, namespace: str) -> bool:
        """Whether a receiver is meant for a namespace."""
        return namespace in self.receiver_namespaces.get(receiver, (namespace,))

    def add_event(self, facts: AlarmFacts, now_ms: int, **fields: object) -> AlarmEvent:
        """Append an event to the history."""
        self.last_id += 1
        known = {name: getattr(facts, name) for name in AlarmFacts.model_fields}
        event = AlarmEvent.model_validate(
            {**known, "id": self.last_id, "time_ms": now_ms, **fields}
        )
        self.events.append(event)
        return event

    def stored(self, most: int = limits.ALARMS_STORED_MAX) -> AlarmLedger:
        """Return the part that is stored, with the `most` urgent alarms. The copy is shallow."""

        def rank(alarm: TrackedAlarm) -> tuple[bool, int, bool]:
            is_closed = not alarm.progress.is_open
            is_idle = is_closed and alarm.progress.phase == "no-data"
            return is_idle, LEVELS.index(alarm.level), is_closed

        alarms = [alarm for alarm in self.alarms if alarm.progress.phase != "ok"]
        if len(alarms) > most:
            alarms = in_turns(alarms, lambda alarm: (alarm.namespace, alarm.service, rank(alarm)))
            alarms = in_turns(alarms, lambda alarm: (alarm.namespace, rank(alarm)))
        alarms.sort(key=rank)
        # A route or instance without data is no news.
        unlisted = Counter(
            alarm.namespace for alarm in alarms[most:] if not (rank(alarm)[0] and alarm.subject)
        )
        needed = {alarm.episode for alarm in alarms[:most]}
        needed |= {
            event.id for event in self.events if any(m.status == "sending" for m in event.messages)
        }
        needed |= {event.id for event in self.events[::-1][:most]}
        events = [event for event in self.events if event.id in needed]
        fields = {"alarms": alarms[:most], "events": events, "unlisted": dict(unlisted)}
        return self.model_copy(update=fields)


class AlarmSilence(AlarmRecord):
    """Holds back the messages of some alarms for a time."""

    id: str
    namespace: str
    service: str = Field(description="`*`: all")
    name: str = Field(description="the alarm's name; `*`: all")
    until_ms: int
    author: str = ""
    comment: str = ""

    def covers(self, alarm: AlarmFacts, now_ms: int) -> bool:
        """Whether this silence applies to an alarm now."""
        return (
            now_ms < self.until_ms
            and self.namespace == alarm.namespace
            and self.service in (EVERY, alarm.service)
            and self.name in (EVERY, alarm.name)
        )


class StoredSilences(AlarmRecord):
    """All silences of a cluster."""

    silences: list[AlarmSilence] = []


def encode(record: AlarmRecord) -> bytes:
    """Return an item's content: JSON, compressed because nodes keep many versions."""
    return zlib.compress(record.model_dump_json(exclude_defaults=True).encode())


def decode[R: AlarmRecord](kind: type[R], content: bytes) -> R:
    """Parse an item's content. Raises InvalidArgumentError."""
    try:
        text = zlib.decompressobj().decompress(content, limits.ALARMS_LEDGER_BYTES_MAX)
        return kind.model_validate_json(text)
    except zlib.error, ValidationError:
        raise InvalidArgumentError(
            "an item under ssg-alarms/ in the namespace ssg-system was not written by ss-govern: "
            "roll it back or delete it"
        ) from None
