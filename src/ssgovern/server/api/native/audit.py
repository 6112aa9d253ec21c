"""Records native requests in the audit log, and answers requests to read that log.

The log records operators' changes once they are committed, with the previous values. It also
records rejected requests, and every backup of the users, tokens and roles. Clients' changes to
their own instances are not recorded.

The receiving node does not record a request that the forwarding node has an entry for. Nor does it
record a node's request without access control, because anonymous callers could otherwise flood the
audit log.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from ssgovern.core.registry.sessions import ServerSession
from ssgovern.core.replication.proposals import Proposal, Waiter
from ssgovern.errors import SsGovernError
from ssgovern.model import Outcome
from ssgovern.server.api.native import replies
from ssgovern.server.api.native.connection import Handler, NativeConnection
from ssgovern.server.api.native.health import reply_later
from ssgovern.server.service.audit import Changed
from ssgovern.server.service.events import changes_between
from ssgovern.server.service.guards import Actor, Guard, Permit
from ssgovern.server.service.node_guards import (
    DEREGISTER,
    UPDATE,
    admit_to_instance,
    is_for_operators,
)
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
    operation: str = "",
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
        operation=operation,
        subject=operation and target,
    )


def actor_of(connection: NativeConnection, *, audited: bool, action: str = "{}") -> Actor:
    """Return a request's caller. `action` is the audit's field, with a place for the verb."""

    def write(permit: Permit) -> None:
        if not ((audited or connection.principal is None) and connection.is_of_node):
            permit.write(connection.host.audit, connection.peer, WAY, action.format(permit.verb))

    return Actor(connection.host.access, connection.principal, write)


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
    reply_later(
        connection, MessageType.AUDIT, request_id, partial(connection.host.audit.search, request)
    )


_Change = native_pb2.UpdateRequest | native_pb2.DeregisterRequest


class _AuditedReply:
    """Replies to an operator's change and records its outcome."""

    __slots__ = ("_answer", "_permit", "_request")

    def __init__(self, permit: Permit, request: _Change, answer: Waiter) -> None:
        self._permit = permit
        self._request = request
        self._answer = answer

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        self._answer.on_outcome(proposal, outcome)
        if outcome.error is None and outcome.before:
            before = model_pb2.Instance.FromString(outcome.before)
            after = model_pb2.Instance.FromString(outcome.encoded) if outcome.encoded else None
            self._permit.changes = changes_between(before, after)
        elif outcome.error is not None and isinstance(self._request, native_pb2.UpdateRequest):
            self._permit.detail = str(self._request.change).replace("\n", " ").strip()
        self._permit.end(outcome.error)


def _guarded(handler: Handler, guard: Guard, kind: type[_Change]) -> Handler:
    """Wrap an update or deregister handler in its guard. Only operators' changes are audited."""

    def answer(
        connection: NativeConnection, session: ServerSession, request_id: int, body: bytes
    ) -> None:
        request = decode(kind, body)
        change = request.change if isinstance(request, native_pb2.UpdateRequest) else None
        as_owner = not (request.any_owner or is_for_operators(change))
        if connection.host.access.enforced or not as_owner:
            actor, key = (
                actor_of(connection, audited=request.audited),
                key_from_wire(request.service),
            )
            permit = admit_to_instance(guard, actor, key, request.instance_id, as_owner=as_owner)
            if request.return_previous:
                guard.check(actor, key, permit.subject, right="read")
            if not as_owner:
                _propose(connection, session, request_id, request, permit)
                return
        handler(connection, session, request_id, body)

    return answer


def _propose(
    connection: NativeConnection,
    session: ServerSession,
    request_id: int,
    request: _Change,
    permit: Permit,
) -> None:
    connection.check_in_flight()
    registry = connection.host.registry
    author = request.author if connection.is_of_node else permit.actor.name
    if isinstance(request, native_pb2.UpdateRequest):
        answer = replies.UpdateReply(
            connection,
            request_id,
            request,
            registry.events,
            may_read=_may_read(connection, session, request),
        )
        registry.update(session, request, _AuditedReply(permit, request, answer), author)
    else:
        removal = replies.DeregisterReply(
            connection, request_id, return_previous=request.return_previous
        )
        registry.deregister(session, request, _AuditedReply(permit, request, removal), author)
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
    """Return `handlers` with the guards of update and deregister."""
    update, removal = int(MessageType.UPDATE), int(MessageType.DEREGISTER)
    return handlers | {
        update: _guarded(handlers[update], UPDATE, native_pb2.UpdateRequest),
        removal: _guarded(handlers[removal], DEREGISTER, native_pb2.DeregisterRequest),
    }


HANDLERS: dict[int, Handler] = {MessageType.AUDIT: _audit}
