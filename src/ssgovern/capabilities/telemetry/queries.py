"""The queries of telemetry, as types: parameters of the HTTP API and arguments of console pages."""

from __future__ import annotations

from typing import Annotated, Any, ClassVar, Literal, Self, TypeVar

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, PrivateAttr

from ssgovern.capabilities.telemetry import answers, limits
from ssgovern.capabilities.telemetry.metric_answers import AppMetricList
from ssgovern.capabilities.telemetry.rule_counts import RuleCountsList
from ssgovern.capabilities.telemetry.search import SYNTAX, step_ms_for
from ssgovern.capabilities.telemetry.time_ranges import TIME_FORMS, TIME_MS_MAX, range_ms
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_NAMESPACE, check_name
from ssgovern.sdk.telemetry.trace_ids import ID_FORMS, PRINTED_ID, searched_id
from ssgovern.server.api.http.parameters import Name, Query

A = TypeVar("A", bound=answers.TelemetryAnswer)

Time = Annotated[str, Field(max_length=40)]
TraceId = Annotated[str, Field(pattern=f"^({PRINTED_ID})?$"), AfterValidator(searched_id)]


class QueryFocus(BaseModel):
    """What a page or an alarm needs of a query, so that the stores read and return no more.

    It is no part of the HTTP API. An older collector ignores it, so every reader must also accept
    the answer to the plain query, and its `more`.
    """

    model_config = ConfigDict(frozen=True, defer_build=True)

    is_whole: bool = False
    """Whether `top` is ignored, because the results are judged and not shown."""
    services: list[str] = []
    """Only these services. A topology has the edges that begin or end at them."""
    has_all_services: bool = False
    """Whether a topology also lists the services whose edges it leaves out."""
    has_callers: bool = True
    """False lets a list of services merge the callers that are also callees."""
    has_marked: bool = True
    """False counts a marked failure by its status. It does not go with `is_counting`."""
    is_outside_lanes: bool = False
    """Whether only the calls count that are in no lane. Counts by instance have no lane."""
    instances: list[str] = []
    """Only the applications' metrics of these, each written as `SERVICE INSTANCE`."""
    other_instances: list[str] = []
    """Likewise, the instances whose metrics are left out."""
    route_parts: list[str] = []
    """Only the routes that contain one of these texts."""
    is_counting: bool = False
    """Whether the numbers of calls by callee and version suffice, without callers or durations."""
    chooses_views: bool = False
    """Whether a series is first read without steps, in order to fill `views`."""
    views: dict[str, tuple[int, int]] = {}
    """The callees that the stores add up, each with the views of its good and its failed calls."""
    names: list[str] = []
    """Only the samples with these names."""
    label: str = ""
    """Only the samples with this `key=value`."""
    machines: list[str] = []
    has_placement: bool = True
    """Whether machines are listed with the services that run on them."""
    ranked_by: list[str] = []
    """The quantities whose highest values put a machine or process first."""
    is_confirmed: bool = False
    """Whether a gauge's series that has no later point counts as ended."""
    is_interactive: bool = False
    """Whether a person waits for the answer, so that an overloaded collector runs it first."""


class TelemetryQuery[A: answers.TelemetryAnswer](Query):
    """A query about one namespace and one range of time, whose answer has the type `A`."""

    kind: ClassVar[str]
    action: ClassVar[str] = "read"
    """The right that a caller needs for the services in the answer."""
    answer: ClassVar[type[answers.TelemetryAnswer]]

    namespace: Name = Field(default=DEFAULT_NAMESPACE, min_length=1)
    since: Time = Field(default="15m", description=TIME_FORMS)
    until: Time = Field(default="", description="like `since`; empty: now")
    _focus: QueryFocus = PrivateAttr(default_factory=QueryFocus)

    @property
    def focus(self) -> QueryFocus:
        """What the asker needs of the answer."""
        return self._focus

    def focused(self, **fields: Any) -> Self:
        """Return the query with some fields of its focus changed."""
        copy = self.model_copy()
        copy._focus = QueryFocus(**dict(self._focus) | fields)  # noqa: SLF001 - of this class
        return copy

    def question(self, now_ms: int, visible: list[str] | None) -> Question:
        """Return the query with absolute times. Raises InvalidArgumentError."""
        check_name("namespace", self.namespace)
        since_ms, until_ms = range_ms(self.since, self.until, now_ms)
        query = self.model_dump(exclude_defaults=True)
        return Question(
            kind=self.kind,
            query=query,
            since_ms=since_ms,
            until_ms=until_ms,
            visible=visible,
            focus=self.focus,
        )


# --- calls ---------------------------------------------------------------------------------


