"""Dispatches requests to capabilities.

All capabilities share one message type, so they need not coordinate type numbers.

This module looks up the operation, checks the caller's right, and calls the handler. No capability
is named here: each supplies a table of `NativeOperation`s and a service object. Invariant: every
request gets exactly one reply.
"""

from __future__ import annotations

from asyncio import Future, get_running_loop
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import cache, partial
from typing import Any, TypeVar, TypeVarTuple

from google.protobuf.message import Message

from ssgovern import limits
from ssgovern.components import with_component
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.core.registry.subscriptions import SubscriptionTable, Target
from ssgovern.core.replication.proposals import Proposal, Waiter
from ssgovern.errors import (
    OverloadedError,
    PermissionDeniedError,
    SsGovernError,
    UnauthenticatedError,
    UnsupportedTypeError,
)
from ssgovern.model import Outcome, Reach, ServiceKey
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.native import audit
from ssgovern.server.api.native.connection import NativeConnection
from ssgovern.server.components import NodeComponents
from ssgovern.server.service.access import Access, Principal
from ssgovern.server.service.audit import Changed, OperationDeniedError
from ssgovern.server.service.guards import (
    GUARDED,
    NO_GUARD,
    Actor,
    Permit,
    check_forwarded,
    forwarded_author,
    forwarding,
)
from ssgovern.server.service.receiver import PushReceiver, SubscriberIdentity
from ssgovern.server.service.registry import RegistryService
from ssgovern.server.service.relayed import RELAY_ROLE
from ssgovern.transport.worker_queue import WorkerQueue
from ssgovern.wire.codec import decode, error_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2, native_pb2

T = TypeVar("T")
Ts = TypeVarTuple("Ts")
_CAPABILITY = MessageType.CAPABILITY


@dataclass(frozen=True, slots=True)
class NativeOperation[R: Message]:
    """One operation of a capability."""

    request: type[R]
    answer: Callable[[NativeRequest[R]], None]
    """The handler. It calls the request's `reply` or `propose`, or raises."""
    action: str
    """The right that a caller needs for this operation; empty if any client may call it.

    With `GUARDED`, the handler passes a `Guard` instead, and can change nothing before that.
    """
    about: Callable[[R], model_pb2.ServiceKey | None] | None = None
    """Returns the key that a request is about. The caller's right is checked for that key.

    If there is no key, the caller needs the right on at least one key, and the handler filters its
    results by `NativeRequest.reach`.
    """


