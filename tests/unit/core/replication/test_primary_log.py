"""Positions, commits and withdrawals of a primary without replicas."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.builders import epoch_started, sole_primary

from ssgovern.core.replication.proposals import Proposal
from ssgovern.core.replication.replicated import ReplicatedPrimary
from ssgovern.model import LogPosition, NodeId, Outcome, ShardId

ME = NodeId(1)


class Nobody:
    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        raise AssertionError("the log itself answers nobody")


def propose(log: ReplicatedPrimary, count: int) -> list[int]:
    return [log.propose(b"", epoch_started(), Nobody()).revision for _ in range(count)]


def revisions(proposals: list[Proposal]) -> list[int]:
    return [proposal.revision for proposal in proposals]


@pytest.fixture
def alone() -> Iterator[ReplicatedPrimary]:
    log = sole_primary(ShardId(3), 5, LogPosition(4, 10))
    yield log
    log.validate()


def test_positions_follow_the_tail(alone: ReplicatedPrimary) -> None:
    """The first proposal of an epoch follows the last entry of the one before."""
    assert propose(alone, 3) == [11, 12, 13]
    assert alone.committed == 10


def test_commit_is_in_order_and_once(alone: ReplicatedPrimary) -> None:
    """Persisted entries commit in order, each exactly once."""
    propose(alone, 3)
    assert revisions(alone.on_persisted(ME, 12)) == [11, 12]
    assert alone.on_persisted(ME, 12) == []
    assert alone.on_persisted(ME, 11) == []
    assert revisions(alone.on_persisted(ME, 13)) == [13]
    assert alone.committed == 13


def test_entries_rejected_by_the_disk_are_withdrawn(alone: ReplicatedPrimary) -> None:
    """Entries that the disk rejected are withdrawn, and their revisions are reused."""
    propose(alone, 2)
    alone.on_persisted(ME, 11)
    propose(alone, 2)
    assert revisions(alone.on_append_failed(ME)) == [12, 13, 14]
    alone.validate()
    assert propose(alone, 1) == [12]
    assert revisions(alone.on_persisted(ME, 12)) == [12]


def test_withdrawing_nothing(alone: ReplicatedPrimary) -> None:
    """A failed append withdraws nothing if all entries are already persisted."""
    propose(alone, 1)
    alone.on_persisted(ME, 11)
    assert alone.on_append_failed(ME) == []
    assert alone.tail == 11


def test_persisting_beyond_the_tail_is_a_bug(alone: ReplicatedPrimary) -> None:
    """Reporting a revision beyond the tail as persisted fails an assertion."""
    with pytest.raises(AssertionError, match="never proposed"):
        alone.on_persisted(ME, 11)


def test_an_epoch_must_be_new() -> None:
    """An epoch that the log already has is rejected."""
    with pytest.raises(AssertionError, match="used before"):
        sole_primary(ShardId(0), 4, LogPosition(4, 10))


def test_repr_shows_the_state(alone: ReplicatedPrimary) -> None:
    """The repr shows the shard, epoch, tail, commit position and in-sync set."""
    propose(alone, 2)
    assert repr(alone) == "<ReplicatedPrimary shard=3 epoch=5 tail=12 committed=10 in_sync=1/v1>"
