"""The resources that a client serves, and the one worker that carries out their orders.

Invariants: an order is answered *ok* only after its handler has returned; an order without a
handler fails, because a silent *ok* would lose a compensation.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import logging
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Any, TypeVar

from ssgovern.capabilities.transactions import validation
from ssgovern.capabilities.transactions.client import Coordinator
from ssgovern.capabilities.transactions.sdk import context
from ssgovern.capabilities.transactions.sdk.either import EitherWith, OnLoop, directly, resolved
from ssgovern.capabilities.transactions.sdk.initiating import Initiator, reason_of
from ssgovern.capabilities.transactions.sdk.step import OrderName, Step
from ssgovern.capabilities.transactions.sdk.values import Refused, Steps, encode_payload
from ssgovern.capabilities.transactions.worker import Worker
from ssgovern.client import arguments
from ssgovern.client.capability import CapabilityClient
from ssgovern.errors import InvalidArgumentError
from ssgovern.runtime.threads import NativeExecutor
from ssgovern.wire.pb import transactions_pb2 as pb

_logger = logging.getLogger("ssgovern.transactions")

StepHandler = Callable[[Step], Any]
H = TypeVar("H", bound=StepHandler)

_THREADS = 16
_DECLARING_S = 1.0
"""How long an order waits for its handler, which a starting program may be about to declare."""
_ORDERS: dict[int, OrderName] = {
    pb.DO: "do",
    pb.CONFIRM: "confirm",
    pb.UNDO: "undo",
    pb.CHECK: "check",
}


class Participant:
    """A client's resources. It serves them from the first handler until the client closes."""

    def __init__(self, client: CapabilityClient) -> None:
        self.client = client
        self.initiator = Initiator(client)
        self._handlers: dict[str, dict[OrderName, StepHandler]] = {}
        self._worker: Worker | None = None
        self._threads = NativeExecutor(_THREADS, thread_name_prefix="ssgovern steps")
        self._process = client.runtime.random_bytes(8).hex()

    @property
    def any_resource(self) -> str:
        """The name of a resource that is served; "" if there is none."""
        return next(iter(self._handlers), "")

    def declare(self, resource: str, order: OrderName, handler: StepHandler) -> None:
        """Set the handler of a resource's order."""
        arguments.function(order, handler)
        if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
            raise InvalidArgumentError("a generator cannot be a handler: it would never run")
        if order in self._handlers.setdefault(resource, {}):
            raise InvalidArgumentError(f"resource {resource!r} already has a `{order}` handler")
        self._handlers[resource][order] = handler
        self.maybe_serve()

    def handler(self, resource: str, order: OrderName) -> StepHandler:
        """Return the handler of a resource's order. Raises InvalidArgumentError."""
        handler = self._handlers.get(resource, {}).get(order)
        if handler is None:
            raise InvalidArgumentError(
                f"resource {resource!r} has no `{order}` handler: declare one with"
                f" @resource.{order}, even if it has nothing to do"
            )
        return handler

    def maybe_serve(self) -> None:
        """Offer the declared resources, if the client is open."""
        client, loop = self.client, self.client.loop
        if loop is None or not self._handlers:
            return
        client.check_open()
        if self._worker is None:
            self._worker = Worker(client, self._carry_out)
            # Orders must not inherit the request in which a resource was declared.
            task = loop.create_task(
                self._serve(self._worker), name="ssgovern worker", context=contextvars.Context()
            )
            client.cancel_on_close(task)
        self._worker.offer(
            pb.Offer(namespace=client.namespace, resource=each, process=self._process)
            for each in self._handlers
        )

    async def _serve(self, worker: Worker) -> None:
        try:
            await worker.run()
        except Exception:
            _logger.exception("this process no longer serves its resources")
        finally:
            self._threads.shutdown(wait=False, cancel_futures=True)

    async def _carry_out(self, order: pb.Order) -> tuple[pb.Result, str]:
        resource, name = order.resource, _ORDERS[order.kind]
        step = Step(self.client, order.id, order.number, resource, name, order.payload)
        if name not in self._handlers[resource]:
            await asyncio.sleep(_DECLARING_S)
        with context.continuing(order.traceparent):
            try:
                result = await self.run(step)
                if name == "check" and not isinstance(result, bool):
                    raise TypeError("a `check` handler returns what `step.barrier(db)` yields")
            except Exception as error:
                if _is_refusal(error):
                    return pb.REFUSED, reason_of(_first_of(error))
                _logger.warning("%r failed, and will be repeated", step, exc_info=True)
                return pb.RETRY, reason_of(error)
        return (pb.REFUSED if name == "check" and not result else pb.OK), ""

    async def run(self, step: Step) -> Any:
        """Run a step's handler: on the loop if it is asynchronous, else in a thread."""
        handler = self.handler(step.resource, step.order)
        if inspect.iscoroutinefunction(handler):
            return await handler(step)
        future = self._threads.submit(contextvars.copy_context().run, handler, step)
        # A lambda or a decorator may hide a coroutine function.
        return await resolved(await asyncio.wrap_future(future))

    async def join(self, resource: str, payload: object) -> Step:
        """Add a TCC branch to the present transaction; return its `do`."""
        for order in ("do", "confirm", "undo"):
            self.handler(resource, order)
        xid, encoded = context.present_xid(), encode_payload(payload)
        if not xid:
            raise InvalidArgumentError(
                f"resource {resource!r} has no transaction to join: call it inside"
                " `registry.transaction()`, or in a governed request with the header TX_XID"
            )
        joined = await Coordinator(self.client).join(xid, resource, pb.TCC, payload=encoded)
        context.mark_span(xid)
        return Step(self.client, xid, joined.number, resource, "do", encoded)

    def message(
        self, resource: str, message_id: str, steps: Steps, db: object, timeout: float, on: OnLoop
    ) -> EitherWith[bool]:
        """Return the block of a message that a resource checks."""
        self.handler(resource, "check")
        return self.initiator.message(resource, message_id, steps, db, timeout, on)


