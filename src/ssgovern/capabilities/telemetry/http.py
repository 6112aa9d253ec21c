"""The HTTP API operations of telemetry, and `ask`, with which console pages run the queries."""

from __future__ import annotations

import re
from typing import Any, TypeVar

from ssgovern.api.http.answers import Answer
from ssgovern.api.http.backend import Backend
from ssgovern.api.http.context import ApiContext
from ssgovern.api.http.operation import FORWARDED, PREFIX, Operation
from ssgovern.api.http.request import ApiRequest
from ssgovern.capabilities.telemetry import jaeger, queries
from ssgovern.capabilities.telemetry.alarms import http as alarms
from ssgovern.capabilities.telemetry.answers import TelemetryAnswer
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.errors import ErrorCode, InvalidArgumentError
from ssgovern.service.access import Principal

A = TypeVar("A", bound=TelemetryAnswer)

_EXPOSITION = "text/plain; version=0.0.4; charset=utf-8"
_TRACE_ID = re.compile("[0-9a-fA-F]{16}|[0-9a-fA-F]{32}")


async def ask(backend: Backend, who: Principal | None, query: queries.TelemetryQuery[A]) -> A:
    """Answer a query for the services that the principal may see.

    Raises PermissionDeniedError, UnavailableError if no collector answers, or the query's error.
    """
    service: TelemetryService = backend.services["telemetry"]
    return await service.ask(backend.gateway, query, service.access.reach(who, query.action))


async def _answer(context: ApiContext, request: ApiRequest) -> Answer:
    query = request.query
    assert isinstance(query, queries.TelemetryQuery), "parsed as the operation declares"
    if (trace_id := request.path.get("trace")) is not None:
        if not _TRACE_ID.fullmatch(trace_id):
            raise InvalidArgumentError("a trace id has 16 or 32 hexadecimal digits", field="trace")
        query = queries.TraceQuery(trace_id=trace_id, **query.model_dump())
    media_type = ""
    if isinstance(query, queries.TotalsQuery) and (query.raw or _is_scrape(request)):
        query, media_type = query.model_copy(update={"raw": True}), _EXPOSITION
    service: TelemetryService = context.backend.services["telemetry"]
    body = await service.ask_json(context.backend.gateway, query, request.reach)
    return Answer(body, media_type=media_type)


def _is_scrape(request: ApiRequest) -> bool:
    accepted = request.headers.get("accept", "")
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
    )


OPERATIONS = (
    _operation(
        "listServiceCalls", queries.ServiceCallsQuery, "Rate, errors and percentiles by service"
    ),
    _operation("getTopology", queries.TopologyQuery, "Which services call which, and how well"),
    _operation("getCallSeries", queries.CallSeriesQuery, "Rate, errors and percentiles over time"),
    _operation(
        "getCallBreakdown", queries.BreakdownQuery, "Calls by route, lane, version or status"
    ),
    _operation("listTraces", queries.TracesQuery, "Traces with a span that meets all conditions"),
    _operation("getTrace", queries.TraceRange, "A trace with its logs", "traces/{trace}"),
    _operation("listLogs", queries.LogsQuery, "Log lines, newest first"),
    _operation("listMachines", queries.MachinesQuery, "Machines with their latest samples"),
    _operation("listRuntimes", queries.RuntimesQuery, "Instances with their latest samples"),
    _operation("getSampleSeries", queries.SampleSeriesQuery, "Samples over time"),
    _operation("listCollectors", queries.CollectorsQuery, "The collectors and their losses"),
    *alarms.OPERATIONS,
    _operation("getTotals", queries.TotalsQuery, "Running totals, for Prometheus to scrape"),
    *jaeger.OPERATIONS,
)
