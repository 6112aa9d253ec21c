"""Recovery of a data directory: it restores the exact state or fails."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from support.builders import registered

from ssgovern.core.registry.snapshot import capture, encode_chunks
from ssgovern.core.registry.state import ShardState
from ssgovern.core.storage.format import LogEntry, committed_record, cut_record, epoch_promise
from ssgovern.core.storage.snapshot import write_snapshot
from ssgovern.core.storage.wal import Wal
from ssgovern.errors import ConfigError, CorruptionError
from ssgovern.model import ORIGIN, LogPosition, ShardId
from ssgovern.server.components import make_part
from ssgovern.server.node.shards.recovery import RecoveredShards, recover
from ssgovern.wire.pb import log_pb2
from ssgovern_sim.world.disk import DiskImage, SimDisk

IDENTITY = bytes(16)

recover_all = partial(recover, apply_all=True)


async def at_once(operation: str) -> None:
    """No latency."""


def entry(revision: int) -> LogEntry:
    record = log_pb2.Record(epoch_started=log_pb2.EpochStarted(node_id=1))
    return LogEntry(7, 1, revision, record.SerializeToString())


def test_a_gap_between_entries_is_damage() -> None:
    """A gap in a shard's revisions raises `CorruptionError`."""

    async def program() -> None:
        wal_disk = SimDisk(DiskImage(), at_once)
        wal = await Wal.recover(wal_disk, identity=IDENTITY, on_record=lambda record: None)
        await wal.append([entry(1), entry(3)])
        with pytest.raises(
            CorruptionError, match="begins with 3, its snapshot ends at 0/0"
        ) as caught:
            await recover_all(
                wal_disk, SimDisk(DiskImage(), at_once), IDENTITY, 1 << 20, lambda progress: None
            )
        assert caught.value.shard == 7

    asyncio.run(program())


def test_an_entry_of_a_newer_version_is_refused() -> None:
    """A record of an unknown kind is reported as written by a newer version."""

    async def program() -> None:
        wal_disk = SimDisk(DiskImage(), at_once)
        wal = await Wal.recover(wal_disk, identity=IDENTITY, on_record=lambda record: None)
        unknown = b"\xfa\x01\x00"  # field 31, empty
        await wal.append([LogEntry(7, 1, 1, unknown)])
        with pytest.raises(ConfigError, match="a newer version"):
            await recover_all(
                wal_disk, SimDisk(DiskImage(), at_once), IDENTITY, 1 << 20, lambda progress: None
            )

    asyncio.run(program())


SHARD = ShardId(7)


def named(epoch: int, revision: int, name: str) -> LogEntry:
    """Return an entry that registers the instance called `name`."""
    return LogEntry(SHARD, epoch, revision, registered("s", name).SerializeToString())


def snapshot_of(*entries: LogEntry) -> ShardState:
    state = ShardState(SHARD, make_part)
    for log_entry in entries:
        record = log_pb2.Record.FromString(log_entry.body)
        state.apply(log_entry.epoch, log_entry.revision, record)
    return state


async def directory(records: list[LogEntry], state: ShardState | None) -> tuple[SimDisk, SimDisk]:
    """Return the disks of a node that wrote these records, and the snapshot of this state."""
    wal_disk, snapshot_disk = SimDisk(DiskImage(), at_once), SimDisk(DiskImage(), at_once)
    wal = await Wal.recover(wal_disk, identity=IDENTITY, on_record=lambda record: None)
    await wal.append(records)
    if state is not None:
        chunks = encode_chunks(capture(state))
        await write_snapshot(snapshot_disk, IDENTITY, SHARD, state.position, chunks)
    return wal_disk, snapshot_disk


async def read_back(records: list[LogEntry], state: ShardState | None = None) -> RecoveredShards:
    disks = await directory(records, state)
    return await recover(*disks, IDENTITY, 1 << 20, lambda progress: None)


def instances_of(state: ShardState) -> list[str]:
    return [name for service in state.services.values() for name in service.instances]


FIRST, SECOND = named(1, 1, "first"), named(1, 2, "second")


def test_a_replica_gets_its_log_unapplied() -> None:
    """Recovery applies the snapshot and returns later entries as an unapplied log."""

    async def program() -> None:
        third = named(2, 3, "third")
        found = await read_back([FIRST, SECOND, epoch_promise(SHARD, 4), third], snapshot_of(FIRST))
        log = found.logs[SHARD]
        log.validate()
        assert (log.base, log.tail) == (LogPosition(1, 1), LogPosition(2, 3))
        assert [item.body for item in log.between(1, 3)] == [SECOND.body, third.body]
        assert instances_of(found.states[SHARD]) == ["first"]
        assert (found.promises, found.entries_found) == ({SHARD: 4}, 2)
        assert found.snapshotted == {SHARD: LogPosition(1, 1)}
        assert found.logs[0].tail == ORIGIN

    asyncio.run(program())


