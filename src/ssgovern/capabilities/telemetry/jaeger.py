"""Jaeger's read API, as far as Grafana's Jaeger data source uses it.

The paths have no common prefix, because Grafana 12.0 drops the path of a data source's URL when it
searches. A request header selects the namespace.
"""

from __future__ import annotations

import asyncio
import json
from typing import Annotated, Any, Literal

import durationpy
from pydantic import BaseModel, ConfigDict, Field, ValidationError
from pydantic.alias_generators import to_camel

from ssgovern.capabilities.telemetry import answers, limits, queries
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.errors import ErrorCode, InvalidArgumentError, NotFoundError
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.operation import FORWARDED, Handle, Operation
from ssgovern.server.api.http.parameters import Name, Query
from ssgovern.server.api.http.request import ApiRequest

_TAGS = {
    "error": "failed",
    "http.route": "route",
    "peer.service": "peer",
    "service.instance.id": "instance",
    "service.version": "version",
    "ssg.lane": "lane",
}
"""The tags that can be searched, and their fields in a `TracesQuery`."""
_HOUR_MS, _DAY_MS = 3_600_000, 86_400_000
_MICROSECONDS_MIN = 10**13
"""A timestamp below this value is read as milliseconds instead of microseconds.

Real timestamps are far from this threshold: it means the year 2286 in milliseconds, and the year
1970 in microseconds.
"""
_TRACES_MAX = 100
_SPANS_MAX = 10_000
"""The most spans that one search reads.

Once this limit is reached, each remaining trace is returned with only the span that matched.
"""

Duration = Annotated[str, Field(max_length=40, description="such as 1.5s or 100ms")]
Microseconds = Annotated[int, Field(ge=0, lt=10**16, description="microseconds since 1970")]


# --- parameters ----------------------------------------------------------------------------


class JaegerRange(Query):
    """A range of time."""

    start: Microseconds = 0
    end: Microseconds = 0


class JaegerSearch(JaegerRange):
    """Conditions on one span of each trace."""

    service: Name = ""
    operation: Name = Field(default="", description="the span's name")
    tags: str = Field(default="", max_length=2_048, description=f"JSON with {', '.join(_TAGS)}")
    minDuration: Duration = ""  # noqa: N815
    maxDuration: Duration = ""  # noqa: N815
    limit: int = Field(default=20, ge=0, description=f"at most {_TRACES_MAX} are returned")
    lookback: Name = Field(default="", description="ignored, as Jaeger does")


class JaegerWindow(Query):
    """A range of time, by its end and its length."""

    endTs: int = Field(default=0, ge=0, lt=10**13, description="milliseconds since 1970")  # noqa: N815
    lookback: int = Field(default=_DAY_MS, ge=1, lt=10**13, description="milliseconds")


# --- answers -------------------------------------------------------------------------------


def _jaeger_name(field: str) -> str:
    return to_camel(field).replace("Id", "ID")


class JaegerBody(BaseModel):
    """Part of an answer."""

    model_config = ConfigDict(
        frozen=True, defer_build=True, alias_generator=_jaeger_name, populate_by_name=True
    )


class JaegerTag(JaegerBody):
    """An attribute."""

    key: str
    type: Literal["string", "bool"] = "string"
    value: str | bool


class JaegerLog(JaegerBody):
    """An event or a log line of a span."""

    timestamp: int
    fields: list[JaegerTag]


class JaegerReference(JaegerBody):
    """A span's parent, or one of its links."""

    ref_type: Literal["CHILD_OF", "FOLLOWS_FROM"] = "CHILD_OF"
    trace_id: str
    span_id: str


class JaegerSpan(JaegerBody):
    """A span. Times are in microseconds."""

    trace_id: str
    span_id: str
    operation_name: str
    references: list[JaegerReference]
    start_time: int
    duration: int
    tags: list[JaegerTag]
    logs: list[JaegerLog]
    process_id: str
    warnings: list[str] | None


class JaegerProcess(JaegerBody):
    """The process that sent spans."""

    service_name: str
    tags: list[JaegerTag]


class JaegerTrace(JaegerBody):
    """A trace."""

    trace_id: str
    spans: list[JaegerSpan]
    processes: dict[str, JaegerProcess]
    warnings: list[str] | None = Field(description="why the trace may be incomplete")


class JaegerDependency(JaegerBody):
    """The calls from one service to another."""

    parent: str
    child: str
    call_count: int


class JaegerNames(JaegerBody):
    """Names of services or of spans."""

    data: list[str]


class JaegerTraces(JaegerBody):
    """Traces, the newest first."""

    data: list[JaegerTrace]


class JaegerDependencies(JaegerBody):
    """The edges of the topology."""

    data: list[JaegerDependency]


