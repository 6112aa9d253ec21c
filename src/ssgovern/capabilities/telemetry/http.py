"""Telemetry's HTTP API operations. Console pages run the same queries by calling `ask`."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Any

from ssgovern import limits
from ssgovern.capabilities.telemetry import jaeger, queries
from ssgovern.capabilities.telemetry.alarms import http as alarms
from ssgovern.capabilities.telemetry.answers import TelemetryAnswer
from ssgovern.capabilities.telemetry.changes import operations as changes
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.capabilities.telemetry.sliced_search import Document, check_streamable, search_pages
from ssgovern.errors import ErrorCode, InvalidArgumentError, ShuttingDownError
from ssgovern.sdk.telemetry.trace_ids import ID_FORMS, PRINTED_ID
from ssgovern.server.api.http.answers import Answer, Stream
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.operation import FORWARDED, PREFIX, Operation
from ssgovern.server.api.http.request import EVENTS_MEDIA_TYPE, ApiRequest
from ssgovern.server.api.http.sse import event_bytes
from ssgovern.server.service.access import Principal

_EXPOSITION = "text/plain; version=0.0.4; charset=utf-8"
_ALL = "; all of them as text/event-stream"
_TRACE_ID = re.compile(PRINTED_ID)


async def ask[A: TelemetryAnswer](
    backend: Backend, who: Principal | None, query: queries.TelemetryQuery[A]
) -> A:
    """Answer a query for the services that the principal may see.

    Raises PermissionDeniedError, UnavailableError if no collector answers, or the query's error.
    """
    service: TelemetryService = backend.services["telemetry"]
    return await service.ask(backend.cluster_client, query, service.access.reach(who, query.action))


async def _answer(context: ApiContext, request: ApiRequest) -> Answer | Stream:
    query = request.query
    assert isinstance(query, queries.TelemetryQuery), "parsed as the operation declares"
    accepted = request.headers.get("accept", "")
    if isinstance(query, queries.RecordsQuery) and EVENTS_MEDIA_TYPE in accepted:
        return _search_stream(context, request, query)
    if (trace_id := request.path.get("trace")) is not None:
        if not _TRACE_ID.fullmatch(trace_id):
            raise InvalidArgumentError(f"a trace id has {ID_FORMS}", field="trace")
        query = queries.TraceQuery(trace_id=trace_id, **query.model_dump())
    media_type = ""
    if isinstance(query, queries.TotalsQuery) and (query.raw or _is_scrape(accepted)):
        query, media_type = query.model_copy(update={"raw": True}), _EXPOSITION
    service: TelemetryService = context.backend.services["telemetry"]
    body = await service.ask_json(context.backend.cluster_client, query, request.reach)
    return Answer(body, media_type=media_type)


def _search_stream(
    context: ApiContext, request: ApiRequest, query: queries.RecordsQuery[Any]
) -> Stream:
    """Return all results of a search as `page` events."""
    service: TelemetryService = context.backend.services["telemetry"]
    context.event_streams.check_capacity(request.caller)

    async def ask_page(fields: Document) -> Document:
        if context.event_streams.stopping:
            raise ShuttingDownError("this node is stopping")
        request.give_time(limits.HTTP_REQUEST_MS)
        validated = type(query).model_validate(fields)
        page: Document = json.loads(
            await service.ask_json(context.backend.cluster_client, validated, request.reach)
        )
        return page

    whole = query.question(service.runtime.wall_ms(), None)
    given = query.model_dump(exclude_unset=True)
    check_streamable(given)

    async def events() -> AsyncGenerator[bytes]:
        with context.event_streams.one_more(asyncio.Event(), request.caller):
            pages = search_pages(ask_page, query.kind, given, whole.since_ms, whole.until_ms)
            async with aclosing(pages):
                async for page in pages:
                    yield event_bytes("page", page)

    return Stream(events())


def _is_scrape(accepted: str) -> bool:
    return "json" not in accepted and ("text/plain" in accepted or "openmetrics" in accepted)


def _operation(
    id_: str, query: type[queries.TelemetryQuery[Any]], summary: str, path: str = ""
) -> Operation:
    return Operation(
        id_,
        f"{PREFIX}/telemetry/{path or query.kind}",
        summary,
        query.answer,
        _answer,
        query,
        (*FORWARDED, ErrorCode.NOT_FOUND) if path else FORWARDED,
        action=query.action,
        anywhere=True,
        raw="raw" in query.model_fields,
        streams=issubclass(query, queries.RecordsQuery),
    )


OPERATIONS = (
    _operation(
        "listServiceCalls", queries.ServiceCallsQuery, "Rate, errors and percentiles by service"
    ),
    _operation("getTopology", queries.TopologyQuery, "Which services call which, and how well"),
    _operation("getCallSeries", queries.CallSeriesQuery, "Rate, errors and percentiles over time"),
    _operation(
        "getCallBreakdown", queries.BreakdownQuery, "Calls by route, version, instance and more"
    ),
    _operation(
        "listTraces", queries.TracesQuery, f"Traces with a span that meets all conditions{_ALL}"
    ),
    _operation("getTrace", queries.TraceRange, "A trace with its logs", "traces/{trace}"),
    _operation("getCallTree", queries.CallTreeQuery, "The calls that a route's requests cause"),
    _operation("listSlowStatements", queries.StatementsQuery, "Slow or frequent statements"),
    _operation("listLogs", queries.LogsQuery, f"Log lines, newest first{_ALL}"),
    _operation(
        "getLogSummary",
        queries.LogSummaryQuery,
        "Log lines over time and their exceptions by type; slice by slice as text/event-stream",
    ),
    _operation("getRuleCounts", queries.RuleCountsQuery, "Calls that rules passed and refused"),
    _operation("listMachines", queries.MachinesQuery, "Machines with their latest samples"),
    _operation("listRuntimes", queries.RuntimesQuery, "Instances with their latest samples"),
    _operation("getSampleSeries", queries.SampleSeriesQuery, "Samples over time"),
    _operation("getAppMetrics", queries.AppMetricsQuery, "Applications' own metrics over time"),
    _operation("listCollectors", queries.CollectorsQuery, "The collectors and their losses"),
    *alarms.OPERATIONS,
    changes.HTTP_OPERATION,
    _operation("getTotals", queries.TotalsQuery, "Running totals, for Prometheus to scrape"),
    *jaeger.OPERATIONS,
)
