"""The `backup` command: retried failures, fatal failures and output files."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

import pytest
from click.testing import CliRunner

from ssgovern.cli.files.backup import access_text, back_up, backup, read_shard
from ssgovern.cli.files.stopped import Stopped
from ssgovern.core.storage.backup import BackupWriter, Manifest
from ssgovern.errors import (
    ConfigError,
    DiskFullError,
    InvalidArgumentError,
    NotFoundError,
    PermissionDeniedError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import LogPosition
from ssgovern.sdk.client.values import ShardPiece
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.world.disk import DiskImage, SimDisk

if TYPE_CHECKING:
    from ssgovern.sdk.client.registry import Registry


class FakeRegistry:
    """Raises each given error in turn after the first chunk of a shard."""

    def __init__(self, *errors: SsGovernError) -> None:
        self._errors = list(errors)
        self._given = 0
        self.reads = 0

    def read_shard(self, shard: int, optional: object) -> AsyncIterator[ShardPiece]:
        self.reads += 1
        self._given = 0
        return self

    def __aiter__(self) -> AsyncIterator[ShardPiece]:
        return self

    async def __anext__(self) -> ShardPiece:
        if self._given and self._errors:
            raise self._errors.pop(0)
        if self._given == 2:
            raise StopAsyncIteration
        self._given += 1
        return ShardPiece(LogPosition(1, 5), 3, b"piece")


async def no_step(_operation: str) -> None:
    """Simulate a disk without latency."""


def taken(registry: FakeRegistry, image: DiskImage) -> int:
    async def take() -> int:
        writer = BackupWriter(SimDisk(image, no_step), "b.ssgb", b"0123456789abcdef")
        await writer.begin()
        return await read_shard(cast("Registry", registry), writer, 0, set())

    return asyncio.run(take())


def test_a_shard_that_moves_is_begun_again() -> None:
    """A shard's backup restarts after a transient error or an expired snapshot."""
    registry = FakeRegistry(UnavailableError("lost"), NotFoundError("begin with chunk 0 again"))
    assert taken(registry, DiskImage()) == 3
    assert registry.reads == 3


def test_a_denial_is_not_retried() -> None:
    """A permission error fails the backup without retries."""
    registry = FakeRegistry(*[PermissionDeniedError("not yours")] * 1000)
    with pytest.raises(PermissionDeniedError):
        taken(registry, DiskImage())
    assert registry.reads == 1


def test_backups_of_two_clusters_go_into_one_directory_at_once(tmp_path: Path) -> None:
    """Backups of two clusters can write to one directory concurrently."""
    with Stopped() as one, Stopped() as other, Stopped() as node:
        for stopped in (one, other):
            stopped.open_for_backup(tmp_path)
        with pytest.raises(ConfigError, match="in use"):
            node.open(tmp_path)


class Node(FakeRegistry):
    """A standalone node, as seen by a client that may read everything but is not an admin."""

    def __init__(self) -> None:
        super().__init__()
        self._session = self

    async def call(self, *_: object, **__: object) -> native_pb2.AccessResponse:
        raise PermissionDeniedError("the right to admin is missing")

    async def status(self) -> SimpleNamespace:
        return SimpleNamespace(cluster_id=b"c" * 16)

    async def cluster_status(self, *, shards: bool) -> None:
        raise InvalidArgumentError("it stands alone")


def test_a_backup_without_users_says_so_and_why() -> None:
    """A non-admin's backup contains the instances and reports why users were omitted."""
    node, why = Node(), "right to administer"

    async def take() -> Manifest:
        writer = BackupWriter(SimDisk(DiskImage(), no_step), "b.ssgb", b"0123456789abcdef")
        return await back_up(cast("Registry", node), writer, 1, lambda _said: None)

    manifest = asyncio.run(take())
    assert (len(manifest.shards), manifest.access) == (256, None)
    assert "NOT in it" in access_text(manifest)
    assert why in access_text(manifest)


def test_a_backup_is_for_its_owner_only(tmp_path: Path) -> None:
    """A backup is readable only by its owner, because it contains password hashes."""

    async def take() -> None:
        stopped = Stopped()
        writer = BackupWriter(stopped.open_for_backup(tmp_path), "b.ssgb", b"0123456789abcdef")
        await writer.begin()
        await writer.finish(Manifest(writer.backup_id, 1, b"", "", ""))
        await stopped.close()

    asyncio.run(take())
    assert (tmp_path / "b.ssgb").stat().st_mode & 0o777 == 0o600


def test_leftovers_of_a_killed_backup_are_removed(tmp_path: Path) -> None:
    """A backup removes a killed backup's leftovers, but not running backups or unrelated files."""

    def begin(backup_id: bytes) -> tuple[Stopped, BackupWriter]:
        stopped = Stopped()
        writer = BackupWriter(stopped.open_for_backup(tmp_path), "b.ssgb", backup_id)
        asyncio.run(writer.begin())
        return stopped, writer

    killed, _ = begin(b"k" * 16)
    # Like a killed process, this leaves the file behind.
    asyncio.run(killed.close())
    running, writer = begin(b"r" * 16)
    foreign = tmp_path / f"mail.{'ab' * 16}.tmp"
    foreign.write_bytes(b"SSGOVBAK, or whatever somebody writes here" * 3)
    assert len(list(tmp_path.iterdir())) == 3

    arguments = [str(tmp_path / "next.ssgb"), "--data-dir", str(tmp_path / "none")]
    assert isinstance(CliRunner().invoke(backup, arguments).exception, ConfigError)
    asyncio.run(writer.finish(Manifest(writer.backup_id, 1, b"", "", "")))
    asyncio.run(running.close())
    assert {found.name for found in tmp_path.iterdir()} == {"b.ssgb", foreign.name}


def test_a_full_disk_is_not_retried() -> None:
    """A full disk fails the backup without rereading the shard."""
    registry = FakeRegistry()
    with pytest.raises(DiskFullError):
        taken(registry, DiskImage(capacity_bytes=60))
    assert registry.reads == 1
