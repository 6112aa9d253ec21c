"""The primary's side of one shard's log. Pure.

A proposal gets its log position here and waits until every member of the in-sync set has it on disk
(PacificA, KIP-966). Proposals commit in order and become visible only then. The primary counts like
any other member: it holds an entry only after its own disk write.

Invariants: `committed <= persisted by each member <= tail`; waiting proposals are exactly those in
`(committed, tail]`.
"""

from __future__ import annotations

from collections import deque
from typing import Protocol

from ssgovern.model import LogPosition, NodeId, Outcome, ShardId
from ssgovern.wire.records import Record


class Waiter(Protocol):
    """Receives the outcome of a proposal."""

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        """Handle the result: the proposal was applied, or failed with `outcome.error`."""


class _NullWaiter:
    """Placeholder for a waiter that is gone or was already notified."""

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        """Discard the outcome."""


NOBODY_WAITS = _NullWaiter()


class Proposal:
    """A proposed log entry. Storage writes its shard, position and body."""

    __slots__ = ("body", "epoch", "record", "revision", "shard", "waiter")

    def __init__(
        self,
        shard: ShardId,
        epoch: int,
        revision: int,
        body: bytes,
        record: Record,
        waiter: Waiter,
    ) -> None:
        self.shard = shard
        self.epoch = epoch
        self.revision = revision
        self.body = body
        self.record = record
        self.waiter = waiter

    def answer(self, outcome: Outcome) -> None:
        """Notify the waiter and release it, since the entry may stay in the log for a long time."""
        waiter, self.waiter = self.waiter, NOBODY_WAITS
        waiter.on_outcome(self, outcome)

    def __repr__(self) -> str:
        return f"<Proposal shard={self.shard} {self.epoch}/{self.revision}>"


class PrimaryLog:
    """Positions, waiting proposals and the in-sync set of one shard."""

    __slots__ = ("_persisted", "_waiting", "committed", "epoch", "shard", "tail")

    def __init__(
        self, shard: ShardId, epoch: int, tail: LogPosition, in_sync: tuple[NodeId, ...]
    ) -> None:
        assert epoch > tail.epoch, f"shard {shard}: epoch {epoch} was used before ({tail!r})"
        assert in_sync, f"shard {shard}: an empty in-sync set would commit anything"
        self.shard = shard
        self.epoch = epoch
        self.tail = tail.revision
        """Revision of the last proposal."""
        self.committed = tail.revision
        self._persisted = dict.fromkeys(in_sync, tail.revision)
        self._waiting: deque[Proposal] = deque()

    def __repr__(self) -> str:
        return (
            f"<PrimaryLog shard={self.shard} epoch={self.epoch} tail={self.tail} "
            f"committed={self.committed}>"
        )

    def propose(self, body: bytes, record: Record, waiter: Waiter) -> Proposal:
        """Assign the next position to an entry. The caller appends it to the WAL."""
        self.tail += 1
        proposal = Proposal(self.shard, self.epoch, self.tail, body, record, waiter)
        self._waiting.append(proposal)
        return proposal

    def on_persisted(self, member: NodeId, revision: int) -> list[Proposal]:
        """Record that a member persisted up to `revision`. Return newly committed proposals."""
        persisted = self._persisted
        assert revision <= self.tail, f"{self!r}: {member} persisted {revision}, never proposed"
        if revision > persisted[member]:
            persisted[member] = revision
        reached = min(persisted.values())
        waiting = self._waiting
        committed = []
        while waiting and waiting[0].revision <= reached:
            committed.append(waiting.popleft())
        self.committed = reached
        return committed

    def on_append_failed(self, member: NodeId) -> list[Proposal]:
        """Withdraw and return the unpersisted proposals after a failed local write.

        Their revisions are reused. That is safe because no member has persisted them and no client
        has seen them.
        """
        held = self._persisted[member]
        assert all(revision <= held for revision in self._persisted.values()), (
            f"{self!r}: another member holds entries that this node failed to write"
        )
        withdrawn = []
        while self._waiting and self._waiting[-1].revision > held:
            withdrawn.append(self._waiting.pop())
        self.tail = held
        withdrawn.reverse()
        return withdrawn

    def validate(self) -> None:
        """Assert every invariant. For tests and the simulator."""
        assert self.committed <= min(self._persisted.values()) <= self.tail, self
        revisions = [proposal.revision for proposal in self._waiting]
        assert revisions == list(range(self.committed + 1, self.tail + 1)), self
