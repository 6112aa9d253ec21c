"""Records native requests in the audit log, and answers requests to read that log.

The log records operators' changes once they are committed, with the previous values. It also
records rejected requests, and every backup of the users, tokens and roles. Clients' changes to
their own instances are not recorded.

When one node forwards a request to another, the receiving node records it under the forwarding
node's name. The forwarding node records the original caller in its own log. The receiving node does
not record a forwarded request that has no principal, because anonymous callers could otherwise
flood the audit log.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ssgovern.core.registry.sessions import ServerSession
from ssgovern.core.replication.proposals import Proposal, Waiter
from ssgovern.errors import SsGovernError
from ssgovern.model import Outcome
from ssgovern.server.api.native import replies
from ssgovern.server.api.native.connection import Handler, NativeConnection
from ssgovern.server.service.audit import Changed
from ssgovern.server.service.events import changes_between
from ssgovern.wire.codec import decode, key_from_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2, native_pb2

WAY = "native"


def note(
    connection: NativeConnection,
    action: str,
    target: str = "",
    *,
    error: SsGovernError | None = None,
    detail: str = "",
    changes: Sequence[Changed] | Callable[[], Sequence[Changed]] = (),
) -> None:
    """Record a client's request in the audit log."""
    principal = connection.principal
    if principal is None and connection.is_node:
        return
    connection.host.audit.note(
        principal,
        connection.peer,
        WAY,
        action,
        target,
        error=error,
        detail=detail,
        changes=changes,
    )


def name_of(type_: int) -> str:
    """Return the audit name of a request type."""
    try:
        return MessageType(type_).name.lower()
    except ValueError:
        return f"type {type_}"


def _audit(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    request = decode(native_pb2.AuditRequest, body)
    response = connection.host.audit.page(request)
    connection.reply(MessageType.AUDIT, request_id, response.SerializeToString())


_Change = native_pb2.UpdateRequest | native_pb2.DeregisterRequest


class _AuditedReply:
    """Replies to an operator's change and records its outcome."""

    __slots__ = ("_answer", "_connection", "_request")

    def __init__(self, connection: NativeConnection, request: _Change, answer: Waiter) -> None:
        self._connection = connection
        self._request = request
        self._answer = answer

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        self._answer.on_outcome(proposal, outcome)
        request = self._request
        if outcome.error is not None:
            _note_change(
                self._connection, request, error=outcome.error, detail=_requested_change(request)
            )
            return
        if outcome.before:
            before = model_pb2.Instance.FromString(outcome.before)
            after = model_pb2.Instance.FromString(outcome.encoded) if outcome.encoded else None
            _note_change(self._connection, request, changes=changes_between(before, after))
        else:
            _note_change(self._connection, request)


def _requested_change(request: _Change) -> str:
    if isinstance(request, native_pb2.DeregisterRequest):
        return ""
    return str(request.change).replace("\n", " ").strip()


def _note_change(
    connection: NativeConnection,
    request: _Change,
    *,
    error: SsGovernError | None = None,
    detail: str = "",
    changes: Sequence[Changed] = (),
) -> None:
    key = request.service
    is_update = isinstance(request, native_pb2.UpdateRequest)
    note(
        connection,
        "update" if is_update else "deregister",
        f"{key.namespace}/{key.group}/{key.service}/{request.instance_id}",
        error=error,
        detail=detail,
        changes=changes,
    )


def _audited(handler: Handler, type_: MessageType) -> Handler:
    """Wrap an update or deregister handler so that operators' changes are audited."""

    def answer(
        connection: NativeConnection, session: ServerSession, request_id: int, body: bytes
    ) -> None:
        request: _Change
        if type_ is MessageType.UPDATE:
            request = decode(native_pb2.UpdateRequest, body)
            is_operator = request.any_owner or request.change.HasField("out_of_service")
        else:
            request = decode(native_pb2.DeregisterRequest, body)
            is_operator = request.any_owner
        if is_operator:
            _propose(connection, session, request_id, request)
        else:
            handler(connection, session, request_id, body)

    return answer


def _propose(
    connection: NativeConnection, session: ServerSession, request_id: int, request: _Change
) -> None:
    connection.take_slot()
    registry = connection.host.registry
    if isinstance(request, native_pb2.UpdateRequest):
        answer = replies.UpdateReply(
            connection,
            request_id,
            tell_before=request.tell_before,
            may_read=_may_read(connection, session, request),
        )
        registry.update(session, request, _AuditedReply(connection, request, answer))
    else:
        removal = replies.DeregisterReply(connection, request_id, tell_before=request.tell_before)
        registry.deregister(session, request, _AuditedReply(connection, request, removal))
    connection.in_flight += 1


def _may_read(
    connection: NativeConnection, session: ServerSession, request: native_pb2.UpdateRequest
) -> bool:
    """Whether the reply may include the instance.

    This is allowed if the client owns the instance or has the `read` right.
    """
    key = key_from_wire(request.service)
    if connection.host.access.allows(connection.principal, "read", key):
        return True
    service = connection.host.registry.state_of(key).services.get(key)
    return service is not None and service.is_owner(session.id, request.instance_id)


def noting(handlers: dict[int, Handler]) -> dict[int, Handler]:
    """Return `handlers` with auditing added to update and deregister."""
    return {
        **handlers,
        **{
            int(type_): _audited(handlers[type_], type_)
            for type_ in (MessageType.UPDATE, MessageType.DEREGISTER)
        },
    }


HANDLERS: dict[int, Handler] = {MessageType.AUDIT: _audit}
