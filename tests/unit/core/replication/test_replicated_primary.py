"""A primary with replicas: commits, rejections and in-sync changes."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

import pytest
from support.builders import epoch_started

from ssgovern.core.replication.messages import (
    Appended,
    AppendEntries,
    Assigned,
    Commit,
    Effect,
    Fenced,
    InSyncRefused,
    Member,
    Mismatch,
    ProposeInSync,
    Send,
    SendSnapshot,
    ShardEntry,
    StepDown,
)
from ssgovern.core.replication.proposals import Proposal
from ssgovern.core.replication.replicated import ReplicatedPrimary, ReplicationSettings
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.errors import OverloadedError, ShardMovedError, ShardUnavailableError
from ssgovern.model import LogPosition, NodeId, Outcome, ShardId

SHARD = ShardId(7)
ME, B, C = NodeId(1), NodeId(2), NodeId(3)
ALIVE = 1000


class Nobody:
    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        raise AssertionError("the log itself answers nobody")


def row(*in_sync: NodeId, version: int = 1, epoch: int = 5, primary: NodeId = ME) -> Assigned:
    members = tuple(Member(node, 1) for node in in_sync)
    replicas = tuple(node for node in (ME, B, C) if node != primary)
    return Assigned(SHARD, epoch, version, primary, members, replicas)


Make = Callable[..., ReplicatedPrimary]


@pytest.fixture
def make() -> Iterator[Make]:
    """Return a factory for primaries in epoch 5 whose log has its base at 3/10."""
    made: list[ReplicatedPrimary] = []

    def build(
        *in_sync: NodeId, start: bool = True, dead: Sequence[NodeId] = (), **settings: int
    ) -> ReplicatedPrimary:
        log = ShardLog(SHARD, LogPosition(3, 10))
        primary = ReplicatedPrimary(
            *(Member(ME, 1), row(*in_sync), log, 10, (), ReplicationSettings(**settings), 0),
            lives=lambda member: member.node not in dead,
        )
        primary.on_lease(ALIVE)
        made.append(primary)
        if start:
            put(primary)
        return primary

    yield build
    for primary in made:
        primary.validate()


def put(primary: ReplicatedPrimary, count: int = 1) -> None:
    for _ in range(count):
        primary.propose(b"x", epoch_started(), Nobody())


def held(primary: ReplicatedPrimary, node: NodeId, revision: int, life: int = 1) -> list[int]:
    """Deliver a replica's acknowledgement and return the revisions that it commits."""
    said = Appended(SHARD, node, life, primary.epoch, revision, primary.version)
    effects = primary.on_appended(said)
    return [
        p.revision for effect in effects if isinstance(effect, Commit) for p in effect.proposals
    ]


def own(primary: ReplicatedPrimary, revision: int) -> list[int]:
    return [proposal.revision for proposal in primary.on_persisted(ME, revision)]


def appends(effects: list[Effect], node: NodeId) -> list[AppendEntries]:
    return [
        effect.message
        for effect in effects
        if isinstance(effect, Send)
        and effect.target == node
        and isinstance(effect.message, AppendEntries)
    ]


def asked(effects: list[Effect]) -> list[tuple[int, ...]]:
    return [
        tuple(member.node for member in effect.in_sync)
        for effect in effects
        if isinstance(effect, ProposeInSync)
    ]


def test_every_member_of_the_in_sync_set_counts(make: Make) -> None:
    """A commit waits for every in-sync member, including the primary's disk, and no others."""
    primary = make(ME, B)
    put(primary, 2)
    assert held(primary, B, 13) == []
    assert own(primary, 11) == [11]
    assert own(primary, 13) == [12, 13]


def test_a_proposed_member_counts_immediately(make: Make) -> None:
    """Commits wait for a proposed member until a newer row arrives, as it may be accepted."""
    primary = make(ME, B)
    own(primary, 11)
    held(primary, B, 11)
    held(primary, C, 11)
    assert asked(primary.on_tick(1)) == [(1, 2, 3)]
    put(primary)
    own(primary, 12)
    assert held(primary, B, 12) == []
    primary.on_in_sync_refused(InSyncRefused(SHARD, 5, 1))
    assert primary.on_persisted(ME, 12) == []
    effects = primary.on_assigned(row(ME, B, version=2), 2)
    assert [type(effect) for effect in effects[:1]] == [Commit]
    assert primary.committed == 12


