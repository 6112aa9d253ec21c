"""The resources that a client serves, and the one worker that carries out their orders.

Invariants: an order is answered *ok* only after its handler has returned; an order without a
handler fails, because a silent *ok* would lose a compensation; a branch is reported as tried only
after its `do` has returned.
"""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import logging
import sys
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.transactions import context, limits
from ssgovern.sdk.transactions.barrier_table import BarrierTables
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.databases import like_a_request
from ssgovern.sdk.transactions.handlers import StepHandler
from ssgovern.sdk.transactions.initiator import Initiator, reason_of
from ssgovern.sdk.transactions.slots import Slots
from ssgovern.sdk.transactions.step import OrderName, Step
from ssgovern.sdk.transactions.sync_adapter import EitherWith, OnLoop, resolved
from ssgovern.sdk.transactions.values import (
    Refused,
    Steps,
    encode_payload,
    encode_result,
)
from ssgovern.sdk.transactions.worker import Worker
from ssgovern.wire.pb import transactions_pb2 as pb

_logger = logging.getLogger("ssgovern.transactions")

_THREADS, _TASKS = 16, 64
_DECLARING_S = 1.0
"""How long an order waits for its handler, which a starting program may be about to declare."""
_LEASE_MARGIN_S = 2.0
"""Covers the wait for a slot, and the way of the answer."""
_SLOW_MS = 1_000
"""A `do` that took this long, or ended this close to its deadline, may have been overtaken."""
_UNDO_AGAIN_S = (0.0, 1.0, 2.0, 4.0)
_ORDERS: dict[int, OrderName] = {
    pb.DO: "do",
    pb.CONFIRM: "confirm",
    pb.UNDO: "undo",
    pb.CHECK: "check",
}


@dataclass(slots=True)
class _Served:
    """One resource."""

    handlers: dict[OrderName, StepHandler] = field(default_factory=dict)
    default_check: StepHandler | None = None
    concurrency: int | None = None
    timeout_s: float | None = None
    slots: dict[bool, Slots] = field(default_factory=dict)
    """For `do` and for the other orders, from the first of each."""
    has_warned: bool = False

    def handler(self, order: OrderName) -> StepHandler | None:
        return self.handlers.get(order, self.default_check if order == "check" else None)

    @property
    def slot_count(self) -> int:
        is_async = self.handlers and all(map(inspect.iscoroutinefunction, self.handlers.values()))
        return self.concurrency or (_TASKS if is_async else _THREADS)


