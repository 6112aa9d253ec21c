"""Replaying one shard's WAL records: appends, overwrites, truncations and resets."""

from __future__ import annotations

import pytest

from ssgovern.core.storage.format import COMMITTED, CUT, ENTRY, WalRecord
from ssgovern.core.storage.replay import ShardReplay
from ssgovern.errors import CorruptionError
from ssgovern.model import ORIGIN, LogPosition

SHARD = 7


KINDS = {"!": CUT, "=": COMMITTED}


def read(text: str, snapshot: str = "0/0") -> ShardReplay:
    """Replay `epoch/revision` words: plain is an entry, `!` a cut, `=` a commit marker."""
    replay = ShardReplay(SHARD, position_of(snapshot))
    for number, word in enumerate(text.split()):
        kind = KINDS.get(word[0], ENTRY)
        replay.on_record(WalRecord(number, 0, kind, SHARD, *position_of(word.strip("!=")), b""))
    return replay


def replayed(text: str, snapshot: str = "0/0") -> str:
    """Replay records and return the positions that remain."""
    return " ".join(repr(record.position) for record in read(text, snapshot).entries())


def position_of(word: str) -> LogPosition:
    epoch, revision = word.split("/")
    return LogPosition(int(epoch), int(revision))


@pytest.mark.parametrize(
    ("records", "snapshot", "left"),
    [
        ("", "0/0", ""),
        ("1/1 1/2 2/3", "0/0", "1/1 1/2 2/3"),
        ("1/1 1/2 2/3", "1/2", "2/3"),
        ("1/1 1/2", "1/2", ""),
        # An installed snapshot, far ahead of the log.
        ("1/1 1/2", "2/9", ""),
        # Replaced, by a newer epoch and by an older one.
        ("1/1 1/2 1/3 2/2", "0/0", "1/1 2/2"),
        ("1/1 5/2 5/3 4/2 6/3", "0/0", "1/1 4/2 6/3"),
        # Entries after the replaced one are dropped, even if their revision and epoch fit.
        ("1/1 5/2 5/3 4/2", "0/0", "1/1 4/2"),
        ("1/1 5/2 5/3 4/2", "4/2", ""),
        # A rewrite torn by a crash loses nothing.
        ("1/1 1/2 1/3 1/1 1/2", "0/0", "1/1 1/2 1/3"),
        ("1/1 1/2 1/3 2/4 1/2", "1/1", "1/2 1/3 2/4"),
        # A rewrite whose earlier segments are deleted, except perhaps the last.
        ("1/3 2/4 1/2 1/3 2/4 2/5", "1/1", "1/2 1/3 2/4 2/5"),
        # A torn rewrite; earlier entries were deleted after a full rewrite, or are committed.
        ("1/2 2/5 1/2 1/3 2/4 2/5", "1/1", "1/2 1/3 2/4 2/5"),
        ("1/2 2/5 2/6", "2/5", "2/6"),
        # A truncation, with and without later entries.
        ("1/1 1/2 1/3 !1/1", "0/0", "1/1"),
        ("1/1 1/2 1/3 !1/1 2/2", "0/0", "1/1 2/2"),
        ("1/1 1/2 1/3 !1/3", "0/0", "1/1 1/2 1/3"),
        ("1/1 1/2 1/3 !1/1", "1/1", ""),
        # The log restarts after an installed snapshot.
        ("1/1 !3/9 3/10", "3/9", "3/10"),
        ("1/1 1/2 !3/2 3/3", "3/2", "3/3"),
        ("!3/9 3/10 4/11", "3/10", "4/11"),
        # The snapshot was written but its cut was not: all earlier entries are void.
        ("1/1 1/2 1/3", "2/2", ""),
        ("1/1 1/2 5/3 5/4", "3/2", ""),
        ("2/8 2/9", "3/4", ""),
        # The log was reset to empty, and its snapshot is removed or about to be.
        ("1/1 1/2 !0/0", "0/0", ""),
        ("1/1 1/2 !0/0", "1/1", ""),
        ("1/1 1/2 !0/0 2/1", "0/0", "2/1"),
        # Older segments are gone.
        ("2/8 2/9", "2/7", "2/8 2/9"),
        ("2/8 2/9", "2/8", "2/9"),
        ("2/8 3/6 3/7", "3/6", "3/7"),
        ("2/8 3/6 3/7", "2/5", "3/6 3/7"),
        # An abandoned branch whose start, and the snapshot that covered it, are deleted.
        ("5/21 3/11 3/12 6/13", "3/12", "6/13"),
        ("2/8 2/9 !2/7 3/8", "2/7", "3/8"),
        ("2/8 !2/7 !2/5", "2/5", ""),
    ],
)
def test_entries_that_remain(records: str, snapshot: str, left: str) -> None:
    """Replay yields the surviving entries after the snapshot, in order."""
    assert replayed(records, snapshot) == left


