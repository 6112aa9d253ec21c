"""The Raft rules for one node of a group, tested through events and effects."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.raft_group import CLUSTER, Group

from ssgovern.core.raft import (
    Accepted,
    HardState,
    Raft,
    RaftConfig,
    RaftEntry,
    RaftRole,
    Refusal,
    SafetyViolationError,
    Snapshot,
)
from ssgovern.core.raft.messages import (
    Append,
    AppendAnswer,
    Heartbeat,
    PreVote,
    PreVoteAnswer,
    SnapshotAnswer,
    SnapshotPiece,
    TimeoutNow,
    Vote,
    VoteAnswer,
)
from ssgovern.core.raft.state import STORY_LINES_MAX
from ssgovern.model import NodeId

ONE, TWO, THREE, FOUR = NodeId(1), NodeId(2), NodeId(3), NodeId(4)


@pytest.fixture
def group() -> Iterator[Group]:
    group = Group()
    group.start([ONE, TWO, THREE], [FOUR])
    yield group
    group.validate()


def vote(source: NodeId, target: NodeId, term: int, *, last: int = 0, last_term: int = 0) -> Vote:
    return Vote(CLUSTER, source, target, term, last, last_term, transfer=False)


def append(
    term: int, prev: tuple[int, int], *entries: RaftEntry, commit: int = 0, source: NodeId = THREE
) -> Append:
    return Append(CLUSTER, source, ONE, term, *prev, entries, commit)


def granted(group: Group, node: NodeId) -> list[bool]:
    """Sync the node and return its answers to vote requests."""
    group.sync(node)
    found = [m.granted for m in group.net if isinstance(m, VoteAnswer) and m.source == node]
    group.net.clear()
    return found


# --- votes ------------------------------------------------------------------------------------


def test_one_vote_per_term_also_after_a_crash(group: Group) -> None:
    """A node votes for only one candidate per term, even across a crash."""
    group.cores[ONE].step(vote(TWO, ONE, 5))
    assert granted(group, ONE) == [True]
    group.crash(ONE)
    group.cores[ONE].step(vote(THREE, ONE, 5))
    group.cores[ONE].step(vote(TWO, ONE, 5))
    assert sorted(granted(group, ONE)) == [False, True]
    assert group.disks[ONE].hard == HardState(5, TWO)


def test_a_grant_leaves_after_the_sync_and_a_refusal_at_once(group: Group) -> None:
    """A vote is granted only after the fsync, but a rejection is sent immediately."""
    core = group.cores[ONE]
    core.step(vote(TWO, ONE, 5))
    assert core.urgent() == []
    core.step(vote(THREE, ONE, 5))
    assert [m.granted for m in core.urgent() if isinstance(m, VoteAnswer)] == [False]
    batch = core.ready()
    assert batch is not None
    assert batch.must_sync
    assert batch.hard_state == HardState(5, TWO)
    assert [m.granted for m in batch.messages if isinstance(m, VoteAnswer)] == [True]
    core.persisted(batch)


def test_an_older_log_gets_no_vote(group: Group) -> None:
    """A candidate whose log is less up to date gets no vote."""
    group.elect(THREE)
    group.cores[ONE].tick()
    for _ in range(30):
        group.cores[ONE].tick()
    group.cores[ONE].step(vote(TWO, ONE, 9, last=5, last_term=0))
    assert granted(group, ONE) == [False]
    assert group.cores[ONE].term == 9


def test_a_follower_with_a_live_leader_ignores_candidates(group: Group) -> None:
    """A follower with a live leader ignores vote requests, except for a leadership transfer."""
    group.elect(THREE)
    core = group.cores[ONE]
    request = vote(TWO, ONE, 9, last=9, last_term=1)
    core.step(request)
    core.step(PreVote(CLUSTER, TWO, ONE, 9, 9, 1))
    assert (core.term, core.urgent()) == (1, [])
    core.step(request._replace(transfer=True))
    assert granted(group, ONE) == [True]


def test_a_learner_votes_when_it_is_asked(group: Group) -> None:
    """A learner grants votes, because it may be a voter without knowing it yet."""
    group.cores[FOUR].step(vote(TWO, FOUR, 1))
    assert granted(group, FOUR) == [True]


def test_a_non_voter_never_campaigns(group: Group) -> None:
    """A non-voter never campaigns, whether on timeout or on request."""
    core = group.cores[FOUR]
    for _ in range(100):
        core.tick()
    core.campaign()
    core.step(TimeoutNow(CLUSTER, ONE, FOUR, 0))
    assert (core.role, core.term, core.urgent()) == (RaftRole.FOLLOWER, 0, [])


def test_the_highest_id_wins_among_equals(group: Group) -> None:
    """Among equal logs the highest id wins, because its election timeout is the shortest."""
    group.tick(15)
    assert group.cores[THREE].role is RaftRole.LEADER
    group.isolate(THREE)
    group.tick(40)
    assert group.cores[TWO].role is RaftRole.LEADER
    assert group.cores[THREE].role is not RaftRole.LEADER


def test_an_isolated_node_keeps_its_term(group: Group) -> None:
    """An isolated node does not raise its term or disrupt the leader when it returns."""
    group.elect(THREE)
    group.isolate(ONE)
    group.tick(200)
    assert group.cores[ONE].term == 1
    group.heal()
    group.tick(20)
    assert group.cores[THREE].role is RaftRole.LEADER
    assert group.cores[ONE].leader_id == THREE


def test_rejecting_a_vote_keeps_the_election_timer(group: Group) -> None:
    """Rejecting a vote request does not reset the election timer."""
    group.elect(THREE)
    core = group.cores[ONE]
    for _ in range(15):
        core.tick()
    core.step(vote(TWO, ONE, 9))
    assert granted(group, ONE) == [False]
    for _ in range(4):
        core.tick()
    assert core.role is RaftRole.PRE_CANDIDATE


def test_a_candidate_that_cannot_sync_keeps_its_term(group: Group) -> None:
    """A candidate starts no further terms until its own vote is on disk."""
    core = group.cores[ONE]
    for _ in range(100):
        core.tick()
        for asked in core.urgent():
            if isinstance(asked, PreVote):
                core.step(PreVoteAnswer(CLUSTER, asked.target, ONE, asked.term, granted=True))
    assert (core.role, core.term) == (RaftRole.CANDIDATE, 1)
    group.sync(ONE)
    assert [message.target for message in group.net if isinstance(message, Vote)] == [TWO, THREE]


# --- identity ---------------------------------------------------------------------------------


def test_messages_for_others_are_dropped(group: Group) -> None:
    """Messages for another cluster or node are dropped without affecting the term."""
    core = group.cores[ONE]
    core.step(vote(TWO, ONE, 9)._replace(cluster=b"other"))
    core.step(vote(TWO, THREE, 9))
    assert (core.dropped, core.term, core.ready()) == (2, 0, None)


def test_two_leaders_in_one_term_stop_the_node(group: Group) -> None:
    """A second leader in one term raises `SafetyViolationError`."""
    core = group.cores[ONE]
    core.step(append(3, (0, 0)))
    with pytest.raises(SafetyViolationError, match="second leader"):
        core.step(append(3, (0, 0), source=TWO))


def test_a_disk_that_forgot_is_noticed(group: Group) -> None:
    """A heartbeat that commits beyond the follower's log reveals data loss and stops it."""
    core = group.cores[ONE]
    with pytest.raises(SafetyViolationError, match="the disk lost it"):
        core.step(Heartbeat(CLUSTER, THREE, ONE, 3, commit=7, round=1, tick=1))


