"""Shard placement: balanced, spread over zones, and with few moves."""

from __future__ import annotations

from contextlib import suppress

import pytest
from tame import MakeCluster

from ssgovern.core.controller.attempts import (
    COPY_PAUSE_MS,
    COPY_PAUSE_MS_MAX,
    COPY_TIMEOUT_MS,
    NEW_ADDRESS_PAUSE_MS,
    RESIGNED_PAUSE_MS,
)
from ssgovern.core.controller.controller import Controller
from ssgovern.core.controller.placement import Share, shares
from ssgovern.core.controller.replicas import Resigned
from ssgovern.core.controller.requests import ChangeSettings, Leave
from ssgovern.core.controller.rows import NOBODY
from ssgovern.core.controller.state import ClusterSettings
from ssgovern.errors import OverloadedError
from ssgovern.model import SHARDS, NodeId, ShardId
from ssgovern_sim.cores.controller_scale import TameCluster


def nodes_of(sizes: dict[str, int]) -> dict[str, list[NodeId]]:
    count = iter(range(1, 1000))
    return {zone: [NodeId(next(count)) for _ in range(size)] for zone, size in sizes.items()}


@pytest.mark.parametrize(
    ("sizes", "copies", "wanted"),
    [
        ({"a": 3}, 3, [Share(256, 256)] * 3),
        ({"a": 5}, 3, [Share(153, 154)] * 5),
        # Three zones, three copies: each zone has each shard once, whatever its size.
        ({"a": 1, "b": 1, "c": 4}, 3, [Share(256, 256)] * 2 + [Share(64, 64)] * 4),
        # A zone holds at most one copy of each shard.
        ({"a": 1, "b": 1, "c": 8}, 2, [Share(128, 128)] * 2 + [Share(32, 32)] * 8),
        # Fewer zones than copies: each has each shard at least once.
        ({"a": 1, "b": 5}, 3, [Share(256, 256)] + [Share(102, 103)] * 5),
    ],
)
def test_shares(sizes: dict[str, int], copies: int, wanted: list[Share]) -> None:
    """Copies are shared among nodes as evenly as the zone rule allows."""
    zones = nodes_of(sizes)
    given = shares(zones, SHARDS, copies)
    assert [given[node] for nodes in zones.values() for node in nodes] == wanted


def spread(cluster: TameCluster) -> set[int]:
    nodes = cluster.state.nodes
    return {len({nodes[node].zone for node in row.holders}) for row in cluster.state.rows}


def assert_even(cluster: TameCluster) -> None:
    for loads in cluster.loads():
        assert max(loads.values()) - min(loads.values()) <= 1, loads


@pytest.mark.parametrize(("nodes", "zones"), [(3, 1), (4, 1), (6, 3), (7, 1), (10, 5)])
def test_the_first_placement_is_even_at_once(
    nodes: int, zones: int, make_cluster: MakeCluster
) -> None:
    """The first map version already balances the copies and primaries of all shards."""
    cluster = make_cluster(nodes, shards=SHARDS, zones=zones)
    assert cluster.state.map_version == 1
    assert spread(cluster) == {min(3, zones)}
    assert_even(cluster)


@pytest.mark.parametrize("nodes", [3, 9])
def test_a_join_moves_the_share_of_the_new_node_and_no_more(
    nodes: int, make_cluster: MakeCluster
) -> None:
    """Copies that move are about 1/n of all, and all of them go to the new node."""
    cluster = make_cluster(nodes, shards=SHARDS)
    cluster.join(nodes + 1, "z0")
    cluster.settle()
    assert_even(cluster)
    assert cluster.moves == cluster.loads()[0][NodeId(nodes + 1)]
    assert cluster.moves == SHARDS * 3 // (nodes + 1)
    assert cluster.handovers <= 2 * SHARDS // (nodes + 1) + nodes


def test_a_dead_nodes_load_is_spread(make_cluster: MakeCluster) -> None:
    """A dead node's primaries and copies are spread over all other nodes."""
    cluster = make_cluster(9, shards=SHARDS)
    cluster.kill([4])
    cluster.run_pass()
    primaries = cluster.loads()[1]
    assert max(primaries.values()) <= 28 + 14
    cluster.settle()
    assert cluster.moves == 0, "it may be back soon"
    cluster.wait(60_000)
    cluster.settle()
    assert 85 <= cluster.moves <= 86
    assert_even(replaced(cluster, NodeId(4)))


