"""Access control for the native protocol, and the requests that administer it.

Maps each request type to the right it requires; `service.access` checks the right. While access
control is off, the server calls the handlers without these checks, so they cost nothing. Invariant:
a type missing from `GUARDS` requires admin rights, so a new type is never left open by mistake.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress

from ssgovern import limits
from ssgovern.core.controller.access_codec import change_to_wire, state_to_show
from ssgovern.core.registry.sessions import ServerSession, SessionTable
from ssgovern.core.registry.subscriptions import MaskedPattern, Target
from ssgovern.errors import (
    PermissionDeniedError,
    SsGovernError,
    UnauthenticatedError,
    UnavailableError,
    UnsupportedTypeError,
)
from ssgovern.model import Pattern, ServiceKey
from ssgovern.model.topics import is_service
from ssgovern.server.api.native import audit
from ssgovern.server.api.native.connection import Handler, NativeConnection
from ssgovern.server.service.access import INTERNAL, TO_READ, TOKEN, Access, Principal
from ssgovern.server.service.access_audit import BACK_UP, admit_to_access
from ssgovern.server.service.audit import OperationDeniedError
from ssgovern.wire.codec import decode, key_from_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import applied_pb2, model_pb2, native_pb2

RightCheck = Callable[[Access, Principal | None, bytes], None]
"""A function that checks whether a principal may make a request, given the request's body.

It raises PermissionDeniedError, UnauthenticatedError, or an error for a malformed request.
"""


def guarded(handlers: Mapping[int, Handler]) -> dict[int, Handler]:
    """Wrap each handler in the access check for its request type."""
    return {
        type_: _guarded(type_, handler, GUARDS.get(type_, _unnamed))
        for type_, handler in handlers.items()
    }


def _guarded(type_: int, handler: Handler, guard: RightCheck) -> Handler:
    def answer(
        connection: NativeConnection, session: ServerSession, request_id: int, body: bytes
    ) -> None:
        try:
            guard(connection.host.access, connection.principal, body)
        except (PermissionDeniedError, UnauthenticatedError) as error:
            audit.note(connection, audit.name_of(type_), error=error)
            raise
        try:
            handler(connection, session, request_id, body)
        except OperationDeniedError as error:
            if type_ != MessageType.CAPABILITY:
                audit.note(connection, audit.name_of(type_), error=error)
            raise

    return answer


# --- the right that each request requires -----------------------------------------------------


def _nothing(_access: Access, _principal: Principal | None, _body: bytes) -> None:
    """Require no right, for requests that only release the client's own resources."""


def _everywhere(action: str) -> RightCheck:
    def guard(access: Access, principal: Principal | None, _body: bytes) -> None:
        access.check_everywhere(principal, action)

    return guard


def _somewhere(action: str) -> RightCheck:
    def guard(access: Access, principal: Principal | None, _body: bytes) -> None:
        access.check_somewhere(principal, action)

    return guard


def _any_right(access: Access, principal: Principal | None, _body: bytes) -> None:
    """Require only a valid principal: every client needs the shard map."""
    if principal is None or principal.refusal:
        access.check_everywhere(principal, "read")


def _about_access(access: Access, principal: Principal | None, body: bytes) -> None:
    """Require an admin for a question, except for the notes by which authors are shown."""
    _any_right(access, principal, body)
    request = decode(native_pb2.AccessRequest, body)
    question = request.question
    is_backup = question == native_pb2.AccessQuestion(for_backup=True)
    if request.HasField("question") and not (question.notes_of or is_backup):
        access.check_everywhere(principal, "admin")


def _register(access: Access, principal: Principal | None, body: bytes) -> None:
    if _has_everywhere(principal, "register") and _has_everywhere(principal, "read"):
        return
    request = decode(native_pb2.RegisterRequest, body)
    for registration in request.registrations:
        _check(access, principal, "register", registration.service)
        if registration.instance.HasField("foreign"):
            access.check_instance(
                principal, key_from_wire(registration.service), registration.instance
            )
        if request.return_previous:
            _check(access, principal, "read", registration.service)


def _get(access: Access, principal: Principal | None, body: bytes) -> None:
    # Fast path: a caller who may read every service needs no further check, unless the request is
    # for a topic of another capability. The key of such a topic contains "@@", which can be found
    # without decoding the request.
    if _has_everywhere(principal, "read") and b"@@" not in body:
        return
    if not _reads_everything(principal):
        access.check_topic(principal, key_from_wire(decode(native_pb2.GetRequest, body).service))


def _subscribe(access: Access, principal: Principal | None, body: bytes) -> None:
    if _reads_everything(principal):
        return
    request = decode(native_pb2.SubscribeRequest, body)
    if request.HasField("service"):
        access.check_topic(principal, key_from_wire(request.service))
    else:
        pattern = request.pattern
        access.reach_like(principal, pattern.group, under=(pattern.namespace, pattern.prefix))


