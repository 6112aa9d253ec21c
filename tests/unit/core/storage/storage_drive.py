"""Runs coroutines that await nothing but a disk, without an event loop."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from ssgovern.core.storage import LogEntry, Wal, WalRecord
from ssgovern_sim.world.disk import DiskImage, SimDisk

IDENTITY = b"0123456789abcdef"


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never suspends, and return its result."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value
    raise AssertionError("the coroutine waits for something")


async def no_latency(operation: str) -> None:
    return None


def disk_on(image: DiskImage) -> SimDisk:
    return SimDisk(image, no_latency)


def recover(image: DiskImage, **options: Any) -> tuple[Wal, list[WalRecord]]:
    """Recover the log on `image`, and return it with the replayed records."""
    records: list[WalRecord] = []
    wal = run(Wal.recover(disk_on(image), identity=IDENTITY, on_record=records.append, **options))
    return wal, records


def entry(shard: int, revision: int, body: bytes = b"body", epoch: int = 1) -> LogEntry:
    return LogEntry(shard, epoch, revision, body)