def replaced(cluster: TameCluster, gone: NodeId) -> TameCluster:
    assert all(gone not in row.holders for row in cluster.state.rows)
    return cluster


def test_a_node_that_comes_back_soon_moves_no_copy(make_cluster: MakeCluster) -> None:
    """A brief outage moves primaries away and back, but moves no copies."""
    cluster = make_cluster(6, shards=SHARDS, zones=3)
    cluster.kill([2])
    cluster.settle()
    assert (cluster.moves, cluster.handovers) == (0, 0)
    cluster.join(2, "z2", b"2")
    cluster.settle()
    assert cluster.moves == 0
    assert 0 < cluster.handovers <= SHARDS // 6 + 6
    assert_even(cluster)


def test_a_lost_zone_is_copied_into_the_others_and_returns(make_cluster: MakeCluster) -> None:
    """A lost zone's copies are rebuilt in the other zones and move back when it returns."""
    cluster = make_cluster(6, shards=SHARDS, zones=3)
    cluster.kill([3, 6])
    cluster.settle()
    cluster.wait(60_000)
    cluster.settle()
    assert spread(cluster) == {2}
    assert {len(row.in_sync) for row in cluster.state.rows} == {3}
    cluster.join(3, "z0", b"2")
    cluster.join(6, "z0", b"2")
    cluster.settle()
    assert spread(cluster) == {3}
    assert_even(cluster)


def test_moves_are_limited_and_survive_failover(
    make_cluster: MakeCluster,
) -> None:
    """Rebalancing obeys `moves_max` and completes even with a new controller on every pass."""
    settings = ClusterSettings(copies=3, nodes_initial=3, min_in_sync=2, moves_max=3)
    cluster = make_cluster(3, shards=24, settings=settings)
    cluster.join(4, "z0")
    busiest = 0
    for _ in range(200):
        cluster.controller = Controller(cluster.state, cluster.now_ms)
        cluster.run_pass()
        busiest = max(busiest, sum(row.in_flight for row in cluster.state.rows))
        if not cluster._follow_map():
            break
    assert busiest == 3
    assert_even(cluster)
    assert all(not row.in_flight for row in cluster.state.rows)


def test_a_copy_goes_only_when_the_new_one_is_in_sync(make_cluster: MakeCluster) -> None:
    """The outgoing copy stays in sync until the primary reports the new copy in sync."""
    cluster = make_cluster(3, shards=12)
    cluster.join(4, "z0")
    cluster.run_pass()
    moved = [row for row in cluster.state.rows if row.incoming != NOBODY]
    assert len(moved) == 8
    assert all(row.outgoing in row.in_sync and len(row.in_sync) == 3 for row in moved)
    assert cluster.run_pass().records == ()
    cluster.settle()
    assert_even(cluster)


def test_more_and_fewer_copies(make_cluster: MakeCluster) -> None:
    """Every shard gains or loses copies when the `copies` setting changes."""
    cluster = make_cluster(4, shards=12)
    for copies in (2, 4, 1):
        wanted = ChangeSettings(copies=copies, min_in_sync=1)
        cluster.commit(cluster.decide(wanted))
        cluster.settle()
        assert {len(row.in_sync) for row in cluster.state.rows} == {copies}
        assert_even(cluster)


def test_every_shard_gets_a_second_copy_before_any_gets_a_third(make_cluster: MakeCluster) -> None:
    """Regression: after a restore, the last shards served nothing while the first got 3 copies."""
    settings = ClusterSettings(copies=3, nodes_initial=1, min_in_sync=1)
    cluster = make_cluster(1, shards=32, settings=settings)
    cluster.join(2, "z0")
    cluster.join(3, "z0")
    while (copies := {len(row.in_sync) for row in cluster.state.rows}) != {3}:
        assert not {1, 3} <= copies
        assert cluster.run_pass().records
        cluster._follow_map()


