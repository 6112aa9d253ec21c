"""Writes a backup at intervals, as `ss-govern backup` does, with the node's own rights.

Invariants: a failure never stops the node, and is a finding until a backup succeeds. An old backup
is removed only after a new one is complete. Only this node's backups of this cluster are removed,
so a cluster that starts empty by mistake cannot push out those of its predecessor.

The folder may be a mount that hangs, so each attempt has a thread, a loop and a client of its own.
"""

from __future__ import annotations

import asyncio
import logging
import re
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from ssgovern.capabilities.backup.settings import BackupSettings
from ssgovern.cli.files.backup import back_up, report_taken
from ssgovern.core.storage.backup import BackupWriter, remove_leftovers
from ssgovern.errors import (
    ConfigError,
    DiskFullError,
    ShuttingDownError,
    SsGovernError,
    StorageFailedError,
)
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.runtime.container import check_writable
from ssgovern.runtime.file_reader import in_thread
from ssgovern.runtime.real import RealDisk
from ssgovern.sdk.client.admin.subscribers import NODE_CLIENT_NAME
from ssgovern.sdk.client.registry import Registry
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.wire.pb.health_pb2 import BackupFacts

log = logging.getLogger("ssgovern.backup")

_START_S = 60
"""The first attempt waits for a new or restarted cluster to serve all its shards."""
_RETRY_S = 300
_STALLED_S = 60
_STOP_S = 3
_ERRORS_OF_THE_FILE = (OSError, DiskFullError, StorageFailedError, ConfigError)


class BackupSchedule:
    """One node's scheduled backups. Their files are the only state, so a restart changes none."""

    def __init__(self, context: RunContext[Any, BackupSettings], facts: BackupFacts) -> None:
        self._settings = context.settings
        self._runtime = context.runtime
        self._client = context.cluster
        self._node_id = context.config.node.id
        self._facts = facts
        self._shards_written = 0
        self._is_stopping = False

    async def run(self) -> None:
        """Write a backup whenever one is due, until cancelled."""
        pause_s: float = min(_START_S, self._settings.interval_s)
        while True:
            await asyncio.sleep(pause_s)
            pause_s = min(_RETRY_S, self._settings.interval_s)
            try:
                pause_s = min(pause_s, await self._attempt())
            except (SsGovernError, OSError) as error:
                self._note_failure(error)
            else:
                self._facts.failure = ""
                self._facts.lacks_space = self._facts.lacks_cluster = False

    def _note_failure(self, error: Exception) -> None:
        if str(error) != self._facts.failure:
            log.error("no backup was written to %s: %s", self._settings.dir, error)
        self._facts.failure = str(error)
        self._facts.lacks_space = isinstance(error, DiskFullError)
        self._facts.lacks_cluster = not isinstance(error, _ERRORS_OF_THE_FILE)

    async def _attempt(self) -> float:
        """Run `_maybe_write` in a thread, and report it while it makes no progress."""

        async def connected() -> float:
            async with self._client.separate(DEFAULT_NAMESPACE, NODE_CLIENT_NAME) as registry:
                return await self._maybe_write(registry)

        attempt = asyncio.wrap_future(in_thread(lambda: asyncio.run(connected()), "backup"))
        try:
            while not attempt.done():
                before = self._shards_written
                await asyncio.wait([attempt], timeout=_STALLED_S)  # noqa: TID251 - one future
                if not attempt.done() and self._shards_written == before:
                    self._note_failure(TimeoutError(f"{self._settings.dir} does not respond"))
        except asyncio.CancelledError:
            # Give the thread time to remove its unfinished file.
            self._is_stopping = True
            with suppress(SsGovernError, OSError):
                await asyncio.wait_for(attempt, _STOP_S)
            raise
        return attempt.result()

    async def _maybe_write(self, registry: Registry) -> float:
        """Write a backup if one is due; return the seconds until the next one is."""
        interval_s = self._settings.interval_s
        node = await registry.status()
        prefix = f"{node.cluster_id.hex()[:8] or 'single'}-node{self._node_id}-"
        check_writable(self._settings.dir)
        Path(self._settings.dir).mkdir(mode=0o700, parents=True, exist_ok=True)
        disk = RealDisk(self._settings.dir, shared=True, private=True)
        try:
            now_s = self._runtime.wall_ms() // 1000
            own = _times_of(disk.names(), prefix)
            # A file from the future, left by a wrong clock, must not postpone backups.
            age_s = min((now_s - at for at in own.values() if at <= now_s), default=interval_s)
            if age_s < interval_s:
                return interval_s - age_s
            name = f"{prefix}{datetime.fromtimestamp(now_s, UTC):%Y%m%dT%H%M%S}Z.ssgb"
            await remove_leftovers(disk, disk.is_being_written)
            self._check_space(disk, disk.size(max(own)) if own else 0)
            await self._write(registry, disk, name)
            for old in sorted(own, reverse=True)[self._settings.kept - 1 :]:
                await disk.remove(old)
        finally:
            await disk.close()
        if fault := await report_taken(registry):
            log.warning("%s", fault)
        return max(0, now_s + interval_s - self._runtime.wall_ms() / 1000)

    async def _write(self, registry: Registry, disk: RealDisk, name: str) -> None:
        writer = BackupWriter(disk, name, self._runtime.random_bytes(16))

        def on_shard(_progress: str) -> None:
            self._shards_written += 1
            if self._is_stopping:
                raise ShuttingDownError("this node is stopping")
            # The size is not known in advance, so check the space again after each shard.
            self._check_space(disk, 0)

        try:
            await back_up(registry, writer, self._runtime.wall_ms(), on_shard)
        except SsGovernError, OSError:
            await writer.abort()
            raise
        log.info("wrote the backup %s, %d bytes", Path(self._settings.dir, name), writer.size_bytes)

    def _check_space(self, disk: RealDisk, expected_bytes: int) -> None:
        if disk.free_bytes() < expected_bytes + self._settings.free_bytes:
            raise DiskFullError(
                f"a backup would leave less than {self._settings.free_bytes >> 20} MiB"
                f" (backup.free_bytes) on the disk of {self._settings.dir}"
            )


def _times_of(names: list[str], prefix: str) -> dict[str, int]:
    """Return the Unix time of each file that the schedule has named."""
    pattern = re.compile(rf"{prefix}(\d{{8}}T\d{{6}}Z)\.ssgb")
    times = {}
    for found in filter(None, map(pattern.fullmatch, names)):
        try:
            times[found[0]] = int(datetime.fromisoformat(found[1]).timestamp())
        except ValueError:
            log.warning("%s has an impossible time in its name, and is ignored", found[0])
    return times
