"""A standalone node's shard map: every start uses new epochs."""

from __future__ import annotations

from ssgovern import limits
from ssgovern.core.controller.rows import first_epoch
from ssgovern.core.controller.standalone import decide_shard_map
from ssgovern.model import LogPosition, NodeId

ME = NodeId(4)


def test_epochs_rise_above_log_and_promises() -> None:
    """Each shard's new epoch exceeds both its last logged epoch and its promised epoch."""
    recovered = [LogPosition(0, 0), LogPosition(3, 17), LogPosition(2, 5)]
    made = decide_shard_map(ME, recovered, {2: 9})
    assert [row.epoch for row in made.shards] == [1, 4, 10]
    assert made.version == 10


def test_the_node_is_primary_of_all_and_alone_in_sync() -> None:
    """A standalone node is the primary and only in-sync copy of every shard."""
    made = decide_shard_map(ME, [LogPosition(0, 0)] * 3, {})
    for shard in range(3):
        row = made.shards[shard]
        assert (row.primary, row.replicas, row.in_sync) == (ME, (), (ME,))


NEW_YEAR_MS = 1_798_761_600_000
"""2027-01-01T00:00:00Z."""


def test_the_first_epoch_follows_the_clock() -> None:
    """A new log's first epoch grows with the clock and stays in range for any clock value."""
    before, after = first_epoch(NEW_YEAR_MS), first_epoch(NEW_YEAR_MS + 60_000)
    assert after - before == 120
    assert after < 1 << 31
    assert first_epoch(0) == 1, "a clock that is not set keeps no node from starting"
    assert first_epoch(1 << 53) < limits.EPOCH_MAX - limits.EPOCH_JUMP


def test_a_directory_goes_on_from_its_own_epochs() -> None:
    """An existing directory continues from its own epochs, and map versions stay small."""
    old = decide_shard_map(ME, [LogPosition(3, 17)] * 2, {})
    assert (old.shards[0].epoch, old.version) == (4, 4)
    first = first_epoch(NEW_YEAR_MS)
    new = decide_shard_map(ME, [LogPosition(0, 0)] * 2, {}, first)
    assert (new.shards[0].epoch, new.version) == (first, 1)
    later = decide_shard_map(ME, [LogPosition(first, 1)] * 2, {}, first)
    assert (later.shards[0].epoch, later.version) == (first + 1, 2)
