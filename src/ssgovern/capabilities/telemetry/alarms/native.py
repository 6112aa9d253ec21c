"""The native protocol's operations for alarms. Those that need the right to collect serve the
evaluator, and the others serve the command line.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from pydantic import BaseModel, ValidationError

from ssgovern import limits
from ssgovern.capabilities.telemetry.alarms import ALARM_MARK, LEDGER, SWITCH_MARK, bodies
from ssgovern.capabilities.telemetry.alarms.ledger import Notice
from ssgovern.capabilities.telemetry.alarms.operations import AlarmOperations
from ssgovern.capabilities.telemetry.service import as_final
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.topics import split_group, topic_of
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.server.service.guards import GUARDED
from ssgovern.server.service.placement import ALL_SHARDS, check_holds, mask_from_wire
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import model_pb2
from ssgovern.wire.pb import telemetry_pb2 as pb

_Call = NativeRequest[pb.AlarmsRequest]

_CONFIG = "config"
_COLLECTING = "telemetry-collect"
_AFTER_ALL = "\U0010ffff"


def documents_page(
    registry: RegistryService, request: pb.AlarmDocumentsRequest
) -> pb.AlarmDocumentsResponse:
    """Return a page of the documents of alarms and switches, in all namespaces and groups."""
    shards = mask_from_wire(request.shards) or ALL_SHARDS
    check_holds(registry.placement, shards)
    directory = registry.directories.like(topic_of(_CONFIG, LEDGER).group)
    start = ServiceKey(*f"{request.page_token}\n\n".split("\n")[:3])
    response, keys = pb.AlarmDocumentsResponse(), iter(directory.after(start))
    for _ in range(limits.LIST_SCAN_MAX):
        key = next(keys, None)
        if key is None:
            return response
        start = key._replace(service=f"{key.service}\0")
        if key.service[:1] != "@":
            # This item is not a rule document, because their names start with `@`. If it sorts
            # before `@`, skip ahead to the group's rule documents. Otherwise skip the rest of the
            # group.
            after = "@" if key.service < "@" else max(start.service, _AFTER_ALL)
            start = key._replace(service=after)
            keys = iter(directory.after(start))
        elif (ALARM_MARK in key.service or SWITCH_MARK in key.service) and shards >> shard_of(
            *key
        ) & 1:
            response.documents.add(
                item=key_to_wire(key._replace(group=split_group(key.group)[1])),
                revision=registry.state_of(key).parts[_CONFIG].topics[key].revision,
            )
            if len(response.documents) == limits.LIST_PAGE_MAX:
                break
    response.next_page_token = "\n".join(start)
    return response


def _documents(call: NativeRequest[pb.AlarmDocumentsRequest]) -> None:
    if call.try_admit():
        call.reply(documents_page(call.service.registry, call.request))


def _about_everything(_request: object) -> model_pb2.ServiceKey:
    return key_to_wire(ServiceKey("*", "*", "*"))


def _parsed[M: BaseModel](kind: type[M], call: _Call) -> M:
    try:
        return kind.model_validate_json(call.request.request_json)
    except ValidationError as error:
        fault = error.errors(include_input=False)[0]
        name = ".".join(map(str, fault["loc"]))[:100]
        raise InvalidArgumentError(f"{name}: {fault['msg']}", field=name) from None


def _operation(
    action: str, run: Callable[[AlarmOperations, _Call], Awaitable[BaseModel]]
) -> NativeOperation[pb.AlarmsRequest]:
    def handle(call: _Call) -> None:
        reach = None if action == GUARDED else call.reach_of(action)
        operations = AlarmOperations(call.service, call.cluster_client, reach)

        def reply(answer: BaseModel) -> None:
            encoded = answer.model_dump_json().encode()
            most = limits.FRAME_BODY_BYTES_MAX - 16
            while (
                len(encoded) > most and isinstance(answer, bodies.AlarmOverview) and answer.alarms
            ):
                answer = answer.cut(len(answer.alarms) * 3 // 4)
                encoded = answer.model_dump_json().encode()
            if len(encoded) > most:
                raise LimitExceededError(
                    f"the answer exceeds {most} bytes: name a service", limit=most
                )
            call.reply(pb.TelemetryQueryResponse(answer_json=encoded))

        async def answer() -> BaseModel:
            with as_final():
                return await run(operations, call)

        call.wait(answer, then=reply)

    about = _about_everything if action == _COLLECTING else None
    return NativeOperation(pb.AlarmsRequest, handle, action, about)


async def _notices(_operations: AlarmOperations, call: _Call) -> bodies.NoticeList:
    wanted, found = _parsed(bodies.NoticesRequest, call), list[Notice]()
    if wanted.kinds:
        # Imported late, so that a node without receivers does not load the rule language.
        from ssgovern.capabilities.telemetry.alarms.message_context import notices

        found = await notices(call.service, call.cluster_client, wanted)
    return bodies.NoticeList(notices=found, console_url=call.service.console_url)


async def _changes(_operations: AlarmOperations, call: _Call) -> bodies.ChangeList:
    from ssgovern.capabilities.telemetry.alarms.message_context import changes_before

    return await changes_before(
        call.service, call.cluster_client, _parsed(bodies.AlarmChangesRequest, call)
    )


OPERATIONS: dict[str, NativeOperation[Any]] = {
    "alarm_documents": NativeOperation(
        pb.AlarmDocumentsRequest, _documents, _COLLECTING, _about_everything
    ),
    "alarm_notices": _operation(_COLLECTING, _notices),
    "alarm_changes": _operation(_COLLECTING, _changes),
    "alarms": _operation("read", lambda do, call: do.overview(_parsed(bodies.AlarmsQuery, call))),
    "alarm_history": _operation(
        "read", lambda do, call: do.history(_parsed(bodies.AlarmHistoryQuery, call))
    ),
    "silence": _operation(
        GUARDED, lambda do, call: do.silence(call.actor, _parsed(bodies.SilenceRequest, call))
    ),
    "end_silence": _operation(
        GUARDED, lambda do, call: do.end_silence(call.actor, call.request.name)
    ),
    "test_receiver": _operation(
        GUARDED, lambda do, call: do.test(call.actor, call.request.name[: limits.NAME_CHARS_MAX])
    ),
}
