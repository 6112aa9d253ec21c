"""Primary election: which replicas qualify, and what is reported when none does."""

from __future__ import annotations

import pytest
from tame import MakeCluster

from ssgovern.core.controller.attempts import ALONE_MS
from ssgovern.core.controller.controller import Controller, decide_founding
from ssgovern.core.controller.nodes import NodeRegistration, NodeStopping
from ssgovern.core.controller.replicas import InSyncRequest, Resigned
from ssgovern.core.controller.requests import ChangeSettings, Transfer
from ssgovern.core.controller.rows import (
    NOBODY,
    PlacementRow,
    placed,
    promoted,
    row_fault,
    with_in_sync,
)
from ssgovern.core.controller.safety import Decision, misses
from ssgovern.core.controller.settings import check_settings
from ssgovern.core.controller.state import ClusterSettings, ClusterState
from ssgovern.errors import FencedError, InvalidArgumentError
from ssgovern.model import LogPosition, NodeId, ShardAssignment, ShardId, ShardMap
from ssgovern_sim.cores.controller_scale import TameCluster

A, B, C = NodeId(1), NodeId(2), NodeId(3)
S0 = ShardId(0)


def request(
    cluster: TameCluster, members: dict[NodeId, int], *, version: int | None = None
) -> InSyncRequest:
    row = cluster.state.rows[0]
    session = cluster.state.nodes[row.primary].session
    asked_version = row.version if version is None else version
    return InSyncRequest(S0, row.primary, session, row.epoch, asked_version, tuple(members.items()))


def sole_shard(make_cluster: MakeCluster, min_in_sync: int = 2) -> TameCluster:
    """A cluster of three with one shard, of which node 1 is primary."""
    cluster = make_cluster(
        3, shards=1, settings=ClusterSettings(copies=3, nodes_initial=3, min_in_sync=min_in_sync)
    )
    if cluster.state.rows[0].primary != A:
        cluster.commit(cluster.decide(Transfer(S0, A)))
        row = cluster.state.rows[0]
        resigned = Resigned(S0, row.primary, 1, row.epoch, row.version)
        cluster.commit(cluster.decide(resigned))
    return cluster


def test_the_highest_log_position_wins(make_cluster: MakeCluster) -> None:
    """The replica with the highest log position is promoted, regardless of node id."""
    cluster = sole_shard(make_cluster)
    cluster.controller.record_heartbeat(B, 1, 0, {S0: LogPosition(1, 9)})
    cluster.controller.record_heartbeat(C, 1, 0, {S0: LogPosition(1, 8)})
    epoch = cluster.state.rows[0].epoch
    cluster.kill([1])
    cluster.run_pass()
    row = cluster.state.rows[0]
    assert (row.primary, row.epoch, row.in_sync) == (B, epoch + 1, (B, C))


def test_the_higher_id_wins_a_tie(make_cluster: MakeCluster) -> None:
    """Among replicas at the same log position, the one with the highest id is promoted."""
    cluster = sole_shard(make_cluster)
    cluster.kill([1])
    cluster.run_pass()
    assert cluster.state.rows[0].primary == C


@pytest.mark.parametrize("gone", [True, False])
def test_a_suspected_replica_is_not_promoted(gone: bool, make_cluster: MakeCluster) -> None:
    """Promotion skips a replica that appears dead but is not fenced yet."""
    cluster = sole_shard(make_cluster)
    controller, later_ms = cluster.controller, cluster.now_ms + 2_000
    for node in (A, B, C) if gone else (A, B):
        controller.record_heartbeat(node, 1, later_ms)
    controller.note_gone(C, gone=gone)
    stopping = [NodeStopping(A, 1)]
    decided = controller.decide(stopping, later_ms)
    cluster.commit(Decision(decided.records))
    assert cluster.state.rows[0].primary == B


