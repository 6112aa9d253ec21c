"""Which snapshots a node keeps and which it deletes."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import cast

import pytest
from hosting import ME, THIRD, Hosting, row, settle, simulate, state_with
from hosting import SHARD as FIRST
from stopped import DATA, OTHER, SHARD, StoppedMachine, entries, run, start_of
from support.builders import epoch_started, registered

from ssgovern.core.registry.snapshot import capture, encode_chunks
from ssgovern.core.registry.state import ShardState
from ssgovern.core.storage.format import WalRecord
from ssgovern.core.storage.replay import ShardReplay
from ssgovern.core.storage.snapshot import LIST, listed_shards, load_snapshots
from ssgovern.core.storage.wal import Wal
from ssgovern.errors import DiskFullError
from ssgovern.model import ORIGIN, SHARDS, LogPosition, ShardId
from ssgovern.server.components import make_part
from ssgovern.server.node.shards.log_driver import LogDriver
from ssgovern.server.node.shards.recovery import recover
from ssgovern.server.node.shards.snapshot_driver import SnapshotDriver
from ssgovern_sim.world.disk import UNLIMITED, DiskImage, SimDisk

IDENTITY = b"\1" * 16


class FakeLog:
    """A log that accepts every release."""

    wal_size = (0, 1)

    async def sync(self) -> None:
        """Do nothing: everything is already durable."""

    async def release(self, snapshotted: Mapping[int, LogPosition]) -> int:
        return 0


def test_a_shard_that_came_from_elsewhere_and_left_leaves_nothing_behind() -> None:
    """An installed snapshot is deleted when its shard leaves the node."""
    machine = StoppedMachine()
    disk = machine.open_disk(DATA)
    log = cast("LogDriver", FakeLog())
    states = [ShardState(SHARD, make_part)]
    driver = SnapshotDriver(
        disk, IDENTITY, states, {}, log, wal_bytes=1, is_gone=lambda _shard: True
    )

    async def come_and_go() -> None:
        came = ShardState(SHARD, make_part)
        came.apply(1, 1, epoch_started(1))
        await driver.keep(SHARD, came.position, list(encode_chunks(capture(came))))
        await driver.settle(SHARD, came.position)
        assert len(disk.names()) == 1
        await driver.snapshot_all()

    run(come_and_go())
    assert disk.names() == [LIST], "which says that there is none"
    assert listed_shards(disk, IDENTITY) == []


def test_a_shard_that_comes_does_not_wait_for_the_snapshots_of_all_others() -> None:
    """Saving an incoming snapshot does not wait for a full snapshot pass."""

    async def slowly(_operation: str) -> None:
        await asyncio.sleep(0)

    disk = SimDisk(DiskImage(), slowly)
    log = cast("LogDriver", FakeLog())
    states = [ShardState(ShardId(shard), make_part) for shard in range(8)]
    for state in states:
        state.apply(1, 1, epoch_started(1))
    driver = SnapshotDriver(disk, IDENTITY, states, {}, log, wal_bytes=1)

    async def come_meanwhile() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(driver.snapshot_all())
            while not driver.taken:
                await asyncio.sleep(0)
            came = ShardState(ShardId(7), make_part)
            for revision in (1, 2):
                came.apply(1, revision, epoch_started(1))
            await driver.keep(came.shard, came.position, list(encode_chunks(capture(came))))
            assert driver.taken < 3
        # Both snapshots exist until the installation completes; the newer one wins.
        assert driver.taken == 8
        found = await load_snapshots(disk, IDENTITY)
        assert [file.position.revision for file in found] == [1] * 7 + [2]

    asyncio.run(come_meanwhile())


def test_entries_lost_by_an_unclean_promotion_stay_gone() -> None:
    """After an unclean promotion, a snapshot at a lower position replaces the one on disk."""

    async def body(node: Hosting) -> None:
        disk = StoppedMachine().open_disk(DATA)
        driver = SnapshotDriver(
            disk, IDENTITY, node.states, {}, cast("LogDriver", FakeLog()), wal_bytes=1
        )
        node.host._replicas._snapshots = driver
        node.found(min_in_sync=2)
        node.agree(s0=row(1, 2, 3, primary=2))
        node.append(1, ORIGIN, "", "a", "b", "c", "d", "e", committed=6)
        await settle()
        await driver.snapshot_all(empty_too=False)

        # Node 3 has four of these entries, and cannot commit until another node is in sync.
        node.agree(s0=row(1, 2, 3, primary=3, epoch=2, version=2, in_sync=[3]))
        node.snapshot(2, state_with(4), THIRD, replaces=LogPosition(1, 6))
        await settle()
        node.append(2, LogPosition(1, 4), "", "x", "y", "z", committed=8, source=THIRD)
        await settle()
        assert node.states[FIRST].position == LogPosition(2, 8)

        [found] = await load_snapshots(disk, IDENTITY)
        replay = ShardReplay(FIRST, found.position)
        for number, entry in enumerate(node.wal.written):
            if entry.shard == FIRST:
                replay.on_record(
                    WalRecord(number, 0, entry.kind, FIRST, entry.epoch, entry.revision, entry.body)
                )
        assert [record.position for record in replay.entries()] == [(2, 5), (2, 6), (2, 7), (2, 8)]

    simulate(body)


def test_a_shard_that_cannot_commit_does_not_keep_the_log_of_all_others() -> None:
    """A stuck shard's uncommitted entries survive a restart without pinning old segments."""
    machine = StoppedMachine()
    log_disk, disk = machine.open_disk("wal"), machine.open_disk("snapshots")
    states = [ShardState(ShardId(shard), make_part) for shard in range(SHARDS)]
    stuck, busy = states[SHARD], states[OTHER]
    waiting = entries(SHARD, ["a", "b"])

    async def fill() -> None:
        wal = await Wal.recover(
            log_disk, identity=IDENTITY, on_record=lambda record: None, segment_bytes=1_000
        )
        log = LogDriver(wal, {}, ME, failpoint=machine.failpoint)
        driver = SnapshotDriver(
            *(disk, IDENTITY, states, {}, log),
            wal_bytes=1,
            is_gone=lambda shard: shard not in (SHARD, OTHER),
            uncommitted=lambda shard: waiting if shard == SHARD else [],
        )
        await wal.append([start_of(SHARD), *waiting])
        stuck.apply(1, 1, epoch_started(1))
        for revision in range(1, 201):
            await wal.append([start_of(OTHER, revision=revision)])
            busy.apply(1, revision, epoch_started(1))
            if revision % 20 == 0:
                await driver.snapshot_all()
                assert len(wal.segments) <= 3

    asyncio.run(fill())
    found = run(recover(log_disk, disk, IDENTITY, 1_000, lambda progress: None))
    assert found.states[SHARD].position == LogPosition(1, 1)
    assert found.logs[SHARD].tail == LogPosition(1, 3)
    assert [entry.body for entry in found.logs[SHARD].between(1, 3)] == [
        entry.body for entry in waiting
    ]
    assert found.states[OTHER].position == LogPosition(1, 200)