# --- the log ----------------------------------------------------------------------------------


def test_an_acknowledgement_leaves_after_the_sync(group: Group) -> None:
    """A follower acknowledges entries only after they are on disk."""
    core = group.cores[ONE]
    core.step(append(3, (0, 0), RaftEntry(1, 3)))
    assert core.urgent() == []
    batch = core.ready()
    assert batch is not None
    assert batch.entries == (RaftEntry(1, 3),)
    assert [m.index for m in batch.messages if isinstance(m, AppendAnswer)] == [1]
    core.persisted(batch)


def test_acknowledgements_do_not_pile_up_on_a_full_disk(group: Group) -> None:
    """A follower that cannot sync queues one acknowledgement, however often it is asked."""
    leader = group.elect(THREE)
    leader.propose(b"x")
    for _ in range(100):
        leader.tick()
        for node in (TWO, THREE):
            group.sync(node)
        for node in (ONE, TWO, THREE):
            group.deliver(node)
    batch = group.cores[ONE].ready()
    assert batch is not None
    assert [m.index for m in batch.messages if isinstance(m, AppendAnswer)] == [2]
    group.cores[ONE].persisted(batch)


def test_commit_goes_no_further_than_what_the_leader_just_matched(group: Group) -> None:
    """A follower commits only up to the matched index, as later entries may be stale."""
    core = group.cores[ONE]
    core.step(append(1, (0, 0), RaftEntry(1, 1), RaftEntry(2, 1), RaftEntry(3, 1)))
    core.step(append(2, (1, 1), commit=3))
    assert (core.log.commit, core.log.last_index) == (1, 3)