def test_uncommitted_decisions_are_repeated(make_cluster: MakeCluster) -> None:
    """A pass whose records were not appended repeats them, even if a timer triggered them."""
    cluster = make_cluster(3, shards=12)
    cluster.stuck[NodeId(4)] = None
    cluster.join(4, "z0")
    for pause_ms in (0, COPY_TIMEOUT_MS, COPY_PAUSE_MS_MAX):
        cluster.settle()
        cluster.wait(pause_ms)
    decision = cluster.controller.decide_pass(cluster.now_ms)
    assert decision.records
    assert cluster.controller.decide_pass(cluster.now_ms).records == decision.records


def test_a_pass_says_what_and_why(make_cluster: MakeCluster) -> None:
    """A pass is summarized in one sentence that reuses the reasons in its records."""
    cluster = make_cluster(3, shards=3)
    cluster.kill([3])
    decision = cluster.run_pass()
    assert decision.sentence.count("\n") == 0
    assert decision.sentence == (
        f"Fenced node 3 (silent for 5 s), primary of 1 shard; {decision.records[1].reason}."
    )
    assert cluster.run_pass().sentence == ""


def test_a_stuck_move_blocks_no_other(make_cluster: MakeCluster) -> None:
    """A shard that loses all copies during a move does not block the repair of other shards."""
    settings = ClusterSettings(copies=2, nodes_initial=5, moves_max=1)
    cluster = make_cluster(5, shards=30, settings=settings)
    cluster.stuck[NodeId(6)] = None
    cluster.join(6, "z0")
    cluster.run_pass()
    (moved,) = (row for row in cluster.state.rows if row.in_flight)
    cluster.kill(moved.in_sync)
    cluster.run_pass()
    cluster.stuck.clear()
    cluster.wait(settings.lost_after_ms)
    cluster.settle()
    assert {len(row.in_sync) for row in cluster.state.rows if row.primary != NOBODY} == {2}
    for node in moved.in_sync:
        cluster.join(node, "z0", b"2")
    cluster.settle()
    assert {len(row.in_sync) for row in cluster.state.rows} == {2}
    assert all(row.incoming == NOBODY for row in cluster.state.rows)


def test_a_node_that_resigned_leads_nothing_for_a_while(make_cluster: MakeCluster) -> None:
    """A node that resigned its shards is not made primary again until a backoff expires."""
    cluster = make_cluster(3)
    rows = cluster.state.rows
    ill = rows[0].primary
    for shard, row in enumerate(rows):
        if row.primary == ill:
            gone = Resigned(ShardId(shard), ill, 1, row.epoch, row.version)
            cluster.commit(cluster.decide(gone))
    cluster.settle()
    assert cluster.loads()[1][ill] == 0
    cluster.commit(cluster.decide(Leave(rows[0].primary)))
    cluster.settle()
    assert cluster.loads()[1][ill] == 0
    cluster.wait(COPY_PAUSE_MS)
    cluster.settle()
    assert cluster.loads()[1][ill] == 3


def test_a_node_with_a_new_address_leads_only_after_a_pause(make_cluster: MakeCluster) -> None:
    """Its copies are in sync at once, but clients cannot find it until their DNS caches expire."""
    cluster, moved = make_cluster(3), NodeId(2)
    share = cluster.loads()[1][moved]
    cluster.kill([moved])
    cluster.settle()
    cluster.controller.soft.attempts.note_new_address(moved, cluster.now_ms)
    cluster.join(moved, boot=b"2")
    cluster.settle()
    assert all(moved in row.in_sync and row.primary != moved for row in cluster.state.rows)
    cluster.wait(NEW_ADDRESS_PAUSE_MS)
    cluster.settle()
    assert cluster.loads()[1][moved] == share > 0


def test_repeated_resignations_are_throttled(make_cluster: MakeCluster) -> None:
    """If every primary of a shard resigns, each holder is tried once before a backoff."""
    cluster = make_cluster(3)

    def give_back() -> None:
        row = cluster.state.rows[0]
        gone = Resigned(ShardId(0), row.primary, 1, row.epoch, row.version)
        with suppress(OverloadedError):
            cluster.commit(cluster.decide(gone))

    epoch = cluster.state.rows[0].epoch
    for _ in range(20):
        give_back()
        cluster.run_pass()
    tried = cluster.state.rows[0].epoch - epoch
    assert tried == 2, "the others, once each"
    cluster.wait(RESIGNED_PAUSE_MS)
    cluster.run_pass()
    give_back()
    assert cluster.state.rows[0].epoch - epoch == tried + 1
