"""The answers to queries. Fields may be added and are never renamed."""

from __future__ import annotations

import re
from enum import IntEnum
from typing import Literal, NamedTuple

from pydantic import BaseModel, ConfigDict, Field

from ssgovern.capabilities.telemetry.peers import PeerKind


class TelemetryBody(BaseModel):
    """Part of an answer. Unknown fields are ignored, because a collector may be newer."""

    model_config = ConfigDict(frozen=True, defer_build=True)


class MissingCollector(TelemetryBody):
    """A collector or a shared store whose data is not in the answer, or only in part."""

    id: str
    reason: str
    down_ms: list[tuple[int, int]] = Field(
        default=[], description="if it answers now: the start and end of each time that it was down"
    )


class TelemetryAnswer(TelemetryBody):
    """The fields that every answer has."""

    since_ms: int = Field(description="start of the range, widened to whole intervals")
    until_ms: int
    missing: list[MissingCollector] = Field(description="if not empty, the answer is incomplete")
    more: bool = Field(default=False, description="whether results were left out by a limit")
    left_out: int = Field(default=0, description="how many were left out; 0 if that is unknown")
    thinned_until_ms: int = Field(
        default=0, description="ordinary spans and lines before this time are gone; 0: none are"
    )


# --- calls ---------------------------------------------------------------------------------


class CallFigures(TelemetryBody):
    """A number of calls and their durations. Percentiles are within 2.2 %; 0 without calls."""

    calls: int
    errors: int = Field(description="calls with status 5xx, a mark, a failed span or no answer")
    rate: float = Field(description="calls per second")
    mean_ms: float
    p50_ms: float
    p90_ms: float
    p95_ms: float
    p99_ms: float
    max_ms: float
    from_spans: bool = Field(
        default=False, description="counted from spans, so unsampled calls may be missing"
    )
    cells: dict[int, int] | None = Field(
        default=None, description="calls by floor(16 * log2(seconds)), if asked for"
    )


class ServiceCalls(CallFigures):
    """The calls that a service received."""

    service: str
    reports: bool = Field(description="false: only its callers or callees know of it")
    kind: PeerKind = "service"
    reports_partly: bool = Field(
        default=False,
        description="it reports far fewer calls than its callers do, so calls from callers without"
        " telemetry may be missing",
    )


class ServiceCallsList(TelemetryAnswer):
    """Services, the busiest first. In a list that is cut, failing and slow ones precede them."""

    services: list[ServiceCalls]


class EdgeLayer(CallFigures):
    """The calls of an edge in one lane to one version."""

    lane: str
    version: str
    first_ms: int = Field(default=0, description="the time of its first calls; 0 if not read")


class CallEdge(CallFigures):
    """The calls from one service to another."""

    caller: str = Field(description="empty: unknown callers")
    callee: str
    side: Literal["caller", "callee"] = Field(description="the side that measured")
    layers: list[EdgeLayer]


class CallGraph(TelemetryAnswer):
    """Edges, the nearest first and then ordered like services, and the services at their ends."""

    edges: list[CallEdge]
    services: list[ServiceCalls]


class CallPoint(CallFigures):
    """The calls of one step."""

    time_ms: int = Field(description="start of the step")


class CallsOverTime(TelemetryBody):
    """Calls over time. Steps without calls have no point."""

    name: str = Field(description="the value of `by`")
    service: str = Field(default="", description="the instance's, with `by=instance`")
    version: str = Field(default="", description="the instance's, with `by=instance`")
    total: CallFigures
    points: list[CallPoint]


class CallSeriesList(TelemetryAnswer):
    """Series, ordered like services."""

    step_ms: int
    series: list[CallsOverTime]


class NamedCalls(CallFigures):
    """The calls with one value of `by`."""

    name: str
    service: str = Field(default="", description="the instance's, with `by=instance`")
    version: str = Field(default="", description="the instance's, with `by=instance`")


