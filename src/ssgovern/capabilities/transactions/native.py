"""The native operations of transactions, and the rights that they need.

`transactions-serve` and `transactions-begin` (see `rights`) are granted by resource; the other
rights are granted for a whole namespace. Every operation may be repeated.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from ssgovern.capabilities.transactions import admin_handlers, progress
from ssgovern.capabilities.transactions.rights import InitiatorRights
from ssgovern.capabilities.transactions.service import TransactionService
from ssgovern.core.replication.proposals import Proposal
from ssgovern.errors import LimitExceededError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, Outcome, ServiceKey, ShardId, check_name, check_text
from ssgovern.sdk.transactions import limits, validation
from ssgovern.sdk.transactions.ids import (
    BEGIN,
    READ,
    SERVE,
    key_of,
    shard_of_domain,
    shard_of_id,
)
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.server.service.guards import GUARDED
from ssgovern.wire.codec import decode
from ssgovern.wire.pb import model_pb2
from ssgovern.wire.pb import transactions_pb2 as pb

_Waiting = pb.BeginRequest | pb.DecideRequest | pb.StatusRequest
_Visible = Callable[[pb.Status], pb.Status]
"""Removes from a status what its receiver may not read."""


class _Then:
    """Passes the encoded result of a held request's entry to a function, or sends its error."""

    __slots__ = ("_call", "_then")

    def __init__(self, call: NativeRequest[Any], then: Callable[[bytes], None]) -> None:
        self._call, self._then = call, then

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        if outcome.error is not None:
            self._call.release(outcome.error)
        else:
            _attempt(self._call, partial(self._then, outcome.encoded))


def _attempt(call: NativeRequest[Any], step: Callable[[], None]) -> None:
    try:
        step()
    except SsGovernError as error:
        call.release(error)


def _until_ms(call: NativeRequest[Any]) -> float:
    wait_ms: int = call.request.wait_ms
    return call.now_ms + min(wait_ms, limits.WAIT_MS_MAX)


def _propose(
    call: NativeRequest[Any], shard: ShardId, entry: pb.Entry, visible: _Visible, *, waits: bool
) -> None:
    """Answer with the status after the entry or, if the caller waits, with the later one."""
    service: TransactionService = call.service
    until_ms = _until_ms(call) if waits else 0.0

    def then(encoded: bytes) -> None:
        if waits:
            _await_effect(call, shard, until_ms, visible)
        else:
            call.release(visible(pb.Status.FromString(encoded)))

    call.hold()
    _attempt(call, partial(service.propose, shard, entry, _Then(call, then)))


def _without_results(status: pb.Status) -> pb.Status:
    status.ClearField("results")
    return status


def _await_effect(
    call: NativeRequest[Any], shard: ShardId, until_ms: float, visible: _Visible
) -> None:
    service: TransactionService = call.service
    request: _Waiting = call.request
    key = key_of(request.namespace, request.id)

    def answer() -> None:
        call.release(visible(service.part(shard).status(request.namespace, request.id)))

    transaction = service.part(shard).find(key)
    if transaction is None or progress.has_taken_effect(transaction):
        answer()
    else:
        service.wait(call, key, until_ms, progress.has_taken_effect, answer)


# --- initiators --------------------------------------------------------------------------------


def _begin(call: NativeRequest[pb.BeginRequest]) -> None:
    service: TransactionService = call.service
    begin = call.request
    rights = InitiatorRights(call)
    validation.check_begin(begin)
    rights.check_begin(begin)
    entry = pb.Entry(begin=begin)
    if is_joined := begin.pattern == pb.JOINED:
        shard = shard_of_domain(begin.namespace, begin.domain)
        entry.number_min = service.number_min(shard)
    else:
        shard = shard_of_id(begin.namespace, begin.id)
    part = service.part(shard)
    try:
        service.check_capacity(part)
        if not is_joined:
            service.check_room_for_id(part)
    except LimitExceededError:
        # A repeat adds nothing, and its sender must not conclude that the saga never began.
        if is_joined or not part.status(begin.namespace, begin.id).state:
            raise
    _propose(call, shard, entry, rights.visible, waits=begin.wait_ms > 0 and not is_joined)


def _decide(call: NativeRequest[pb.DecideRequest]) -> None:
    service: TransactionService = call.service
    decide, rights = call.request, InitiatorRights(call)
    validation.check_id(decide.namespace, decide.id)
    decide.cause, decide.reason = pb.INITIATOR, validation.short_reason(decide.reason)
    shard = shard_of_id(decide.namespace, decide.id)
    if rights.is_limited:
        part = service.part(shard)
        transaction = part.find(key_of(decide.namespace, decide.id))
        if transaction is None:
            # An entry could meet a transaction that begins meanwhile, and has not been checked.
            call.reply(rights.visible(part.status(decide.namespace, decide.id)))
            return
        rights.check_decide(transaction, commit=decide.commit)
    _propose(call, shard, pb.Entry(decide=decide), rights.visible, waits=decide.wait_ms > 0)


