"""What other nodes say, before it reaches a core."""

from __future__ import annotations

import functools
from types import SimpleNamespace
from typing import Any

import pytest

from ssgovern.model import ORIGIN, LogPosition, NodeId, ShardId
from ssgovern.node.cluster_node import ClusterNode
from ssgovern.node.shards import replication_receiver
from ssgovern.node.shards.hosted import HostedShard
from ssgovern.node.shards.replication_receiver import ReplicationReceiver
from ssgovern.replication.codec import SnapshotAssembler, encode_snapshot_pieces
from ssgovern.replication.shard_log import ShardLog

ME, PEER = NodeId(1), NodeId(2)


def test_a_state_there_is_no_room_for_is_told_of(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A shard that no replica can ever take would else stay without one, and nobody knew why."""
    small = functools.partial(SnapshotAssembler, bytes_max=150)
    monkeypatch.setattr(replication_receiver, "SnapshotAssembler", small)
    receiver = ReplicationReceiver(
        ME,
        [],
        lambda node, message: None,
        do_primary=lambda hosted, effects: None,
        do_replica=lambda hosted, effects: None,
    )
    chunks = [bytes(100), bytes(100), bytes(100)]
    for piece in encode_snapshot_pieces(ShardId(1), 5, LogPosition(5, 9), None, chunks, transfer=1):
        receiver.on_snapshot_piece(PEER, piece)
    assert [record.getMessage()[:42] for record in caplog.records] == [
        "no room for a shard's state from node 2, w"
    ]


@pytest.mark.parametrize("lost", ["link to the sender", "link of the sender"])
def test_a_state_arrives_over_the_link_of_who_sends_it(lost: str) -> None:
    """A slow line loses the link back while a large shard is on its way, which arrives still."""
    hosted = HostedShard(ShardId(0), ShardLog(ShardId(0), ORIGIN), 0)
    receiver = ReplicationReceiver(
        ME,
        [hosted],
        lambda node, message: None,
        do_primary=lambda hosted, effects: None,
        do_replica=lambda hosted, effects: None,
    )
    node: Any = ClusterNode.__new__(ClusterNode)
    node.host = SimpleNamespace(receiver=receiver)
    node._handing_over = SimpleNamespace(on_link_lost=lambda: None)
    chunks = [bytes(100), bytes(100), bytes(100)]
    position = LogPosition(5, 9)
    first, *others = encode_snapshot_pieces(ShardId(0), 5, position, None, chunks, transfer=1)
    receiver.on_snapshot_piece(PEER, first)
    if lost == "link to the sender":
        node._on_link_lost(PEER)
    else:
        node.on_peer_lost(PEER)
    for piece in others:
        receiver.on_snapshot_piece(PEER, piece)
    assert len(hosted.backlog) == (lost == "link to the sender")
