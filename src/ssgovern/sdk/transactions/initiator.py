"""Begins and decides transactions, for the asynchronous and the blocking client alike.

Invariants: a commit that did not happen never looks like success; a message is decided only as its
barrier row says.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ssgovern.errors import (
    ClosedError,
    InvalidArgumentError,
    NotFoundError,
    RevisionConflictError,
    SsGovernError,
    in_doubt,
)
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.transactions import barrier, context, validation
from ssgovern.sdk.transactions.barrier_table import BarrierTables
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.databases import database_of
from ssgovern.sdk.transactions.discarded_writes import discarded
from ssgovern.sdk.transactions.failed_calls import FailedCalls
from ssgovern.sdk.transactions.ids import checksum_of
from ssgovern.sdk.transactions.step import OrderName, Step
from ssgovern.sdk.transactions.sync_adapter import EitherWith, OnLoop
from ssgovern.sdk.transactions.values import (
    ENDED,
    OnFailedCall,
    Refused,
    Steps,
    TransactionOutcome,
    TransactionState,
    encode_steps,
    results_from,
)
from ssgovern.wire.pb import transactions_pb2 as pb

_logger = logging.getLogger("ssgovern.transactions")

_PHASE_TWO_S = 5.0
"""How long the end of a block waits for its branches to confirm or undo."""
_STATES: dict[int, TransactionState] = {
    pb.UNKNOWN: "unknown",
    pb.OPEN: "open",
    pb.COMMITTING: "committing",
    pb.COMMITTED: "committed",
    pb.UNDOING: "undoing",
    pb.UNDONE: "undone",
}


class Initiator:
    """The transactions that one client begins. See `Registry` for each method's contract."""

    def __init__(self, client: CapabilityClient, tables: BarrierTables) -> None:
        self._client, self._coordinator, self._tables = client, Coordinator(client), tables
        self._open: dict[str, str] = {}
        """The xids whose blocks run here, each with the reason why it must not commit, if any."""
        self._faults = HourlyWarnings(_logger)

    def spoil(self, xid: str, reason: str) -> None:
        """Keep a block of this client from committing, even if the nodes learn of no failure."""
        if self._open.get(xid) == "":
            self._open[xid] = reason

    async def saga(
        self, saga_id: str, steps: Steps, timeout: float, wait: float | None, name: str
    ) -> TransactionOutcome:
        """Begin a saga, and wait for its end."""
        timeout_s = arguments.seconds("timeout", timeout)
        wait_s = timeout_s + _PHASE_TWO_S if wait is None else arguments.seconds("wait", wait)
        until_s = asyncio.get_running_loop().time() + wait_s
        self._client.check_open()
        status, was_open = None, not self._client.is_closed
        try:
            status = await self._coordinator.begin_steps(
                self._checked(saga_id),
                encode_steps(steps),
                timeout_s,
                name=arguments.text("name", name),
                traceparent=context.traceparent(),
                lane=context.present_lane(),
                wait_s=wait_s,
            )
            context.mark_span(saga_id)
            status = await self._ended(status, until_s)
        except SsGovernError as error:
            if status is None and not (was_open and isinstance(error, ClosedError)):
                raise
            raise in_doubt(error) from None
        if status.cause == pb.REUSED:
            raise _reused(saga_id)
        return _outcome_of(status)

    async def outcome(self, transaction_id: str, wait: float) -> TransactionOutcome:
        """Return a transaction's outcome, after waiting for its end."""
        until_s = asyncio.get_running_loop().time() + arguments.seconds("wait", wait)
        status = await self._coordinator.status(self._checked(transaction_id))
        return _outcome_of(await self._ended(status, until_s))

    async def _ended(self, status: pb.Status, until_s: float) -> pb.Status:
        while status.state not in (pb.UNKNOWN, *ENDED) and status.cause != pb.REUSED:
            left_s = until_s - asyncio.get_running_loop().time()
            if left_s < 0.001:
                break
            if status.state == pb.COMMITTING:
                # The node does not wait for AT branches, so it may answer at once.
                await asyncio.sleep(min(left_s, 0.02))
            status = await self._coordinator.status(status.id, wait_s=left_s)
        return status

    def _checked(self, transaction_id: str) -> str:
        validation.check_id(self._client.namespace, arguments.text("id", transaction_id))
        return transaction_id

    def transaction(
        self, name: str, timeout: float, on_failed_call: OnFailedCall | None, on_loop: OnLoop
    ) -> EitherWith[str]:
        """Return the block of a transaction that branches join."""
        name, timeout_s = arguments.text("name", name), arguments.seconds("timeout", timeout)
        if on_failed_call not in (None, "undo", "commit"):
            raise InvalidArgumentError(
                'on_failed_call must be "undo" or "commit"', field="on_failed_call"
            )
        return EitherWith(lambda _: self._transaction(name, timeout_s, on_failed_call, on_loop))

    @asynccontextmanager
    async def _transaction(
        self, name: str, timeout_s: float, on_failed_call: OnFailedCall | None, on_loop: OnLoop
    ) -> AsyncIterator[str]:
        coordinator, calls = self._coordinator, FailedCalls(on_failed_call)
        if xid := context.present_xid():
            try:
                with context.reporting_calls(calls.on_outcome, overrides=bool(on_failed_call)):
                    yield xid
                calls.check(xid)
            except BaseException as error:
                # A caller that catches the error must not commit half of this block.
                self.spoil(xid, reason_of(error))
                try:
                    await on_loop(coordinator.decide(xid, commit=False, reason=reason_of(error)))
                except SsGovernError as failure:
                    _logger.warning("a part of %s failed, but could not undo it: %s", xid, failure)
                raise
            return
        xid = await on_loop(coordinator.begin(name, timeout_s, traceparent=context.traceparent()))
        context.mark_span(xid)
        self._open[xid] = ""
        try:
            with context.inside(xid), context.reporting_calls(calls.on_outcome, overrides=True):
                yield xid
            if self._open[xid]:
                raise Refused(f"transaction {xid} was undone: {self._open[xid]}")
            calls.check(xid)
        except BaseException as error:
            wait_s = _PHASE_TWO_S if isinstance(error, Exception) else 0.0
            reason = self._open[xid] or reason_of(error)
            try:
                await on_loop(coordinator.decide(xid, commit=False, reason=reason, wait_s=wait_s))
            except SsGovernError as failure:
                _logger.warning("transaction %s will be undone at its deadline: %s", xid, failure)
            raise
        finally:
            del self._open[xid]
        try:
            status = await on_loop(coordinator.decide(xid, commit=True, wait_s=_PHASE_TWO_S))
        except SsGovernError as failure:
            raised = in_doubt(failure) if isinstance(failure, ClosedError) else failure
            raised.add_note(f"transaction {xid} may have committed: ask `transaction_outcome`")
            raise raised from None
        if status.state == pb.UNKNOWN:
            raise NotFoundError(f"transaction {xid} ended long before its block did", id=xid)
        if not _outcome_of(status).committed:
            raise Refused(f"transaction {xid} was undone: {status.reason or 'it timed out'}")

    def message(
        self, check: str, message_id: str, steps: Steps, db: object, timeout: float, on_loop: OnLoop
    ) -> EitherWith[bool]:
        """Return the block of a two-phase message, whose checks go to the resource `check`."""
        encoded, timeout_s = encode_steps(steps), arguments.seconds("timeout", timeout)
        self._checked(message_id)
        checksum = checksum_of(check, (pb.Step(resource=r, payload=p) for r, p in encoded))

        def step_of(status: pb.Status, order: OrderName) -> Step:
            details = pb.Order(began_ms=status.began_ms, checksum=checksum)
            step = Step(
                self._client, message_id, 0, check, order, details=details, tables=self._tables
            )
            step.passage.is_resent = status.resent
            return step

        async def begin() -> pb.Status:
            status: pb.Status = await on_loop(
                self._coordinator.begin_steps(
                    message_id,
                    encoded,
                    timeout_s,
                    check_resource=check,
                    traceparent=context.traceparent(),
                    lane=context.present_lane(),
                )
            )
            context.mark_span(message_id)
            return status

        async def decide_after(error: Exception, status: pb.Status) -> None:
            # A commit may fail and yet take effect, so only the barrier knows the decision.
            try:
                async with step_of(status, "check").barrier(db) as done:
                    has_committed = done
            except Exception as failure:  # noqa: BLE001 - the block's own error is raised
                # The second failure usually follows from the first, such as a lost connection.
                text = "message %s will be checked later, after %s"
                self._faults.fault((text, type(error)), text, message_id, reason_of(error))
                error.add_note(f"the check of message {message_id} failed too: {failure!r}")
                return
            await on_loop(self._release(status, has_committed, reason_of(error)))
            if has_committed:
                error.add_note(f"message {message_id} has committed nevertheless")

        @asynccontextmanager
        async def block(may_suspend: bool) -> AsyncIterator[bool]:
            database = database_of(db, may_suspend=may_suspend)
            await database.check_idle()
            # The first run may be one that a check has ended, without the nodes knowing it yet.
            for _ in range(2):
                status = await begin()
                if _outcome_of(status).undone:
                    break
                if _outcome_of(status).committed:
                    # Its row may have been cleaned already.
                    async with discarded(database):
                        yield False
                    return
                local = step_of(status, "do")
                try:
                    async with local.barrier(db) as first:
                        yield first
                except Exception as error:
                    await decide_after(error, status)
                    if local.passage.finding == pb.OTHER_STEPS:
                        raise _reused(message_id) from None
                    if local.passage.is_due or local.passage.finding != pb.NOT_DONE:
                        raise
                else:
                    await on_loop(self._release(status, has_committed=True))
                    return
            raise Refused(f"message {message_id} has been dropped: send it with a new id")

        return EitherWith(block)

    async def _release(self, message: pb.Status, has_committed: bool, reason: str = "") -> None:
        try:
            status = await self._coordinator.decide(
                message.id, commit=has_committed, reason=reason, began_ms=message.began_ms
            )
        except SsGovernError as error:
            self._faults.fault(
                error.code, "message %s will be checked later: %s", message.id, error
            )
            return
        if has_committed and status.state != pb.OPEN and not _outcome_of(status).committed:
            _logger.error("message %s was dropped after its commit: %s", message.id, status.reason)

    async def clean_barrier(
        self, db: object, days: float, resource: str, on_loop: OnLoop, *, may_suspend: bool
    ) -> int:
        """Delete old rows of ended transactions. `resource` is one that this client serves."""
        kept_s = min(arguments.seconds("days", days), 36_500) * 86_400
        return await barrier.clean(
            database_of(db, may_suspend=may_suspend),
            self._client.namespace,
            int(self._client.runtime.wall_ms() / 1000 - kept_s) + 1,
            lambda ids: on_loop(self._those_ended(ids, resource)),
        )

    async def _those_ended(self, ids: list[str], resource: str) -> list[str]:
        try:
            async with asyncio.TaskGroup() as tasks:
                asked = [
                    tasks.create_task(self._coordinator.status(transaction_id, resource=resource))
                    for transaction_id in ids
                ]
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        statuses = (task.result() for task in asked)
        return [status.id for status in statuses if status.state in (pb.UNKNOWN, *ENDED)]


def reason_of(error: BaseException) -> str:
    """Describe an exception for operators."""
    if isinstance(error, Refused):
        return str(error) or "refused"
    return f"{type(error).__name__}: {error}".removesuffix(": ")


def _outcome_of(status: pb.Status) -> TransactionOutcome:
    state = _STATES[status.state]
    results = results_from(status.results)
    return TransactionOutcome(
        status.id, state, status.reason, status.refused_step, status.stuck, results
    )


def _reused(transaction_id: str) -> RevisionConflictError:
    return RevisionConflictError(
        f"the id {transaction_id!r} has been used for other steps, as a barrier shows: choose"
        " another",
        id=transaction_id,
    )
