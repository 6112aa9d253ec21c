"""A simulated disk that guarantees only what POSIX does.

`DiskImage` holds the durable bytes and the page cache of one directory. It is pure, has no clock,
and outlives processes. `SimDisk` is one process incarnation's `ssgovern.runtime.Disk` on top of it.

Modelled, because each has lost data in real systems:

- The page cache survives a process kill. After a power cut, unsynced writes survive as a prefix, as
  arbitrary sectors, or not at all; any subset of unsynced directory operations survives.
- A failed sync drops its writes: the page cache still shows them, the next sync succeeds, and a
  hole remains on disk (fsyncgate). Clean pages may be evicted at any time.
- A full disk writes partially before it raises ENOSPC.
- Bit rot.

Not modelled: failing reads, removes and renames, and file-system bugs. A failed directory sync
loses nothing, because file systems journal their metadata.
"""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable, Iterable, Sequence
from enum import Enum
from typing import Final, NamedTuple

from ssgovern.runtime import Rng, SyncError

SECTOR_BYTES: Final = 512
UNLIMITED: Final = 1 << 62


class PowerCut(Enum):
    """Which unsynced writes survive a power cut."""

    PREFIX = "prefix"
    SECTORS = "sectors"
    ALL_LOST = "all_lost"


class _Write(NamedTuple):
    """A write at `offset`, or a truncation to `offset` bytes if `written` is None."""

    number: int
    offset: int
    written: bytes | None


class _File:
    __slots__ = ("cache", "durable", "pending", "reserved")

    def __init__(self) -> None:
        self.reserved = 0
        """The preallocated size of the file. The process that preallocated it sees only `cache`; a
        process that opens the file later also sees zeros up to this size.
        """
        self.durable = bytearray()
        self.cache = bytearray()
        self.pending: list[_Write] = []


class _NameChange(NamedTuple):
    """A directory operation: unlinks the name `removed` and links `file` as `added`."""

    number: int
    removed: str | None
    added: str | None
    file: _File | None