def test_a_fenced_replica_is_not_proposed(make: Make) -> None:
    """A fenced replica is not proposed as in sync, because that would block commits."""
    primary = make(ME, B, dead=[C])
    own(primary, 11)
    held(primary, B, 11)
    assert asked(primary.on_appended(Appended(SHARD, C, 1, 5, 11))) == []
    assert asked(primary.on_tick(1)) == []
    put(primary)
    own(primary, 12)
    assert held(primary, B, 12) == [12]


def test_a_replica_rejoins_an_idle_shard(make: Make) -> None:
    """A replica with a new session is probed and rejoins even if the shard is idle."""
    over = {Member(B, 1)}
    primary = make(ME, B, C)
    primary._is_live = lambda member: member not in over
    for node in (B, C):
        held(primary, node, 11)
    own(primary, 11)
    primary.on_assigned(row(ME, C, version=2), 0)
    # The replica sent this reply before it learned of its new session.
    held(primary, B, 11)
    (probe,) = appends(primary.on_tick(1), B)
    assert not probe.entries
    assert asked(primary.on_tick(2)) == []

    held(primary, B, 11, life=2)
    assert asked(primary.on_tick(3)) == [(ME, B, C)]


def test_a_removed_replica_must_reply_before_rejoining(make: Make) -> None:
    """A replica dropped from the in-sync set is proposed again only after a new reply."""
    primary = make(ME, B, C)
    own(primary, 11)
    held(primary, B, 11)
    held(primary, C, 11)
    effects = primary.on_assigned(row(ME, B, version=2), 1)
    assert len(appends(effects, C)) == 1
    assert asked(primary.on_tick(2)) == []
    assert asked(primary.on_appended(Appended(SHARD, C, 1, 5, 11, 2))) == [(1, 2, 3)]


def test_a_rejected_change_is_resolved_by_a_no_op(make: Make) -> None:
    """After a rejection, the primary proposes the current set to force a new row version."""
    primary = make(ME, B)
    own(primary, 11)
    held(primary, B, 11)
    held(primary, C, 11)
    assert asked(primary.on_tick(1)) == [(1, 2, 3)]
    assert asked(primary.on_tick(2)) == [(1, 2, 3)], "asked again until answered"
    primary.on_in_sync_refused(InSyncRefused(SHARD, 5, 1))
    assert asked(primary.on_tick(3)) == [(1, 2)]


def test_writes_are_rejected_below_the_minimum(make: Make) -> None:
    """Below `min_in_sync`, writes are rejected and nothing commits."""
    primary = make(ME, B, min_in_sync=2)
    assert primary.refusal(0) is None
    primary.on_assigned(row(ME, version=2), 0)
    assert own(primary, 11) == []
    assert isinstance(primary.refusal(0), ShardUnavailableError)
    primary.on_assigned(row(ME, B, version=3), 0)
    assert primary.refusal(0) is None


@pytest.mark.parametrize(("acks", "committed"), [(0, 10), (1, 12), (2, 11), (3, 10)])
def test_fewer_acknowledgements(make: Make, acks: int, committed: int) -> None:
    """A commit needs `acks` copies including the primary's, or all of them if `acks` is 0."""
    primary = make(ME, B, C, acks=acks)
    put(primary)
    own(primary, 12)
    held(primary, B, 11)
    assert primary.committed == committed


def test_reads_wait_for_the_epoch_start(make: Make) -> None:
    """A primary serves reads only after its epoch start commits, and while it has a lease."""
    primary = make(ME, B)
    assert not primary.serving
    own(primary, 11)
    held(primary, B, 11)
    assert primary.serving
    assert primary.may_read(ALIVE - 1)
    assert not primary.may_read(ALIVE)


def test_a_primary_without_a_lease_rejects_writes(make: Make) -> None:
    """A primary rejects writes once its lease expires; a stale renewal does not shorten it."""
    primary = make(ME)
    assert primary.refusal(ALIVE - 1) is None
    assert isinstance(primary.refusal(ALIVE), ShardUnavailableError)
    primary.on_lease(ALIVE + 5)
    primary.on_lease(ALIVE)
    assert primary.refusal(ALIVE) is None


def test_uncommitted_entries_are_bounded(make: Make) -> None:
    """Writes are rejected once `uncommitted_max` entries are waiting for replicas."""
    primary = make(ME, B, uncommitted_max=3)
    put(primary, 2)
    assert isinstance(primary.refusal(0), OverloadedError)