def test_a_late_append_cuts_nothing(group: Group) -> None:
    """Only a conflicting append truncates the log; a delayed one does not."""
    core = group.cores[ONE]
    core.step(append(1, (0, 0), RaftEntry(1, 1), RaftEntry(2, 1), RaftEntry(3, 1)))
    core.step(append(1, (0, 0), RaftEntry(1, 1)))
    assert core.log.last_index == 3
    core.step(append(2, (1, 1), RaftEntry(2, 2)))
    assert (core.log.last_index, core.log.last_term) == (2, 2)


def test_entries_below_the_commit_index_are_skipped(group: Group) -> None:
    """Appended entries below the commit index are skipped, even if already compacted."""
    group.elect(THREE)
    for payload in (b"a", b"b", b"c"):
        group.cores[THREE].propose(payload)
    group.tick(2)
    group.compact(ONE)
    core = group.cores[ONE]
    core.step(append(1, (0, 0), RaftEntry(1, 1), RaftEntry(2, 1, b"a")))
    core.step(
        append(1, (2, 1), RaftEntry(3, 1, b"b"), RaftEntry(4, 1, b"c"), RaftEntry(5, 1, b"d"))
    )
    assert (core.log.commit, core.log.last_index) == (4, 5)


def test_a_stale_leader_steps_down(group: Group) -> None:
    """A leader steps down when a follower replies with a higher term."""
    group.elect(THREE)
    group.isolate(ONE)
    group.cores[ONE].step(vote(TWO, ONE, 7)._replace(transfer=True))
    group.heal()
    group.tick(1)
    assert group.cores[THREE].role is not RaftRole.LEADER
    assert group.cores[THREE].term == 7


def test_a_lost_append_is_noticed_at_the_next_heartbeat(group: Group) -> None:
    """A lost append is resent after the next heartbeat, without a new proposal."""
    leader = group.elect(THREE)
    group.cut(THREE, ONE)
    leader.propose(b"x")
    group.settle()
    assert group.cores[ONE].log.last_index == 1
    group.heal()
    group.tick(2)
    assert group.cores[ONE].log.last_index == 2


def test_appends_in_flight_are_bounded() -> None:
    """A leader sends a follower at most `appends_in_flight_max` unacknowledged appends."""
    group = Group()
    group.settings = group.settings._replace(appends_in_flight_max=2, append_entries_max=1)
    group.start([ONE, TWO])
    leader = group.elect(ONE)
    for _ in range(10):
        leader.propose(b"x")
    assert len([m for m in leader.urgent() if isinstance(m, Append)]) == 2
    group.tick(8)
    assert group.cores[TWO].log.last_index == 11


def test_uncommitted_bytes_are_bounded() -> None:
    """Proposals beyond the uncommitted byte limit are rejected, but the first always fits."""
    group = Group()
    group.settings = group.settings._replace(uncommitted_bytes_max=10)
    group.start([ONE, TWO])
    leader = group.elect(ONE)
    assert isinstance(leader.propose(b"x" * 100), Accepted)
    assert leader.propose(b"y") is Refusal.FULL
    group.settle()
    assert leader.propose(b"y") == Accepted(3, 1)


def test_heartbeats_do_not_wait_for_the_disk(group: Group) -> None:
    """A leader keeps sending heartbeats during an fsync."""
    leader = group.elect(THREE)
    leader.propose(b"x")
    batch = leader.ready()
    assert batch is not None
    leader.urgent()
    leader.tick()
    assert [type(m) for m in leader.urgent()] == [Heartbeat, Heartbeat]
    leader.persisted(batch)


# --- leading ----------------------------------------------------------------------------------