class DiskImage:
    """One directory's contents, both as processes see them and as they are durably stored."""

    def __init__(self, *, capacity_bytes: int = UNLIMITED) -> None:
        self.capacity_bytes = capacity_bytes
        self.fail_syncs = 0
        """Number of upcoming syncs that raise EIO."""
        self.syncs = 0
        self.appends = 0
        self._files: dict[str, _File] = {}
        self._durable_files: dict[str, _File] = {}
        self._name_changes: list[_NameChange] = []
        self._number = 0

    def __repr__(self) -> str:
        return f"<DiskImage {' '.join(f'{n}:{len(self._files[n].cache)}' for n in self.names())}>"

    # --- as a process sees it --------------------------------------------------------------

    def names(self) -> list[str]:
        return sorted(self._files)

    def size(self, name: str) -> int:
        return len(self._file(name).cache)

    def read(self, name: str, offset: int = 0, length: int = -1) -> bytes:
        cache = self._file(name).cache
        return bytes(cache[offset:] if length < 0 else cache[offset : offset + length])

    def append(self, name: str, chunks: Iterable[bytes]) -> None:
        """Write to the cache. Raises OSError(ENOSPC) after having written what fits."""
        self.appends += 1
        file = self._files.get(name)
        if file is None:
            file = self._files[name] = _File()
            self._change_names(None, name, file)
        written = b"".join(chunks)
        room_bytes = max(0, file.reserved - len(file.cache))
        free_bytes = room_bytes + max(0, self.capacity_bytes - self.used_bytes)
        fits = written[:free_bytes]
        if fits:
            file.pending.append(_Write(self.next_number(), len(file.cache), fits))
            file.cache += fits
        if len(fits) < len(written):
            raise OSError(errno.ENOSPC, "no space left on device", name)

    def rewrite(self, name: str, offset: int, chunks: Iterable[bytes]) -> None:
        """Overwrite cached bytes, which makes their pages dirty again even after a failed sync."""
        file = self._file(name)
        written = b"".join(chunks)
        assert offset + len(written) <= len(file.cache), f"rewrite beyond the end of {name}"
        file.pending.append(_Write(self.next_number(), offset, written))
        _apply(file.cache, offset, written)

    def reserve(self, name: str, size: int) -> None:
        """Preallocate space for a file, if the disk has room. After a restart, the unused part
        reads as zeros.
        """
        file = self._file(name)
        grows = size - max(len(file.cache), file.reserved)
        if 0 < grows <= self.capacity_bytes - self.used_bytes:
            file.reserved = size

    def begin_life(self) -> None:
        """Prepare the disk for a new process: space that the previous process preallocated now
        reads as zeros at the end of each file.
        """
        for file in self._all_files():
            _extend(file.cache, file.reserved)
            file.reserved = 0

    def give_back_reserved(self) -> None:
        """Release unused preallocated space, as a clean shutdown does."""
        for file in self._all_files():
            file.reserved = 0

    def truncate(self, name: str, size: int) -> None:
        file = self._file(name)
        file.reserved = 0
        file.pending.append(_Write(self.next_number(), size, None))
        _apply(file.cache, size, None)
        _extend(file.cache, size)

    def remove(self, name: str) -> None:
        self._file(name)
        del self._files[name]
        self._change_names(name, None, None)

    def rename(self, source: str, target: str) -> None:
        file = self._file(source)
        del self._files[source]
        self._files[target] = file
        self._change_names(source, target, file)

    @property
    def used_bytes(self) -> int:
        return sum(max(len(file.cache), file.reserved) for file in self._files.values())

    # --- syncing ---------------------------------------------------------------------------

    def next_number(self) -> int:
        """Return a number above those of all operations so far."""
        self._number += 1
        return self._number

    def start_sync(self, name: str) -> Callable[[], None]:
        """Start a sync of all writes so far; return the function that completes it."""
        file = self._file(name)
        number = self.next_number()

        def finish() -> None:
            covered = [write for write in file.pending if write.number < number]
            file.pending = [write for write in file.pending if write.number > number]
            self._maybe_fail(name)
            for write in covered:
                _apply(file.durable, write.offset, write.written)

        return finish

    def start_sync_directory(self) -> Callable[[], None]:
        """Start a directory sync; return the function that completes it."""
        number = self.next_number()

        def finish() -> None:
            self._maybe_fail("directory")
            for change in self._name_changes:
                if change.number < number:
                    _apply_name_change(self._durable_files, change)
            self._name_changes = [
                name_change for name_change in self._name_changes if name_change.number > number
            ]

        return finish

    def _maybe_fail(self, what: str) -> None:
        self.syncs += 1
        if self.fail_syncs > 0:
            self.fail_syncs -= 1
            raise SyncError(errno.EIO, "input/output error", what)

    # --- faults ----------------------------------------------------------------------------

    def cut_power(self, rng: Rng, mode: PowerCut) -> None:
        """Discard unsynced data according to `mode`, leaving the state the next boot sees."""
        for file in self._all_files():
            if mode is PowerCut.PREFIX:
                _keep_prefix(file, rng)
            elif mode is PowerCut.SECTORS:
                _keep_sectors(file, rng)
            if rng.random() < 0.5:
                _extend(file.durable, file.reserved)
            file.reserved = 0
            file.pending = []
            file.cache = bytearray(file.durable)
        for change in self._name_changes:
            if mode is not PowerCut.ALL_LOST and rng.random() < 0.5:
                _apply_name_change(self._durable_files, change)
        self._name_changes = []
        self._files = dict(self._durable_files)

    def evict_clean_pages(self) -> None:
        """Drop the clean pages from the page cache. Data that a failed sync did not write can then
        no longer be read, so its loss becomes visible.
        """
        for file in self._all_files():
            cache = bytearray(file.durable)
            for write in file.pending:
                _apply(cache, write.offset, write.written)
            # The file's size is metadata and survives the eviction. The missing bytes read as
            # zeros.
            _extend(cache, len(file.cache))
            file.cache = cache

    def flip_bit(self, name: str, offset: int, bit: int) -> None:
        """Flip a bit on disk. Flip it in the page cache too, as if the file had been read again
        after a restart.
        """
        file = self._file(name)
        for stored in (file.durable, file.cache):
            if offset < len(stored):
                stored[offset] ^= 1 << bit

    # ---------------------------------------------------------------------------------------

    def _file(self, name: str) -> _File:
        file = self._files.get(name)
        if file is None:
            raise FileNotFoundError(errno.ENOENT, "no such file", name)
        return file

    def _all_files(self) -> list[_File]:
        """Return the distinct files that have a name now, or may have one after a crash."""
        files = [*self._files.values(), *self._durable_files.values()]
        files += [change.file for change in self._name_changes if change.file is not None]
        unique: dict[int, _File] = {}
        for file in files:
            # `id` differs between runs, but it only detects duplicates here and never affects the
            # order, so the simulation stays deterministic.
            unique.setdefault(id(file), file)
        return list(unique.values())

    def _change_names(self, removed: str | None, added: str | None, file: _File | None) -> None:
        self._name_changes.append(_NameChange(self.next_number(), removed, added, file))