class CallsQuery(TelemetryQuery[A]):
    """A query about counted calls."""

    lane: Name = Field(default="", description="empty: all lanes")
    version: Name = Field(default="", description="the callee's version; empty: all")
    side: Literal["", "caller", "callee"] = Field(
        default="", description="whose measurements to use; empty: the more complete ones"
    )
    cells: bool = Field(default=False, description="also return the histograms")

    @property
    def counts_retried(self) -> bool:
        """Whether attempts that were retried count as calls, because versions are told apart."""
        return bool(self.version) or getattr(self, "by", "") == "version"


class ServiceCallsQuery(CallsQuery[answers.ServiceCallsList]):
    """The calls that each service received."""

    kind = "services"
    answer = answers.ServiceCallsList

    top: int = Field(default=1_000, ge=1, le=5_000, description="maximum number of results")


class TopologyQuery(CallsQuery[answers.CallGraph]):
    """Which services call which."""

    kind = "topology"
    answer = answers.CallGraph

    around: Name = Field(default="", description="only the neighbours of this service")
    depth: int = Field(default=1, ge=1, le=10, description="hops from `around`")
    top: int = Field(default=100, ge=1, le=2_000, description="return this many of the edges")
    layers: bool = Field(default=False, description="split each edge by lane and version")


class EdgeQuery(CallsQuery[A]):
    """A query about the calls to a service, from a service, or between two."""

    service: Name = Field(default="", description="the callee; empty: all")
    caller: Name = Field(default="", description="empty: all")
    route: Name = Field(default="", description="empty: all")
    instance: Name = Field(default="", description="the callee's; empty: all")

    @property
    def is_by_instance(self) -> bool:
        """Whether it reads the counts of attempts by instance."""
        return bool(self.instance) or getattr(self, "by", "") == "instance"

    def question(self, now_ms: int, visible: list[str] | None) -> Question:
        """Return the query with absolute times. Raises InvalidArgumentError."""
        for name in ("caller", "route", "lane", "status") if self.is_by_instance else ():
            if getattr(self, name, "") or getattr(self, "by", "") == name:
                raise InvalidArgumentError(
                    f"counts by instance have no {name}: ask for one of the two", field="instance"
                )
        return super().question(now_ms, visible)


class CallSeriesQuery(EdgeQuery[answers.CallSeriesList]):
    """Rate, errors and percentiles over time."""

    kind = "series"
    answer = answers.CallSeriesList

    by: Literal["", "service", "route", "lane", "version", "instance", "status"] = Field(
        default="", description="return one series for each value of this"
    )
    points: int = Field(default=120, ge=1, le=1_000, description="roughly the most points")
    top: int = Field(default=10, ge=1, le=1_000, description="maximum number of results")

    def model_post_init(self, _context: object, /) -> None:
        """Have the stores add up the one series of a whole namespace."""
        if not (self.service or self.caller or self.instance or self.by):
            self._focus = QueryFocus(chooses_views=True)


class BreakdownQuery(EdgeQuery[answers.CallBreakdown]):
    """Rate, errors and percentiles for each route, lane, version, instance or class of status."""

    kind = "breakdown"
    answer = answers.CallBreakdown

    by: Literal["service", "route", "lane", "version", "instance", "status"] = "route"
    top: int = Field(default=100, ge=1, le=2_000, description="maximum number of results")


class VersionsQuery(CallSeriesQuery):
    """All that the judge of rollouts reads, for several services at once."""

    kind = "versions"
    answer = answers.VersionCounts  # type: ignore[assignment]

    services: str = Field(min_length=1, max_length=65_536, description="one name on each line")
    by: Literal["instance"] = "instance"


class OutcomesQuery(CallsQuery[answers.OutcomeList]):
    """Calls and failures over time by service and version, for verdicts on releases."""

    kind = "outcomes"
    answer = answers.OutcomeList

    points: int = Field(
        default=100, ge=0, le=1_000, description="roughly the most points; 0: only first calls"
    )
    by: Literal["", "version"] = Field(default="", description="version: retried attempts count")
    is_versioned: bool = Field(default=False, description="only the counts that name a version")

    def model_post_init(self, _context: object, /) -> None:
        """Have the stores read their sums, which are far fewer than their histograms."""
        self._focus = QueryFocus(is_counting=True)


class SignsQuery(TelemetryQuery[answers.SignList]):
    """The signs of instances in the last hours, for the judge of rollouts and for alarms."""

    kind = "signs"
    answer = answers.SignList

    service: Name = Field(default="", description="empty: all")
    sign: Name = Field(default="", description="empty: all")
    is_summed: bool = Field(default=False, description="sum the intervals of the range")