def _status(call: NativeRequest[pb.StatusRequest]) -> None:
    service: TransactionService = call.service
    request = call.request
    validation.check_id(request.namespace, request.id)
    visible: _Visible = _without_results
    if request.resource:
        call.check(SERVE, ServiceKey(request.namespace, DEFAULT_GROUP, request.resource))
    else:
        visible = InitiatorRights(call).visible
    shard = shard_of_id(request.namespace, request.id)
    if request.wait_ms:
        call.hold()
        _attempt(call, partial(_await_effect, call, shard, _until_ms(call), visible))
    else:
        call.reply(visible(service.part(shard).status(request.namespace, request.id)))


# --- participants ------------------------------------------------------------------------------


class _Joining:
    """A join, which waits and tries again while one of its rows is locked."""

    __slots__ = ("_call", "_shard", "_until_ms")

    def __init__(self, call: NativeRequest[pb.JoinRequest]) -> None:
        self._call, self._until_ms = call, _until_ms(call)
        self._shard = shard_of_id(call.request.namespace, call.request.id)

    def attempt(self) -> None:
        call, join = self._call, self._call.request
        service: TransactionService = call.service
        part, branch = service.part(self._shard), join.branch
        service.check_capacity(part)
        lock = part.conflict(join.namespace, join.id, branch.resource, branch.rows)
        # If the transaction is not open, the entry's error says so.
        if lock is None or part.status(join.namespace, join.id).state != pb.OPEN:
            entry = pb.Entry(join=join, number_min=service.number_min(self._shard))
            service.propose(self._shard, entry, _Then(call, self._on_applied))
        else:
            self._on_conflict(lock)

    def _on_applied(self, encoded: bytes) -> None:
        response = pb.JoinResponse.FromString(encoded)
        if response.number:
            self._call.release(encoded)
        else:
            self._on_conflict(response.conflict)

    def _on_conflict(self, lock: pb.Lock) -> None:
        call = self._call
        service: TransactionService = call.service
        # A holder that is undoing needs the database's row lock, which the joiner holds.
        if lock.holder_state == pb.OPEN and call.now_ms + 1 < self._until_ms:
            holder = key_of(call.request.namespace, lock.holder)
            service.wait(call, holder, self._until_ms, _is_decided, self.attempt)
        else:
            service.lock_conflicts += 1
            call.release(pb.JoinResponse(conflict=lock))


def _is_decided(transaction: pb.Transaction) -> bool:
    return transaction.state != pb.OPEN


def _join(call: NativeRequest[pb.JoinRequest]) -> None:
    validation.check_join(call.request)
    call.hold()
    _attempt(call, _Joining(call).attempt)


def _report(call: NativeRequest[pb.ReportRequest]) -> None:
    report = call.request
    validation.check_xid(report.namespace, report.id)
    validation.check_resource(report.resource)
    validation.check_payload(report.payload)
    validation.check_result(report.result)
    report.failure = validation.short_reason(report.failure)
    shard = shard_of_id(report.namespace, report.id)
    _propose(call, shard, pb.Entry(report=report), _without_results, waits=False)


def _check_locks(call: NativeRequest[pb.CheckLocksRequest]) -> None:
    service: TransactionService = call.service
    request, namespace = call.request, call.request.namespace
    shard = (
        shard_of_id(namespace, request.id)
        if request.id
        else shard_of_domain(namespace, request.domain)
    )
    lock = service.part(shard).conflict(namespace, request.id, request.resource, request.rows)
    call.reply(pb.JoinResponse(conflict=lock))


# --- workers -----------------------------------------------------------------------------------


def _take(call: NativeRequest[pb.TakeRequest]) -> None:
    service: TransactionService = call.service
    request, encoded = call.request, call.request.offers
    worker = call.session_id, request.worker
    if not request.room:
        service.remove_worker(worker)
        call.reply(pb.TakeResponse())
        return
    if len(request.taken) > 2 * limits.OFFERS_MAX:
        raise _too_many_offers()
    is_new = service.dispatcher.offers_of(worker) != encoded
    # Rights may have changed, even if the offers have not.
    offers = _offers(call) if is_new or call.reach_of(SERVE) is not None else []
    service.check_poll(worker)
    call.hold()
    call.keep_unparked()
    if is_new:
        service.dispatcher.on_offers(worker, encoded, offers, service.settings.any_lane)
    room = min(request.room, limits.ORDERS_PER_TAKE_MAX)
    service.poll(call, worker, room, min(request.wait_ms, limits.WAIT_MS_MAX))


