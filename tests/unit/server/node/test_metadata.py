"""Cluster metadata on each node: replay, distribution to peers, and the clients' shard map."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

import pytest

from ssgovern import limits
from ssgovern.core.controller.codec import encode_entry
from ssgovern.core.controller.controller import decide_founding
from ssgovern.core.controller.log import MetadataEntry
from ssgovern.core.controller.rows import PlacementRow
from ssgovern.core.controller.state import (
    Change,
    ClusterSettings,
    ClusterState,
    NodeRegistered,
    NodeRow,
    NodesFenced,
    Record,
    RowsChanged,
    SettingsChanged,
)
from ssgovern.errors import InvalidArgumentError, PeerRefusedError
from ssgovern.model import NodeId, ShardId
from ssgovern.server.node.candidate.metadata_feed import MetadataFeed
from ssgovern.server.node.membership.metadata import Metadata, MetadataChange
from ssgovern.server.node.metrics.cluster import ClusterMetrics
from ssgovern.transport.handshake import PeerHello
from ssgovern.wire.pb import native_pb2, peer_pb2

if TYPE_CHECKING:
    from ssgovern.server.node.node import Node

CLUSTER = b"a cluster's id.."
SHARDS = 4


def node(number: int, *, candidate: bool = False) -> NodeRow:
    return NodeRow(
        NodeId(number),
        f"n{number}",
        f"10.0.0.{number}:7420",
        "",
        b"directory",
        b"boot",
        1,
        candidate=candidate,
    )


def row(*holders: int, primary: int = 0, epoch: int = 1, version: int = 1) -> PlacementRow:
    ids = tuple(NodeId(number) for number in holders)
    return PlacementRow(epoch, version, NodeId(primary or holders[0]), ids, ids)


def entry(change: Change, **rows: PlacementRow) -> bytes:
    """An entry of one record; `s3=row(...)` is a row of shard 3."""
    changed = tuple((ShardId(int(name[1:])), new) for name, new in rows.items())
    return encode_entry([Record("why", change, changed)])


FOUNDED = encode_entry(decide_founding(ClusterState(SHARDS), CLUSTER, ClusterSettings()).records)
HISTORY = (
    FOUNDED,
    b"",
    entry(NodeRegistered(node(1, candidate=True))),
    entry(NodeRegistered(node(2))),
    entry(RowsChanged(), s0=row(1, 2), s1=row(2, 1)),
    entry(NodesFenced((NodeId(2),)), s0=row(1, version=2)),
    entry(RowsChanged(), s3=row(1)),
)


def told(history: tuple[bytes, ...] = HISTORY) -> Metadata:
    metadata = Metadata(SHARDS)
    metadata.on_applied([MetadataEntry(index, body) for index, body in enumerate(history, 1)])
    return metadata


def test_entries_are_replayed_in_order_and_once() -> None:
    """A duplicate entry is ignored, and an entry after a gap is rejected."""
    metadata = told(HISTORY[:4])
    assert metadata.apply(2, HISTORY[4])
    assert not metadata.apply(6, HISTORY[5])
    assert (metadata.index, metadata.map_version) == (4, 0)
    assert metadata.apply(5, HISTORY[4])
    assert metadata.apply(6, HISTORY[5])
    assert not metadata.state.is_live(NodeId(2))
    assert metadata.map_version == 2


class Links:
    """Records the last message sent to each node."""

    def __init__(self) -> None:
        self.sent: dict[int, bytes] = {}

    def send(self, node: NodeId, type_: int, body: bytes) -> bool:
        self.sent[node] = body
        return True

    def is_refused(self, node: NodeId) -> bool:
        return False


def test_a_fenced_node_receives_the_new_map() -> None:
    """A fenced node receives the new shard map, so it can redirect its clients."""

    async def body() -> None:
        metadata, links = told(HISTORY[:5]), Links()
        feed = MetadataFeed(metadata, links, lambda: (NodeId(1),))
        feed.begin()
        links.sent.clear()
        metadata.on_applied([MetadataEntry(6, HISTORY[5])])
        await asyncio.sleep(0)
        there = told(HISTORY[:5])
        assert there.take(links.sent[2])
        assert there.map_version == metadata.map_version

    asyncio.run(body())


def test_a_known_id_with_another_directory_is_rejected() -> None:
    """A known node id with a different directory is rejected; unknown ids are accepted."""
    metadata = told()
    said = PeerHello(NodeId(1), "n1", b"later", b"", (), b"", b"directory")
    metadata.check_directory(said)
    metadata.check_directory(said._replace(node_id=NodeId(9), directory_id=b"empty"))
    with pytest.raises(PeerRefusedError, match="another data directory"):
        metadata.check_directory(said._replace(directory_id=b"empty"))


def test_a_directory_is_remembered_before_anything_was_replayed() -> None:
    """Even before replay, a known id with a new directory is rejected: it could vote twice."""
    metadata = Metadata(SHARDS)
    metadata.remembered_directories = {NodeId(2): b"two"}
    said = PeerHello(NodeId(2), "n2", b"boot", b"", (), b"", b"two")
    metadata.check_directory(said)
    with pytest.raises(PeerRefusedError, match="another data directory"):
        metadata.check_directory(said._replace(directory_id=b"empty"))


def test_listeners_are_notified_of_changes() -> None:
    """Listeners are notified after each entry with records, but not after empty Raft entries."""
    metadata = Metadata(SHARDS)
    changes: list[tuple[MetadataChange, int]] = []
    metadata.listeners.append(lambda change: changes.append((change, metadata.index)))
    records: list[Record] = []
    metadata.record_listeners.append(records.extend)
    for index, body in enumerate(HISTORY, 1):
        metadata.apply(index, body)
    assert changes == [
        (MetadataChange((), True), 1),
        (MetadataChange((), True), 3),
        (MetadataChange((), True), 4),
        (MetadataChange((ShardId(0), ShardId(1)), False), 5),
        (MetadataChange((ShardId(0),), True), 6),
        (MetadataChange((ShardId(3),), False), 7),
    ]
    assert len(records) == 6


def test_entry_listeners_receive_the_decision_time() -> None:
    """Entry listeners get each entry once, with its index, time (or 0) and previous rows."""
    metadata = Metadata(SHARDS)
    told_of: list[tuple[int, int, int, dict[ShardId, PlacementRow]]] = []
    metadata.entry_listeners.append(
        lambda index, time_ms, records, before: told_of.append(
            (index, time_ms, len(records), dict(before))
        )
    )
    rows = [PlacementRow(epoch=1, version=version) for version in (1, 2, 3)]
    records = [Record("why", RowsChanged(), ((ShardId(3), row),)) for row in rows]
    first = encode_entry(records[:1], 1_700_000_000_000)
    second = encode_entry(records[1:], 1_700_000_000_001)
    for index, body in ((1, FOUNDED), (2, b""), (3, first), (3, first), (4, second)):
        metadata.apply(index, body)
    assert told_of == [
        (1, 0, 1, {}),
        (2, 0, 0, {}),
        (3, 1_700_000_000_000, 1, {ShardId(3): PlacementRow()}),
        (4, 1_700_000_000_001, 2, {ShardId(3): rows[0]}),
    ]


def test_restoring_a_snapshot_reports_changed_rows() -> None:
    """Restoring a snapshot reproduces the state and reports only the rows that changed."""
    metadata = told()
    behind = told(HISTORY[:5])
    changes: list[MetadataChange] = []
    behind.listeners.append(changes.append)
    assert behind.restore(metadata.snapshot())
    assert changes == [MetadataChange((ShardId(0), ShardId(3)), True)]
    assert behind.snapshot() == metadata.snapshot()
    assert behind.map_update(1).rows == metadata.map_update(1).rows
    assert not behind.restore(told(HISTORY[:6]).snapshot()), "an older one came late"
    assert behind.index == 7


def test_a_snapshot_of_a_consensus_that_had_no_cluster_yet() -> None:
    """An empty snapshot from before the cluster was founded can be restored."""
    metadata = Metadata(SHARDS)
    metadata.on_restored(MetadataEntry(5, b""))
    assert metadata.apply(6, FOUNDED)
    assert metadata.state.cluster_id == CLUSTER


def test_followers_catch_up_from_any_index() -> None:
    """A follower at any index catches up from one message, which names the controller."""
    metadata = told()
    metadata.note_controller(NodeId(3), 9)
    for after in range(8):
        follower = told(HISTORY[:after])
        assert follower.take(metadata.message(after))
        assert follower.snapshot() == metadata.snapshot()
        assert (follower.controller_id, follower.term) == (3, 9)


def test_a_follower_detects_a_gap() -> None:
    """A follower rejects a message that leaves a gap, and accepts one that overlaps."""
    metadata = told()
    follower = told(HISTORY[:2])
    assert not follower.take(metadata.message(4))
    assert follower.index == 2
    assert follower.take(metadata.message(2))
    assert follower.take(metadata.message(4)), "what it has already is no gap"


def test_a_follower_far_behind_gets_a_snapshot() -> None:
    """A follower gets a snapshot if the entries it needs are no longer retained."""
    metadata = told()
    for index in range(8, limits.METADATA_PUSHED_ENTRIES_MAX + 8):
        metadata.apply(index, b"")
    assert peer_pb2.Metadata.FromString(metadata.message(6)).snapshot
    assert not peer_pb2.Metadata.FromString(metadata.message(7)).snapshot
    follower = told(HISTORY[:3])
    assert follower.take(metadata.message(3))
    assert follower.snapshot() == metadata.snapshot()
    assert peer_pb2.Metadata.FromString(follower.message(3)).snapshot


def test_the_encoded_snapshot_is_cached() -> None:
    """The snapshot is encoded once per index, since all nodes fetch it after a power cut."""
    metadata = told(HISTORY[:6])
    everything = metadata.snapshot()
    assert metadata.snapshot() is everything
    metadata.apply(7, HISTORY[6])
    follower = Metadata(SHARDS)
    follower.restore(metadata.snapshot())
    assert follower.state.rows[3] == row(1)


def test_messages_are_bounded() -> None:
    """Many large entries come in several messages, and none is left out."""
    metadata = Metadata(SHARDS)
    metadata.apply(1, FOUNDED)
    large = encode_entry([Record("x" * 60_000, RowsChanged())])
    for index in range(2, 12):
        metadata.apply(index, large)
    follower = Metadata(SHARDS)
    messages = 0
    while follower.index < metadata.index:
        message = metadata.message(follower.index)
        assert len(message) <= limits.METADATA_PUSHED_BYTES_MAX + 1000
        assert follower.take(message)
        messages += 1
    assert messages > 1


def test_the_newest_term_determines_the_controller() -> None:
    """A controller announcement from an older term is ignored."""
    metadata = Metadata(SHARDS)
    assert metadata.note_controller(NodeId(1), 3)
    assert not metadata.note_controller(NodeId(2), 2)
    assert not metadata.note_controller(NodeId(0), 3)
    assert metadata.controller_id == 1
    assert metadata.note_controller(NodeId(0), 4)
    assert metadata.controller_id == 0


def test_garbage_from_a_node_changes_nothing() -> None:
    """A malformed message raises `InvalidArgumentError` and changes nothing."""
    metadata = told()
    with pytest.raises(InvalidArgumentError):
        metadata.take(b"\xff")
    assert metadata.index == 7


class MapClient:
    """A client's copy of the shard map, built from updates."""

    def __init__(self) -> None:
        self.version = 0
        self.rows: dict[int, native_pb2.MapRow] = {}
        self.nodes: list[native_pb2.MapNode] = []

    def take(self, update: native_pb2.ShardMapUpdate) -> None:
        assert update.since <= self.version
        self.version = update.version
        self.rows |= {row.shard: row for row in update.rows}
        if update.nodes:
            self.nodes = list(update.nodes)