def test_a_leader_that_hears_no_majority_steps_down(group: Group) -> None:
    """A leader steps down one election timeout after it last had a quorum."""
    leader = group.elect(THREE)
    group.tick(50)
    assert leader.leader is not None
    group.isolate(THREE)
    group.tick(9)
    assert leader.leader is not None
    group.tick(1)
    assert leader.leader is None


def test_a_deposed_leader_returns_pending_reads(group: Group) -> None:
    """A leader that steps down reports its pending reads as lost, so callers can retry."""
    leader = group.elect(THREE)
    group.isolate(THREE)
    assert leader.read("a") is None
    group.tick(10)
    assert group.lost_reads[THREE] == ["a"]
    assert group.reads[THREE] == []


def test_a_new_leader_serves_no_read_before_it_committed_in_its_term(group: Group) -> None:
    """A new leader serves a read only after committing an entry in its own term."""
    core = group.cores[THREE]
    core.campaign()
    while core.leader is None:
        group.sync(THREE)
        for node in (ONE, TWO):
            group.deliver(node)
            group.sync(node)
        group.deliver(THREE)
    core.read("a")
    assert core.log.commit == 0
    group.settle()
    assert group.reads[THREE] == ["a"]
    assert core.log.commit == 1


def test_handing_over_refuses_proposals_and_ends(group: Group) -> None:
    """A transfer must target another voter, and blocks proposals for one election timeout."""
    leader = group.elect(THREE)
    assert leader.transfer(FOUR) is Refusal.NOT_A_VOTER
    assert leader.transfer(THREE) is Refusal.NOT_A_VOTER
    group.isolate(ONE)
    assert leader.transfer(ONE) is None
    assert leader.transfer(TWO) is Refusal.TRANSFERRING
    assert leader.propose(b"x") is Refusal.TRANSFERRING
    group.tick(10)
    assert isinstance(leader.propose(b"x"), Accepted)
    assert group.cores[ONE].propose(b"x") is Refusal.NOT_LEADER


# --- members ----------------------------------------------------------------------------------


def test_new_voters_are_learners_that_caught_up(group: Group) -> None:
    """Only a learner that has caught up can become a voter."""
    leader = group.elect(THREE)
    voters = [ONE, TWO, THREE, FOUR]
    assert leader.change_members(voters) is Refusal.NOT_CAUGHT_UP
    assert leader.change_members([]) is Refusal.NO_VOTERS
    assert leader.change_members([ONE, TWO, THREE]) is Refusal.NO_CHANGE
    assert isinstance(leader.change_members([ONE, TWO, THREE], [FOUR]), Accepted)
    assert leader.change_members(voters) is Refusal.CHANGE_IN_PROGRESS
    group.tick(3)
    assert isinstance(leader.change_members(voters), Accepted)
    group.tick(3)
    assert leader.log.config == RaftConfig((ONE, TWO, THREE, FOUR))
    assert group.cores[FOUR].log.config == leader.log.config


def test_a_node_is_replaced_in_one_change(group: Group) -> None:
    """One membership change replaces a voter, and the removed node causes no election."""
    leader = group.elect(THREE)
    leader.change_members([ONE, TWO, THREE], [FOUR])
    group.tick(3)
    leader.change_members([TWO, THREE, FOUR])
    group.tick(60)
    assert leader.leader is not None
    assert leader.term == 1
    assert leader.log.config == RaftConfig((TWO, THREE, FOUR))


def test_a_voter_needed_for_the_quorum_is_not_removed(group: Group) -> None:
    """With one of three voters dead, only the dead one can be removed."""
    leader = group.elect(THREE)
    group.isolate(ONE)
    group.tick(15)
    assert leader.change_members([ONE, THREE]) is Refusal.SILENT_MAJORITY
    assert isinstance(leader.propose(b"x"), Accepted)
    group.tick(3)
    assert leader.log.commit == leader.log.last_index

    assert isinstance(leader.change_members([TWO, THREE]), Accepted)
    group.tick(3)
    assert leader.log.config == RaftConfig((TWO, THREE))


def test_a_new_leader_does_not_assume_voters_are_alive(group: Group) -> None:
    """A new leader rejects a change whose quorum needs a voter that has not responded yet."""
    group.isolate(ONE)
    leader = group.elect(THREE)
    assert leader.change_members([ONE, THREE]) is Refusal.NOT_HEARD
    group.tick(30)
    assert leader.change_members([ONE, THREE]) is Refusal.SILENT_MAJORITY
    assert leader.leader is not None
    assert leader.term == 1


