"""Native operations: find collectors, admit one, check a sender's token, and run a query."""

from __future__ import annotations

from typing import Any

from pydantic import ValidationError

from ssgovern import limits
from ssgovern.capabilities.telemetry.alarms import native as alarms
from ssgovern.capabilities.telemetry.changes import operations as changes
from ssgovern.capabilities.telemetry.service import TelemetryService, as_final
from ssgovern.capabilities.telemetry.subscribed import clients_here
from ssgovern.errors import InvalidArgumentError, LimitExceededError, UnsupportedTypeError
from ssgovern.sdk.telemetry.collectors import COLLECTORS
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import model_pb2
from ssgovern.wire.pb import telemetry_pb2 as pb


def _collectors(call: NativeRequest[pb.CollectorsRequest]) -> None:
    service: TelemetryService = call.service
    call.wait(
        lambda: service.collectors(call.cluster_client),
        then=lambda found: call.reply(pb.CollectorsResponse(collectors=found)),
    )


def _admit(call: NativeRequest[pb.AdmitCollectorRequest]) -> None:
    service: TelemetryService = call.service
    call.reply(service.admit(call.request, call.principal))


def _sender_rights(call: NativeRequest[pb.SenderRightsRequest]) -> None:
    service: TelemetryService = call.service
    call.reply(service.sender_rights(call.request.token))


def _query(call: NativeRequest[pb.TelemetryQueryRequest]) -> None:
    from ssgovern.capabilities.telemetry.queries import QUERIES

    service: TelemetryService = call.service
    kind = QUERIES.get(call.request.kind)
    if kind is None:
        raise UnsupportedTypeError(f"this node knows only the queries {', '.join(QUERIES)}")
    reach = call.reach_of(kind.action)
    try:
        query = kind.model_validate_json(call.request.query_json)
    except ValidationError as error:
        fault = error.errors(include_input=False)[0]
        name = ".".join(map(str, fault["loc"]))[:100]
        raise InvalidArgumentError(f"{name}: {fault['msg']}", field=name) from None

    def reply(answer: bytes) -> None:
        if len(answer) > (most := limits.FRAME_BODY_BYTES_MAX - 16):
            raise LimitExceededError(
                f"the answer exceeds {most} bytes: ask for less, or use the HTTP API", limit=most
            )
        call.reply(pb.TelemetryQueryResponse(answer_json=answer))

    async def ask() -> bytes:
        with as_final():
            return await service.ask_json(call.cluster_client, query, reach)

    call.wait(ask, then=reply)


def _backup(call: NativeRequest[pb.TelemetryQueryRequest]) -> None:
    call.wait(
        lambda: call.service.backup_piece(call.cluster_client, call.request),
        then=lambda piece: call.reply(pb.TelemetryQueryResponse(answer_json=piece)),
    )


def _clients(call: NativeRequest[pb.ServiceClientsRequest]) -> None:
    if call.try_admit():
        service: TelemetryService = call.service
        namespace, reach = call.request.namespace, call.reach_of("read")
        call.reply(clients_here(service.registry, call.subscribers(), namespace, reach))


def _about_collectors(_request: object) -> model_pb2.ServiceKey:
    return key_to_wire(COLLECTORS)


OPERATIONS: dict[str, NativeOperation[Any]] = {
    **alarms.OPERATIONS,
    **changes.NATIVE_OPERATIONS,
    "collectors": NativeOperation(pb.CollectorsRequest, _collectors, ""),
    "clients": NativeOperation(pb.ServiceClientsRequest, _clients, "read"),
    "query": NativeOperation(pb.TelemetryQueryRequest, _query, ""),
    "admit": NativeOperation(
        pb.AdmitCollectorRequest, _admit, "telemetry-collect", _about_collectors
    ),
    "backup": NativeOperation(
        pb.TelemetryQueryRequest, _backup, "telemetry-collect", _about_collectors
    ),
    "sender_rights": NativeOperation(
        pb.SenderRightsRequest, _sender_rights, "telemetry-collect", _about_collectors
    ),
}
