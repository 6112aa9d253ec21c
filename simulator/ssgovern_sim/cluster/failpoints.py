"""Named points at which a simulated node can crash: around every disk operation."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ssgovern.runtime import Disk
from ssgovern_sim.world.passing_disk import PassingDisk


class FailpointDisk(PassingDisk):
    """A disk with failpoints around its write operations."""

    def __init__(self, disk: Disk, failpoint: Callable[[str], None]) -> None:
        super().__init__(disk)
        self._failpoint = failpoint

    async def append(self, name: str, chunks: Sequence[bytes], *, sync: bool) -> None:
        self._failpoint("disk.before_append")
        await self._disk.append(name, chunks, sync=sync)
        self._failpoint("disk.after_append")

    async def sync(self, name: str) -> None:
        self._failpoint("disk.before_sync")
        await self._disk.sync(name)
        self._failpoint("disk.after_sync")

    async def reserve(self, name: str, size: int) -> None:
        self._failpoint("disk.before_reserve")
        await self._disk.reserve(name, size)

    async def truncate(self, name: str, size: int) -> None:
        self._failpoint("disk.before_truncate")
        await self._disk.truncate(name, size)
        self._failpoint("disk.after_truncate")

    async def remove(self, name: str) -> None:
        self._failpoint("disk.before_remove")
        await self._disk.remove(name)
        self._failpoint("disk.after_remove")

    async def rename(self, source: str, target: str) -> None:
        self._failpoint("disk.before_rename")
        await self._disk.rename(source, target)
        self._failpoint("disk.after_rename")

    async def sync_directory(self) -> None:
        self._failpoint("disk.before_sync_directory")
        await self._disk.sync_directory()
        self._failpoint("disk.after_sync_directory")


FAILPOINTS = (
    "log.before_write",
    "log.after_write",
    "disk.before_append",
    "disk.after_append",
    "disk.before_sync",
    "disk.after_sync",
    "disk.after_truncate",
    "disk.before_remove",
    "disk.after_remove",
    "disk.before_rename",
    "disk.after_rename",
    "disk.before_sync_directory",
    "disk.after_sync_directory",
)