class RuleCountsQuery(TelemetryQuery[RuleCountsList]):
    """The calls that limits, breakers, switches and Sentinel's resources passed and refused."""

    kind = "rules"
    answer = RuleCountsList

    service: Name = Field(
        default="", description="only its rules, and its resources in Sentinel; empty: all"
    )
    resources: str = Field(
        default="*", max_length=65_536, description="only these resources, joined by `|`; `*`: all"
    )
    points: int = Field(
        default=0, ge=0, le=1_000, description="roughly the most points; 0: one for the range"
    )
    top: int = Field(default=1_000, ge=1, le=10_000, description="maximum number of results")


# --- spans and logs ------------------------------------------------------------------------


class RecordsQuery(TelemetryQuery[A]):
    """A search in spans or logs."""

    action = "telemetry-read"

    service: Name = Field(default="", description="empty: all")
    instance: Name = Field(default="", description="empty: all")
    lane: Name = Field(default="", description="empty: all")
    version: Name = Field(default="", description="empty: all")
    limit: int = Field(
        default=100, ge=1, le=limits.TELEMETRY_RESULTS_MAX, description="maximum number of results"
    )


class TracesQuery(RecordsQuery[answers.TraceList]):
    """Traces with a span that meets all conditions."""

    kind = "traces"
    answer = answers.TraceList

    text: Name = Field(default="", description=SYNTAX)
    name: Name = Field(default="", description="the span's name; empty: any")
    route: Name = Field(default="", description="empty: any")
    peer: Name = Field(default="", description="the other end of the call; empty: any")
    failed: bool = Field(default=False, description="only failed spans")
    min_ms: float = Field(default=0, ge=0, le=1e9, description="only spans at least this long")
    max_ms: float = Field(default=0, ge=0, le=1e9, description="0: no upper bound")
    order: Literal["newest", "slowest"] = "newest"

    @property
    def includes_callers(self) -> bool:
        """Whether the spans of calls to `service` match too, because it may have none itself."""
        return bool(self.service) and not (self.instance or self.version or self.peer)

    @property
    def is_about_latency(self) -> bool:
        """Whether it looks for slow spans, among which a wait for messages does not belong."""
        return self.order == "slowest" or self.min_ms > 0


class StatementsQuery(TelemetryQuery[answers.StatementList]):
    """The slowest or most frequent statements of a database or a service."""

    kind = "statements"
    action = "telemetry-read"
    answer = answers.StatementList

    service: Name = Field(default="", description="the database; empty: all")
    caller: Name = Field(default="", description="empty: all")
    order: Literal["slowest", "frequent"] = Field(
        default="slowest", description="by the slowest call, or by the number of calls"
    )
    top: int = Field(default=20, ge=1, le=200, description="maximum number of results")


class CallTreeQuery(TelemetryQuery[answers.CallTree]):
    """The calls that a route's requests cause, summed over sampled traces."""

    kind = "call-tree"
    action = "telemetry-read"
    answer = answers.CallTree

    service: Name = Field(default="", description="empty: all requests that begin a trace")
    route: Name = Field(default="", description="with or without its method; empty: all")
    limit: int = Field(default=200, ge=1, le=500, description="the most requests to add up")


class ChosenTracesQuery(CallTreeQuery):
    """The second step of a call tree, in which collectors return the spans of its requests."""

    kind = "call-tree-spans"

    requests: str = Field(
        pattern=r"^[0-9a-f]{48}(,[0-9a-f]{48})*$",
        max_length=49 * 500,
        description="each request's trace id and span id",
    )


class TraceRange(TelemetryQuery[answers.WholeTrace]):
    """The range in which to look for a trace."""

    kind = "trace"
    action = "telemetry-read"
    answer = answers.WholeTrace

    since: Time = Field(default="", description=f"{TIME_FORMS}; empty: everything that is kept")


class TraceQuery(TraceRange):
    """One trace with its logs."""

    trace_id: TraceId = Field(min_length=16, description=ID_FORMS)


class SpanNamesQuery(TelemetryQuery[answers.SpanNames]):
    """The names of a service's spans, or of the services that have spans."""

    kind = "span-names"
    action = "telemetry-read"
    answer = answers.SpanNames

    since: Time = Field(default="24h", description=TIME_FORMS)
    service: Name = Field(default="", description="empty: list the services")


class LinesQuery(RecordsQuery[A]):
    """A query about the log lines that meet all conditions."""

    text: Name = Field(default="", description=SYNTAX)
    level: Literal["", "debug", "info", "warning", "error", "fatal"] = Field(
        default="", description="the lowest level"
    )
    trace_id: TraceId = Field(default="", description=ID_FORMS)


class LogsQuery(LinesQuery[answers.LogLineList]):
    """Log lines, newest first."""

    kind = "logs"
    answer = answers.LogLineList

    around_us: int = Field(
        default=0,
        ge=0,
        le=TIME_MS_MAX * 1000,
        description="a line's `time_us`: return the lines within an hour before and after it, "
        "whatever the range",
    )
    around_id: Name = Field(default="", description="that line's `id`")


