"""What clients ask of capabilities: one type of request for all, so that no two can collide.

Finds the operation, checks the right that it takes, and answers. Knows no capability by name: each
brings a table of `NativeOperation`s, and its use cases as an object made with this node's shards.
Invariant: an operation answers once, when it is decided or at once.
"""

from __future__ import annotations

from asyncio import Future, get_running_loop
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import Any, Generic, TypeVar, TypeVarTuple

from google.protobuf.message import Message

from ssgovern import limits
from ssgovern.api.gateway import Gateway
from ssgovern.api.native import audit
from ssgovern.api.native.connection import NativeConnection
from ssgovern.capability import with_piece
from ssgovern.errors import (
    OverloadedError,
    PermissionDeniedError,
    SsGovernError,
    UnauthenticatedError,
    UnsupportedTypeError,
)
from ssgovern.model import Outcome, Reach, ServiceKey
from ssgovern.registry.sessions import Session
from ssgovern.replication.primary import Proposal, Waiter
from ssgovern.service.audit import Changed
from ssgovern.service.registry import RegistryService
from ssgovern.wire.codec import decode, error_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2, native_pb2

R = TypeVar("R", bound=Message)
T = TypeVar("T")
Ts = TypeVarTuple("Ts")
_CAPABILITY = MessageType.CAPABILITY


@dataclass(frozen=True, slots=True)
class NativeOperation(Generic[R]):
    """Something that clients ask of a capability."""

    request: type[R]
    answer: Callable[[NativeRequest[R]], None]
    """Calls `reply` or `propose` of what it gets, or raises why not."""
    action: str
    """The right that it takes."""
    about: Callable[[R], model_pb2.ServiceKey] | None = None
    """For what; None: for anything at all, and `NativeRequest.reach` says what may be told."""


class NativeRequest(Generic[R]):
    """A request to a capability, until it is answered."""

    __slots__ = (
        "_body",
        "_connection",
        "_request_id",
        "capability",
        "is_node",
        "operation",
        "request",
        "service",
    )

    def __init__(
        self,
        connection: NativeConnection,
        request_id: int,
        body: bytes,
        names: tuple[str, str],
        request: R,
    ) -> None:
        self._connection = connection
        self._request_id = request_id
        self._body = body
        self.capability, self.operation = names
        self.request = request
        self.service: Any = connection.host.services.get(self.capability)
        """The capability's use cases on this node."""
        self.is_node = connection.is_node
        """Whether the client is a node that forwards the request of an authenticated caller."""

    @property
    def name(self) -> str:
        """Who asks; empty: access is not controlled."""
        principal = self._connection.principal
        return "" if principal is None else principal.name

    def reach(self, asked: list[model_pb2.ServiceKey], group: str) -> Reach | None:
        """Return what of a group may be told; None: all. `asked` is what a request says of that."""
        return self._connection.reach(asked, like=f"{self.capability}@@{group}")

    def check(self, action: str, key: ServiceKey) -> None:
        """Raise unless who asks has one more right for something."""
        self._connection.host.access.check(self._connection.principal, action, *key)

    @property
    def now_ms(self) -> float:
        """Monotonic time."""
        return self._connection.host.now_ms()

    @property
    def gateway(self) -> Gateway:
        """The way to other nodes."""
        return self._connection.host.elsewhere.gateway

    # --- answering -------------------------------------------------------------------------

    def reply(self, response: Message, *, long: bool = False) -> None:
        """Answer. `long`: at most so many clients are being sent such answers at a time.

        Raises OverloadedError: who is told of something long tends to ask when all others do.
        """
        if long:
            self._check_room()
        self._connection.reply(_CAPABILITY, self._request_id, response.SerializeToString())

    def propose(
        self,
        propose: Callable[[Waiter], None],
        answer: Callable[[Proposal, Outcome], Message | bytes],
        target: str,
        *,
        action: str = "",
    ) -> None:
        """Have something decided by the log, and answer then.

        `answer` makes the answer, and notes what was done; what is refused is noted here, as
        `action` (by default the operation's name).
        """
        self._connection.take_slot()
        propose(_Reply(self, answer, target, action or self.operation))
        self._connection.in_flight += 1

    def compute(
        self, function: Callable[[*Ts], T], *args: *Ts, then: Callable[[T], None], long: bool
    ) -> None:
        """Call a function that reads what was asked, and `then` with what it returns.

        `then` replies or proposes; what either raises is the answer. `long`: it may take long and
        is done beside the loop, so the function touches nothing of the node's.
        """
        if not long:
            then(function(*args))
            return
        connection = self._connection
        connection.take_slot()
        looking = connection.host.elsewhere.aside.do(connection.asker, function, *args)
        connection.in_flight += 1
        looking.add_done_callback(partial(self._go_on, then))

    def wait(self, ask: Callable[[], Awaitable[T]], *, then: Callable[[T], None]) -> None:
        """Ask other nodes first, and call `then` with what they answer, as `compute` does."""
        connection = self._connection

        async def asking() -> None:
            answered: Future[T] = get_running_loop().create_future()
            try:
                answered.set_result(await ask())
            except SsGovernError as error:
                answered.set_exception(error)
            self._go_on(then, answered)

        connection.take_slot()
        connection.host.elsewhere.begin(asking())
        connection.in_flight += 1

    def _go_on(self, then: Callable[[T], None], looked: Future[T]) -> None:
        connection = self._connection
        connection.in_flight -= 1
        try:
            then(looked.result())
        except SsGovernError as error:
            connection.reply_error(_CAPABILITY, self._request_id, error_to_wire(error))
        connection.flush()

    def has_turn(self) -> bool:
        """Tell whether a long question is to be answered now. If not, it comes again."""
        return self._connection.has_turn(_CAPABILITY, self._request_id, self._body)

    def note(
        self,
        target: str,
        *,
        action: str = "",
        detail: str = "",
        error: SsGovernError | None = None,
        changes: Sequence[Changed] | Callable[[], Sequence[Changed]] = (),
    ) -> None:
        """Write down in the audit what was done, or refused."""
        name = f"{action or self.operation}_{self.capability}"
        audit.note(self._connection, name, target, detail=detail, error=error, changes=changes)

    def _check_room(self) -> None:
        readers = self._connection.host.long_readers
        for each in [each for each in readers if not each.outbound_bytes]:
            del readers[each]
        if len(readers) >= limits.LONG_READERS_MAX:
            raise OverloadedError(f"{len(readers)} clients are being sent long content: ask again")
        readers[self._connection] = None


