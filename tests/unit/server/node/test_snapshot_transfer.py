"""Shard states that arrive in pieces."""

from __future__ import annotations

import functools
from types import SimpleNamespace
from typing import Any

import pytest
from hosting import PEER, SHARD, Hosting, simulate

from ssgovern.core.replication.codec import SnapshotAssembler, encode_snapshot_pieces
from ssgovern.model import LogPosition, ShardId
from ssgovern.server.node.membership.cluster import ClusterMembership
from ssgovern.server.node.shards import snapshot_transfer


def test_an_oversized_snapshot_is_logged(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A snapshot too large for the receiver is logged once."""
    small = functools.partial(SnapshotAssembler, bytes_max=150)
    monkeypatch.setattr(snapshot_transfer, "SnapshotAssembler", small)
    receiver = snapshot_transfer.SnapshotReceiver()
    chunks = [bytes(100), bytes(100), bytes(100)]
    for piece in encode_snapshot_pieces(ShardId(1), 5, LogPosition(5, 9), None, chunks, transfer=1):
        receiver.add(PEER, piece)
    assert [record.getMessage()[:42] for record in caplog.records] == [
        "no room for a shard's state from node 2, w"
    ]


@pytest.mark.parametrize("lost", ["link to the sender", "link of the sender"])
def test_a_snapshot_needs_only_the_inbound_link(lost: str) -> None:
    """An incoming snapshot survives the loss of the outbound link, but not of the inbound one."""

    async def body(node: Hosting) -> None:
        membership: Any = ClusterMembership.__new__(ClusterMembership)
        membership._host = node.host
        membership._hand_over = SimpleNamespace(on_link_lost=lambda: None)
        membership._reach = SimpleNamespace(on_link_lost=lambda _node: None)
        chunks = [bytes(100), bytes(100), bytes(100)]
        position = LogPosition(5, 9)
        first, *others = encode_snapshot_pieces(SHARD, 5, position, None, chunks, transfer=1)
        node.host.on_snapshot_piece(PEER, first)
        if lost == "link to the sender":
            membership._on_link_lost(PEER)
        else:
            membership.on_peer_lost(PEER)
        for piece in others:
            node.host.on_snapshot_piece(PEER, piece)
        assert len(node[SHARD].backlog) == (lost == "link to the sender")

    simulate(body)