def test_a_slow_node_is_spared_only_if_others_can_do_its_work(make_cluster: MakeCluster) -> None:
    """Of two slow nodes only the first may step down, because writes need the second."""
    cluster = sole_shard(make_cluster)

    def ask(node: NodeId) -> Decision:
        asked = [NodeStopping(node, 1, if_spared=True)]
        return Decision(cluster.controller.decide(asked, cluster.now_ms).records)

    cluster.commit(ask(A))
    row = cluster.state.rows[0]
    assert (row.primary, row.in_sync) == (C, (B, C))
    assert not misses(cluster.state, A)
    assert ask(B).records == ()
    cluster.kill([2])
    cluster.run_pass()
    assert misses(cluster.state, A)


def test_an_out_of_sync_replica_is_not_promoted(make_cluster: MakeCluster) -> None:
    """If the last in-sync copy dies, the shard is reported unavailable until it returns."""
    cluster = sole_shard(make_cluster, min_in_sync=1)
    cluster.commit(cluster.decide(request(cluster, {A: 1})))
    assert cluster.state.rows[0].eligible == ()
    cluster.kill([1])
    said = cluster.run_pass().sentence
    row = cluster.state.rows[0]
    assert (row.primary, row.in_sync, row.eligible) == (NOBODY, (), (A,))
    assert said.endswith("Shard 0 UNAVAILABLE, waiting for node 1.")
    cluster.join(1, "z0", b"2")
    assert cluster.state.rows[0].primary == A
    assert "All shards have a primary again" in cluster.run_pass().sentence


def test_a_replica_dropped_below_the_minimum_is_eligible(make_cluster: MakeCluster) -> None:
    """A replica whose removal leaves fewer than `min_in_sync` copies can still be promoted."""
    cluster = sole_shard(make_cluster)
    cluster.commit(cluster.decide(request(cluster, {A: 1, C: 1})))
    assert cluster.state.rows[0].eligible == ()
    cluster.commit(cluster.decide(request(cluster, {A: 1})))
    assert cluster.state.rows[0].eligible == (C,)
    cluster.kill([1])
    cluster.run_pass()
    row = cluster.state.rows[0]
    assert (row.primary, row.in_sync, row.eligible) == (C, (C,), (A,))


def test_an_isolated_primary_is_replaced(make_cluster: MakeCluster) -> None:
    """A primary that stays below `min_in_sync` hands over to a live eligible replica."""
    cluster = sole_shard(make_cluster)
    cluster.commit(cluster.decide(request(cluster, {A: 1})))
    cluster.run_pass()
    assert cluster.state.rows[0].successor == NOBODY
    cluster.now_ms += ALONE_MS
    cluster.run_pass()
    row = cluster.state.rows[0]
    assert (row.primary, row.successor) == (A, C)
    resigned = Resigned(S0, A, 1, row.epoch, row.version)
    cluster.commit(cluster.decide(resigned))
    row = cluster.state.rows[0]
    assert (row.primary, row.in_sync, row.eligible) == (C, (C,), (A, B))
    # The new primary is isolated too, but is not replaced as quickly.
    cluster.now_ms += 2 * ALONE_MS
    cluster.run_pass()
    assert cluster.state.rows[0].successor == NOBODY


def test_a_replica_with_a_full_disk_is_no_successor(make_cluster: MakeCluster) -> None:
    """An isolated primary is not replaced by a replica whose disk is full."""
    cluster = sole_shard(make_cluster)
    cluster.commit(cluster.decide(request(cluster, {A: 1})))
    for node in (B, C):
        cluster.controller.note_full(node, full=True)
    cluster.run_pass()
    cluster.now_ms += 2 * ALONE_MS
    cluster.run_pass()
    assert cluster.state.rows[0].successor == NOBODY
    cluster.controller.note_full(B, full=False)
    cluster.run_pass()
    assert cluster.state.rows[0].successor == B