def test_inherited_entries_commit_with_the_first_of_the_epoch() -> None:
    """Entries inherited from an earlier primary commit in order with the epoch start."""
    inherited = [Proposal(SHARD, 3, 11, b"y", epoch_started(), Nobody())]
    log = ShardLog(SHARD, LogPosition(3, 10), [ShardEntry(3, 11, b"y")])
    primary = ReplicatedPrimary(
        Member(ME, 1), row(ME, B), log, 10, inherited, ReplicationSettings(), 0
    )
    put(primary)
    assert primary.epoch_start == 12
    own(primary, 12)
    assert held(primary, B, 12) == [11, 12]


def test_appends_in_flight_are_bounded(make: Make) -> None:
    """One append is in flight while probing, and up to `in_flight_max` after the logs match."""
    primary = make(ME, B, in_flight_max=2, append_entries_max=1)
    put(primary, 9)
    assert len(appends(primary.replicate(), B)) == 1
    assert appends(primary.replicate(), B) == []
    answer = Appended(SHARD, B, 1, 5, 11)
    assert [a.prev.revision for a in appends(primary.on_appended(answer), B)] == [11, 12]
    assert appends(primary.replicate(), B) == []


def test_unacknowledged_appends_are_resent(make: Make) -> None:
    """Unacknowledged entries are resent from the replica's last known position."""
    primary = make(ME, B)
    primary.replicate()
    assert appends(primary.on_tick(1), B)[0].prev == LogPosition(3, 10)
    held(primary, B, 11)
    put(primary, 2)
    primary.replicate()
    primary.on_tick(2)
    assert appends(primary.on_tick(3), B)[0].prev == LogPosition(5, 11)
    assert appends(primary.on_link(B), B)[0].prev == LogPosition(5, 11)


def test_an_idle_shard_is_silent(make: Make) -> None:
    """Ticks send nothing once all replicas have every entry and the commit position."""
    primary = make(ME, B, C)
    own(primary, 11)
    primary.replicate()
    for _ in range(2):
        held(primary, B, 11)
        held(primary, C, 11)
        primary.replicate()
    assert primary.on_tick(1) == []
    assert primary.on_tick(2) == []


def _mismatch(hint: tuple[int, int], floor: tuple[int, int], prev: tuple[int, int]) -> Mismatch:
    return Mismatch(SHARD, B, 1, 5, LogPosition(*prev), LogPosition(*hint), LogPosition(*floor))


def test_a_hint_leads_to_where_the_logs_agree(make: Make) -> None:
    """After a mismatch, the next append starts at the replica's hint."""
    primary = make(ME, B)
    put(primary, 3)
    primary.replicate()
    primary.on_appended(Appended(SHARD, B, 1, 5, 11))
    effects = primary.on_mismatch(_mismatch((5, 12), (3, 10), (5, 14)))
    assert appends(effects, B)[0].prev == LogPosition(5, 12)


def test_acknowledgements_of_a_dropped_copy_are_ignored(make: Make) -> None:
    """A replica that was removed and added again does not join on an old acknowledgement."""
    primary = make(ME, B)
    own(primary, 11)
    alone = Assigned(SHARD, 5, 2, ME, (Member(ME, 1),), ())
    again = Assigned(SHARD, 5, 3, ME, (Member(ME, 1),), (B,))
    primary.on_assigned(alone, 0)
    primary.on_assigned(again, 0)
    late = primary.on_appended(Appended(SHARD, B, 1, 5, 11, version=1))
    assert asked(late) == []
    assert asked(primary.on_appended(Appended(SHARD, B, 1, 5, 11, version=3))) == [(ME, B)]


def test_a_new_primary_ignores_a_dropped_copy() -> None:
    """A new primary ignores an out-of-sync replica's acknowledgement for an older row.

    The replica may have been removed and added again, and be about to drop that copy.
    """
    log = ShardLog(SHARD, LogPosition(3, 10))
    granted = Assigned(SHARD, 5, 9, ME, (Member(ME, 1), Member(C, 1)), (B, C))
    primary = ReplicatedPrimary(Member(ME, 1), granted, log, 10, (), ReplicationSettings(), 0)
    put(primary)
    own(primary, 11)
    # An in-sync replica has kept its copy since it joined, so an older row version is fine.
    effects = primary.on_appended(Appended(SHARD, C, 1, 5, 11, version=6))
    assert [
        p.revision for effect in effects if isinstance(effect, Commit) for p in effect.proposals
    ] == [11]
    assert asked(primary.on_appended(Appended(SHARD, B, 1, 5, 11, version=6))) == []
    assert asked(primary.on_tick(1)) == []
    assert asked(primary.on_appended(Appended(SHARD, B, 1, 5, 11, version=9))) == [(ME, B, C)]