def test_committed_entries_are_applied() -> None:
    """Recovery applies entries up to the commit marker only, as the rest may be truncated."""

    async def program() -> None:
        records = [FIRST, SECOND, committed_record(SHARD, LogPosition(1, 2)), named(2, 3, "third")]
        found = await read_back(records, snapshot_of(FIRST))
        state, log = found.states[SHARD], found.logs[SHARD]
        assert (state.position, instances_of(state)) == (LogPosition(1, 2), ["first", "second"])
        assert state.take_changes() == []
        # The entries stay in the log, because lagging replicas may need them.
        assert (log.base, log.tail) == (LogPosition(1, 1), LogPosition(2, 3))
        assert found.snapshotted == {SHARD: LogPosition(1, 1)}

    asyncio.run(program())


def test_replaced_or_truncated_entries_stay_gone() -> None:
    """Recovery does not restore entries that were overwritten or truncated."""

    async def program() -> None:
        instead = named(2, 2, "instead")
        found = await read_back([FIRST, SECOND, named(1, 3, "third"), instead])
        assert [item.body for item in found.logs[SHARD].between(0, 2)] == [FIRST.body, instead.body]
        assert found.promises == {SHARD: 2}
        found = await read_back([FIRST, SECOND, cut_record(SHARD, 1, 1)])
        assert found.logs[SHARD].tail == LogPosition(1, 1)

    asyncio.run(program())


def test_an_installed_snapshot_replaces_the_log() -> None:
    """An installed snapshot replaces the old log, whether or not its cut record was written."""

    async def program() -> None:
        state = snapshot_of(FIRST, named(2, 2, "instead"))
        old = [FIRST, SECOND, named(1, 3, "third")]
        found = await read_back(old, state)
        assert (found.logs[SHARD].base, found.entries_found) == (LogPosition(2, 2), 0)
        new = named(2, 3, "new")
        found = await read_back([*old, cut_record(SHARD, 2, 2), new], state)
        assert [item.body for item in found.logs[SHARD].between(2, 3)] == [new.body]

    asyncio.run(program())


def test_an_installed_snapshot_leaves_no_gap() -> None:
    """Recovery writes a snapshot's missing cut record, so later entries leave no gap."""

    async def program() -> None:
        state = snapshot_of(FIRST, SECOND, named(2, 3, "third"))
        disks = await directory([FIRST], state)
        for revision in (4, 5, 6):
            found = await recover(*disks, IDENTITY, 1 << 20, lambda progress: None)
            assert found.logs[SHARD].tail == LogPosition(2, revision - 1)
            await found.wal.append([named(2, revision, "more")])

    asyncio.run(program())


def test_a_hole_behind_the_snapshot_is_damage() -> None:
    """A gap between the snapshot and the log raises `CorruptionError`."""

    async def program() -> None:
        with pytest.raises(CorruptionError, match="its snapshot ends at 1/1") as caught:
            await read_back([named(1, 3, "third")], snapshot_of(FIRST))
        assert caught.value.shard == SHARD

    asyncio.run(program())


@pytest.mark.parametrize(
    ("more", "names"),
    [
        ([named(2, 2, "instead")], ["first", "instead"]),
        ([cut_record(SHARD, 1, 1)], ["first"]),
        ([named(1, 3, "third"), named(2, 2, "instead")], ["first", "instead"]),
    ],
)
def test_a_single_node_does_not_misread_the_log_of_a_replica(
    more: list[LogEntry], names: list[str]
) -> None:
    """Standalone recovery of a replica's log skips overwritten and truncated entries."""

    async def program() -> None:
        disks = await directory([FIRST, SECOND, *more], None)
        found = await recover_all(*disks, IDENTITY, 1 << 20, lambda progress: None)
        assert instances_of(found.states[SHARD]) == names
        assert found.entries_found == len(names)

    asyncio.run(program())


def test_snapshots_without_a_log_are_damage() -> None:
    """Snapshots without a WAL are corruption, because writes could be silently lost."""

    async def program() -> None:
        _, snapshot_disk = await directory([FIRST], snapshot_of(FIRST))
        for read in (recover_all, recover):
            with pytest.raises(CorruptionError, match="snapshots and no log"):
                await read(SimDisk(DiskImage(), at_once), snapshot_disk, IDENTITY, 1 << 20, print)

    asyncio.run(program())


@pytest.mark.parametrize("read", [recover_all, recover])
def test_a_compacted_log_needs_its_snapshots(read: Callable[..., Any]) -> None:
    """A compacted WAL without snapshots is corruption, not an empty node."""

    async def program() -> None:
        wal_disk, snapshot_disk = SimDisk(DiskImage(), at_once), SimDisk(DiskImage(), at_once)
        wal = await Wal.recover(
            wal_disk, identity=IDENTITY, on_record=lambda record: None, segment_bytes=1
        )
        await wal.append([FIRST])
        await wal.append([epoch_promise(SHARD, 2)])
        assert await wal.release({SHARD: LogPosition(1, 1)})
        with pytest.raises(CorruptionError, match="all snapshots are gone"):
            await read(wal_disk, snapshot_disk, IDENTITY, 1 << 20, lambda progress: None)

    asyncio.run(program())
