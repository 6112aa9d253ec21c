"""A delegating disk wrapper, and two planted bugs built on it."""

from __future__ import annotations

from collections.abc import Sequence

from ssgovern.runtime import Disk, SyncError


class PassingDisk:
    """Delegates every call to another disk; subclasses override some."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk

    def names(self) -> list[str]:
        return self._disk.names()

    def size(self, name: str) -> int:
        return self._disk.size(name)

    def read(self, name: str, offset: int = 0, length: int = -1) -> bytes:
        return self._disk.read(name, offset, length)

    def free_bytes(self) -> int:
        return self._disk.free_bytes()

    async def append(self, name: str, chunks: Sequence[bytes], *, sync: bool) -> None:
        await self._disk.append(name, chunks, sync=sync)

    async def sync(self, name: str) -> None:
        await self._disk.sync(name)

    async def rewrite(self, name: str, offset: int, chunks: Sequence[bytes]) -> None:
        await self._disk.rewrite(name, offset, chunks)

    async def reserve(self, name: str, size: int) -> None:
        await self._disk.reserve(name, size)

    async def truncate(self, name: str, size: int) -> None:
        await self._disk.truncate(name, size)

    async def remove(self, name: str) -> None:
        await self._disk.remove(name)

    async def rename(self, source: str, target: str) -> None:
        await self._disk.rename(source, target)

    async def sync_directory(self) -> None:
        await self._disk.sync_directory()

    async def close(self) -> None:
        await self._disk.close()


class AckBeforeSyncDisk(PassingDisk):
    """Reports a batch as durable while it is only in the page cache."""

    async def append(self, name: str, chunks: Sequence[bytes], *, sync: bool) -> None:
        await self._disk.append(name, chunks, sync=False)


class RetrySyncDisk(PassingDisk):
    """A planted bug: retries a failed sync, and believes that a success has saved the data.

    PostgreSQL once lost data this way ("fsyncgate").
    """

    async def append(self, name: str, chunks: Sequence[bytes], *, sync: bool) -> None:
        await self._disk.append(name, chunks, sync=False)
        if sync:
            await self.sync(name)

    async def sync(self, name: str) -> None:
        try:
            await self._disk.sync(name)
        except SyncError:
            await self._disk.sync(name)
