"""How one transaction moves from its beginning to its end. Pure; knows nothing of shards or locks.

Invariants:
- A transaction is decided once. Only a saga's undo is withdrawn, if its first order finds an
  earlier run.
- `CONFIRM` and `UNDO` are due only after the decision.
- A branch is undone only after all later ones, or together with independent neighbours.
- A saga that may have committed before is undone only by an operator, or once a barrier has shown
  that it did not.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import takewhile

from ssgovern.sdk.transactions.values import ENDED as ENDED
from ssgovern.wire.pb import transactions_pb2 as pb

_TO_UNDO = (pb.BRANCH_PENDING, pb.BRANCH_DONE)

Due = list[tuple[pb.OrderKind, pb.Branch]]


def due(transaction: pb.Transaction) -> Due:
    """Return the orders that workers should get now."""
    if transaction.held:
        return []
    return [order for order in _next_orders(transaction) if not order[1].failure]


def _next_orders(transaction: pb.Transaction) -> Due:
    state, pattern = transaction.state, transaction.pattern
    if state == pb.UNDOING:
        waiting = (branch for branch in reversed(transaction.branches) if branch.state in _TO_UNDO)
        return [(pb.UNDO, branch) for branch in _at_the_front(waiting)]
    if state == pb.OPEN and pattern != pb.SAGA:
        check = transaction.checking
        return [(pb.CHECK, pb.Branch(resource=transaction.check_resource))] if check else []
    pending = [branch for branch in transaction.branches if branch.state == pb.BRANCH_PENDING]
    if pattern != pb.JOINED:
        return [(pb.DO, branch) for branch in pending[:1]]
    # Confirming an AT branch only deletes its undo log, so it waits for no other branch.
    of_at = [branch for branch in pending if branch.mode == pb.AT]
    others = _at_the_front(branch for branch in pending if branch.mode != pb.AT)
    return [(pb.CONFIRM, branch) for branch in (*of_at, *others)]


def _at_the_front(waiting: Iterator[pb.Branch]) -> list[pb.Branch]:
    """Return the first branch, and the independent ones behind it if it is independent too.

    An XA branch that never started may fail until another one has freed their common connection.
    """
    first = next(waiting, None)
    if first is None:
        return []
    return [first, *takewhile(lambda branch: first.independent and branch.independent, waiting)]


def remaining(transaction: pb.Transaction) -> list[pb.Branch]:
    """Return the branches of a decided transaction that still need an order."""
    states = _TO_UNDO if transaction.state == pb.UNDOING else (pb.BRANCH_PENDING,)
    return [branch for branch in transaction.branches if branch.state in states]


def has_taken_effect(transaction: pb.Transaction) -> bool:
    """Whether an initiator has nothing left to wait for."""
    if transaction.state == pb.COMMITTING:
        return all(branch.mode == pb.AT for branch in remaining(transaction))
    return transaction.state in ENDED or transaction.cause == pb.REUSED


def may_have_committed(transaction: pb.Transaction) -> bool:
    """Whether it is a saga whose initiator may have been told of a commit that the log lacks."""
    return transaction.pattern == pb.SAGA and (transaction.restored or transaction.repeated)


def can_time_out(transaction: pb.Transaction) -> bool:
    """Whether a transaction's deadline applies."""
    is_waiting = transaction.checking or transaction.held or may_have_committed(transaction)
    return transaction.state == pb.OPEN and not is_waiting


def why_it_cannot_commit(transaction: pb.Transaction) -> str:
    """Name a branch that has failed in phase one, or has not finished it; else return ""."""
    trying = (branch.resource for branch in transaction.branches if branch.trying)
    return transaction.spoiled or next(
        (f"the try of {resource} did not end" for resource in trying), ""
    )


def report(transaction: pb.Transaction, branch: pb.Branch, outcome: pb.ReportRequest) -> None:
    """Record how a branch's phase one has ended."""
    if outcome.failure and not transaction.spoiled:
        transaction.spoiled = f"{branch.resource}: {outcome.failure}"
    if outcome.tried:
        branch.trying, branch.result = False, outcome.result


def is_about(transaction: pb.Transaction, began_ms: int) -> bool:
    """Whether a decision or answer is for this run of the id. With 0, its sender cannot tell."""
    return began_ms == transaction.began_ms or not (began_ms or transaction.resent)