def test_a_stopped_successor_is_not_promoted(make_cluster: MakeCluster) -> None:
    """A hand-over is cancelled if its successor, which was not in sync, stops."""
    cluster = sole_shard(make_cluster)
    cluster.commit(cluster.decide(request(cluster, {A: 1})))
    cluster.run_pass()
    cluster.now_ms += ALONE_MS
    cluster.run_pass()
    row = cluster.state.rows[0]
    assert row.successor == C
    stopping = cluster.controller.decide([NodeStopping(C, 1)], cluster.now_ms)
    cluster.commit(Decision(stopping.records))
    with pytest.raises(FencedError, match="gone"):
        cluster.decide(Resigned(S0, A, 1, row.epoch, row.version))
    cluster.run_pass()
    assert cluster.state.rows[0].successor == NOBODY


def test_nodes_that_fall_silent_together_are_all_eligible(make_cluster: MakeCluster) -> None:
    """After all nodes fail together, the first to return becomes primary."""
    cluster = sole_shard(make_cluster)
    cluster.kill([1, 2, 3])
    cluster.run_pass()
    assert cluster.state.rows[0].eligible == (A, B, C)
    cluster.join(2, "z0", b"2")
    assert cluster.state.rows[0].primary == B


@pytest.mark.parametrize("minimum", [1, 2, 3])
def test_rows_after_any_promotion_are_sound(minimum: int) -> None:
    """Promoting any eligible node raises the epoch and preserves the row's invariants."""
    row = placed(PlacementRow(), [A, B, C], A)
    for gone in ([B, C], [C], []):
        row = with_in_sync(row, gone, minimum)
        assert row_fault(row, minimum) is None
    for node in row.eligible:
        raised = promoted(row, node, minimum)
        assert row_fault(raised, minimum) is None
        assert raised.epoch == row.epoch + 1


def test_in_sync_is_compare_and_set(make_cluster: MakeCluster) -> None:
    """An in-sync change is accepted only at the row's current version."""
    cluster = sole_shard(make_cluster)
    old = cluster.state.rows[0].version
    cluster.commit(cluster.decide(request(cluster, {A: 1, B: 1})))
    with pytest.raises(FencedError, match="refresh metadata and retry"):
        cluster.decide(request(cluster, {A: 1, B: 1, C: 1}, version=old))
    decision = cluster.decide(request(cluster, {A: 1, B: 1, C: 1}))
    assert decision.sentence == "Node 3 caught up in shard 0, says its primary 1."


def test_a_member_with_an_old_session_is_rejected(make_cluster: MakeCluster) -> None:
    """A node that restarted since it caught up has to catch up again."""
    cluster = sole_shard(make_cluster)
    cluster.commit(cluster.decide(request(cluster, {A: 1, B: 1})))
    cluster.join(3, "z0", b"2")
    with pytest.raises(FencedError, match="restarted since session 1"):
        cluster.decide(request(cluster, {A: 1, B: 1, C: 1}))
    cluster.commit(cluster.decide(request(cluster, {A: 1, B: 1, C: 2})))
    assert cluster.state.rows[0].in_sync == (A, B, C)


@pytest.mark.parametrize("members", [{B: 1, C: 1}, {A: 1, NodeId(9): 1}, {}])
def test_invalid_in_sync_sets_are_rejected(
    members: dict[NodeId, int], make_cluster: MakeCluster
) -> None:
    """An in-sync set is invalid if it lacks the primary or names a non-holder."""
    cluster = sole_shard(make_cluster)
    with pytest.raises(InvalidArgumentError):
        cluster.decide(request(cluster, members))
    with pytest.raises(InvalidArgumentError, match="no shard 7"):
        cluster.decide(InSyncRequest(ShardId(7), A, 1, 1, 1, ()))


