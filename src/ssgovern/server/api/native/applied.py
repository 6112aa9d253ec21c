"""Handlers that list subscribers and wait for them to apply a position.

The logic is in `service.applied`. A node answers only for the subscribers connected to it, so a
client must query every node for a complete result. Its home can pass a wait on to the others.
"""

from __future__ import annotations

from ssgovern import limits
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import LogPosition
from ssgovern.model.topics import is_service
from ssgovern.server.api.native.connection import Handler, NativeConnection
from ssgovern.server.service import validation
from ssgovern.wire.codec import decode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import applied_pb2


def _subscribers(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    if not connection.try_admit(MessageType.SUBSCRIBERS, request_id, body):
        return
    request = decode(applied_pb2.SubscribersRequest, body)
    key = validation.topic(request.service)
    most = limits.SUBSCRIBERS_PAGE_MAX
    host = connection.host
    size, now_s = min(request.page_size or most, most), host.now_ms() / 1000.0
    response = host.push.applied.page(
        key,
        request.after,
        size,
        now_s,
        of_ports=request.of_ports,
        with_readers=request.with_readers,
    )
    connection.reply(MessageType.SUBSCRIBERS, request_id, response.SerializeToString())


def _await_applied(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    request = decode(applied_pb2.AwaitAppliedRequest, body)
    key = validation.topic(request.service)
    if not request.epoch:
        raise InvalidArgumentError("the position's epoch must not be 0", field="epoch")
    host = connection.host
    is_hidden = is_service(key.group) and not host.access.allows(connection.principal, "read", key)

    def redact(response: applied_pb2.AwaitAppliedResponse) -> None:
        if is_hidden:
            del response.lacking[:], response.silent[:], response.rejected[:]

    if request.nodes:
        if host.home is None:
            raise InvalidArgumentError("this node has no peers to ask", field="nodes")
        host.home.forward_wait(connection, request_id, request, redact)
        return
    connection.check_in_flight()
    timeout_ms = min(request.timeout_ms, limits.AWAIT_APPLIED_MS_MAX)

    def answer(response: applied_pb2.AwaitAppliedResponse) -> None:
        connection.in_flight -= 1
        redact(response)
        connection.reply(MessageType.AWAIT_APPLIED, request_id, response.SerializeToString())
        connection.flush()

    wait = host.push.applied.wait(
        key,
        LogPosition(request.epoch, request.revision),
        (host.now_ms() + timeout_ms) / 1000.0,
        answer,
        connection.asker,
    )
    wait.sought = frozenset(request.sought[: limits.AWAIT_APPLIED_SOUGHT_MAX])
    wait.found = frozenset(request.found[: limits.CONNECTIONS_MAX])
    connection.in_flight += 1


HANDLERS: dict[int, Handler] = {
    MessageType.SUBSCRIBERS: _subscribers,
    MessageType.AWAIT_APPLIED: _await_applied,
}