def test_a_replica_that_lost_its_log_starts_from_zero(make: Make) -> None:
    """If a replica reports an empty log, its acknowledged position is reset."""
    primary = make(ME, B)
    put(primary, 3)
    held(primary, B, 14)
    assert appends(primary.on_link(B), B)[0].prev == LogPosition(5, 14)
    primary.on_mismatch(_mismatch((0, 0), (0, 0), (5, 14)))
    assert dict(primary.lags())[B] == 14


def test_a_replica_behind_the_log_gets_a_snapshot(make: Make) -> None:
    """A replica behind the retained log gets a snapshot, and no appends until that times out."""
    primary = make(ME, B, snapshot_ticks_max=1)
    primary.replicate()
    effects = primary.on_mismatch(_mismatch((1, 4), (1, 4), (3, 10)))
    assert effects == [SendSnapshot(B, SHARD, 5, None)]
    assert appends(primary.on_tick(1), B) == []
    assert len(appends(primary.on_tick(2), B)) == 1


def test_expired_entries_stay_while_a_replica_lacks_them(make: Make) -> None:
    """A node that was away for long catches up from the log, which is then released."""
    primary = make(ME, B, catch_up_ticks_max=0)
    own(primary, 11)
    held(primary, B, 11)
    primary.on_assigned(row(ME, version=2), 0)
    put(primary, 10)
    own(primary, 21)
    primary.on_tick(0)
    primary.release(100, expired=18)
    assert primary._log.base.revision <= 11
    for node, _ in primary.lags():
        held(primary, node, 21)
    primary.release(100, expired=18)
    assert primary._log.base.revision == 18


def test_the_log_is_retained_during_a_snapshot(make: Make) -> None:
    """Entries written during a snapshot are retained, so the replica needs no second one."""
    primary = make(ME, B, catch_up_ticks_max=4)
    own(primary, 11)
    held(primary, B, 11)
    primary.on_assigned(row(ME, version=2), 0)
    primary.on_mismatch(_mismatch((0, 0), (0, 0), (5, 11)))
    for tick in range(4):
        put(primary, 10)
        own(primary, primary.tail)
        primary.on_tick(tick)
        primary.release(5)
    said = Appended(SHARD, B, 1, 5, 11, version=2)
    (append, *_) = appends(primary.on_appended(said), B)
    assert (append.prev.revision, len(append.entries)) == (11, 40)

    # Retention is limited for a replica that is too far behind or no longer replies.
    put(primary, 50)
    own(primary, primary.tail)
    primary.release(5)
    assert primary._log.base.revision == primary.tail - 80
    for tick in range(5):
        primary.on_tick(tick)
    primary.release(5)
    assert primary._log.base.revision == primary.tail - 5


def test_a_diverged_replica_gets_a_replacing_snapshot(make: Make) -> None:
    """A replica that committed entries the primary lacks gets a snapshot with `replaces`."""
    primary = make(ME, B)
    primary.replicate()
    effects = primary.on_mismatch(_mismatch((4, 12), (4, 12), (3, 10)))
    assert effects == [SendSnapshot(B, SHARD, 5, LogPosition(4, 12))]


def test_acknowledgements_of_an_old_session_are_ignored(make: Make) -> None:
    """Late acknowledgements from a restarted replica's previous session are ignored."""
    primary = make(ME, B)
    own(primary, 11)
    held(primary, B, 11)
    put(primary)
    own(primary, 12)
    held(primary, B, 11, life=2)
    assert held(primary, B, 12, life=1) == []
    assert dict(primary.lags())[B] == 1


def test_a_new_session_is_no_member_of_the_set(make: Make) -> None:
    """An acknowledgement from a member's newer session does not count towards a commit.

    The controller removed the node from the set before that session began. It may since have led,
    added other replicas and forgotten that in a power cut; they would lack these entries.
    """
    primary = make(ME, B)
    own(primary, 11)
    held(primary, B, 11)
    put(primary)
    own(primary, 12)
    assert held(primary, B, 12, life=2) == []
    (commit, *_) = primary.on_assigned(row(ME, version=2), 1)
    assert isinstance(commit, Commit)
    assert primary.committed == 12


