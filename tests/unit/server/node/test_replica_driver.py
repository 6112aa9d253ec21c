"""A replica acts only on durable state, even with a full disk or an incoming snapshot."""

from __future__ import annotations

import asyncio

from hosting import OTHER, PEER, SHARD, Hosting, body_of, row, settle, simulate, state_with

from ssgovern import limits
from ssgovern.core.replication.messages import Appended, AppendEntries, ShardEntry
from ssgovern.core.storage.format import CUT, ENTRY, EPOCH
from ssgovern.model import ORIGIN, LogPosition


async def replica(node: Hosting) -> None:
    """Let this node be a replica of the first two shards, whose primary is node 2."""
    node.found()
    node.agree(s0=row(1, 2, primary=2), s1=row(1, 2, primary=2))
    await settle()


def test_acknowledged_entries_are_on_disk() -> None:
    """A replica acknowledges only after writing the epoch promise and then the entries."""

    async def body(node: Hosting) -> None:
        await replica(node)
        node.wal.takes_s = 0.02
        node.append(1, ORIGIN, "", "a")
        assert not node.said(Appended)
        await asyncio.sleep(0.01)
        assert not node.said(Appended), "the disk is not done"
        await settle()
        assert [said.held for said in node.said(Appended)] == [2]
        assert node.wal.of(SHARD) == [(EPOCH, 1, 0), (ENTRY, 1, 1), (ENTRY, 1, 2)]

    simulate(body)


def test_a_full_disk_leaves_no_gap() -> None:
    """Entries rejected by a full disk are rolled back, and are applied when resent."""

    async def body(node: Hosting) -> None:
        await replica(node)
        node.append(1, ORIGIN, "", "a", committed=1)
        await settle()
        node.wal.full = True
        node.append(1, LogPosition(1, 2), "b", committed=2)
        node.append(1, LogPosition(1, 3), "c", committed=3)
        await settle()
        assert node[SHARD].log.tail_revision == 2
        assert node.states[SHARD].position.revision == 1
        node.wal.full = False
        node.said(Appended)
        node.append(1, LogPosition(1, 2), "b", "c", committed=4)
        await settle()
        assert [said.held for said in node.said(Appended)] == [4]
        assert node.states[SHARD].position.revision == 4

    simulate(body)


def test_a_commit_survives_another_shards_failed_write() -> None:
    """A queued commit position is applied even if the disk rejects another shard's entries."""

    async def body(node: Hosting) -> None:
        await replica(node)
        node.append(1, ORIGIN, "")
        await asyncio.sleep(0.0005)
        # The first entry is being written, and its commit is queued behind it.
        node.append(1, LogPosition(1, 1), committed=1)
        node.tell(AppendEntries(OTHER, PEER, 1, ORIGIN, [ShardEntry(1, 1, body_of(""))], 0))
        await asyncio.sleep(0.001)
        node.wal.full = True
        await settle()
        assert node.wal.refused
        assert node[OTHER].log.tail == ORIGIN
        assert node.states[SHARD].position.revision == 1
        node.wal.full = False
        node.append(1, LogPosition(1, 1), "a", committed=2)
        await settle()
        assert node.states[SHARD].position.revision == 2

    simulate(body)


def test_a_snapshot_survives_a_disk_that_is_full_for_a_while() -> None:
    """A snapshot that arrives while the disk is full is installed once there is space."""

    async def body(node: Hosting) -> None:
        await replica(node)
        node.append(1, ORIGIN, "", "a", committed=1)
        await settle()
        node.wal.full = True
        node.snapshot(3, state_with(6, epoch=3))
        await settle()
        # The core accepts no input meanwhile: its log already starts at the snapshot.
        node.append(3, LogPosition(3, 6), "x", committed=7)
        await settle()
        assert node.states[SHARD].position.revision == 1
        node.wal.full = False
        await asyncio.sleep(3)
        assert node.states[SHARD].position == LogPosition(3, 6)
        assert node.wal.of(SHARD)[-2:] == [(EPOCH, 3, 0), (CUT, 3, 6)]
        assert [said.held for said in node.said(Appended)][-1] == 6
        node.append(3, LogPosition(3, 6), "x", committed=7)
        await settle()
        assert node.states[SHARD].position.revision == 7

    simulate(body)


def test_appends_are_ignored_during_an_installation() -> None:
    """Appends are ignored while a snapshot is installed, since its cut would erase them."""

    async def body(node: Hosting) -> None:
        await replica(node)
        node.append(1, ORIGIN, "")
        node.snapshot(1, state_with(6))
        node.append(1, LogPosition(1, 6), "x", committed=7)
        await asyncio.sleep(3)
        assert node.wal.of(SHARD)[-1] == (CUT, 1, 6)
        assert node.states[SHARD].position.revision == 6
        node.append(1, LogPosition(1, 6), "x", committed=7)
        await settle()
        assert node.wal.of(SHARD)[-1] == (ENTRY, 1, 7)
        assert node.states[SHARD].position.revision == 7

    simulate(body)


def test_saving_a_snapshot_is_retried() -> None:
    """Saving a snapshot is retried on a full disk, and the state is unchanged until then."""

    async def body(node: Hosting) -> None:
        await replica(node)
        node.snapshots_full = True
        node.snapshot(1, state_with(6))
        await asyncio.sleep(3)
        assert node.states[SHARD].position == ORIGIN
        assert not node.said(Appended)
        node.snapshots_full = False
        await asyncio.sleep(3)
        assert node.kept == [(SHARD, LogPosition(1, 6))]
        assert node.registry.story == ["adopt 0 at 6", "resume 0"]
        assert [said.held for said in node.said(Appended)] == [6]

    simulate(body)


def test_a_promotion_waits_for_an_installation() -> None:
    """A promotion during a snapshot installation takes effect after it."""

    async def body(node: Hosting) -> None:
        await replica(node)
        node.snapshots_full = True
        node.snapshot(1, state_with(6))
        await settle()
        node.agree(s0=row(1, epoch=2, version=2))
        await asyncio.sleep(1)
        assert node[SHARD].primary is None
        node.snapshots_full = False
        await asyncio.sleep(3)
        primary = node[SHARD].primary
        assert primary is not None
        assert (primary.epoch_start, primary.committed) == (7, 7)
        assert node.began == [SHARD]

    simulate(body)


def test_a_disk_that_hangs_for_long_does_not_cost_all_memory() -> None:
    """Resent appends queue only up to a limit while the disk hangs; replication then resumes."""

    async def body(node: Hosting) -> None:
        await replica(node)
        node.wal.takes_s = 60.0
        for _ in range(1_000):
            node.append(1, ORIGIN, "", "a", committed=1)
        assert node[SHARD].writes <= limits.REPLICATION_BACKLOG_MAX
        node.wal.takes_s = 0.001
        await asyncio.sleep(200)
        node.said(Appended)
        node.append(1, LogPosition(1, 2), "b", committed=3)
        await settle()
        assert [said.held for said in node.said(Appended)] == [3]
        assert node.states[SHARD].position.revision == 3

    simulate(body)
