"""A saga that went on after the backup from which it is restored."""

from __future__ import annotations

import pytest

from ssgovern.capabilities.transactions import progress
from ssgovern.capabilities.transactions.log import Transactions
from ssgovern.model import LogPosition
from ssgovern.wire.pb import transactions_pb2 as pb

KEY, DAY_MS = "default order", 86_400_000
ORDER = {"namespace": "default", "id": "order"}
ALL_UNDONE = [(pb.UNDO, "points"), (pb.UNDO, "money"), (pb.UNDO, "stock")]


def apply(part: Transactions, time_ms: int, version: int = 1, **change: object) -> None:
    entry = pb.Entry(version=version, **change).SerializeToString()
    assert part.apply(LogPosition(1, 1), time_ms, entry).error is None


def released() -> Transactions:
    """Return a shard whose saga was at its first step in the backup, and is retried a day later."""
    part, steps = (
        Transactions(),
        [{"resource": resource} for resource in ("stock", "money", "points")],
    )
    apply(part, 0, begin={**ORDER, "pattern": pb.SAGA, "timeout_ms": 60_000, "steps": steps})
    part.on_backup_restored()
    apply(part, DAY_MS, intervene={**ORDER, "action": pb.InterveneRequest.RETRY})
    return part


def answer(part: Transactions, version: int = 1, **fields: object) -> tuple[int, str]:
    """Answer the order that is due, and return it."""
    ((kind, branch),) = progress.due(part.find(KEY))
    order = {"kind": kind, "number": branch.number, "resource": branch.resource}
    apply(part, 2 * DAY_MS, version, finish={"answers": [{**ORDER, **order, **fields}]})
    return kind, branch.resource


def until_its_end(part: Transactions) -> list[tuple[int, str]]:
    orders = []
    while part.find(KEY):
        orders.append(answer(part, result=pb.OK))
    return orders


def test_a_restored_saga_never_times_out() -> None:
    """It may have committed since the backup."""
    assert not progress.can_time_out(released().find(KEY))


def test_a_refusal_leaves_a_restored_saga_to_the_operator() -> None:
    """An abort then undoes also the steps that the backup has not seen."""
    part = released()
    answer(part, result=pb.REFUSED, reason="already shipped")
    saga = part.find(KEY)
    assert (saga.state, progress.due(saga)) == (pb.OPEN, [])
    assert "(already shipped), but the saga may have committed" in saga.stuck
    apply(part, 2 * DAY_MS, intervene={**ORDER, "action": pb.InterveneRequest.ABORT})
    assert until_its_end(part) == ALL_UNDONE


@pytest.mark.parametrize(("version", "finding"), [(1, pb.NOT_DONE), (0, pb.NO_FINDING)])
def test_a_refusal_undoes_a_restored_saga_that_never_committed(version: int, finding: int) -> None:
    """Its barrier shows that. Nodes of 0.4 undo it in any case, so their entries do."""
    part = released()
    answer(part, version, result=pb.REFUSED, finding=finding)
    assert until_its_end(part) == ALL_UNDONE


@pytest.mark.parametrize("version", [0, 1])
def test_results_are_in_snapshots_and_only_after_every_node_knows_them(version: int) -> None:
    part, copy = released(), Transactions()
    for _ in range(3):
        answer(part, version, result=pb.OK, value=b"7")
    for piece in part.freeze().pieces():
        copy.restore(piece)
    assert copy.freeze() == part.freeze()
    assert [result.value for result in copy.status(*ORDER.values()).results] == [b"7"] * 3 * version