@pytest.mark.parametrize("pause", [1, 2, 3, 7])
def test_clients_know_the_map_whenever_they_ask(pause: int) -> None:
    """Incremental updates give a client the full map, however rarely it polls."""
    metadata = Metadata(SHARDS)
    client = MapClient()
    for index, body in enumerate(HISTORY, 1):
        metadata.apply(index, body)
        if index % pause == 0:
            client.take(metadata.map_update(client.version))
            whole = metadata.map_update(0)
            assert [client.rows.get(row.shard, row) for row in whole.rows] == list(whole.rows)
            assert client.nodes == list(whole.nodes)


def test_map_updates_hold_no_more_than_what_changed() -> None:
    """A map update omits the rows and the node list if the client's copies are current."""
    metadata = told()
    assert [row.shard for row in metadata.map_update(1).rows] == [0, 3]
    assert [node.node_id for node in metadata.map_update(1).nodes] == [1, 2]
    assert [row.shard for row in metadata.map_update(2).rows] == [3]
    assert not metadata.map_update(3).rows
    assert not metadata.map_update(3).nodes
    assert len(metadata.map_update(0).rows) == SHARDS


def test_a_client_that_is_ahead_gets_an_empty_update() -> None:
    """A client with a newer map gets this node's version and no rows."""
    update = told().map_update(99)
    assert (update.since, update.version) == (3, 3)
    assert not update.rows
    assert not update.nodes