class NativeRequest[R: Message]:
    """A capability request in progress."""

    __slots__ = (
        "_audited",
        "_body",
        "_connection",
        "_needs_guard",
        "_request_id",
        "capability",
        "is_node",
        "operation",
        "permit",
        "request",
        "service",
    )

    def __init__(
        self,
        connection: NativeConnection,
        request_id: int,
        body: bytes,
        envelope: native_pb2.CapabilityRequest,
        operation: NativeOperation[R],
    ) -> None:
        self._connection = connection
        self._request_id = request_id
        self._body = body
        self.capability, self.operation = envelope.capability, envelope.operation
        self.request = decode(operation.request, envelope.body)
        self.service: Any = connection.host.services.get(self.capability)
        """The capability's service object on this node."""
        self.is_node = connection.is_of_node
        """Whether the client is a node that forwards the request of an authenticated caller."""
        self._audited = self.is_node and envelope.audited
        self._needs_guard = operation.action == GUARDED
        self.permit: Permit | None = None
        """From the operation's guard. `propose` ends it."""

    @property
    def actor(self) -> Actor:
        """The caller, for a guard."""
        action = f"{{}}_{self.capability}"
        return audit.actor_of(self._connection, audited=self._audited, action=action)

    @property
    def name(self) -> str:
        """The caller's name; empty without access control."""
        principal = self._connection.principal
        return "" if principal is None else principal.name

    @property
    def principal(self) -> Principal | None:
        """The caller; None without access control."""
        return self._connection.principal

    @property
    def access(self) -> Access:
        """The node's access control."""
        return self._connection.host.access

    @property
    def address(self) -> str:
        """The caller's IP address."""
        return self._connection.address

    @property
    def session_id(self) -> bytes:
        """The id of the caller's session."""
        session = self._connection.session
        assert session is not None, "requests without a session are not dispatched"
        return session.id

    def reach(
        self, requested: list[model_pb2.ServiceKey], group: str, under: tuple[str, str] = ("", "")
    ) -> Reach | None:
        """Return the names in a group that the caller may read, or None if it may read all of them.

        If `requested` holds name patterns, the result is limited to those as well.
        """
        return self._connection.reach(requested, like=f"{self.capability}@@{group}", under=under)

    def reach_of(self, action: str) -> Reach | None:
        """Return the services for which the caller has a right; None means all."""
        return self._connection.host.access.reach(self._connection.principal, action)

    def allows(self, action: str, key: ServiceKey) -> bool:
        """Whether the caller has the right `action` on `key`. Raises UnauthenticatedError."""
        return self._connection.host.access.allows(self._connection.principal, action, key)

    def check(self, action: str, key: ServiceKey) -> None:
        """Raise unless the caller also has the right `action` on `key`."""
        self._connection.host.access.check(self._connection.principal, action, *key)

    @property
    def now_ms(self) -> float:
        """Monotonic time."""
        return self._connection.host.now_ms()

    @property
    def cluster_client(self) -> ClusterClient:
        """The client for calls to other nodes."""
        return self._connection.host.offloader.cluster_client

    @property
    def worker_queue(self) -> WorkerQueue:
        """Runs long computations outside the event loop."""
        return self._connection.host.offloader.worker_queue

    gateway = cluster_client
    """The name that older packages use."""

    @property
    def subscriptions(self) -> SubscriptionTable[PushReceiver]:
        """The subscriptions of this node's clients."""
        return self._connection.host.push.subscriptions

    def subscribers(self) -> list[tuple[SubscriberIdentity, Collection[Target]]]:
        """Return this node's subscribed clients, each with its subscriptions."""
        host = self._connection.host
        direct = (connection for connection in host.subscribed() if connection.roles != RELAY_ROLE)
        return [
            *((connection.who, connection.subscriptions.values()) for connection in direct),
            *(
                (subscriber.who, subscriber.topics())
                for subscriber in host.push.applied.relay.subscribers()
            ),
        ]

    def keep_unparked(self) -> None:
        """Read this client's later requests without delay, even after it has been idle."""
        self._connection.may_park = False

    # --- answering -------------------------------------------------------------------------

    def reply(self, response: Message, *, long: bool = False) -> None:
        """Send the response.

        Set `long` for a large response. This then raises OverloadedError if too many large
        responses are already being sent. The limit exists because all subscribers of a large
        document tend to fetch it at the same time.
        """
        if long:
            self._admit_long_reader()
        self._connection.reply(_CAPABILITY, self._request_id, response.SerializeToString())

    def propose(
        self,
        propose: Callable[[Waiter], None],
        answer: Callable[[Proposal, Outcome], Message | bytes],
        target: str = "",
        *,
        action: str = "",
    ) -> None:
        """Propose a log entry, and reply once it is applied.

        On success, `answer` builds the response. Without a `permit`, it also writes the audit
        entry, and a rejection is audited as `action`, which defaults to the operation's name.
        """
        if self._needs_guard and self.permit is None:
            raise PermissionDeniedError(NO_GUARD)
        self._connection.check_in_flight()
        propose(_OutcomeReply(self, answer, target, action or self.operation))
        self._connection.in_flight += 1
        # Free the body instead of keeping it until the commit. Only `try_admit` needs it.
        self._body = b""

    def hold(self) -> None:
        """Keep the request unanswered until `release`. The handler must not raise after this."""
        self._connection.check_in_flight()
        self._connection.in_flight += 1
        self._body = b""

    def release(self, response: Message | bytes | SsGovernError) -> None:
        """Answer a held request. Outside a handler or a `Waiter`, also call `flush_released`."""
        connection = self._connection
        connection.in_flight -= 1
        if isinstance(response, SsGovernError):
            connection.reply_error(_CAPABILITY, self._request_id, error_to_wire(response))
        else:
            body = response if isinstance(response, bytes) else response.SerializeToString()
            connection.reply(_CAPABILITY, self._request_id, body)

    def flush_released(self) -> None:
        """Send the responses of all requests that were released, on any connection."""
        self._connection.host.flush()

    @property
    def is_connected(self) -> bool:
        """Whether the client can still receive the response."""
        return self._connection.is_open

    def compute(
        self, function: Callable[[*Ts], T], *args: *Ts, then: Callable[[T], None], long: bool
    ) -> None:
        """Call `function(*args)` and pass the result to `then`, which replies or proposes.

        If `function` or `then` raises an error, that error is sent as the reply. If `long` is true,
        `function` runs outside the event loop, and so must not touch the node's state.
        """
        if not long:
            then(function(*args))
            return
        connection = self._connection
        connection.check_in_flight()
        future = connection.host.offloader.worker_queue.do(connection.asker, function, *args)
        connection.in_flight += 1
        future.add_done_callback(partial(self._resume, then))

    def wait(self, call: Callable[[], Awaitable[T]], *, then: Callable[[T], None]) -> None:
        """Await a call to other nodes and pass its result to `then`, as `compute` does."""
        connection = self._connection

        async def run() -> None:
            future: Future[T] = get_running_loop().create_future()
            try:
                with forwarding(is_guarded=False) if self._needs_guard else nullcontext():
                    future.set_result(await call())
            except SsGovernError as error:
                future.set_exception(error)
            self._resume(then, future)

        connection.check_in_flight()
        connection.host.offloader.begin(run())
        connection.in_flight += 1

    def _resume(self, then: Callable[[T], None], future: Future[T]) -> None:
        connection = self._connection
        connection.in_flight -= 1
        try:
            then(future.result())
        except SsGovernError as error:
            self._maybe_note_denial(error)
            connection.reply_error(_CAPABILITY, self._request_id, error_to_wire(error))
        connection.flush()

    def try_admit(self) -> bool:
        """Return whether an expensive query may run now.

        If it may not, the request is put aside, and its handler is called again later.
        """
        return self._connection.try_admit(_CAPABILITY, self._request_id, self._body)

    def note(
        self,
        target: str,
        *,
        action: str = "",
        detail: str = "",
        error: SsGovernError | None = None,
        changes: Sequence[Changed] | Callable[[], Sequence[Changed]] = (),
    ) -> None:
        """Record a change or a rejection in the audit, for an operation without a `Guard`."""
        if not self._audited:
            verb = action or self.operation
            audit.note(
                self._connection,
                f"{verb}_{self.capability}",
                target,
                detail=detail,
                error=error,
                changes=changes,
                operation=f"{self.capability}.{verb}",
            )

    def _maybe_note_denial(self, error: SsGovernError) -> None:
        if isinstance(error, OperationDeniedError):
            self.note(error.subject, action=error.operation.partition(".")[2], error=error)

    def _admit_long_reader(self) -> None:
        readers = self._connection.host.long_readers
        for connection in [peer for peer in readers if not peer.outbound_bytes]:
            del readers[connection]
        if len(readers) >= limits.LONG_READERS_MAX:
            raise OverloadedError(f"{len(readers)} clients are being sent long content: try again")
        readers[self._connection] = None