class CallBreakdown(TelemetryAnswer):
    """Groups of calls, ordered like services."""

    groups: list[NamedCalls]


Sign = Literal[
    "3xx",
    "4xx",
    "dependencies",
    "error-logs",
    "ejected",
    "waiting",
    "in-lane",
    "traced",
    "jobs",
    "logs",
    "marked",
]
"""What is counted of an instance besides its calls and their failures.

In turn: its answers with status 3xx and 4xx, the failed calls that it made, its error lines, the
callers that had ejected it, the calls that waited while it ended none, any record of an
OpenTelemetry process whose resource names a lane, the calls of which it sent spans, those of its
calls that were messages from a queue, its log lines of all levels, and its marked failures.
"""
MARKING = "marking:"
"""Begins the sign that counts the reports of a process which marks failures. The rest of the sign
is equal in processes that mark the same failures.
"""


class SignCount(NamedTuple):
    """How often one sign of one instance was counted in one interval."""

    time_ms: int
    service: str
    instance: str
    version: str
    sign: str
    view: int
    """The source. Several may count the same events, so their counts are never added up."""
    times: int


class SignList(TelemetryAnswer):
    """Counts of signs, in no order. Those of several collectors may have the same names."""

    signs: list[SignCount]


class RouteCount(NamedTuple):
    """The calls to one route of one version in one interval, outside of lanes."""

    time_ms: int
    service: str
    version: str
    route: str
    """The method and the route, as far as they are known."""
    calls: int
    failed: int
    refused: int
    """The answers with status 4xx."""
    redirected: int
    cells: dict[int, int]
    """The durations of the calls that neither failed nor were refused, in every fourth cell."""
    is_guessed: bool
    """Whether only callers use this name, while the service reports names of its own."""
    is_proxied: bool
    """Whether only a proxy counted them. It apportions them if versions share a cluster."""


_PARAMETER = re.compile(r"\{[^/]*\}|<[^/]*>|(?<=/):[^/]+")


def route_key(route: str) -> str:
    """Return a route without the names of its parameters, in which its senders may differ."""
    return _PARAMETER.sub("{}", route)


class VersionCounts(CallSeriesList):
    """The calls of some services by instance and by route, and their signs.

    Marked failures count by their status, because not every version may report them.
    """

    signs: list[SignCount]
    routes: list[RouteCount]
    marked_routes: list[RouteCount] = Field(
        default=[], description="the routes with marked failures again, with those as failed"
    )
    gaps: list[tuple[int, int]] = Field(
        default=[], description="since_ms and until_ms of each time whose counts may be incomplete"
    )


class OutcomeList(TelemetryAnswer):
    """Numbers of calls, in no order."""

    outcomes: list[tuple[int, str, str, int, int]] = Field(
        description="time_ms, service, version, calls and failed calls"
    )
    step_ms: int = 0


# --- spans and logs ------------------------------------------------------------------------


class SpanSummary(TelemetryBody):
    """A span without its attributes."""

    trace_id: str
    span_id: str
    parent_id: str = Field(description="empty for a root; the parent may not be stored")
    service: str
    instance: str
    version: str
    machine: str
    name: str
    kind: Literal["internal", "server", "client", "producer", "consumer"]
    start_us: int
    duration_us: int
    failed: bool
    peer: str
    route: str
    lane: str


class SearchAnswer(TelemetryAnswer):
    """The first results of a search in spans or logs."""

    next_until_ms: int = Field(
        default=0,
        description="if there are `more`, newest first: the `until` that continues the search. "
        "Results near it may repeat",
    )


class TraceSummary(SpanSummary):
    """A trace's longest span that meets the conditions of a search."""

    failed_in: str = Field(
        default="", description="the service of the latest failed span that the search found"
    )


class TraceList(SearchAnswer):
    """Traces, the newest or the slowest first."""

    traces: list[TraceSummary]