def _list_services(access: Access, principal: Principal | None, body: bytes) -> None:
    request = decode(native_pb2.ListServicesRequest, body)
    access.reach_like(principal, request.group, under=(request.namespace, request.prefix))


def _changes(access: Access, principal: Principal | None, body: bytes) -> None:
    pattern = decode(native_pb2.ChangesRequest, body).pattern
    access.reach_like(principal, pattern.group, under=(pattern.namespace, ""))


def _events(access: Access, principal: Principal | None, body: bytes) -> None:
    request = decode(native_pb2.EventsRequest, body)
    namespace, group, service = request.namespace, request.group, request.service
    key = model_pb2.ServiceKey(namespace=namespace, group=group, service=service)
    _check_named(access, principal, key)


def _check_named(access: Access, principal: Principal | None, key: model_pb2.ServiceKey) -> None:
    """Require the right to read the named service or, if none is named, at least one service.

    In the second case the handler filters its results by `NativeConnection.reach`.
    """
    if key.group and key.service:
        _check(access, principal, "read", key)
    else:
        access.check_somewhere(principal, "read")


def _subscribers(access: Access, principal: Principal | None, body: bytes) -> None:
    service = decode(applied_pb2.SubscribersRequest, body).service
    access.check_topic(principal, key_from_wire(service))


def _await_applied(access: Access, principal: Principal | None, body: bytes) -> None:
    key = key_from_wire(decode(applied_pb2.AwaitAppliedRequest, body).service)
    # An owner waits for its drain. Without `read`, the handler gives it only counts.
    if not (is_service(key.group) and access.allows(principal, "register", key)):
        access.check_topic(principal, key)


def _check(
    access: Access, principal: Principal | None, action: str, key: model_pb2.ServiceKey
) -> None:
    access.check(principal, action, key.namespace, key.group, key.service)


def _has_everywhere(principal: Principal | None, action: str) -> bool:
    if principal is None or principal.refusal or principal.is_converted:
        return False
    return action in principal.everywhere


def _reads_everything(principal: Principal | None) -> bool:
    """Whether a principal may read every topic, including those of the system's namespace."""
    return all(_has_everywhere(principal, action) for action in ("admin", *TO_READ.values()))


_unnamed = _everywhere("admin")
GUARDS: dict[int, RightCheck] = {
    MessageType.HELLO: _nothing,
    MessageType.GOODBYE: _nothing,
    MessageType.UNSUBSCRIBE: _nothing,
    MessageType.SHARD_MAP: _any_right,
    MessageType.STATUS: _somewhere("read"),
    MessageType.CLUSTER_STATUS: _somewhere("read"),
    MessageType.HEALTH: _somewhere("read"),
    MessageType.NODE_FACTS: _everywhere("admin"),
    MessageType.REGISTER: _register,
    MessageType.CLAIM: _somewhere("register"),
    MessageType.GET: _get,
    MessageType.LIST_SERVICES: _list_services,
    MessageType.NAMESPACES: _somewhere("read"),
    MessageType.FIND_INSTANCES: _somewhere("read"),
    MessageType.RENEW: _somewhere("register"),
    MessageType.CHANGES: _changes,
    MessageType.SUBSCRIBE: _subscribe,
    MessageType.SUBSCRIBERS: _subscribers,
    MessageType.AWAIT_APPLIED: _await_applied,
    MessageType.READ_SHARD: _everywhere("read"),
    MessageType.SESSIONS: _everywhere("read"),
    MessageType.EVENTS: _events,
    MessageType.ACCESS: _about_access,
    MessageType.AUDIT: _everywhere("admin"),
    # These handlers pass the guard of the operation that a request names.
    MessageType.DEREGISTER: _any_right,
    MessageType.UPDATE: _any_right,
    MessageType.CLUSTER_COMMAND: _any_right,
    MessageType.CAPABILITY: _nothing,
}


# --- open connections after a change of rights --------------------------------------------------


def authenticate_early(access: Access, connections: Iterable[NativeConnection]) -> list[Principal]:
    """Authenticate the connections opened while access control was off; return their principals.

    Without this, a client with a valid token would be rejected until `recheck_connections` runs.
    """
    found = []
    for connection in connections:
        if connection.session is None or not connection.token:
            continue
        # `recheck_connections` meets the same error, and closes the connection with it.
        with suppress(SsGovernError):
            connection.principal = access.authenticate(
                connection.token, connection.session.id, connection.nonce
            )
        if connection.principal is not None:
            found.append(connection.principal)
    return found