def test_the_responding_node_may_omit_its_address() -> None:
    """A node can omit its own address from the map, since the client has one that works."""
    addresses = [node.address for node in told().map_update(0, NodeId(2)).nodes]
    assert addresses == ["10.0.0.1:7420", ""]


def test_the_status_counts_what_an_operator_looks_for() -> None:
    """The status counts shards per node, unavailable and under-replicated shards, and moves."""
    metadata = told()
    moved = replace(row(1, 2, version=3), incoming=NodeId(2), in_sync=(NodeId(1),))
    nobody = replace(row(2, version=2), primary=NodeId(0), in_sync=(), eligible=(NodeId(2),))
    metadata.apply(8, entry(RowsChanged(), s0=moved, s1=nobody))
    status = metadata.cluster_status(NodeId(1), shards=True, controller_heard=True)
    assert (status.shards_total, status.shards_unavailable, status.moves) == (SHARDS, 1, 1)
    assert status.shards_below_copies == 3
    assert list(status.candidates) == [1]
    assert status.node_id_next == 3
    held = {node.node_id: (node.primaries, node.holds, node.in_sync) for node in status.nodes}
    assert held == {1: (2, 2, 2), 2: (0, 2, 0)}
    assert status.shards[0].incoming == 2
    assert list(status.shards[1].eligible) == [2]
    assert not metadata.cluster_status(NodeId(1), shards=False, controller_heard=True).shards


def test_read_only_shards_are_counted_separately() -> None:
    """Shards below `min_in_sync` are counted separately from shards without a primary."""
    metadata = told()
    settings = replace(metadata.state.settings, copies=2, min_in_sync=2)
    few = replace(row(1, 2, version=3), in_sync=(NodeId(1),), eligible=(NodeId(2),))
    nobody = replace(row(2, version=2), primary=NodeId(0), in_sync=(), eligible=(NodeId(2),))
    enough = replace(row(1, 2, version=3), in_sync=(NodeId(1), NodeId(2)))
    metadata.apply(8, entry(SettingsChanged(settings)))
    metadata.apply(9, entry(RowsChanged(), s0=few, s1=nobody, s3=enough))

    async def samples() -> dict[str, float]:
        node = cast("Node", SimpleNamespace(metadata=metadata))
        families = ClusterMetrics(node)._cluster()
        return {sample.name: sample.value for family in families for sample in family.samples}

    found = asyncio.run(samples())
    assert found["ssgovern_cluster_shards_refusing_writes"] == 1
    assert found["ssgovern_cluster_shards_unavailable"] == 1