class Participant:
    """A client's resources. It serves them from the first handler until the client closes."""

    def __init__(self, client: CapabilityClient) -> None:
        self.client = client
        self._tables = BarrierTables()
        self.initiator = Initiator(client, self._tables)
        self._resources: dict[str, _Served] = {}
        self._worker: Worker | None = None
        self._process = client.runtime.random_bytes(8).hex()
        self._lanes: list[str] = []
        self._faults = HourlyWarnings(_logger)

    @property
    def any_resource(self) -> str:
        """The name of a resource that is served; "" if there is none."""
        return next(iter(self._offered()), "")

    def _offered(self) -> dict[str, _Served]:
        return {
            name: served
            for name, served in list(self._resources.items())
            if served.handlers or served.default_check
        }

    def configure(
        self,
        resource: str,
        check: StepHandler | None,
        concurrency: int | None,
        timeout_s: float | None,
    ) -> None:
        """Set those of a resource's options that are given."""
        served = self._resources.setdefault(resource, _Served())
        if served.slots and concurrency not in (None, served.slot_count):
            raise InvalidArgumentError(
                f"resource {resource!r} is in use: set its concurrency before its handlers",
                field="concurrency",
            )
        served.default_check = check or served.default_check
        served.concurrency = concurrency or served.concurrency
        served.timeout_s = timeout_s or served.timeout_s
        self.maybe_serve()

    def declare(self, resource: str, order: OrderName, handler: StepHandler) -> None:
        """Set the handler of a resource's order."""
        handlers = self._resources.setdefault(resource, _Served()).handlers
        if order in handlers:
            raise InvalidArgumentError(f"resource {resource!r} already has a `{order}` handler")
        handlers[order] = handler
        self.maybe_serve()

    def handler(self, resource: str, order: OrderName) -> StepHandler:
        """Return the handler of a resource's order. Raises InvalidArgumentError."""
        served = self._resources.get(resource)
        if served is None or (handler := served.handler(order)) is None:
            raise InvalidArgumentError(
                f"resource {resource!r} has no `{order}` handler: declare one with"
                f" @resource.{order}, even if it has nothing to do"
            )
        return handler

    # --- orders ----------------------------------------------------------------------------

    def maybe_serve(self) -> None:
        """Offer the declared resources, if the client is open."""
        client, loop, offered = self.client, self.client.loop, self._offered()
        if loop is None or not offered:
            return
        client.check_open()
        if self._worker is None:
            self._worker = Worker(
                client, self._carry_out, taken=self._taken, renew_offers=self._follow_lanes
            )
            # Orders must not inherit the request in which a resource was declared.
            task = loop.create_task(
                self._serve(self._worker), name="ssgovern worker", context=contextvars.Context()
            )
            client.cancel_on_close(task)
        timeouts_s = (
            served.timeout_s or limits.ORDER_LEASE_MS / 1000 for served in offered.values()
        )
        client.finish_on_close(self._worker.finish, max(timeouts_s))
        # The slots bound the orders, so the worker's own bound must never be reached first.
        self._worker.room = sum(2 * served.slot_count for served in offered.values()) + _TASKS
        self._worker.offer(
            pb.Offer(
                namespace=client.namespace,
                resource=name,
                process=self._process,
                lanes=self._lanes,
                slots=served.slot_count,
                lease_ms=round((served.timeout_s + _LEASE_MARGIN_S) * 1000)
                if served.timeout_s
                else 0,
            )
            for name, served in offered.items()
        )

    async def _serve(self, worker: Worker) -> None:
        try:
            await self._follow_lanes()
            await worker.run()
        except Exception:
            _logger.exception("this process no longer serves its resources")
        finally:
            for served in self._resources.values():
                for slots in served.slots.values():
                    slots.close()

    async def _follow_lanes(self) -> None:
        """Offer the resources again if this process's lanes have changed."""
        lanes = await context.lanes_of_process(self.client)
        # A process that has deregistered, as it does before it stops, stays in its lanes.
        if lanes is not None and lanes != self._lanes and not self.client.is_closed:
            self._lanes = lanes
            self.maybe_serve()

    def _taken(self) -> Iterator[pb.Taken]:
        for name, served in self._resources.items():
            for is_do, slots in served.slots.items():
                if slots.taken:
                    # A handler that is declared late may have changed the offer's number.
                    count = max(served.slot_count - slots.count + slots.taken, 0)
                    yield pb.Taken(resource=name, is_do=is_do, count=count)

    def _slots(self, step: Step) -> Slots:
        served, is_do = self._resources[step.resource], step.order == "do"
        if is_do not in served.slots:
            assert self._worker is not None, "an open client with a handler has a worker"
            served.slots[is_do] = Slots(served.slot_count, self._worker.ask_again)
        return served.slots[is_do]

    async def _carry_out(self, order: pb.Order) -> pb.Answer:
        served, name = self._resources[order.resource], _ORDERS[order.kind]
        step = Step(
            self.client,
            order.id,
            order.number,
            order.resource,
            name,
            order.payload,
            details=order,
            tables=self._tables,
        )
        if not await self._slots(step).acquire():
            return pb.Answer(is_busy=True)
        if served.timeout_s is None:
            return await self._answer_in_slot(step, order)
        running = asyncio.get_running_loop().create_task(
            self._answer_in_slot(step, order), name="handler"
        )
        self.client.cancel_on_close(running)
        try:
            async with asyncio.timeout(served.timeout_s):
                return await asyncio.shield(running)
        except TimeoutError:
            # A thread cannot be stopped, so its task keeps the slot until it ends.
            if inspect.iscoroutinefunction(served.handler(name)):
                running.cancel()
            reason = f"no end in {served.timeout_s:g} s"
            kind = step.resource, step.order, reason
            self._faults.fault(kind, "%r failed, and will be repeated: %s", step, reason)
            return pb.Answer(result=pb.RETRY, reason=reason)

    async def _answer_in_slot(self, step: Step, order: pb.Order) -> pb.Answer:
        now_ms = self.client.runtime.wall_ms
        try:
            if self._resources[step.resource].handler(step.order) is None:
                await asyncio.sleep(_DECLARING_S)
            began_ms = now_ms()
            with context.continuing(order.traceparent, order.lane):
                answer = await self._answer(step)
                if step.order == "do" and now_ms() > min(
                    began_ms + _SLOW_MS, order.deadline_ms - _SLOW_MS
                ):
                    await self._maybe_undo_again(step, order, answer.value)
        finally:
            self._slots(step).release()
        answer.finding = step.passage.finding
        return answer

    async def _answer(self, step: Step) -> pb.Answer:
        try:
            returned = await self.run(step)
            _check_block(step)
            if step.order == "check" and not isinstance(returned, bool):
                raise TypeError("a `check` handler returns what `step.barrier(db)` yields")
        except Exception as error:  # noqa: BLE001 - logged with its traceback
            if _is_refusal(error):
                return pb.Answer(result=pb.REFUSED, reason=reason_of(_first_of(error)))
            # An error's text may name the transaction, so only its type tells faults apart.
            kind = step.resource, step.order, type(error)
            self._faults.fault(kind, "%r failed, and will be repeated", step, exc_info=True)
            return pb.Answer(result=pb.RETRY, reason=reason_of(error))
        if step.order == "check" and not returned:
            return pb.Answer(result=pb.REFUSED)
        return pb.Answer(result=pb.OK, value=self._result_of(step, returned))

    async def _maybe_undo_again(self, late: Step, order: pb.Order, result: bytes) -> None:
        """Undo a `do` that has no barrier, if its `undo` may have come before its end."""
        if late.blocks_asked:
            return
        try:
            status = await Coordinator(self.client).status(late.transaction, resource=late.resource)
        except SsGovernError as error:
            _logger.warning("%r was slow, and may have ended after its undo: %s", late, error)
            return
        if status.state not in (pb.UNDOING, pb.UNDONE) or status.cause == pb.REUSED:
            return
        order.result = result
        step = Step(
            self.client,
            late.transaction,
            late.number,
            late.resource,
            "undo",
            late.payload,
            details=order,
            tables=self._tables,
        )
        _logger.warning("%r has ended too late, so `undo` runs once more", late)
        for pause_s in _UNDO_AGAIN_S:
            await asyncio.sleep(pause_s)
            if (answer := await self._answer(step)).result != pb.RETRY:
                break
        if answer.result != pb.OK:
            _logger.error("%r has failed for good: undo it by hand (%s)", step, answer.reason)

    async def run(self, step: Step) -> Any:
        """Run a step's handler: on the loop if it is asynchronous, else in a thread."""
        handler = self.handler(step.resource, step.order)
        if inspect.iscoroutinefunction(handler):
            return await handler(step)
        # A lambda or a decorator may hide a coroutine function.
        return await resolved(await self._slots(step).in_thread(like_a_request()(handler), step))

    def _result_of(self, step: Step, returned: object) -> bytes:
        """Return the result of a handler that has returned. What it returned never fails it."""
        if step.order != "do":
            return b""
        if step.passage.result or returned is None:
            return step.passage.result
        problem = "a repeat would not give it: set `step.result` inside the barrier block"
        try:
            if not step.has_block:
                return encode_result(returned)
        except SsGovernError as error:
            problem = error.message
        served = self._resources[step.resource]
        # A try's caller gets the value anyway.
        if not (served.has_warned or context.present_xid() == step.transaction):
            served.has_warned = True
            _logger.warning("what `do` of %r returns is not kept; %s", step.resource, problem)
        return b""

    # --- initiators' calls -----------------------------------------------------------------

    async def join(
        self, resource: str, payload: object, run: Callable[[Step], Awaitable[Any]], on_loop: OnLoop
    ) -> Any:
        """Add a TCC branch to the present transaction, and `run` its `do`."""
        xid, coordinator, number = context.present_xid(), Coordinator(self.client), 0
        try:
            for order in ("do", "confirm", "undo"):
                self.handler(resource, order)
            encoded = encode_payload(payload)
            if not xid:
                raise InvalidArgumentError(
                    f"resource {resource!r} has no transaction to join: call it inside"
                    " `registry.transaction()`, or in a governed request with the header TX_XID"
                )
            joining = coordinator.join(
                xid,
                resource,
                pb.TCC,
                payload=encoded,
                lane=context.present_lane(),
                will_report=True,
            )
            number = (await on_loop(joining)).number
            context.mark_span(xid)
            step = Step(self.client, xid, number, resource, "do", encoded, tables=self._tables)
            began_ms, result = self.client.runtime.wall_ms(), b""
            try:
                returned = await run(step)
                result = self._result_of(step, returned)
            finally:
                if self.client.runtime.wall_ms() > began_ms + _SLOW_MS and not isinstance(
                    sys.exception(), asyncio.CancelledError
                ):
                    await on_loop(self._maybe_undo_again(step, pb.Order(mode=pb.TCC), result))
            _check_block(step)
            await on_loop(coordinator.report(xid, number, resource, tried=result))
        except BaseException as error:
            reason = reason_of(error)
            self.initiator.spoil(xid, f"{resource}: {reason}")
            if number and isinstance(error, Exception):
                try:
                    await on_loop(coordinator.report(xid, number, resource, failure=reason))
                except SsGovernError as failure:
                    # A branch without a report cannot commit either.
                    _logger.debug("the failed try in %s was not reported: %s", xid, failure)
            raise
        return returned

    def message(
        self, resource: str, message_id: str, steps: Steps, db: object, timeout: float, on: OnLoop
    ) -> EitherWith[bool]:
        """Return the block of a message that a resource checks."""
        self.handler(resource, "check")
        return self.initiator.message(resource, message_id, steps, db, timeout, on)


def _check_block(step: Step) -> None:
    """Raise the error of a barrier block that the handler has caught, and not run again."""
    if step.blocks_asked > step.blocks_entered:
        _logger.error("%r has run without its barrier: write `with step.barrier(db):`", step)
    if step.failure is not None:
        raise step.failure


def _is_refusal(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return any(map(_is_refusal, error.exceptions))
    return isinstance(error, Refused)


def _first_of(error: BaseException) -> BaseException:
    while isinstance(error, BaseExceptionGroup):
        error = next(filter(_is_refusal, error.exceptions))
    return error