def test_an_unanswered_hand_over_is_cancelled(make_cluster: MakeCluster) -> None:
    """A hand-over that times out is cancelled, and a late resignation is rejected."""
    cluster = sole_shard(make_cluster)
    cluster.commit(cluster.decide(Transfer(S0, B)))
    row = cluster.state.rows[0]
    late = Resigned(S0, A, 1, row.epoch, row.version)
    cluster.run_pass()
    cluster.wait(4_999)
    cluster.run_pass()
    assert cluster.state.rows[0].successor == B
    cluster.wait(1)
    assert "cancelled the hand-over" in cluster.run_pass().sentence.lower()
    with pytest.raises(FencedError):
        cluster.decide(late)
    assert cluster.state.rows[0].primary == A


def test_a_single_node_becomes_the_first_of_several() -> None:
    """A standalone node that founds a cluster continues its epochs and shares its shards."""
    alone = ShardMap(7, tuple(ShardAssignment(epoch, A, (), (A,)) for epoch in (7, 3, 5)))
    cluster = TameCluster(ClusterSettings(), 3)
    state = ClusterState(3)
    first = NodeRegistration(
        A, "node-1", "node-1.example.internal:7420", "", b"%016d" % 1, b"1".rjust(16, b"0")
    )
    for record in decide_founding(state, b"id", ClusterSettings(), (first, alone)).records:
        state.replay(record)
    state.validate()
    cluster.controller = Controller(state, 0)
    cluster.join(2)
    assert "UNAVAILABLE, waiting for node 1" in cluster.run_pass().sentence
    cluster.join(1)
    assert [(row.epoch, row.primary) for row in cluster.state.rows] == [(8, A), (4, A), (6, A)]
    cluster.join(3)
    cluster.settle()
    copies, primaries = cluster.loads()
    assert set(copies.values()) == {3}
    assert set(primaries.values()) == {1}


def test_lowering_the_minimum_clears_eligibility(make_cluster: MakeCluster) -> None:
    """Lowering `min_in_sync` so that writes resume makes out-of-sync replicas ineligible."""
    cluster = sole_shard(make_cluster)
    cluster.commit(cluster.decide(request(cluster, {A: 1})))
    assert cluster.state.rows[0].eligible == (B, C)
    cluster.commit(cluster.decide(ChangeSettings(copies=3, min_in_sync=1)))
    assert cluster.state.rows[0].eligible == ()


@pytest.mark.parametrize(
    "settings",
    [
        ClusterSettings(copies=0),
        ClusterSettings(copies=2, min_in_sync=3),
        ClusterSettings(min_in_sync=0),
        ClusterSettings(moves_max=0),
        ClusterSettings(fence_after_ms=10),
        ClusterSettings(format_version=99),
    ],
)
def test_settings_that_cannot_work(settings: ClusterSettings) -> None:
    """Invalid settings are rejected with the name of the field."""
    with pytest.raises(InvalidArgumentError) as error:
        check_settings(settings)
    assert hasattr(settings, error.value.fields["field"])


def test_a_dead_replica_leaves_the_in_sync_set(make_cluster: MakeCluster) -> None:
    """A dead replica leaves the in-sync set immediately, but a dead primary keeps its lease."""
    cluster = sole_shard(make_cluster)
    controller = cluster.controller
    controller.note_gone(C, gone=True)
    cluster.commit(controller.decide_pass(cluster.now_ms))
    row = cluster.state.rows[0]
    assert (row.primary, row.in_sync) == (A, (A, B))
    controller.note_gone(A, gone=True)
    cluster.commit(controller.decide_pass(cluster.now_ms))
    assert cluster.state.rows[0] == row


def test_a_dead_replica_stays_in_sync_at_the_minimum(make_cluster: MakeCluster) -> None:
    """A dead replica is not removed early if that would go below `min_in_sync`."""
    cluster = sole_shard(make_cluster, min_in_sync=3)
    cluster.controller.note_gone(C, gone=True)
    cluster.commit(cluster.controller.decide_pass(cluster.now_ms))
    assert cluster.state.rows[0].in_sync == (A, B, C)
