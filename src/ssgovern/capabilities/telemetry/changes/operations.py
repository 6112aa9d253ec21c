"""The operations that serve the list of changes, over HTTP and the native protocol.

The code that builds the list is imported at the first request, so that a node starts without the
rule language.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from pydantic import BaseModel, ValidationError

from ssgovern.capabilities.telemetry.changes.bodies import ChangesQuery, SystemChanges
from ssgovern.capabilities.telemetry.service import TelemetryService
from ssgovern.capabilities.telemetry.subscribed import clients_here
from ssgovern.errors import InvalidArgumentError
from ssgovern.limits import FRAME_BODY_BYTES_MAX
from ssgovern.model import ServiceKey
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.operation import FORWARDED, PREFIX, Operation
from ssgovern.server.api.http.request import WHO, ApiRequest
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import model_pb2
from ssgovern.wire.pb import telemetry_pb2 as pb

_Call = NativeRequest[pb.TelemetryQueryRequest]


async def _over_http(context: ApiContext, request: ApiRequest) -> Answer:
    from ssgovern.capabilities.telemetry.changes.listing import ChangeRights, list_changes

    assert isinstance(request.query, ChangesQuery), "parsed as the operation declares"
    backend = context.backend
    service: TelemetryService = backend.services["telemetry"]
    rights = ChangeRights()
    if context.access is not None:
        rights = ChangeRights.of(partial(context.access.reach, request.scope.get(WHO)))
    return Answer(await list_changes(service, backend.cluster_client, request.query, rights))


def _changes(call: _Call) -> None:
    from ssgovern.capabilities.telemetry.changes.listing import ChangeRights, list_changes

    query, rights = _parsed(ChangesQuery, call), ChangeRights.of(call.reach_of)
    _reply(call, partial(list_changes, call.service, call.cluster_client, query, rights))


def _item_changes(call: _Call) -> None:
    from ssgovern.capabilities.telemetry.changes.items import ItemScan, changes_here

    if call.try_admit():
        _reply(call, partial(changes_here, call.service.registry, _parsed(ItemScan, call)))


def _item_clients(call: NativeRequest[pb.ServiceClientsRequest]) -> None:
    if call.try_admit():
        registry, namespace = call.service.registry, call.request.namespace
        call.reply(clients_here(registry, call.subscribers(), namespace, None, of_items=True))


def _parsed[M: BaseModel](kind: type[M], call: _Call) -> M:
    try:
        return kind.model_validate_json(call.request.query_json)
    except ValidationError as error:
        fault = error.errors(include_input=False)[0]
        name = ".".join(map(str, fault["loc"]))[:100]
        raise InvalidArgumentError(f"{name}: {fault['msg']}", field=name) from None


def _reply(call: _Call, answer: Callable[[], Awaitable[SystemChanges]]) -> None:
    def reply(found: SystemChanges) -> None:
        while len(encoded := found.model_dump_json().encode()) > FRAME_BODY_BYTES_MAX - 16:
            newer = found.changes[: len(found.changes) // 2]
            found = found.model_copy(update={"changes": newer, "more": True})
        call.reply(pb.TelemetryQueryResponse(answer_json=encoded))

    call.wait(answer, then=reply)


def _about_everything(_request: object) -> model_pb2.ServiceKey:
    return key_to_wire(ServiceKey("*", "*", "*"))


HTTP_OPERATION = Operation(
    "listSystemChanges",
    f"{PREFIX}/system-changes",
    "Deployments, configuration, rules, switches and operators' actions, with their ways back",
    SystemChanges,
    _over_http,
    ChangesQuery,
    FORWARDED,
    anywhere=True,
    action="read",
)

NATIVE_OPERATIONS: dict[str, NativeOperation[Any]] = {
    "changes": NativeOperation(pb.TelemetryQueryRequest, _changes, "read"),
    # These two apply no rights, so they are for other nodes.
    "item_changes": NativeOperation(
        pb.TelemetryQueryRequest, _item_changes, "admin", _about_everything
    ),
    "item_clients": NativeOperation(
        pb.ServiceClientsRequest, _item_clients, "admin", _about_everything
    ),
}