class _OutcomeReply:
    """Replies with the outcome of a proposal."""

    __slots__ = ("_action", "_answer", "_call", "_target")

    def __init__(
        self,
        call: NativeRequest[Any],
        answer: Callable[[Proposal, Outcome], Message | bytes],
        target: str,
        action: str,
    ) -> None:
        self._call = call
        self._answer = answer
        self._target = target
        self._action = action

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        call = self._call
        call.release(outcome.error or self._answer(proposal, outcome))
        if call.permit is not None:
            call.permit.end(outcome.error)
        elif outcome.error is not None:
            call.note(self._target, action=self._action, error=outcome.error)


def services(registry: RegistryService) -> dict[str, Any]:
    """Create a node's service object for each capability, by capability name."""
    return {
        components.name: service(registry)
        for components, service in with_component(
            NodeComponents, lambda components: components.service
        )
    }


@cache
def _operations() -> Mapping[tuple[str, str], NativeOperation[Any]]:
    return {
        (capability.name, name): operation
        for capability, table in with_component(
            NodeComponents, lambda components: components.operations
        )
        for name, operation in table.items()
    }


def answer(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    """Answer a request to a capability."""
    envelope = decode(native_pb2.CapabilityRequest, body)
    names = envelope.capability, envelope.operation
    operation = _operations().get(names)
    if operation is None:
        raise UnsupportedTypeError(
            f"this node has no {names[1][:50]!r} of a capability {names[0][:50]!r}: is it installed"
            " there?"
        )
    call = NativeRequest(connection, request_id, body, envelope, operation)
    try:
        if operation.action not in ("", GUARDED) and connection.host.access.enforced:
            _check(connection, operation, call.request)
    except (PermissionDeniedError, UnauthenticatedError) as error:
        call.note("", error=error)
        raise
    try:
        operation.answer(call)
    except PermissionDeniedError as error:
        call._maybe_note_denial(error)
        raise


def before_forwarding(request: Message) -> None:
    """Mark a request that this node sends if it has an entry for it; see `check_forwarded`."""
    match request:
        case native_pb2.CapabilityRequest():
            operation = _operations().get((request.capability, request.operation))
            is_change = operation is not None and operation.action == GUARDED
        case native_pb2.AccessRequest():
            is_change = not request.HasField("question")
        case native_pb2.UpdateRequest() | native_pb2.DeregisterRequest():
            is_change, request.author = True, forwarded_author()
        case native_pb2.ClusterCommandRequest():
            is_change = True
        case _:
            check_forwarded(is_change=isinstance(request, native_pb2.RegisterRequest))
            return
    request.audited = check_forwarded(is_change=is_change)


def _check(connection: NativeConnection, operation: NativeOperation[Any], request: Message) -> None:
    access, principal = connection.host.access, connection.principal
    key = None if operation.about is None else operation.about(request)
    if key is None:
        access.check_somewhere(principal, operation.action)
    else:
        access.check(principal, operation.action, key.namespace, key.group, key.service)