class SimDisk:
    """The simulated `Disk` of one process. Each operation awaits `latency(operation)` before it
    takes effect.

    Bytes enter the cache as soon as `append` is called. A sync covers the bytes that were written
    before it was called, but makes them durable only after its latency. If the process dies during
    that time, the operation never completes.
    """

    def __init__(self, image: DiskImage, latency: Callable[[str], Awaitable[None]]) -> None:
        self._image = image
        self._latency = latency
        self._closed = False
        image.begin_life()

    def names(self) -> list[str]:
        return self._image.names()

    def size(self, name: str) -> int:
        return self._image.size(name)

    def read(self, name: str, offset: int = 0, length: int = -1) -> bytes:
        return self._image.read(name, offset, length)

    def free_bytes(self) -> int:
        return max(0, self._image.capacity_bytes - self._image.used_bytes)

    async def append(self, name: str, chunks: Sequence[bytes], *, sync: bool) -> None:
        self._check_open()
        try:
            self._image.append(name, chunks)
        finally:
            await self._latency("append")
        if sync:
            await self.sync(name)

    async def rewrite(self, name: str, offset: int, chunks: Sequence[bytes]) -> None:
        self._check_open()
        await self._latency("rewrite")
        self._image.rewrite(name, offset, chunks)

    async def reserve(self, name: str, size: int) -> None:
        self._check_open()
        await self._latency("reserve")
        self._image.reserve(name, size)

    async def sync(self, name: str) -> None:
        self._check_open()
        finish = self._image.start_sync(name)
        await self._latency("sync")
        finish()

    async def truncate(self, name: str, size: int) -> None:
        self._check_open()
        await self._latency("truncate")
        self._image.truncate(name, size)

    async def remove(self, name: str) -> None:
        self._check_open()
        await self._latency("remove")
        self._image.remove(name)

    async def rename(self, source: str, target: str) -> None:
        self._check_open()
        await self._latency("rename")
        self._image.rename(source, target)

    async def sync_directory(self) -> None:
        self._check_open()
        finish = self._image.start_sync_directory()
        await self._latency("sync_directory")
        finish()

    async def close(self) -> None:
        if not self._closed:
            self._image.give_back_reserved()
        self._closed = True

    def _check_open(self) -> None:
        if self._closed:
            raise OSError(errno.EROFS, "the directory is closed")


def _extend(stored: bytearray, size: int) -> None:
    if len(stored) < size:
        stored += bytes(size - len(stored))


def _apply(stored: bytearray, offset: int, written: bytes | None) -> None:
    if written is None:
        del stored[offset:]
        return
    _extend(stored, offset)
    stored[offset : offset + len(written)] = written


def _apply_name_change(names: dict[str, _File], change: _NameChange) -> None:
    if change.removed is not None:
        names.pop(change.removed, None)
    if change.added is not None and change.file is not None:
        names[change.added] = change.file


def _keep_prefix(file: _File, rng: Rng) -> None:
    """Persist a random prefix of the pending writes, often followed by a torn write."""
    kept = rng.randrange(len(file.pending) + 1)
    for write in file.pending[:kept]:
        _apply(file.durable, write.offset, write.written)
    if kept == len(file.pending) or rng.random() < 0.3:
        return
    if (torn := file.pending[kept].written) is not None:
        part = torn[: rng.randrange(len(torn) + 1)]
        _apply(file.durable, file.pending[kept].offset, part)


def _keep_sectors(file: _File, rng: Rng) -> None:
    """Simulate a power cut in which a random subset of the unsynced sectors reaches the disk.
    Sometimes a file's new size survives although its data does not.
    """
    for write in file.pending:
        if write.written is None:
            if rng.random() < 0.5:
                _apply(file.durable, write.offset, None)
            continue
        start, end = write.offset, write.offset + len(write.written)
        while start < end:
            stop = min(end, (start // SECTOR_BYTES + 1) * SECTOR_BYTES)
            if rng.random() < 0.5:
                piece = write.written[start - write.offset : stop - write.offset]
                _apply(file.durable, start, piece)
            start = stop
    if rng.random() < 0.25:
        _extend(file.durable, len(file.cache))