def _too_many_offers() -> LimitExceededError:
    return LimitExceededError(
        f"a worker has at most {limits.OFFERS_MAX} offers", limit=limits.OFFERS_MAX
    )


def _offers(call: NativeRequest[pb.TakeRequest]) -> list[pb.Offer]:
    offers = decode(pb.Offers, call.request.offers).offers
    if len(offers) > limits.OFFERS_MAX:
        raise _too_many_offers()
    for offer in offers:
        check_name("namespace", offer.namespace)
        validation.check_resource(offer.resource)
        check_text("application", offer.application, limits.TEXT_BYTES_MAX)
        check_text("process", offer.process, limits.TEXT_BYTES_MAX)
        del offer.lanes[limits.LANES_PER_OFFER_MAX :]
        call.check(SERVE, ServiceKey(offer.namespace, DEFAULT_GROUP, offer.resource))
    return list(offers)


def _finish(call: NativeRequest[pb.FinishRequest]) -> None:
    service: TransactionService = call.service
    answers, worker = call.request.answers, (call.session_id, call.request.worker)
    if len(answers) > limits.ANSWERS_MAX:
        raise LimitExceededError(
            f"send at most {limits.ANSWERS_MAX} answers at once", limit=limits.ANSWERS_MAX
        )
    for namespace, resource in dict.fromkeys(
        (reply.namespace, reply.resource) for reply in answers
    ):
        call.check(SERVE, ServiceKey(namespace, DEFAULT_GROUP, resource))
    entries: dict[ShardId, pb.Entry] = {}
    for answer in answers:
        key = key_of(answer.namespace, answer.id)
        is_absent = (answer.kind, answer.result, answer.finding) == (pb.CONFIRM, pb.OK, pb.NOT_DONE)
        if is_absent and not service.dispatcher.may_have_run(key, answer):
            answer.result = pb.NEVER
        result = answer.result
        validation.check_result(answer.value)
        if result != pb.OK:
            answer.reason = validation.short_reason(answer.reason)
        if result in (pb.OK, pb.REFUSED) or (result == pb.NEVER and answer.kind != pb.CHECK):
            shard = shard_of_id(answer.namespace, answer.id)
            if shard not in entries:
                entries[shard] = pb.Entry()
            entries[shard].finish.answers.append(answer)
        else:
            service.dispatcher.on_failed(worker, key, answer, call.now_ms)
    for shard, entry in entries.items():
        service.try_propose(shard, entry)
    call.reply(pb.FinishResponse())


# --- rights ------------------------------------------------------------------------------------


def _namespace(request: Any) -> model_pb2.ServiceKey:
    """Return the key that only a grant for all of the request's namespace matches."""
    return model_pb2.ServiceKey(namespace=request.namespace, group=DEFAULT_GROUP, service="*")


def _resource(
    request: pb.JoinRequest | pb.ReportRequest | pb.CheckLocksRequest,
) -> model_pb2.ServiceKey:
    name = request.branch.resource if isinstance(request, pb.JoinRequest) else request.resource
    return model_pb2.ServiceKey(namespace=request.namespace, group=DEFAULT_GROUP, service=name)


OPERATIONS: dict[str, NativeOperation[Any]] = {
    "begin": NativeOperation(pb.BeginRequest, _begin, BEGIN),
    "decide": NativeOperation(pb.DecideRequest, _decide, BEGIN),
    "status": NativeOperation(pb.StatusRequest, _status, ""),
    "join": NativeOperation(pb.JoinRequest, _join, SERVE, _resource),
    "report": NativeOperation(pb.ReportRequest, _report, SERVE, _resource),
    "check_locks": NativeOperation(pb.CheckLocksRequest, _check_locks, SERVE, _resource),
    "take": NativeOperation(pb.TakeRequest, _take, SERVE),
    "finish": NativeOperation(pb.FinishRequest, _finish, SERVE),
    "intervene": NativeOperation(pb.InterveneRequest, admin_handlers.intervene, GUARDED),
    "show": NativeOperation(pb.StatusRequest, admin_handlers.show, READ, _namespace),
    "list": NativeOperation(pb.ListRequest, admin_handlers.list_transactions, READ, _namespace),
    "locks": NativeOperation(pb.ListRequest, admin_handlers.list_locks, READ, _namespace),
    # For the collector that evaluates alarms, which must not see payloads.
    "count_stuck": NativeOperation(pb.ListRequest, admin_handlers.count_stuck, "read", _namespace),
}