def test_only_durable_uncommitted_entries_are_rewritten() -> None:
    """Only entries that are on disk and uncommitted are selected for rewriting."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, primary=2), s1=row(1, 2, in_sync=[1, 2]))
        await settle()
        node.append(1, ORIGIN, "", "a", "b", committed=1)
        node.propose("x", ShardId(1))
        await settle()
        node.append(1, LogPosition(1, 3), "c", committed=1)
        node.propose("y", ShardId(1))
        for shard, revisions in ((0, [2, 3]), (1, [1, 2])):
            behind = node.host.shards.uncommitted_of(shard)
            assert behind is not None
            assert [entry.revision for entry in behind] == revisions

    simulate(body)


def test_a_shard_that_does_not_fit_does_not_keep_the_log_of_all_others() -> None:
    """If one snapshot does not fit on disk, the other shards still release their log."""
    image = DiskImage()
    image.capacity_bytes = 2_000
    released: list[Mapping[int, LogPosition]] = []

    class Log(FakeLog):
        async def release(self, snapshotted: Mapping[int, LogPosition]) -> int:
            released.append(snapshotted)
            return 0

    states = [ShardState(ShardId(shard), make_part) for shard in range(3)]
    for state in states:
        state.apply(1, 1, epoch_started(1))
    for number in range(100):
        states[1].apply(1, 2 + number, registered("s", f"i{number}"))
    disk = SimDisk(image, StoppedMachine()._step)
    driver = SnapshotDriver(disk, IDENTITY, states, {}, cast("LogDriver", Log()), wal_bytes=1)
    with pytest.raises(DiskFullError):
        asyncio.run(driver.snapshot_all())
    assert [sorted(snapshotted) for snapshotted in released] == [[0, 2]]


def test_removing_a_snapshot_is_retried_on_a_full_disk() -> None:
    """If a full disk prevents removing a dropped shard's snapshot, the next pass retries."""
    image = DiskImage()
    disk = SimDisk(image, StoppedMachine()._step)
    state = ShardState(ShardId(0), make_part)
    state.apply(1, 1, epoch_started(1))
    gone: list[int] = []
    log = cast("LogDriver", FakeLog())
    driver = SnapshotDriver(
        disk, IDENTITY, [state], {}, log, wal_bytes=1, is_gone=gone.__contains__
    )

    async def leave() -> None:
        await driver.snapshot_all()
        gone.append(0)
        image.capacity_bytes = 0
        with pytest.raises(DiskFullError):
            await driver.snapshot_all()
        image.capacity_bytes = UNLIMITED
        await driver.snapshot_all()

    asyncio.run(leave())
    assert disk.names() == [LIST]


def test_no_rewrite_during_a_pending_truncation() -> None:
    """No entries are rewritten while a truncation is pending, since that would leave a gap."""

    async def body(node: Hosting) -> None:
        node.found()
        node.agree(s0=row(1, 2, 3, primary=2))
        await settle()
        node.append(1, ORIGIN, "", "a", "b", committed=1)
        await settle()
        node.append(1, LogPosition(1, 3), "c")
        node.append(2, LogPosition(1, 2), "", source=THIRD)
        assert node.host.shards.uncommitted_of(FIRST) is None
        await settle()
        behind = node.host.shards.uncommitted_of(FIRST)
        assert behind is not None
        assert [(entry.epoch, entry.revision) for entry in behind] == [(1, 2), (2, 3)]

    simulate(body)


def test_log_written_during_a_pass_starts_the_next() -> None:
    """A burst written during a snapshot pass triggers another, so restarts need not replay it."""

    class GrowingLog(FakeLog):
        wal_size = (1_000, 1)
        free_bytes = 1 << 40
        passes = 0

        async def release(self, snapshotted: Mapping[int, LogPosition]) -> int:
            self.passes += 1
            freed_bytes = self.wal_size[0]
            self.wal_size = (5_000 if self.passes == 1 else 0, 1)
            return freed_bytes

    async def body(_node: Hosting) -> None:
        log, disk = GrowingLog(), StoppedMachine().open_disk(DATA)
        driver = SnapshotDriver(disk, IDENTITY, [], {}, cast("LogDriver", log), wal_bytes=1_000)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(driver.run(), 10.0)
        assert log.passes == 2

    simulate(body)