class LogSummaryQuery(LinesQuery[answers.LogSummary]):
    """The number of lines over time by level, and their exceptions by type."""

    kind = "log-summary"
    answer = answers.LogSummary

    step_ms: int = Field(
        default=0, ge=0, le=TIME_MS_MAX, description="0: a step that gives at most 100 points"
    )

    def step_ms_in(self, since_ms: int, until_ms: int) -> int:
        """Return the step for a range, which has at most about 1,000 steps."""
        range_ms = until_ms - since_ms
        return max(self.step_ms or step_ms_for(range_ms), range_ms // 1_000)


# --- samples -------------------------------------------------------------------------------


class SamplesQuery(TelemetryQuery[A]):
    """A query about the samples of machines and runtimes."""

    machine: Name = Field(default="", description="empty: all")
    service: Name = Field(default="", description="empty: all")
    instance: Name = Field(default="", description="empty: all")
    name: Name = Field(default="", description="a prefix of the samples' names")
    top: int = Field(default=200, ge=1, le=2_000, description="maximum number of results")


class MachinesQuery(SamplesQuery[answers.MachineList]):
    """Machines with their latest samples. `service` selects the machines that run it."""

    kind = "machines"
    answer = answers.MachineList


class RuntimesQuery(SamplesQuery[answers.RuntimeList]):
    """Instances with their latest samples."""

    kind = "runtimes"
    answer = answers.RuntimeList


class SampleSeriesQuery(SamplesQuery[answers.SampleSeriesList]):
    """Samples over time."""

    kind = "samples"
    answer = answers.SampleSeriesList

    points: int = Field(default=120, ge=1, le=1_000, description="roughly the most points")


class AppMetricsQuery(TelemetryQuery[AppMetricList]):
    """Applications' own counters, gauges and histograms."""

    kind = "app-metrics"
    answer = AppMetricList

    service: Name = Field(default="", description="empty: all")
    name: Name = Field(default="", description="empty: list all metrics, without their points")
    version: Name = Field(default="", description="empty: all")
    instance: Name = Field(default="", description="empty: all")
    where: Name = Field(default="", description="KEY=VALUE: only the series with this attribute")
    by: Name = Field(
        default="",
        description="return one line for each `version`, `instance`, or value of an attribute. "
        "Write `attribute.version` for an attribute that is called `version`",
    )
    points: int = Field(default=120, ge=1, le=1_000, description="roughly the most points")
    top: int = Field(default=20, ge=1, le=1_000, description="return this many lines of a metric")

    def question(self, now_ms: int, visible: list[str] | None) -> Question:
        """Return the query with absolute times. Raises InvalidArgumentError."""
        if self.where and "=" not in self.where:
            raise InvalidArgumentError("write an attribute as KEY=VALUE", field="where")
        return super().question(now_ms, visible)


class CollectorsQuery(TelemetryQuery[answers.CollectorList]):
    """The state and the losses of each collector."""

    kind = "status"
    answer = answers.CollectorList

    since: Time = Field(default="24h", description=TIME_FORMS)


class TotalsQuery(TelemetryQuery[answers.TelemetryTotals]):
    """Running totals since each collector started. The range of time is ignored."""

    kind = "metrics"
    answer = answers.TelemetryTotals

    raw: bool = Field(
        default=False, description="answer in Prometheus's format, as for `Accept: text/plain`"
    )


QUERIES: dict[str, type[TelemetryQuery[Any]]] = {
    query_class.kind: query_class
    for query_class in (
        *(ServiceCallsQuery, TopologyQuery, CallSeriesQuery, BreakdownQuery),
        *(TracesQuery, TraceQuery, SpanNamesQuery, LogsQuery, LogSummaryQuery),
        *(StatementsQuery, CallTreeQuery, ChosenTracesQuery),
        *(TotalsQuery, SignsQuery, VersionsQuery, OutcomesQuery, RuleCountsQuery),
        *(MachinesQuery, RuntimesQuery, SampleSeriesQuery, AppMetricsQuery, CollectorsQuery),
    )
}


class Question(BaseModel):
    """A query on its way to a collector. Unknown fields are ignored, for rolling upgrades."""

    model_config = ConfigDict(frozen=True, defer_build=True)

    kind: str
    query: dict[str, str | int | float | bool]
    """The parameters that differ from their defaults."""
    since_ms: int = Field(ge=0, le=TIME_MS_MAX)
    until_ms: int = Field(ge=0, le=TIME_MS_MAX)
    visible: list[str] | None = None
    """Patterns of the services that the caller may see; None means all."""
    focus: QueryFocus = Field(default_factory=QueryFocus)
