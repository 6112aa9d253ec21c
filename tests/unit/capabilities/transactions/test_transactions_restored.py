"""A saga that went on after the backup from which it is restored."""

from __future__ import annotations

from ssgovern.capabilities.transactions import progress
from ssgovern.capabilities.transactions.log import Transactions
from ssgovern.model import LogPosition
from ssgovern.wire.pb import transactions_pb2 as pb

KEY, DAY_MS = "default order", 86_400_000
ORDER = {"namespace": "default", "id": "order"}


def apply(part: Transactions, time_ms: int, **change: object) -> None:
    outcome = part.apply(LogPosition(1, 1), time_ms, pb.Entry(**change).SerializeToString())
    assert outcome.error is None


def released() -> Transactions:
    """Return a shard whose saga was at its first step in the backup, and is retried a day later."""
    part, steps = Transactions(), [{"resource": each} for each in ("stock", "money", "points")]
    apply(part, 0, begin={**ORDER, "pattern": pb.SAGA, "timeout_ms": 60_000, "steps": steps})
    part.on_backup_restored()
    apply(part, DAY_MS, intervene={**ORDER, "action": pb.InterveneRequest.RETRY})
    return part


def test_a_restored_saga_gets_its_time_again() -> None:
    """Else it would be undone at once, although it may have committed. Only a release gives it."""
    part = released()
    apply(part, DAY_MS + 9, intervene={**ORDER, "action": pb.InterveneRequest.RETRY})
    assert part.find(KEY).deadline_ms == DAY_MS + 60_000


def test_a_restored_saga_undoes_steps_that_the_backup_has_not_seen() -> None:
    part, undone = released(), []
    apply(part, 2 * DAY_MS, decide={**ORDER, "cause": pb.DEADLINE})
    while saga := part.find(KEY):
        ((kind, branch),) = progress.due(saga)
        undone.append((kind, branch.resource))
        answer = {"kind": kind, "number": branch.number, "resource": branch.resource}
        apply(part, 2 * DAY_MS, finish={"answers": [{**ORDER, **answer, "result": pb.OK}]})
    assert undone == [(pb.UNDO, "points"), (pb.UNDO, "money"), (pb.UNDO, "stock")]
