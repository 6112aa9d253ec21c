"""The data loss marker persists across restarts until the cluster has been informed."""

from __future__ import annotations

import pytest
from stopped import DATA, OTHER, SHARD, StoppedMachine, run

from ssgovern.errors import CorruptionError
from ssgovern.server.node.membership.data_loss import DataLoss
from ssgovern.server.node.offline import markers
from ssgovern.server.node.offline.markers import Damaged, read_damaged, write_damaged


def test_shards_and_votes_are_cleared_separately() -> None:
    """Lost shards and lost votes are cleared separately, and then the marker is deleted."""
    machine = StoppedMachine()
    root = machine.open_disk(DATA)
    run(write_damaged(root, Damaged((SHARD, OTHER), votes=True)))
    loss = DataLoss(root)
    assert (loss.shards, loss.votes) == ((SHARD, OTHER), True)
    run(loss.clear_shards())
    assert read_damaged(root) == Damaged(votes=True)
    again = DataLoss(root)
    assert (again.shards, again.votes) == ((), True)
    run(again.clear_votes())
    assert markers.DAMAGED not in root.names()
    assert not DataLoss(root).votes


@pytest.mark.parametrize("content", [b"", b"[]", b'{"shards": [256]}', b'{"votes": 1}'])
def test_a_corrupt_marker_is_not_ignored(content: bytes) -> None:
    """A corrupt data loss marker raises `CorruptionError`."""
    machine = StoppedMachine()
    machine.image(DATA).append(markers.DAMAGED, [content])
    with pytest.raises(CorruptionError):
        DataLoss(machine.open_disk(DATA))