@pytest.mark.parametrize(
    ("records", "snapshot", "committed"),
    [
        ("1/1 1/2", "0/0", 0),
        ("1/1 1/2 1/3 =1/2", "0/0", 2),
        ("1/1 =1/1 1/2 1/3 =1/3 4/4", "1/2", 3),
        ("1/1 1/2 1/3 =1/1", "1/2", 2),
        # Commit markers of a log that has since been replaced.
        ("1/1 1/2 =1/2 !0/0 3/1 3/2", "0/0", 0),
        ("1/1 1/2 =1/2 !0/0 1/1", "0/0", 0),
        ("1/1 1/2 1/3 =1/3", "2/2", 2),
        ("1/1 1/2 1/3 =1/3 !2/2 2/3", "2/2", 2),
    ],
)
def test_the_commit_position(records: str, snapshot: str, committed: int) -> None:
    """The commit position is the last valid marker, and never below the snapshot."""
    assert read(records, snapshot).committed() == committed


@pytest.mark.parametrize(
    ("records", "snapshot", "reason"),
    [
        ("1/1 1/3", "0/0", "begins with 3, its snapshot ends at 0/0"),
        ("1/1 1/2 !1/1 1/3", "0/0", "begins with 3, its snapshot ends at 0/0"),
        ("!3/9 3/11", "3/9", "begins with 11, its snapshot ends at 3/9"),
        ("1/1 2/2 1/3", "0/0", "entry 1/3 follows 2/2"),
        ("1/1 3/2 3/3 !3/2 2/3", "0/0", "entry 2/3 follows 3/2"),
        ("2/8", "0/0", "begins with 8, its snapshot ends at 0/0"),
        ("2/8", "2/6", "begins with 8, its snapshot ends at 2/6"),
        ("1/1 !3/9 3/10", "0/0", "begins with 10, its snapshot ends at 0/0"),
        # A cut at a position that neither the log nor the snapshot has.
        ("1/1 1/2 1/3 !2/2 3/3", "1/1", "begins with 3, its snapshot ends at 1/1"),
    ],
)
def test_an_inconsistent_log_is_corruption(records: str, snapshot: str, reason: str) -> None:
    """A gap or a decreasing epoch in the log raises `CorruptionError`."""
    with pytest.raises(CorruptionError, match=reason) as caught:
        replayed(records, snapshot)
    assert caught.value.shard == SHARD


def test_entries_covered_by_the_snapshot_are_not_kept() -> None:
    """Bodies of entries that the snapshot covers are not kept."""
    replay = ShardReplay(SHARD, LogPosition(1, 3))
    for revision in range(1, 5):
        replay.on_record(WalRecord(revision, 0, ENTRY, SHARD, 1, revision, b""))
    assert [record.revision for record in replay.entries()] == [4]
    assert len(replay._kept) == 1
    assert ShardReplay(SHARD).snapshot == ORIGIN
    assert repr(replay) == "<ShardReplay shard=7 snapshot=1/3 base=0 tail=1/4>"