def recheck_connections(
    access: Access, connections: Iterable[NativeConnection], changed: Sequence[Principal]
) -> None:
    """Close the connections that a change of users, tokens or roles has made invalid.

    A connection is invalid if its principal (the authenticated user or token) is no longer valid,
    or may no longer read something that the connection subscribes to.

    A connection opened while access control was off is authenticated now, with the token that it
    sent in its hello.
    """
    others = dict.fromkeys(changed)
    for connection in connections:
        session = connection.session
        if session is None:
            continue
        principal = connection.principal
        try:
            if principal is None:
                connection.principal = access.authenticate(
                    connection.token, session.id, connection.nonce
                )
            elif principal not in others:
                continue
            elif principal.refusal:
                raise UnauthenticatedError(principal.refusal)
            for target in connection.subscriptions.values():
                _check_followed(access, connection.principal, target)
        except SsGovernError as error:
            connection.refuse(error)


def _replace_token(
    connection: NativeConnection, session: ServerSession, request_id: int, body: bytes
) -> None:
    """Handle a second hello, which gives an open connection another token."""
    request, host = decode(native_pb2.HelloRequest, body), connection.host
    if request.session_id != session.id:
        raise UnsupportedTypeError("a second hello can only replace its own session's token")
    old, new = connection.principal, host.authenticate(connection, request)
    if _rights_of(old) != _rights_of(new):
        # Subscriptions and waiting requests were admitted with the old rights.
        connection.refuse(UnavailableError("the new token has other rights: connect again"))
        return
    if old is not None and old.credential.startswith(TOKEN):
        host.access.uses.note(old.credential.removeprefix(TOKEN))
    connection.principal = new
    connection.token = request.token[: limits.ACCESS_TOKEN_BYTES_MAX + 1]
    connection.reply(MessageType.HELLO, request_id, b"")


def _rights_of(who: Principal | None) -> object:
    return who and (who.everywhere, who.somewhere, who.implied, who.credential == INTERNAL)


def _check_followed(access: Access, principal: Principal | None, target: Target) -> None:
    """Raise if a change in the principal's rights has invalidated a subscription.

    A subscription to a service is invalid if the principal may no longer read the service. A
    subscription to a pattern is invalid if the set of names that the principal may read has changed
    since it subscribed.
    """
    if isinstance(target, ServiceKey):
        access.check_topic(principal, target)
        return
    pattern = target if isinstance(target, Pattern) else target.pattern
    before = target.reach if isinstance(target, MaskedPattern) else None
    under = pattern.namespace, pattern.prefix
    if access.reach_like(principal, pattern.group, under=under) != before:
        raise PermissionDeniedError("read permissions have changed: subscribe again")


# --- requests about access ----------------------------------------------------------------------


def _access(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    request = decode(native_pb2.AccessRequest, body)
    access, actor = connection.host.access, audit.actor_of(connection, audited=request.audited)
    # This comes first, because the guard has not required an admin for such a request.
    if request.question.notes_of:
        response = native_pb2.AccessResponse()
        for token_id in sorted(access.state.tokens.keys() & request.question.notes_of):
            response.state.tokens.add(id=token_id, note=access.state.tokens[token_id].note)
        connection.reply(MessageType.ACCESS, request_id, response.SerializeToString())
        return
    if request.question.uses:
        response = access.uses.report(_connected(connection.host.registry.sessions))
        response.knows_imported_users = True
        connection.reply(MessageType.ACCESS, request_id, response.SerializeToString())
        return
    if request.question.secrets:
        response = native_pb2.AccessResponse(secrets=access.describe_secrets())
        connection.reply(MessageType.ACCESS, request_id, response.SerializeToString())
        return
    if request.WhichOneof("command") == "question":
        for_backup = request.question.for_backup
        if for_backup:
            # Require up-to-date state: a stale backup could lack a user or revive a revoked token,
            # and nobody would notice until it was restored.
            with BACK_UP.admit(actor):
                access.check_up_to_date()
        response = native_pb2.AccessResponse(
            state=change_to_wire(access.state.whole())
            if for_backup
            else state_to_show(access.state),
            for_backup=for_backup,
            principal="" if connection.principal is None else connection.principal.name,
            enforced=access.enforced,
        )
        connection.reply(MessageType.ACCESS, request_id, response.SerializeToString())
        return
    connection.check_in_flight()
    connection.host.administer(connection, request_id, request, admit_to_access(actor, request))
    connection.in_flight += 1


def _connected(sessions: SessionTable) -> dict[str, list[bytes]]:
    """Return the ids of connected sessions, grouped by token id."""
    found: dict[str, list[bytes]] = {}
    for session_id in sessions.ids():
        session = sessions.find(session_id)
        connection = None if session is None else session.connection
        principal = connection.principal if isinstance(connection, NativeConnection) else None
        if principal is not None and principal.credential.startswith(TOKEN):
            found.setdefault(principal.credential.removeprefix(TOKEN), []).append(session_id)
    return found


HANDLERS: dict[int, Handler] = {MessageType.ACCESS: _access, MessageType.HELLO: _replace_token}
