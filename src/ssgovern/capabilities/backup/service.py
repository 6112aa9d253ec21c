"""Remembers when the cluster was last backed up, and starts this node's scheduled backups.

Whoever completes an online backup reports it to every live node. Each node stores the time by its
own clock in its data directory, so the health checks need neither a shard nor the client's clock.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from ssgovern.capabilities.backup.settings import BackupSettings
from ssgovern.runtime.tasks import cancelled
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb import health_pb2 as pb

log = logging.getLogger("ssgovern.backup")

_FILE = "last-backup"


class BackupService:
    """What one node knows about backups. Use it only from the node's event loop."""

    def __init__(self, _registry: RegistryService) -> None:
        self.facts = pb.BackupFacts()
        self.wall_ms: Callable[[], int]
        self._file: Path | None = None

    def add_facts(self, facts: pb.NodeFacts) -> None:
        """Add the last backup's time, and the failure of this node's schedule."""
        facts.backup.CopyFrom(self.facts)

    def load(self, data_dir: str) -> None:
        """Read the stored time, and store later ones in the same place."""
        self._file = Path(data_dir, _FILE)
        try:
            self.facts.taken_ms = int(self._file.read_bytes())
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            log.warning("the time of the last backup is unknown: %s: %s", self._file, error)

    def note_taken(self) -> None:
        """Record that a backup has just been completed."""
        self.facts.taken_ms = now_ms = self.wall_ms()
        if self._file is not None:
            try:
                self._file.write_text(f"{now_ms}\n", "ascii")
            except OSError as error:
                log.warning("a restart will forget the time of the last backup: %s", error)


def _taken(call: NativeRequest[pb.BackupTaken]) -> None:
    call.access.check_everywhere(call.principal, "read")
    call.service.note_taken()
    call.reply(pb.BackupTaken())


OPERATIONS: dict[str, NativeOperation[Any]] = {
    "taken": NativeOperation(pb.BackupTaken, _taken, "read")
}


@asynccontextmanager
async def run(context: RunContext[BackupService, BackupSettings]) -> AsyncIterator[None]:
    """Load the last backup's time, and write backups while the node serves, if it is to."""
    service, settings = context.service, context.settings
    service.wall_ms = context.runtime.wall_ms
    if context.may_start_processes:
        service.load(context.config.data_dir)
    if not (settings.dir and settings.interval_s):
        yield
        return
    # Imported lazily, so that other nodes do not load the code that writes backups.
    from ssgovern.capabilities.backup.schedule import BackupSchedule

    await context.joined()
    schedule = BackupSchedule(context, service.facts)
    task = asyncio.get_running_loop().create_task(schedule.run(), name="backups")
    try:
        yield
    finally:
        await cancelled(task)