def _tags(texts: dict[str, str]) -> list[JaegerTag]:
    return [JaegerTag(key=key, value=value) for key, value in texts.items()]


def _span_of(
    span: answers.TraceSpan, lines: list[answers.LogLine], warnings: list[str] | None
) -> JaegerSpan:
    texts = {**span.attributes, "span.kind": span.kind}
    if span.failed:
        texts |= {"otel.status_code": "ERROR", "otel.status_description": span.message}
        texts.pop("error", None)
    logs = [(event.time_us, {"event": event.name, **event.attributes}) for event in span.events]
    logs += [
        (line.time_us, {**line.attributes, "level": line.level, "message": line.body})
        for line in lines
    ]
    parent = JaegerReference(trace_id=span.trace_id, span_id=span.parent_id)
    links = [JaegerReference(ref_type="FOLLOWS_FROM", **dict(link)) for link in span.links]
    return JaegerSpan(
        trace_id=span.trace_id,
        span_id=span.span_id,
        operation_name=span.name,
        references=[parent, *links] if span.parent_id else links,
        start_time=span.start_us,
        duration=span.duration_us,
        tags=_tags(texts) + [JaegerTag(key="error", type="bool", value=True)] * span.failed,
        logs=[JaegerLog(timestamp=time_us, fields=_tags(fields)) for time_us, fields in logs],
        process_id=span.resource,
        warnings=warnings,
    )


def _trace_of(trace: answers.WholeTrace) -> JaegerTrace:
    warnings = [f"{collector.id} is missing: {collector.reason}" for collector in trace.missing]
    warnings += ["spans or logs were left out by a limit"] * trace.more
    lines: dict[str, list[answers.LogLine]] = {}
    for line in trace.logs:
        lines.setdefault(line.span_id, []).append(line)
    services = {span.resource: span.service for span in trace.spans}
    return JaegerTrace(
        trace_id=trace.trace_id,
        # Attach the trace's warnings to its first span, because Grafana shows warnings only on
        # spans.
        spans=[
            _span_of(span, lines.pop(span.span_id, []), None if index else warnings or None)
            for index, span in enumerate(trace.spans)
        ],
        processes={
            key: JaegerProcess(service_name=service, tags=_tags(trace.resources.get(key, {})))
            for key, service in services.items()
        },
        warnings=warnings or None,
    )


def _only(hit: answers.SpanSummary) -> answers.WholeTrace:
    """Return an incomplete trace that holds only the span that a search found."""
    span = answers.TraceSpan(**dict(hit), message="", attributes={}, events=[], resource="p1")
    empty: dict[str, Any] = {"since_ms": 0, "until_ms": 0, "missing": [], "logs": []}
    return answers.WholeTrace(trace_id=hit.trace_id, spans=[span], resources={}, more=True, **empty)


# --- operations ----------------------------------------------------------------------------


async def _ask[A: answers.TelemetryAnswer](
    context: ApiContext, request: ApiRequest, kind: type[queries.TelemetryQuery[A]], **fields: Any
) -> A:
    try:
        query = kind(namespace=request.headers.get("ssg-namespace") or DEFAULT_NAMESPACE, **fields)
    except ValidationError as error:
        fault = error.errors()[0]
        name = str(fault["loc"][0])
        raise InvalidArgumentError(f"{name}: {fault['msg']}", field=name) from None
    request.give_time(3 * limits.TELEMETRY_QUERY_MS)
    service: TelemetryService = context.backend.services["telemetry"]
    return await service.ask(context.backend.cluster_client, query, request.reach)


def _answer(body: JaegerBody) -> Answer:
    return Answer(body.model_dump_json(by_alias=True).encode())


def _range(since_ms: int, until_ms: int) -> dict[str, str]:
    """Return a query's time range fields, omitting an end that is 0."""
    ends = {"since": since_ms, "until": until_ms and until_ms + 1}
    # Pad to 13 digits, or the time would be read as seconds instead of milliseconds.
    return {name: f"{time_ms:013}" for name, time_ms in ends.items() if time_ms > 0}


def _time_ms(given: int) -> int:
    """Convert a time in microseconds, or already in milliseconds, to milliseconds.

    Grafana's backend sends milliseconds when it fetches a trace by id.
    """
    return given // 1000 if given >= _MICROSECONDS_MIN else given


def _duration_ms(text: str, field: str) -> float:
    try:
        return 1000 * durationpy.from_str(text.replace(" ", "") or "0").total_seconds()
    except durationpy.DurationError:
        raise InvalidArgumentError(
            f"{field} must be a duration, such as 1.5s or 100ms", field=field
        ) from None