def decide(transaction: pb.Transaction, *, commit: bool, cause: pb.Cause, reason: str = "") -> None:
    """Decide an open transaction."""
    assert transaction.state == pb.OPEN, "the caller has checked that the first decision wins"
    transaction.state = pb.COMMITTING if commit else pb.UNDOING
    transaction.cause, transaction.checking = cause, False
    if commit:
        return
    transaction.reason = reason
    if may_have_committed(transaction):
        # Any of its steps may have run after the backup, or in an earlier run.
        return
    if transaction.pattern != pb.JOINED:
        # A saga's step in progress may have run, whatever its worker has answered so far.
        pending = [
            candidate for candidate in transaction.branches if candidate.state == pb.BRANCH_PENDING
        ]
        for branch in pending[1:] if transaction.pattern == pb.SAGA else pending:
            branch.state = pb.BRANCH_SKIPPED


def overrule(transaction: pb.Transaction) -> None:
    """Let the refused orders of a saga that an operator has aborted go on, against any run."""
    transaction.overruled = transaction.repeated
    _resume_steps(transaction)


def _resume_steps(saga: pb.Transaction) -> None:
    for branch in saga.branches:
        branch.failure = ""
        if branch.state == pb.BRANCH_SKIPPED:
            branch.state = pb.BRANCH_PENDING


def record(
    transaction: pb.Transaction, branch: pb.Branch, answer: pb.Answer, *, version: int
) -> None:
    """Record the final answer to an order that is due."""
    is_ok, kind = answer.result == pb.OK, answer.kind
    if version and kind == pb.DO and is_ok:
        branch.result = answer.value
    if version and answer.finding == pb.EARLIER_RUN and transaction.pattern == pb.SAGA:
        transaction.repeated = True
        if kind == pb.UNDO and not is_ok and _may_reopen(transaction):
            # The earlier run's decision was the first, so this run only has to find it out.
            transaction.state, transaction.cause = pb.OPEN, pb.UNDECIDED
            transaction.reason, transaction.refused_step = "", 0
            _resume_steps(transaction)
            return
    if kind == pb.CHECK:
        reason = answer.reason or "the initiator did not commit"
        decide(transaction, commit=is_ok, cause=pb.WORKER, reason=reason)
    elif is_ok:
        branch.state = _AFTER[kind]
    elif transaction.state == pb.OPEN and (not version or _may_undo(transaction, answer)):
        transaction.refused_step = branch.number
        decide(transaction, commit=False, cause=pb.WORKER, reason=answer.reason)
    elif transaction.state == pb.OPEN:
        branch.failure = f"refused ({answer.reason}), but the saga may have committed before"
    else:
        branch.failure = answer.reason or "the worker gave no reason"
    is_undoing_saga = (transaction.pattern, transaction.state) == (pb.SAGA, pb.UNDOING)
    if version and is_undoing_saga and answer.finding == pb.OTHER_STEPS:
        is_first_sign, transaction.cause = transaction.cause != pb.REUSED, pb.REUSED
        for earlier in transaction.branches:
            if earlier.state == pb.BRANCH_DONE and earlier.number < branch.number and is_first_sign:
                # Without a barrier, its undo would reach the first saga's work by `step.key`.
                earlier.failure = "the id had other steps, so an undo may take back their work"


def _may_reopen(saga: pb.Transaction) -> bool:
    has_undone = any(
        branch.state in (pb.BRANCH_UNDONE, pb.BRANCH_SETTLED) for branch in saga.branches
    )
    return saga.cause in (pb.DEADLINE, pb.WORKER) and not has_undone


def _may_undo(saga: pb.Transaction, refusal: pb.Answer) -> bool:
    # The rows of an earlier run may have been cleaned, so there a missing row shows nothing.
    has_never_committed = refusal.finding == pb.NOT_DONE and not saga.repeated
    return has_never_committed or not may_have_committed(saga)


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
        failures = (f"{branch.resource}: {branch.failure}" for branch in left if branch.failure)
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
        began_ms=transaction.began_ms,
        resent=transaction.resent,
        results=results_of(transaction),
        awaits_xa=transaction.state == pb.COMMITTING
        and any(branch.mode == pb.XA for branch in remaining(transaction)),
    )


def results_of(transaction: pb.Transaction) -> list[pb.StepResult]:
    """Return what the steps of a saga or message have returned so far."""
    if transaction.pattern == pb.JOINED or not any(
        branch.result for branch in transaction.branches
    ):
        return []
    seen, results = Counter[str](), []
    for step in transaction.branches:
        resource = step.resource
        seen[resource] += 1
        if step.result:
            results.append(
                pb.StepResult(resource=resource, occurrence=seen[resource], value=step.result)
            )
    return results
