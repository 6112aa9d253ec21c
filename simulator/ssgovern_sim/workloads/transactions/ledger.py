"""An independent model of the transactions in one shard's log.

It forgets nothing, and has no index of locks, no encoding and no snapshots. Simulated clients use
no operator's entries, and a run is too short for a transaction to be forgotten.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

from ssgovern.capabilities.transactions.log import Transactions
from ssgovern.core.registry.parts import Part
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.wire.pb import transactions_pb2 as pb


@dataclass(slots=True)
class Expected:
    """A transaction as the log describes it."""

    pattern: int
    waiting: list[int] = field(default_factory=list)
    """The branches that still need an order in the present state, oldest first."""
    done: list[int] = field(default_factory=list)
    joined: dict[int, pb.Branch] = field(default_factory=dict)
    commits: bool | None = None
    is_checking: bool = False
    unready: set[int] = field(default_factory=set)
    """The branches that have failed in phase one, or have promised a report and not sent it."""
    was_due: set[tuple[int, int]] = field(default_factory=set)
    """Every order that committed entries have ever made due, as kind and branch."""

    @property
    def state(self) -> pb.State:
        if self.commits is None:
            return pb.OPEN
        if self.commits:
            return pb.COMMITTING if self.waiting else pb.COMMITTED
        return pb.UNDOING if self.waiting else pb.UNDONE

    def due(self) -> list[tuple[int, int]]:
        if self.commits is False:
            return [(pb.UNDO, number) for number in self.waiting[-1:]]
        if self.pattern == pb.JOINED:
            of_at = [branch for branch in self.waiting if self.joined[branch].mode == pb.AT]
            others = [branch for branch in self.waiting if branch not in of_at]
            return [(pb.CONFIRM, branch) for branch in (*of_at, *others[:1]) if self.commits]
        if self.pattern == pb.MESSAGE and not self.commits:
            return [(pb.CHECK, 0)] if self.is_checking else []
        return [(pb.DO, number) for number in self.waiting[:1]]

    def rows(self) -> set[tuple[str, str]]:
        """Return the rows that the transaction has locked."""
        if self.state not in (pb.OPEN, pb.UNDOING):
            return set()
        return {(branch.resource, row) for branch in self.joined.values() for row in branch.rows}

    def decide(self, *, commit: bool) -> None:
        self.commits = commit
        if not commit and self.pattern != pb.JOINED:
            self.waiting = [*self.done, *self.waiting[:1]] if self.pattern == pb.SAGA else []

    def answer(self, answer: pb.Answer) -> None:
        if (answer.kind, answer.number) not in self.due():
            return
        if answer.kind == pb.CHECK:
            self.decide(commit=answer.result == pb.OK)
        elif answer.result != pb.OK:
            self.decide(commit=False)
        else:
            self.waiting.remove(answer.number)
            self.done.append(answer.number)
            if self.commits is None and not self.waiting:
                self.commits = True


class TransactionsLedger:
    """The expected transactions of one shard, by id."""

    def __init__(self) -> None:
        self.transactions: dict[str, Expected] = {}
        self._last_number = self._revision = 0

    def apply(self, revision: int, body: bytes) -> None:
        """Apply the next entry."""
        self._revision = revision
        entry = pb.Entry.FromString(body)
        kind = entry.WhichOneof("change")
        if kind == "begin":
            self._begin(entry.begin, entry.number_min)
        elif kind == "finish":
            for answer in entry.finish.answers:
                expected = self.transactions.get(answer.id)
                # An entry cannot answer an order that only this entry makes due.
                if expected and (answer.kind, answer.number) in expected.was_due:
                    expected.answer(answer)
        elif kind in ("join", "report", "decide") and (
            expected := self.transactions.get(getattr(entry, kind).id)
        ):
            self._change(expected, entry)
        for expectation in self.transactions.values():
            if expectation.waiting:
                expectation.was_due.update(expectation.due())

    def _begin(self, begin: pb.BeginRequest, number_min: int) -> None:
        name = begin.id or f"{begin.address}:{self._number(number_min)}"
        steps = list(range(1, len(begin.steps) + 1))
        self.transactions.setdefault(name, Expected(begin.pattern, steps))

    def _change(self, expected: Expected, entry: pb.Entry) -> None:
        if entry.HasField("report"):
            if entry.version and entry.report.failure:
                expected.unready.add(entry.report.number)
            elif entry.report.tried:
                expected.unready.discard(entry.report.number)
            if entry.report.skip and entry.report.number in expected.waiting:
                expected.waiting.remove(entry.report.number)
        elif expected.commits is not None:
            return
        elif entry.HasField("join"):
            self._join(expected, entry)
        elif expected.pattern == pb.MESSAGE and entry.decide.cause == pb.DEADLINE:
            expected.is_checking = True
        else:
            expected.decide(commit=entry.decide.commit and not expected.unready)

    def _join(self, expected: Expected, entry: pb.Entry) -> None:
        branch = entry.join.branch
        rows = {(branch.resource, row) for row in branch.rows}
        others = (
            expectation for expectation in self.transactions.values() if expectation is not expected
        )
        is_repeat = any(other.join_key == branch.join_key for other in expected.joined.values())
        if not is_repeat and not any(rows & expectation.rows() for expectation in others):
            number = self._number(entry.number_min)
            if entry.version and entry.join.will_report:
                expected.unready.add(number)
            expected.joined[number] = branch
            expected.waiting.append(number)

    def _number(self, number_min: int) -> int:
        self._last_number = max(self._last_number + 256, number_min)
        return self._last_number

    def faults(self, part: Part | None, revision: int) -> Iterator[str]:
        """Yield each difference from a node's state, if that has all of this ledger's entries."""
        if revision < self._revision:
            return
        if not isinstance(part, Transactions):
            part = Transactions()
        for name, expected in self.transactions.items():
            state = part.status(DEFAULT_NAMESPACE, name).state
            if state != expected.state:
                yield f"transaction {name} is {pb.State.Name(state)}, but the log says {expected}"
        held = {
            (resource, row): holder
            for (_, resource), holders in part.locks.items()
            for row, holder in holders.items()
        }
        right = {
            row: name
            for name, expectation in self.transactions.items()
            for row in expectation.rows()
        }
        if held != right:
            yield f"the locks are {held}, but the log says {dict(sorted(right.items()))}"
