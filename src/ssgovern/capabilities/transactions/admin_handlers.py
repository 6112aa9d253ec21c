"""A primary's handlers for operators. `native` names the rights that they need."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from functools import partial
from heapq import merge
from itertools import islice

from ssgovern.capabilities.transactions import guards, progress
from ssgovern.capabilities.transactions.log import Transactions, unknown
from ssgovern.capabilities.transactions.service import TransactionService
from ssgovern.core.registry.sessions import shards_of
from ssgovern.core.replication.proposals import Proposal
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import Outcome, check_name
from ssgovern.sdk.transactions import limits, validation
from ssgovern.sdk.transactions.ids import key_of, shard_of_id
from ssgovern.server.api.native.capabilities import NativeRequest
from ssgovern.server.service.placement import ALL_SHARDS, mask_from_wire
from ssgovern.wire.pb import transactions_pb2 as pb


def _parts(call: NativeRequest[pb.ListRequest]) -> list[Transactions]:
    service: TransactionService = call.service
    check_name("namespace", call.request.namespace)
    return service.parts(shards_of(mask_from_wire(call.request.shards) or ALL_SHARDS))


def _stuck(parts: Iterable[Transactions], namespace: str) -> Counter[str]:
    prefix = key_of(namespace, "")
    return Counter(by for part in parts for key, by in part.stuck.items() if key.startswith(prefix))


def count_stuck(call: NativeRequest[pb.ListRequest]) -> None:
    """Count the stuck transactions, and report the room for ids."""
    if call.try_admit():
        service: TransactionService = call.service
        parts = _parts(call)
        stuck = _stuck(parts, call.request.namespace)
        call.reply(pb.Listing(stuck=stuck, ids_used=service.ids_used(parts)))


def list_transactions(call: NativeRequest[pb.ListRequest]) -> None:
    """List unfinished transactions, and the resources that are in use."""
    if not call.try_admit():
        return
    service: TransactionService = call.service
    request, parts = call.request, _parts(call)
    prefix, text = key_of(request.namespace, ""), request.text.encode().lower()
    listing = pb.Listing(stuck=_stuck(parts, request.namespace))

    def listed(part: Transactions, keys: list[str]) -> Iterator[pb.Transaction]:
        return (pb.Transaction.FromString(part.unfinished[key]) for key in keys)

    stuck, others = [], []
    for part in parts:
        keys = [
            k
            for k, name in part.unfinished.items()
            if k.startswith(prefix) and text in name.lower()
        ]
        first = [key for key in keys if key in part.stuck]
        rest = [] if request.only_stuck else [key for key in keys if key not in part.stuck]
        stuck.append(listed(part, first))
        others.append(listed(part, rest))
        listing.total += len(first) + len(rest)
    awaited: set[str] = set()
    for group in (stuck, others):
        room = min(request.limit, limits.LISTED_MAX) - len(listing.transactions)
        for transaction in islice(merge(*group, key=lambda unfinished: unfinished.began_ms), room):
            awaited.update(branch.resource for branch in progress.remaining(transaction))
            seen = _seen(service, transaction)
            seen.transaction.ClearField("branches")
            listing.transactions.append(seen)
    workers, locks = service.dispatcher.served(request.namespace), Counter[str]()
    for resource, holders in _locks(parts, request.namespace):
        locks[resource] += len(holders)
    for resource in sorted({*workers, *locks, *awaited})[: limits.LISTED_MAX]:
        listing.resources.add(resource=resource, workers=workers[resource], locks=locks[resource])
    call.reply(listing)


def _locks(parts: Iterable[Transactions], namespace: str) -> Iterator[tuple[str, dict[str, str]]]:
    for part in parts:
        yield from ((place[1], rows) for place, rows in part.locks.items() if place[0] == namespace)


def list_locks(call: NativeRequest[pb.ListRequest]) -> None:
    """List row locks with their holders."""
    if not call.try_admit():
        return
    request, listing = call.request, pb.Listing()
    text = request.text.lower()
    for part in _parts(call):
        states: dict[str, pb.State] = {}
        for resource, held in _locks((part,), request.namespace):
            holders = held
            if text not in resource.lower():
                holders = {row: by for row, by in held.items() if text in f"{row}\n{by}".lower()}
            listing.total += len(holders)
            room = min(request.limit, limits.LISTED_MAX) - len(listing.locks)
            for row, by in islice(holders.items(), room):
                if by not in states:
                    states[by] = part.status(request.namespace, by).state
                listing.locks.add(resource=resource, row=row, holder=by, holder_state=states[by])
    call.reply(listing)


def _seen(service: TransactionService, transaction: pb.Transaction) -> pb.Seen:
    return pb.Seen(
        status=progress.status_of(transaction),
        transaction=transaction,
        branches=len(transaction.branches),
        obstacle=service.obstacle(key_of(transaction.namespace, transaction.id), transaction),
    )


def show(call: NativeRequest[pb.StatusRequest]) -> None:
    """Show a transaction with its branches, or the outcome of one that has ended."""
    service: TransactionService = call.service
    namespace, transaction_id = call.request.namespace, call.request.id
    validation.check_id(namespace, transaction_id)
    part, key = (
        service.part(shard_of_id(namespace, transaction_id)),
        key_of(namespace, transaction_id),
    )
    if (transaction := part.find(key)) is not None:
        seen = _seen(service, transaction)
        seen.due.extend(service.dispatcher.attempts(key))
        call.reply(seen)
    elif (status := part.status(namespace, transaction_id)).state:
        call.reply(pb.Seen(status=status))
    else:
        raise unknown(namespace, transaction_id)


def intervene(call: NativeRequest[pb.InterveneRequest]) -> None:
    """Retry, abort or settle a transaction, and audit that."""
    service: TransactionService = call.service
    request = call.request
    validation.check_id(request.namespace, request.id)
    if request.action not in request.Action.values():
        raise InvalidArgumentError(f"action {request.action} is not known here", field="action")
    shard = shard_of_id(request.namespace, request.id)
    action = request.Action.Name(request.action).lower()
    call.permit = guards.admit(call.actor, action, request.namespace, request.id)
    call.permit.detail = f"branch {request.number}" if request.number else ""

    def answer(_proposal: Proposal, outcome: Outcome) -> bytes:
        if request.action == request.RETRY:
            service.start_afresh(shard, key_of(request.namespace, request.id))
        return outcome.encoded

    propose = partial(service.propose, shard, pb.Entry(intervene=request))
    call.propose(propose, answer)