class SpanNames(TelemetryAnswer):
    """Names of services or of spans, sorted."""

    names: list[str]


class SpanEvent(TelemetryBody):
    """An event during a span, such as an exception."""

    time_us: int
    name: str
    attributes: dict[str, str]


class SpanLink(TelemetryBody):
    """A span that caused another without being its parent, such as the sending of a message."""

    trace_id: str
    span_id: str


class TraceSpan(SpanSummary):
    """A whole span."""

    message: str = Field(description="why it failed")
    attributes: dict[str, str]
    events: list[SpanEvent]
    links: list[SpanLink] = []
    resource: str = Field(description="a key of the trace's `resources`")


class LogLine(TelemetryBody):
    """A log record."""

    id: str
    time_us: int
    service: str
    instance: str
    level: Literal["debug", "info", "warning", "error", "fatal"]
    body: str
    trace_id: str
    span_id: str
    lane: str
    attributes: dict[str, str]


class WholeTrace(TelemetryAnswer):
    """A trace's spans and logs, both oldest first."""

    trace_id: str
    spans: list[TraceSpan]
    logs: list[LogLine]
    resources: dict[str, dict[str, str]] = Field(description="attributes of the sending processes")


class LogLineList(SearchAnswer):
    """Log lines, newest first."""

    logs: list[LogLine]


class LogPoint(TelemetryBody):
    """The log lines of one step."""

    time_ms: int = Field(description="start of the step")
    levels: dict[str, int] = Field(description="the number of lines of each level")


class LoggedException(TelemetryBody):
    """The log lines with one type of exception."""

    type: str = Field(description="`(other)` stands for the types beyond `limit`")
    lines: int
    services: list[str]
    first_us: int
    last_us: int


class LogSummary(TelemetryAnswer):
    """Points, oldest first, and exceptions, the most frequent first. Empty steps have no point."""

    step_ms: int
    points: list[LogPoint]
    exceptions: list[LoggedException]


class SlowStatement(TelemetryBody):
    """The calls of one statement."""

    statement: str = Field(description="with `?` for values; its route or name if that is unknown")
    database: str = ""
    route: str = Field(
        default="",
        description="under which all its calls are counted; empty if only some spans are added up",
    )
    callers: list[str]
    calls: int
    errors: int
    mean_ms: float
    max_ms: float
    trace_id: str = Field(default="", description="of its slowest stored call; empty if none is")
    span_id: str = ""


class StatementList(TelemetryAnswer):
    """Statements, in the query's order."""

    statements: list[SlowStatement]
    examined: int = Field(description="how many spans were added up for statements without `route`")


class CallHop(TelemetryBody):
    """The calls to one route of one service, made for the preceding hop of smaller depth."""

    depth: int
    service: str
    route: str
    calls: int
    per_request: float
    errors: int
    mean_ms: float
    share: float = Field(
        description="of the requests' time, from 0 to 1, with the hops below it; parallel calls "
        "of one hop count once"
    )
    own_share: float = Field(description="the same without the hops below it")
    is_queued: bool = Field(description="behind a queue, so requests do not wait for it")
    trace_id: str = Field(description="of a failed call if there is one, or else the slowest")


class CallTree(TelemetryAnswer):
    """The hops of a route: the route itself first, and each hop before those below it."""

    requests: int = Field(description="how many sampled requests were added up")
    hops: list[CallHop]


# --- samples -------------------------------------------------------------------------------


class LatestSample(TelemetryBody):
    """The latest value of a series. A running total is given as its growth per second."""

    name: str
    labels: str = Field(description="key=value pairs, sorted and joined by commas")
    time_ms: int
    value: float


class SampledMachine(TelemetryBody):
    """A machine or container."""

    machine: str
    services: list[str]
    samples: list[LatestSample]


class MachineList(TelemetryAnswer):
    """Machines by name."""

    machines: list[SampledMachine]


