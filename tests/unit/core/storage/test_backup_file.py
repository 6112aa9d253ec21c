"""Backup files are atomic, never overwrite a file, and are fully checksummed."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest
from storage_drive import disk_on, run

from ssgovern import limits
from ssgovern.cli.app import print_error
from ssgovern.core.storage.backup import AccessSaved, Backup, BackupWriter, Manifest
from ssgovern.core.storage.overlay import OverlayDisk
from ssgovern.errors import ConfigError, CorruptionError, DiskFullError
from ssgovern.model import LogPosition
from ssgovern_sim.world.disk import DiskImage

GOLDEN = Path(__file__).parent / "golden"
ID = b"0123456789abcdef"
NAME = "b.ssgb"
SHARDS = {
    3: (LogPosition(2, 40), [b"first", b"second"]),
    7: (LogPosition(1, 9), [b"", b"x" * 300]),
}


async def write(image: DiskImage) -> BackupWriter:
    writer = BackupWriter(disk_on(image), NAME, ID)
    await writer.begin()
    await writer.add_access(b"who may what", users=1, tokens=2, roles=3)
    for shard, (position, chunks) in SHARDS.items():
        await writer.begin_shard(shard, position)
        for chunk in chunks:
            await writer.add(chunk)
        writer.end_shard(instances=shard)
    await writer.finish(manifest(writer))
    return writer


def manifest(writer: BackupWriter) -> Manifest:
    return Manifest(
        ID,
        1_700_000_000_000,
        ID[::-1],
        "a test",
        "ss-govern 1",
        tuple(writer.saved),
        5,
        access=writer.access,
    )


def written() -> DiskImage:
    image = DiskImage()
    run(write(image))
    return image


def read(image: DiskImage) -> dict[int, tuple[LogPosition, list[bytes]]]:
    backup = Backup(disk_on(image), NAME)
    return {saved.shard: (saved.position, list(chunks)) for saved, chunks in backup.shards()}


def test_a_backup_round_trips() -> None:
    """A backup returns the shards, access state and manifest that were written."""
    image = written()
    assert read(image) == SHARDS
    found = Backup(disk_on(image), NAME)
    assert found.manifest.instances == 10
    assert found.manifest.cluster_id == ID[::-1]
    assert found.manifest.epoch_max == 5
    assert found.access() == b"who may what"
    assert found.manifest.access == AccessSaved(
        1, 2, 3, 12, hashlib.sha256(b"who may what").hexdigest()
    )
    assert image.names() == [NAME]


def test_backup_golden() -> None:
    """A backup matches its golden bytes, so old backups stay restorable."""
    golden = bytes.fromhex((GOLDEN / "backup_v2.hex").read_text())
    assert written().read(NAME) == golden


def test_a_version_1_backup_is_readable() -> None:
    """A version 1 backup, which has shards but no access state, is still readable."""
    image = DiskImage()
    image.append(NAME, [bytes.fromhex((GOLDEN / "backup_v1.hex").read_text())])
    assert read(image) == SHARDS
    found = Backup(disk_on(image), NAME)
    found.verify()
    assert (found.manifest.access, found.access()) == (None, None)


def test_every_flipped_bit_is_found() -> None:
    """Verification detects a change to any byte, any truncation, and trailing data."""
    whole = written().read(NAME)
    for offset in range(len(whole)):
        image = written()
        image.flip_bit(NAME, offset, offset % 8)
        with pytest.raises((CorruptionError, ConfigError)):
            Backup(disk_on(image), NAME).verify()
    for length in range(len(whole)):
        image = DiskImage()
        image.append(NAME, [whole[:length]])
        with pytest.raises(CorruptionError):
            Backup(disk_on(image), NAME).verify()
    image = DiskImage()
    image.append(NAME, [whole, b"\0"])
    with pytest.raises(CorruptionError):
        Backup(disk_on(image), NAME).verify()


def test_a_damaged_backup_is_not_sent_to_fsck(capsys: pytest.CaptureFixture[str]) -> None:
    """That command reads only data directories."""
    image = DiskImage()
    image.append(NAME, [written().read(NAME)[:-1]])
    with pytest.raises(CorruptionError) as raised:
        Backup(disk_on(image), NAME).verify()
    print_error(raised.value, as_json=False)
    assert capsys.readouterr().err.endswith("use another backup; nothing was changed.\n")


def test_a_dropped_shard_leaves_no_trace() -> None:
    """A partly written shard that is dropped leaves no trace in the backup."""

    async def program() -> None:
        image = DiskImage()
        writer = BackupWriter(disk_on(image), NAME, ID)
        await writer.begin()
        await writer.begin_shard(3, LogPosition(2, 39))
        await writer.add(b"older")
        await writer.drop_shard()
        await writer.begin_shard(3, LogPosition(2, 40))
        await writer.add(b"newer")
        writer.end_shard(1)
        await writer.drop_shard()
        await writer.finish(manifest(writer))
        assert read(image) == {3: (LogPosition(2, 40), [b"newer"])}

    run(program())


def test_a_backup_replaces_nothing() -> None:
    """Writing a backup under an existing name fails and leaves that file unchanged."""
    image = DiskImage()
    image.append(NAME, [b"precious"])
    with pytest.raises(ConfigError, match="already exists"):
        run(write(image))
    assert (image.names(), image.read(NAME)) == ([NAME], b"precious")


def test_a_backup_that_is_not_finished_has_no_name() -> None:
    """An unfinished backup never gets its final name, and the next attempt succeeds."""
    image = DiskImage(capacity_bytes=400)
    with pytest.raises(DiskFullError):
        run(write(image))
    assert NAME not in image.names()
    image.capacity_bytes = 1 << 20
    run(write(image))
    assert read(image) == SHARDS


def test_two_that_are_written_at_once_do_not_mix() -> None:
    """Of two concurrent backups with one name, the first to finish wins and the other fails."""

    async def program() -> None:
        image = DiskImage()
        first = BackupWriter(disk_on(image), NAME, ID)
        second = BackupWriter(disk_on(image), NAME, ID[::-1])
        await first.begin()
        await second.begin()
        await second.begin_shard(3, LogPosition(1, 1))
        await first.finish(manifest(first))
        second.end_shard(1)
        with pytest.raises(ConfigError, match="already exists"):
            await second.finish(manifest(second))
        await second.abort()
        assert (image.names(), read(image)) == ([NAME], {})

    run(program())


def test_a_piece_has_a_limit() -> None:
    """An oversized chunk is rejected at backup time, not at restore time."""

    async def program() -> None:
        writer = BackupWriter(disk_on(DiskImage()), NAME, ID)
        await writer.begin()
        await writer.begin_shard(0, LogPosition(1, 1))
        with pytest.raises(ConfigError, match="exceeds the limit"):
            await writer.add(bytes(limits.BACKUP_PIECE_BYTES_MAX + 1))

    run(program())


def test_an_overlay_changes_nothing_below() -> None:
    """Changes on an overlay are visible there, but never reach the underlying disk."""

    async def program() -> None:
        image = DiskImage()
        image.append("a", [b"alpha"])
        image.append("b", [b"beta"])
        before = {name: image.read(name) for name in image.names()}
        disk = OverlayDisk(disk_on(image))
        await disk.append("a", [b"+"], sync=True)
        await disk.rename("b", "c")
        assert disk.names() == ["a", "c"]
        assert (disk.read("a"), disk.read("c", 1, 2), disk.size("c")) == (b"alpha+", b"et", 4)
        await disk.truncate("c", 2)
        await disk.append("b", [b"new"], sync=False)
        await disk.rename("a", "c")
        assert (disk.names(), disk.read("c"), disk.read("b")) == (["b", "c"], b"alpha+", b"new")
        await disk.remove("c")
        for gone in ("a", "c"):
            with pytest.raises(FileNotFoundError):
                disk.read(gone)
        assert {name: image.read(name) for name in image.names()} == before

    run(program())