class _Reply:
    """Answers with what was decided."""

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
        connection = call._connection
        connection.in_flight -= 1
        if outcome.error is not None:
            call.note(self._target, action=self._action, error=outcome.error)
            connection.reply_error(_CAPABILITY, call._request_id, error_to_wire(outcome.error))
            return
        response = self._answer(proposal, outcome)
        body = response if isinstance(response, bytes) else response.SerializeToString()
        connection.reply(_CAPABILITY, call._request_id, body)


def services(registry: RegistryService) -> dict[str, Any]:
    """Return the use cases of all capabilities on a node, by their names."""
    return {each.name: service(registry) for each, service in with_piece("service")}


@cache
def _operations() -> Mapping[tuple[str, str], NativeOperation[Any]]:
    return {
        (capability.name, name): operation
        for capability, table in with_piece("operations")
        for name, operation in table.items()
    }


def answer(connection: NativeConnection, _session: Session, request_id: int, body: bytes) -> None:
    """Answer a request to a capability."""
    wanted = decode(native_pb2.CapabilityRequest, body)
    names = wanted.capability, wanted.operation
    operation = _operations().get(names)
    if operation is None:
        raise UnsupportedTypeError(
            f"this node has no {names[1][:50]!r} of a capability {names[0][:50]!r}: is it installed"
            " there?"
        )
    call = NativeRequest(
        connection, request_id, body, names, decode(operation.request, wanted.body)
    )
    try:
        if connection.host.access.enforced:
            _check(connection, operation, call.request)
    except (PermissionDeniedError, UnauthenticatedError) as error:
        call.note("", error=error)
        raise
    operation.answer(call)


def _check(connection: NativeConnection, operation: NativeOperation[Any], request: Message) -> None:
    access, principal = connection.host.access, connection.principal
    if operation.about is None:
        access.check_somewhere(principal, operation.action)
    else:
        key = operation.about(request)
        access.check(principal, operation.action, key.namespace, key.group, key.service)
