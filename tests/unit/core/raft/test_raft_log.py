"""The Raft log: truncation, compaction and recovery from disk."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from ssgovern.core.raft import RaftConfig, RaftEntry, RaftLog, Snapshot
from ssgovern.model import NodeId

THREE = RaftConfig((NodeId(1), NodeId(2), NodeId(3)))
FOUR = THREE._replace(learners=(NodeId(4),))


def entries(*terms: int, first: int = 1) -> list[RaftEntry]:
    return [RaftEntry(first + at, term, b"%d" % (first + at)) for at, term in enumerate(terms)]


@pytest.fixture
def log() -> Iterator[RaftLog]:
    log = RaftLog(Snapshot(config=THREE), entries(1, 1, 2, 2, 4))
    yield log
    log.validate()


def test_recovered_entries_are_durable_but_uncommitted(log: RaftLog) -> None:
    """Entries recovered from disk are durable but not yet committed."""
    assert (log.durable, log.handed, log.commit, log.applied) == (5, 5, 0, 0)
    assert repr(log) == "<RaftLog 0/0..4/5 commit=0 applied=0 durable=5>"


def test_terms_outside_the_log_are_unknown(log: RaftLog) -> None:
    """`term_at` returns None for an index that is compacted or beyond the end."""
    assert log.term_at(6) is None
    assert log.term_at(0) == 0
    log.commit_to(4)
    log.take_committed()
    log.compact(4, b"", keep=0)
    assert log.term_at(3) is None
    assert log.term_at(4) == 2


def test_the_later_term_is_more_up_to_date_than_the_longer_log(log: RaftLog) -> None:
    """Votes go by last term first, then by length (5.4.1)."""
    assert log.is_up_to_date(5, 4)
    assert log.is_up_to_date(1, 5)
    assert not log.is_up_to_date(4, 4)
    assert not log.is_up_to_date(100, 3)


@pytest.mark.parametrize(
    ("index", "term", "meeting"), [(9, 9, 5), (5, 3, 4), (5, 1, 2), (5, 0, 0), (2, 2, 2)]
)
def test_where_logs_may_meet(log: RaftLog, index: int, term: int, meeting: int) -> None:
    """A conflict hint skips all entries with a higher term."""
    assert log.last_not_after(index, term) == meeting


def test_a_sync_of_replaced_entries_proves_nothing_of_the_new_ones(log: RaftLog) -> None:
    """An index is durable only with the term that was written (ABA)."""
    log.append(RaftEntry(6, 4))
    log.handed = 6
    log.truncate(5)
    log.append(RaftEntry(5, 5))
    log.append(RaftEntry(6, 5))
    log.persisted(6, 4)
    assert log.durable == 4
    log.handed = 6
    log.persisted(6, 5)
    assert log.durable == 6


def test_committed_entries_are_never_cut(log: RaftLog) -> None:
    """Truncating a committed entry fails an assertion."""
    log.commit_to(3)
    with pytest.raises(AssertionError, match="committed"):
        log.truncate(3)


def test_truncation_reverts_membership_changes(log: RaftLog) -> None:
    """After truncation, the last membership change still in the log applies."""
    log.append(RaftEntry(6, 4, FOUR))
    log.append(RaftEntry(7, 4, THREE.settled()))
    assert (log.config_index, log.config) == (7, THREE)
    log.truncate(7)
    assert (log.config_index, log.config) == (6, FOUR)
    log.truncate(5)
    assert (log.config_index, log.config) == (0, THREE)


def test_a_snapshot_holds_the_members_at_its_index(log: RaftLog) -> None:
    """A snapshot records the membership at its index, ignoring later changes."""
    log.append(RaftEntry(6, 4, FOUR))
    log.commit_to(5)
    log.take_committed()
    log.compact(5, b"state", keep=2)
    assert log.snapshot == Snapshot(5, 4, THREE, b"state")
    assert (log.base_index, log.base_term) == (3, 2)
    assert log.config == FOUR
    log.commit_to(6)
    log.take_committed()
    log.compact(6, b"state", keep=0)
    assert log.snapshot.config == FOUR


def test_only_what_was_applied_is_compacted(log: RaftLog) -> None:
    """Compacting beyond the applied index fails an assertion."""
    log.commit_to(5)
    with pytest.raises(AssertionError, match="no snapshot"):
        log.compact(5, b"", keep=0)


def test_an_installed_snapshot_replaces_everything(log: RaftLog) -> None:
    """An installed snapshot replaces the log and is returned once for writing."""
    snapshot = Snapshot(9, 6, FOUR, b"state")
    log.install(snapshot)
    assert (log.last_index, log.last_term, log.commit, log.applied) == (9, 6, 9, 9)
    assert log.config == FOUR
    assert log.take_installed() == snapshot
    assert log.take_installed() is None


def test_a_log_from_before_an_installed_snapshot_is_not_continued() -> None:
    """Recovery drops entries that conflict with the snapshot.

    They remain on disk after a crash between installing a snapshot and dropping the log.
    """
    snapshot = Snapshot(3, 5, THREE)
    assert RaftLog(snapshot, entries(1, 1, 2, 2, 2)).last_index == 3
    assert RaftLog(snapshot, entries(1, 1)).last_index == 3
    assert RaftLog(snapshot, entries(1, 1, 5, 5)).last_index == 4
    assert RaftLog(snapshot, entries(5, 6, first=4)).last_index == 5


def test_a_batch_is_bounded_but_never_empty(log: RaftLog) -> None:
    """A batch obeys its limits, except that an oversized entry is sent alone."""
    log.append(RaftEntry(6, 4, b"x" * 100))
    assert [entry.index for entry in log.batch(1, 3, 64)] == [1, 2, 3]
    assert [entry.index for entry in log.batch(1, 1000, 2)] == [1, 2]
    assert [entry.index for entry in log.batch(6, 10, 64)] == [6]
    assert log.batch(7, 10, 64) == ()
