"""Handlers for the cluster's health, and for the facts of one node (ADR 64)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from google.protobuf.message import Message

from ssgovern.core.registry.sessions import ServerSession
from ssgovern.errors import SsGovernError
from ssgovern.server.api.native.connection import Handler, NativeConnection
from ssgovern.wire.codec import decode, error_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import health_pb2


def _health(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    request, host = decode(health_pb2.HealthRequest, body), connection.host
    if request.depth:
        host.access.check_everywhere(connection.principal, "admin")
    is_admin = host.access.is_admin(connection.principal)
    reply_later(
        connection, MessageType.HEALTH, request_id, lambda: host.health.answer(request, is_admin)
    )


def _facts(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    request, host = decode(health_pb2.HealthRequest, body), connection.host
    reply_later(connection, MessageType.NODE_FACTS, request_id, lambda: host.health.facts(request))


def reply_later(
    connection: NativeConnection, type_: int, request_id: int, ask: Callable[[], Awaitable[Message]]
) -> None:
    """Answer a request when `ask` returns."""

    async def run() -> None:
        try:
            connection.reply(type_, request_id, (await ask()).SerializeToString())
        except SsGovernError as error:
            connection.reply_error(type_, request_id, error_to_wire(error))
        connection.in_flight -= 1
        connection.flush()

    connection.check_in_flight()
    connection.host.offloader.begin(run())
    connection.in_flight += 1


HANDLERS: dict[int, Handler] = {MessageType.HEALTH: _health, MessageType.NODE_FACTS: _facts}
