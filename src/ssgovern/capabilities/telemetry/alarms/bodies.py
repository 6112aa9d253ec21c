"""The requests and answers about alarms, in the HTTP API and the native protocol."""

from __future__ import annotations

from typing import Annotated, Literal, get_args

from pydantic import Field

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms.ledger import (
    EVERY,
    AlarmEvent,
    AlarmFacts,
    AlarmPhase,
    AlarmRecord,
    AlarmSilence,
    Notice,
    RecentChange,
    WatchedRule,
)
from ssgovern.capabilities.telemetry.time_ranges import TIME_MS_MAX
from ssgovern.model import DEFAULT_NAMESPACE, SHARDS, ShardId
from ssgovern.server.api.http.parameters import Name, Query, RequestBody

COMMENT_CHARS_MAX = 200


class AlarmsQuery(Query):
    """Selects alarms."""

    namespace: Name = Field(default=DEFAULT_NAMESPACE, min_length=1)
    service: Name = Field(default="", description="empty: all")


class AlarmHistoryQuery(AlarmsQuery):
    """Selects events."""

    limit: int = Field(default=100, ge=1, le=limits.ALARMS_EVENTS_MAX)


class SilenceRequest(RequestBody):
    """A new silence."""

    namespace: Name = Field(default=DEFAULT_NAMESPACE, min_length=1)
    service: Name = Field(min_length=1, description="`*`: all")
    name: Name = Field(default=EVERY, min_length=1, description="the alarm's name; `*`: all")
    duration_ms: int = Field(ge=1_000, le=limits.ALARMS_SILENCE_MS_MAX)
    comment: str = Field(default="", max_length=COMMENT_CHARS_MAX)


class ShownAlarm(AlarmFacts):
    """An alarm that is not `ok`. Its value may be a minute old."""

    phase: AlarmPhase
    since_ms: int = Field(description="when it entered the phase")
    is_open: bool = Field(description="whether it has fired and is not resolved")
    silenced: bool


class AlarmOverview(AlarmRecord):
    """The alarms of a namespace, the most urgent first."""

    evaluator: str = Field(description="the collector that evaluates; empty if none does")
    alarms: list[ShownAlarm]
    rules: list[WatchedRule]
    silences: list[AlarmSilence]
    receivers: list[str]
    receivers_elsewhere: list[str] = Field(
        default=[], description="those of `receivers` that serve only other namespaces"
    )
    failures: dict[str, str] = Field(default={}, description="each receiver's latest error")
    problems: list[str] = Field(description="faults in evaluating alarms or sending messages")
    left_out: int = Field(default=0, description="how many alarms did not fit into the answer")

    def cut(self, count: int) -> AlarmOverview:
        """Return the overview with only its most urgent alarms."""
        left_out = self.left_out + len(self.alarms[count:])
        return self.model_copy(update={"alarms": self.alarms[:count], "left_out": left_out})


class AlarmHistory(AlarmRecord):
    """Events, newest first."""

    events: list[AlarmEvent]
    more: bool


class ReceiverTest(AlarmRecord):
    """The result of a test message."""

    collector: str
    status: Literal["sent", "failed", "unknown"]
    error: str


class NoticesRequest(AlarmRecord):
    """A collector's request for the notices of some kinds."""

    kinds: list[str] = Field(default=[])
    since_ms: int = Field(default=0, ge=0, le=TIME_MS_MAX)
    shards: list[Annotated[ShardId, Field(ge=0, lt=SHARDS)]] = Field(default=[], max_length=SHARDS)
    """Set when a node asks another node for the notices of these shards."""


class NoticeList(AlarmRecord):
    """Recent notices, and the address of the node's console."""

    notices: list[Notice] = Field(default=[])
    console_url: str = ""


class AlarmChangesRequest(AlarmRecord):
    """A collector's request for the changes before an alarm of a service."""

    namespace: Name = Field(min_length=1)
    service: Name
    at_ms: int = Field(ge=limits.ALARMS_CHANGES_MS, le=TIME_MS_MAX)
    alarm: AlarmEvent | None = Field(default=None, description="if its bad calls are examined too")


class ChangeList(AlarmRecord):
    """Changes, the likeliest causes first."""

    changes: list[RecentChange] = Field(default=[])
    exceptions: dict[str, str] = Field(default={})
    origin: dict[str, str] = Field(default={})
    is_incomplete: bool = False


ReceiverKey = Literal[
    "type", "url", "language", "secret", "token", "from", "to", "user", "password"
]
RECEIVER_KEYS: tuple[ReceiverKey, ...] = get_args(ReceiverKey)
"""The keys that the console may set. `ca_file` would name a file on the collector's machine."""


class ReceiverChange(AlarmRecord):
    """A receiver for a collector to store, or with an empty table to remove."""

    name: str
    table: dict[ReceiverKey, str] = Field(default={}, repr=False)