def test_lagging_replicas_leave_and_caught_up_ones_join(make: Make) -> None:
    """A replica leaves after lagging for `lag_ms_max`, and joins once past the epoch start."""
    primary = make(ME, B, lag_ms_max=100)
    own(primary, 11)
    held(primary, C, 10)
    assert asked(primary.on_tick(50)) == [], "C has not passed the epoch start"
    assert asked(primary.on_tick(101)) == [(1,)]
    primary.on_assigned(row(ME, version=2), 101)
    assert primary.committed == 11
    held(primary, C, 11)
    assert asked(primary.on_tick(102)) == [(1, 3)]


def test_a_proposal_carries_epoch_version_and_sessions(make: Make) -> None:
    """An in-sync proposal carries the epoch, row version and sessions for compare-and-set."""
    primary = make(ME)
    own(primary, 11)
    held(primary, B, 11, life=4)
    (question,) = [effect for effect in primary.on_tick(1) if isinstance(effect, ProposeInSync)]
    assert question == ProposeInSync(SHARD, ME, 5, 1, (Member(ME, 1), Member(B, 4)))


def test_a_newer_epoch_deposes_the_primary(make: Make) -> None:
    """A fenced primary steps down and reports its pending writes as having unknown outcome."""
    primary = make(ME, B)
    put(primary)
    (step_down,) = primary.on_fenced(Fenced(SHARD, B, 6))
    assert isinstance(step_down, StepDown)
    assert [proposal.revision for proposal in step_down.unknown] == [11, 12]
    assert isinstance(primary.refusal(0), ShardMovedError)
    assert own(primary, 12) == []
    assert primary.replicate() == []
    assert primary.on_fenced(Fenced(SHARD, B, 7)) == []


@pytest.mark.parametrize(
    "assigned",
    [
        row(ME, B, version=2, primary=B, epoch=6),
        row(B, version=2),
        Assigned(SHARD, 5, 2, ME, (Member(ME, 2),), ()),
    ],
)
def test_a_row_without_this_session_deposes_the_primary(make: Make, assigned: Assigned) -> None:
    """A primary steps down unless the row has its current session as primary and in sync."""
    primary = make(ME, B)
    (effect,) = primary.on_assigned(assigned, 0)
    assert isinstance(effect, StepDown)


def test_unsent_entries_can_be_withdrawn(make: Make) -> None:
    """After a failed write, unsent entries are withdrawn and their revisions are reused."""
    primary = make(ME, B)
    own(primary, 11)
    put(primary, 2)
    assert [p.revision for p in primary.on_append_failed(ME)] == [12, 13]
    assert primary.deposed == ""
    put(primary)
    assert primary.tail == 12


def test_sent_entries_cannot_be_withdrawn(make: Make) -> None:
    """A primary steps down if it fails to write entries that it has already sent."""
    primary = make(ME, B)
    own(primary, 11)
    put(primary)
    primary.replicate()
    assert [p.revision for p in primary.on_append_failed(ME)] == [11, 12]
    assert primary.deposed == "it failed to write entries that replicas may have"


def test_an_acknowledgement_beyond_the_tail_is_ignored(make: Make) -> None:
    """An acknowledgement beyond the tail is recorded in the story and ignored."""
    primary = make(ME, B)
    own(primary, 11)
    assert held(primary, B, 99) == []
    assert primary.committed == 10
    assert primary.story() == ["node 2 claims 99, tail is 11"]


def test_repr_shows_the_state(make: Make) -> None:
    """The repr shows the shard, epoch, tail, commit position and in-sync set."""
    assert repr(make(ME, B)) == (
        "<ReplicatedPrimary shard=7 epoch=5 tail=11 committed=10 in_sync=1,2/v1>"
    )


def test_replicas_in_step_are_sent_the_same_and_others_their_own(make: Make) -> None:
    """Replicas at the same position share one append message; others get their own."""
    primary = make(ME, B, C)
    primary.replicate()
    own(primary, 11)
    held(primary, B, 11)
    held(primary, C, 11)
    put(primary, 2)
    effects = primary.replicate()
    assert appends(effects, B)[0] is appends(effects, C)[0]
    held(primary, B, 13)
    put(primary)
    primary.on_link(C)
    held(primary, C, 12)
    put(primary)
    effects = primary.replicate()
    (to_b,), (to_c,) = appends(effects, B), appends(effects, C)
    assert [entry.revision for entry in to_b.entries] == [14, 15]
    assert [entry.revision for entry in to_c.entries] == [15]
    assert (to_b.prev, to_c.prev) == ((5, 13), (5, 14))
