"""Quorums, follower progress and read rounds, each tested in isolation."""

from __future__ import annotations

import pytest

from ssgovern.core.raft import RaftConfig, Snapshot
from ssgovern.core.raft.progress import FollowerMode, FollowerProgress
from ssgovern.core.raft.reads import Reads
from ssgovern.model import NodeId


def nodes(*ids: int) -> tuple[NodeId, ...]:
    return tuple(map(NodeId, ids))


@pytest.mark.parametrize(
    ("values", "agreed"),
    [((7,), 7), ((7, 9), 7), ((1, 5, 9), 5), ((0, 0, 9, 9), 0), ((1, 2, 3, 4, 5), 3)],
)
def test_the_agreed_index_needs_a_majority(values: tuple[int, ...], agreed: int) -> None:
    """The agreed value is the highest that more than half of the voters have reached."""
    config = RaftConfig(nodes(*range(1, len(values) + 1)))
    assert config.agreed(lambda node: values[node - 1]) == agreed


def test_joint_needs_both_majorities() -> None:
    """A joint configuration needs a majority of both the old and the new voters."""
    config = RaftConfig(nodes(1, 2, 3), nodes(3, 4, 5))
    assert not config.has_majority(nodes(1, 2))
    assert not config.has_majority(nodes(3, 4, 5))
    assert config.has_majority(nodes(1, 3, 4))


def test_learners_do_not_count_towards_a_majority() -> None:
    """Learners do not count towards a majority, and a group without voters has none."""
    assert not RaftConfig((), (), nodes(1)).has_majority(nodes(1))
    assert not RaftConfig(nodes(1, 2, 3), (), nodes(4, 5)).has_majority(nodes(1, 4, 5))


def test_learners_change_in_one_step_voters_in_two() -> None:
    """Only a change of voters goes through a joint configuration."""
    config = RaftConfig(nodes(1))
    with_learners = config.towards(nodes(1), nodes(3, 2))
    assert with_learners == RaftConfig(nodes(1), (), nodes(2, 3))
    joint = with_learners.towards(nodes(3, 1), nodes(2))
    assert joint == RaftConfig(nodes(1, 3), nodes(1), nodes(2))
    assert joint.settled() == RaftConfig(nodes(1, 3), (), nodes(2))
    assert repr(joint) == "<Config voters=1,3 outgoing=1 learners=2>"


def test_a_probe_waits_until_it_is_answered() -> None:
    """A follower gets one append at a time until its log matches, then appends are pipelined."""
    peer = FollowerProgress(10, 0)
    peer.on_sent(12)
    assert peer.waiting
    assert peer.next == 10
    assert peer.on_matched(12)
    assert (peer.mode, peer.match, peer.next, peer.waiting) == (
        FollowerMode.REPLICATE,
        12,
        13,
        False,
    )
    peer.on_sent(14)
    peer.on_sent(16)
    assert list(peer.in_flight) == [14, 16]
    assert peer.on_matched(14)
    assert list(peer.in_flight) == [16]
    assert not peer.on_matched(13)
    peer.validate()


def test_old_refusals_change_nothing() -> None:
    """A stale rejection does not move a follower's progress back."""
    peer = FollowerProgress(10, 0)
    peer.on_sent(12)
    assert not peer.on_mismatch(4, 3)
    peer.on_matched(12)
    peer.on_sent(15)
    assert not peer.on_mismatch(9, 3)
    assert peer.mode is FollowerMode.REPLICATE
    assert peer.on_mismatch(14, 3)
    assert (peer.mode, peer.next) == (FollowerMode.PROBE, 13)
    peer.validate()


def test_snapshot_mode_ends_on_its_acknowledgement() -> None:
    """Snapshot mode ends when the snapshot is acknowledged, not on an older acknowledgement."""
    peer = FollowerProgress(3, 0)
    peer.send_snapshot(Snapshot(20, 2))
    peer.on_matched(2)
    assert peer.mode is FollowerMode.SNAPSHOT
    peer.on_matched(20)
    assert (peer.mode, peer.next, peer.snapshot) == (FollowerMode.PROBE, 21, None)
    peer.validate()


def test_a_round_confirms_only_what_was_asked_before_it() -> None:
    """A heartbeat round confirms only the reads requested before it began."""
    reads = Reads()
    reads.ask(5, "a")
    first = reads.begin_round()
    reads.ask(6, "b")
    assert reads.take_confirmed(first) == [(5, "a")]
    assert reads.want_round
    second = reads.begin_round()
    assert reads.take_confirmed(first) == []
    assert reads.take_confirmed(second) == [(6, "b")]
    reads.ask(7, "c")
    reads.begin_round()
    reads.ask(8, "d")
    assert reads.take_all() == ["c", "d"]
    reads.validate()
