"""Log entries proposed by a primary, and the waiters that are notified of their outcome."""

from __future__ import annotations

from typing import Protocol

from ssgovern.model import Outcome, ShardId
from ssgovern.wire.records import Record


class Waiter(Protocol):
    """Receives the outcome of a proposal."""

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        """Handle the result: the proposal was applied, or failed with `outcome.error`."""


class _NullWaiter:
    """Placeholder for a waiter that is gone or was already notified."""

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        """Discard the outcome."""


NO_WAITER = _NullWaiter()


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
        """Notify the waiter, then drop the reference so that the log does not keep it alive."""
        waiter, self.waiter = self.waiter, NO_WAITER
        waiter.on_outcome(self, outcome)

    def __repr__(self) -> str:
        return f"<Proposal shard={self.shard} {self.epoch}/{self.revision}>"