def test_no_voter_is_removed_while_another_cannot_write(group: Group) -> None:
    """A change is rejected if its quorum needs a voter that responds but cannot write."""
    leader = group.elect(THREE)
    group.tick(3)
    leader.propose(b"x")
    for _ in range(30):
        leader.tick()
        for node in (TWO, THREE):
            group.sync(node)
        for node in (ONE, TWO, THREE):
            group.deliver(node)
    assert leader.log.commit == leader.log.last_index
    assert leader.change_members([ONE, THREE]) is Refusal.NOT_HELD
    assert isinstance(leader.change_members([TWO, THREE]), Accepted)


# --- snapshots --------------------------------------------------------------------------------


def piece(offset: int, chunk: bytes, *, done: bool, index: int = 9) -> SnapshotPiece:
    return SnapshotPiece(
        CLUSTER, THREE, ONE, 4, index, 3, RaftConfig((ONE, THREE)), offset, chunk, done
    )


def test_pieces_of_a_snapshot_in_any_order(group: Group) -> None:
    """An out-of-order snapshot piece is answered with the expected offset."""
    core = group.cores[ONE]
    for message in (
        piece(4, b"efgh", done=False),
        piece(0, b"abcd", done=False),
        piece(0, b"abcd", done=False),
        piece(4, b"efgh", done=False),
    ):
        core.step(message)
    answers = [m.offset for m in core.urgent() if isinstance(m, SnapshotAnswer)]
    assert answers == [0, 4, 4, 8]
    core.step(piece(8, b"i", done=True))
    batch = core.ready()
    assert batch is not None
    assert batch.snapshot == Snapshot(9, 3, RaftConfig((ONE, THREE)), b"abcdefghi")
    assert [m.index for m in batch.messages if isinstance(m, AppendAnswer)] == [9]
    core.persisted(batch)


def test_a_snapshot_that_the_log_contains_drops_nothing(group: Group) -> None:
    """A snapshot that matches the log keeps later entries, which may be acknowledged."""
    core = group.cores[ONE]
    core.step(append(4, (0, 0), RaftEntry(1, 3), RaftEntry(2, 3), RaftEntry(3, 4)))
    core.step(piece(0, b"", done=True, index=2))
    assert (core.log.commit, core.log.last_index) == (2, 3)
    core.step(piece(0, b"", done=True, index=1))
    assert (core.log.commit, core.log.last_index) == (2, 3)


def test_the_story_is_bounded() -> None:
    """A node's `story()` keeps at most `STORY_LINES_MAX` lines."""
    core = Raft(CLUSTER, ONE, lambda stop: 0, snapshot=Snapshot(config=RaftConfig((ONE, TWO))))
    for term in range(2, 400):
        core.step(Vote(CLUSTER, TWO, ONE, term, 0, 0, transfer=True))
        core.step(TimeoutNow(CLUSTER, TWO, ONE, term))
    assert len(core.story()) == STORY_LINES_MAX
    assert repr(core).startswith("<Raft node=1 candidate term=399 vote=1 leader=-")


def test_a_leader_known_to_be_dead_is_not_waited_for(group: Group) -> None:
    """After `leader_gone`, a new leader is elected well before the election timeout."""
    group.start([ONE, TWO, THREE])
    group.tick(12)
    assert group.cores[THREE].role is RaftRole.LEADER
    group.isolate(THREE)
    for survivor in (ONE, TWO):
        group.cores[survivor].leader_gone(THREE)
    for _ in range(5):
        for survivor in (ONE, TWO):
            group.cores[survivor].tick()
        group.settle()
    assert group.cores[TWO].role is RaftRole.LEADER


def test_a_falsely_suspected_leader_stays(group: Group) -> None:
    """A mistaken `leader_gone` on one follower changes neither the leader nor the term."""
    group.start([ONE, TWO, THREE])
    group.tick(12)
    term = group.cores[THREE].term
    group.cores[ONE].leader_gone(THREE)
    assert group.cores[ONE].leader_id is None
    group.tick(20)
    assert group.cores[ONE].leader_id == THREE
    assert group.cores[THREE].term == term