class SampledRuntime(TelemetryBody):
    """The process of an instance."""

    service: str
    instance: str
    machine: str
    samples: list[LatestSample]


class RuntimeList(TelemetryAnswer):
    """Instances by service and id."""

    runtimes: list[SampledRuntime]


class SampleSeries(TelemetryBody):
    """Samples over time. `service` and `instance` are empty for a machine's."""

    machine: str
    service: str
    instance: str
    name: str
    labels: str
    points: list[tuple[int, float, float]] = Field(description="time_ms, mean and maximum")


class SampleSeriesList(TelemetryAnswer):
    """Series of samples."""

    step_ms: int
    series: list[SampleSeries]


# --- collectors ----------------------------------------------------------------------------


class TelemetryLoss(TelemetryBody):
    """Items that were dropped, refused or altered, for one reason."""

    service: str = Field(description="empty if it is not known")
    what: str = Field(description="calls, spans, logs, samples, intervals or requests")
    why: str = Field(
        description="dropped: sender, storage, invalid, denied, cardinality, ignored; "
        "counted but not stored, under lasting overload: counted-only; "
        "accepted but not forwarded: unforwarded; "
        "refused, so the sender may retry: overload, unstored; "
        "kept but altered: cut, clock, merged"
    )
    count: int


class CollectorState(TelemetryBody):
    """One collector."""

    id: str
    version: str
    http_address: str
    grpc_address: str
    started_ms: int
    problem: str = Field(description="why it cannot store everything now; empty if it can")
    queued_bytes: int
    disk_bytes: int
    budget_bytes: int = Field(default=0, description="its telemetry.disk_bytes; 0 if unknown")
    resident_bytes: int
    oldest_record_ms: int = Field(description="0 if there are no spans or logs")
    records_hours: int = Field(default=0, description="how long spans and logs should be kept")
    fitting_hours: float | None = Field(
        default=None, description="how many hours of them fit on its disk, if that is fewer"
    )
    is_thinning: bool = Field(default=False, description="whether ordinary records go first")
    thinned_until_ms: int = Field(
        default=0, description="all spans and logs since this time are kept; 0: none were thinned"
    )
    cut_until_ms: int = Field(
        default=0, description="all failures since this time are kept; 0: none went early"
    )
    is_dropping_series: bool = Field(default=False, description="whether a limit drops series now")
    stored: dict[str, int] = Field(description="items of all namespaces since it started")
    losses: list[TelemetryLoss]
    namespaces: list[str] = Field(
        default=[], description="with calls in the last hour; only for a caller who may read all"
    )


class CollectorList(TelemetryAnswer):
    """The collectors that answered."""

    collectors: list[CollectorState]


class CallTotal(TelemetryBody):
    """The calls that one service has reported to one collector since that started."""

    collector: str
    service: str = Field(description="the service that measured")
    callee: str = Field(description="empty if the service received the calls")
    lane: str
    version: str = Field(description="the callee's")
    side: Literal["caller", "callee"]
    from_spans: bool
    errors: int
    seconds: float = Field(description="the sum of the durations, within 2.2 %")
    buckets: list[int] = Field(description="calls shorter than each of `bounds_s`, then all calls")


class TelemetryTotals(CollectorList):
    """Running totals. The collectors' losses, too, are those since they started."""

    bounds_s: list[float]
    calls: list[CallTotal]


class CallView(IntEnum):
    """The source of a count.

    One call may be counted in all four views, so counts from different views are never added up.
    """

    CALLER = 1
    CALLEE = 2
    CALLER_SPANS = 3
    CALLEE_SPANS = 4
    RETRIED = 5
    """Attempts that the caller retried. Queries read them as part of `CALLER`, or not at all."""

    @property
    def is_callers(self) -> bool:
        """Whether the caller took the measurement."""
        return self in (CallView.CALLER, CallView.CALLER_SPANS, CallView.RETRIED)