def _is_refusal(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return any(map(_is_refusal, error.exceptions))
    return isinstance(error, Refused)


def _first_of(error: BaseException) -> BaseException:
    while isinstance(error, BaseExceptionGroup):
        error = next(filter(_is_refusal, error.exceptions))
    return error


class ResourceHandlers:
    """The decorators of a resource. A handler takes a `Step`; a plain `def` runs in a thread."""

    def __init__(self, participant: Participant, name: str) -> None:
        validation.check_resource(arguments.text("name", name))
        self._participant, self.name = participant, name

    def __repr__(self) -> str:
        return f"<Resource {self.name}>"

    def do(self, handler: H) -> H:
        """Declare a step of a saga or message, or TCC's try. It raises Refused to say no."""
        self._declare("do", handler)
        return handler

    def undo(self, handler: H) -> H:
        """Declare what takes a `do` back. It is also sent if that `do` failed or never ran."""
        self._declare("undo", handler)
        return handler

    def confirm(self, handler: H) -> H:
        """Declare what makes TCC's try final. Sagas and messages never send it."""
        self._declare("confirm", handler)
        return handler

    def check(self, handler: H) -> H:
        """Declare what tells whether the block of a `message` has committed."""
        self._declare("check", handler)
        return handler

    def _declare(self, order: OrderName, handler: StepHandler) -> None:
        self._participant.declare(self.name, order, handler)


class Resource(ResourceHandlers):
    """Something that takes part in transactions. Made by `Registry.resource`."""

    async def join(self, payload: object = None) -> Any:
        """Add a TCC branch to the present transaction, run `do` here, and return its result.

        Each call adds a branch. Raises what `do` raises, or RevisionConflictError if the
        transaction is no longer open.
        """
        return await self._participant.run(await self._participant.join(self.name, payload))

    def message(
        self,
        id: str,  # noqa: A002
        steps: Steps,
        db: object,
        *,
        timeout: float = 10.0,
    ) -> AbstractAsyncContextManager[bool]:
        """Run a block in a database transaction; the steps are done if, and only if, it commits.

        It yields false if a block with this id has already committed. If this process dies, the
        resource's `check` decides after `timeout` seconds. Raises Refused for an id that has been
        dropped. `db` is as in `Step.barrier`.
        """
        return self._participant.message(self.name, id, steps, db, timeout, directly)
