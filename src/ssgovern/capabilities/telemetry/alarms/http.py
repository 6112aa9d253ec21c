"""The HTTP API operations of alarms."""

from __future__ import annotations

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.alarms import bodies, guards
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmSilence
from ssgovern.capabilities.telemetry.alarms.operations import AlarmOperations
from ssgovern.errors import ErrorCode
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.operation import CHANGING, FORWARDED, PREFIX, Operation
from ssgovern.server.api.http.request import ApiRequest, actor_of

_ALARMS = f"{PREFIX}/alarms"


def _operations(context: ApiContext, request: ApiRequest) -> AlarmOperations:
    backend = context.backend
    return AlarmOperations(backend.services["telemetry"], backend.cluster_client, request.reach)


async def _overview(context: ApiContext, request: ApiRequest) -> Answer:
    assert isinstance(request.query, bodies.AlarmsQuery), "parsed as the operation declares"
    return Answer(await _operations(context, request).overview(request.query))


async def _history(context: ApiContext, request: ApiRequest) -> Answer:
    assert isinstance(request.query, bodies.AlarmHistoryQuery), "parsed as the operation declares"
    return Answer(await _operations(context, request).history(request.query))


async def _silence(context: ApiContext, request: ApiRequest) -> Answer:
    assert isinstance(request.body, bodies.SilenceRequest), "parsed as the operation declares"
    actor = actor_of(context.access, request.scope)
    return Answer(await _operations(context, request).silence(actor, request.body))


async def _end_silence(context: ApiContext, request: ApiRequest) -> Answer:
    actor = actor_of(context.access, request.scope)
    return Answer(await _operations(context, request).end_silence(actor, request.path["silence"]))


async def _test(context: ApiContext, request: ApiRequest) -> Answer:
    request.give_time(4_000 * limits.ALARMS_SEND_S)
    actor = actor_of(context.access, request.scope)
    return Answer(await _operations(context, request).test(actor, request.path["receiver"]))


OPERATIONS = (
    Operation(
        "listAlarms",
        _ALARMS,
        "The alarms that are not ok, their rules, the silences, and any problems",
        bodies.AlarmOverview,
        _overview,
        bodies.AlarmsQuery,
        FORWARDED,
        anywhere=True,
        action="read",
    ),
    Operation(
        "listAlarmEvents",
        f"{_ALARMS}/history",
        "When alarms fired and were resolved, and the status of their messages",
        bodies.AlarmHistory,
        _history,
        bodies.AlarmHistoryQuery,
        FORWARDED,
        anywhere=True,
        action="read",
    ),
    Operation(
        "addSilence",
        f"{_ALARMS}/silences",
        "Hold back the messages of some alarms for a time",
        AlarmSilence,
        _silence,
        errors=(*CHANGING, ErrorCode.REVISION_CONFLICT),
        method="POST",
        guards=(guards.SILENCE,),
        body=bodies.SilenceRequest,
        anywhere=True,
    ),
    Operation(
        "endSilence",
        f"{_ALARMS}/silences/{{silence}}",
        "End a silence now",
        AlarmSilence,
        _end_silence,
        errors=(*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT),
        method="DELETE",
        guards=(guards.END_SILENCE,),
        anywhere=True,
    ),
    Operation(
        "testReceiver",
        f"{_ALARMS}/receivers/{{receiver}}/test",
        "Send a test message to a receiver",
        bodies.ReceiverTest,
        _test,
        errors=FORWARDED,
        method="POST",
        guards=(guards.TEST_RECEIVER,),
    ),
)
