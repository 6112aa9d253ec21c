"""Planted bugs in transactions that the judges must find; test_cluster_smoke runs without them."""

from __future__ import annotations

import pytest
from seed_search import SeedSearch

from ssgovern.capabilities.transactions import progress
from ssgovern.capabilities.transactions.log import FrozenTransactions, Transactions
from ssgovern.capabilities.transactions.service import TransactionService
from ssgovern.wire.pb import transactions_pb2 as pb
from ssgovern_sim.cluster.harness import simulate_cluster

_WITH_TRADERS = (4, 11, 13, 7)
"""Seeds that have traders, the cheapest first."""
_DUE, _DECIDE = progress.due, Transactions._decide


def _violation_of(seed: int) -> str:
    return "\n".join(simulate_cluster(seed, ends_early=True).violations)


def _undoes_oldest_first(transaction: pb.Transaction) -> progress.Due:
    if transaction.state == pb.UNDOING:
        return [(pb.UNDO, progress.remaining(transaction)[0])]
    return _DUE(transaction)


def _confirms_early(transaction: pb.Transaction) -> progress.Due:
    if transaction.state == pb.OPEN and transaction.pattern == pb.JOINED:
        return [(pb.CONFIRM, branch) for branch in transaction.branches]
    return _DUE(transaction)


def _last_decision_wins(self: Transactions, decide: pb.DecideRequest, time_ms: int) -> pb.Status:
    key = f"{decide.namespace} {decide.id}"
    if transaction := self.find(key):
        transaction.state = pb.OPEN
        self._store(key, transaction)
    return _DECIDE(self, decide, time_ms)


_BUGS: dict[str, tuple[object, str, object]] = {
    "undo in the order of joining": (progress, "due", _undoes_oldest_first),
    "confirm before the decision": (progress, "due", _confirms_early),
    "the last decision wins": (Transactions, "_decide", _last_decision_wins),
    "a branch that is not ready commits": (progress, "why_it_cannot_commit", lambda _: ""),
    "locks exclude nobody": (Transactions, "conflict", lambda *_: None),
    "snapshots lack transactions": (FrozenTransactions, "pieces", lambda _self: iter(())),
    "a new primary resumes nothing": (
        TransactionService,
        "_take_over",
        lambda self: self._arriving.clear(),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", _BUGS)
def test_a_bug_in_transactions_is_found(
    bug: str, monkeypatch: pytest.MonkeyPatch, search: SeedSearch
) -> None:
    """The judges detect wrong orders, second decisions, shared rows and lost transactions."""
    monkeypatch.setattr(*_BUGS[bug])
    search.find(_WITH_TRADERS, _violation_of)