def _conditions(tags: str) -> dict[str, object]:
    try:
        given = json.loads(tags or "{}")
    except ValueError, RecursionError:
        given = None
    if not isinstance(given, dict) or not given.keys() <= _TAGS.keys():
        raise InvalidArgumentError(
            f"tags must be a JSON object, and only these can be searched: {', '.join(_TAGS)}",
            field="tags",
        )
    if str(given.get("error", True)).lower() != "true":
        raise InvalidArgumentError("only error=true can be searched", field="tags")
    return {_TAGS[tag]: value for tag, value in given.items()}


async def _names(context: ApiContext, request: ApiRequest) -> Answer:
    found = await _ask(context, request, queries.SpanNamesQuery, service=request.path.get("id", ""))
    return _answer(JaegerNames(data=found.names))


async def _search(context: ApiContext, request: ApiRequest) -> Answer:
    search = request.query
    assert isinstance(search, JaegerSearch), "the operation declares this type"
    found = await _ask(
        context,
        request,
        queries.TracesQuery,
        service=search.service,
        name=search.operation,
        min_ms=_duration_ms(search.minDuration, "minDuration"),
        max_ms=_duration_ms(search.maxDuration, "maxDuration"),
        limit=min(search.limit or _TRACES_MAX, _TRACES_MAX),
        **{"since": "2d", **_range(search.start // 1000, search.end // 1000)},
        **_conditions(search.tags),
    )
    now_s = asyncio.get_running_loop().time
    deadline_s = now_s() + limits.TELEMETRY_QUERY_MS / 1000.0
    encoded: list[bytes] = []
    spans = size_bytes = 0
    for hit in found.traces:
        trace = _only(hit)
        is_small = spans < _SPANS_MAX and size_bytes < limits.TELEMETRY_ANSWER_BYTES_MAX
        if is_small and now_s() < deadline_s:
            around = _range(hit.start_us // 1000 - _HOUR_MS, hit.start_us // 1000 + _HOUR_MS)
            try:
                whole = await _ask(
                    context, request, queries.TraceQuery, trace_id=hit.trace_id, **around
                )
            except NotFoundError:
                continue  # The trace has expired since the search found it.
            trace = whole if whole.spans else trace
        encoded.append(_trace_of(trace).model_dump_json(by_alias=True).encode())
        spans, size_bytes = spans + len(trace.spans), size_bytes + len(encoded[-1])
    return Answer(b'{"data":[%b]}' % b",".join(encoded))


async def _trace(context: ApiContext, request: ApiRequest) -> Answer:
    when = request.query
    assert isinstance(when, JaegerRange), "the operation declares this type"
    # Restore the leading zeros, which Jaeger omits from its ids.
    trace_id = request.path["trace"].strip().zfill(32)
    during = _range(_time_ms(when.start), _time_ms(when.end))
    trace = await _ask(context, request, queries.TraceQuery, trace_id=trace_id, **during)
    if not trace.spans:
        missing = "".join(
            f"; {collector.id} is missing: {collector.reason}" for collector in trace.missing
        )
        raise NotFoundError(f"no span of the trace {trace_id} was found{missing}")
    return _answer(JaegerTraces(data=[_trace_of(trace)]))


async def _dependencies(context: ApiContext, request: ApiRequest) -> Answer:
    window = request.query
    assert isinstance(window, JaegerWindow), "the operation declares this type"
    end_ms = window.endTs or context.backend.services["telemetry"].runtime.wall_ms()
    during = {"since": "", **_range(end_ms - window.lookback, end_ms)}
    graph = await _ask(context, request, queries.TopologyQuery, top=2_000, **during)
    edges = [
        JaegerDependency(parent=edge.caller, child=edge.callee, call_count=edge.calls)
        for edge in graph.edges
        if edge.caller
    ]
    return _answer(JaegerDependencies(data=edges))


def _operation(
    id_: str,
    path: str,
    summary: str,
    answer: type[JaegerBody],
    handle: Handle,
    query: type[Query] = Query,
) -> Operation:
    return Operation(
        id_,
        f"/api/{path}",
        f"Jaeger's API: {summary}",
        answer,
        handle,
        query,
        (*FORWARDED, ErrorCode.NOT_FOUND) if handle is _trace else FORWARDED,
        action="read" if handle is _dependencies else "telemetry-read",
        headers=("Ssg-Namespace",),
        anywhere=True,
    )


OPERATIONS = (
    _operation("listJaegerServices", "services", "services with spans", JaegerNames, _names),
    _operation(
        "listJaegerOperations", "services/{id}/operations", "names of spans", JaegerNames, _names
    ),
    _operation("findJaegerTraces", "traces", "search", JaegerTraces, _search, JaegerSearch),
    _operation("getJaegerTrace", "traces/{trace}", "a trace", JaegerTraces, _trace, JaegerRange),
    _operation(
        "listJaegerDependencies",
        "dependencies",
        "the topology",
        JaegerDependencies,
        _dependencies,
        JaegerWindow,
    ),
)
