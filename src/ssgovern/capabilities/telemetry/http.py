"""The HTTP API operations of telemetry, and `ask`, with which console pages run the queries."""

from __future__ import annotations

import re
from typing import Any, TypeVar

from ssgovern.api.http.answers import Answer
from ssgovern.api.http.backend import Backend
from ssgovern.api.http.context import ApiContext
from ssgovern.api.http.operation import FORWARDED, PREFIX, Operation
from ssgovern.api.http.request import ApiRequest
from ssgovern.capabilities.telemetry import queries
from ssgovern.capabilities.telemetry.alarms import http as alarms
from ssgovern.capabilities.telemetry.answers import TelemetryAnswer
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.errors import ErrorCode, InvalidArgumentError
from ssgovern.service.access import Principal

A = TypeVar("A", bound=TelemetryAnswer)

_TRACE_ID = re.compile("[0-9a-fA-F]{16}|[0-9a-fA-F]{32}")


async def ask(backend: Backend, who: Principal | None, query: queries.TelemetryQuery[A]) -> A:
    """Answer a query with what `who` may see.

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
    service: TelemetryService = context.backend.services["telemetry"]
    return Answer(await service.ask_json(context.backend.gateway, query, request.reach))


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
    _operation("listCollectors", queries.CollectorsQuery, "The collectors, and what was dropped"),
    *alarms.OPERATIONS,
)
