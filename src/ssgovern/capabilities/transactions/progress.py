"""How one transaction moves from its beginning to its end. Pure; knows nothing of shards or locks.

Invariants: a transaction is decided once; `CONFIRM` and `UNDO` are due only after that; a branch
is undone only after all later branches.
"""

from __future__ import annotations

from ssgovern.wire.pb import transactions_pb2 as pb

ENDED = (pb.COMMITTED, pb.UNDONE)
_TO_UNDO = (pb.BRANCH_PENDING, pb.BRANCH_DONE)

Due = list[tuple[pb.OrderKind, pb.Branch]]


def due(transaction: pb.Transaction) -> Due:
    """Return the orders that workers should get now."""
    if transaction.held:
        return []
    return [each for each in _next_orders(transaction) if not each[1].failure]


def _next_orders(transaction: pb.Transaction) -> Due:
    state, pattern = transaction.state, transaction.pattern
    if state == pb.UNDOING:
        for branch in reversed(transaction.branches):
            if branch.state in _TO_UNDO:
                return [(pb.UNDO, branch)]
        return []
    if state == pb.OPEN and pattern != pb.SAGA:
        check = transaction.checking
        return [(pb.CHECK, pb.Branch(resource=transaction.check_resource))] if check else []
    orders: Due = []
    has_turn = True
    for branch in transaction.branches:
        if branch.state != pb.BRANCH_PENDING:
            continue
        if branch.mode == pb.AT:
            # Confirming an AT branch only deletes its undo log, so it waits for no other branch.
            orders.append((pb.CONFIRM, branch))
        elif has_turn:
            orders.append((pb.CONFIRM if pattern == pb.JOINED else pb.DO, branch))
            has_turn = False
    return orders


def remaining(transaction: pb.Transaction) -> list[pb.Branch]:
    """Return the branches of a decided transaction that still need an order."""
    states = _TO_UNDO if transaction.state == pb.UNDOING else (pb.BRANCH_PENDING,)
    return [each for each in transaction.branches if each.state in states]


def has_taken_effect(transaction: pb.Transaction) -> bool:
    """Whether an initiator has nothing left to wait for."""
    if transaction.state == pb.COMMITTING:
        return all(each.mode == pb.AT for each in remaining(transaction))
    return transaction.state in ENDED


def decide(transaction: pb.Transaction, *, commit: bool, cause: pb.Cause, reason: str = "") -> None:
    """Decide an open transaction."""
    assert transaction.state == pb.OPEN, "the caller has checked that the first decision wins"
    transaction.state = pb.COMMITTING if commit else pb.UNDOING
    transaction.cause, transaction.checking = cause, False
    if commit:
        return
    transaction.reason = reason
    if transaction.pattern == pb.SAGA and transaction.restored:
        # Any of its steps may have run after the backup.
        return
    if transaction.pattern != pb.JOINED:
        # A saga's step in progress may have run, whatever its worker has answered so far.
        pending = [each for each in transaction.branches if each.state == pb.BRANCH_PENDING]
        for branch in pending[1:] if transaction.pattern == pb.SAGA else pending:
            branch.state = pb.BRANCH_SKIPPED


def record(transaction: pb.Transaction, branch: pb.Branch, answer: pb.Answer) -> None:
    """Record the final answer to an order that is due."""
    is_ok, kind = answer.result == pb.OK, answer.kind
    if kind == pb.CHECK:
        reason = answer.reason or "the initiator did not commit"
        decide(transaction, commit=is_ok, cause=pb.WORKER, reason=reason)
    elif is_ok:
        branch.state = _AFTER[kind]
    elif transaction.state == pb.OPEN:
        transaction.refused_step = branch.number
        decide(transaction, commit=False, cause=pb.WORKER, reason=answer.reason)
    else:
        branch.failure = answer.reason or "the worker gave no reason"


_AFTER = {pb.DO: pb.BRANCH_DONE, pb.CONFIRM: pb.BRANCH_CONFIRMED, pb.UNDO: pb.BRANCH_UNDONE}


def advance(transaction: pb.Transaction, time_ms: int) -> None:
    """After any progress: end the transaction if nothing remains, and update `stuck`."""
    transaction.changed_ms = time_ms
    state = transaction.state
    left = [] if state == pb.OPEN and transaction.pattern != pb.SAGA else remaining(transaction)
    if not left and state != pb.OPEN:
        transaction.state = pb.UNDONE if state == pb.UNDOING else pb.COMMITTED
        transaction.stuck, transaction.held = "", False
    elif not left and transaction.pattern == pb.SAGA:
        transaction.state, transaction.cause, transaction.stuck = pb.COMMITTED, pb.WORKER, ""
    elif not transaction.held:
        failures = (f"{each.resource}: {each.failure}" for each in left if each.failure)
        transaction.stuck = next(failures, "")


def status_of(transaction: pb.Transaction) -> pb.Status:
    """Return what initiators and participants may know of a transaction."""
    return pb.Status(
        id=transaction.id,
        state=transaction.state,
        cause=transaction.cause,
        reason=transaction.reason,
        refused_step=transaction.refused_step,
        stuck=bool(transaction.stuck),
    )
