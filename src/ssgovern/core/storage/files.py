"""Atomic file creation and removal: a crash leaves either the old state or the new.

Invariants:
- A file under its final name is complete: it was written under a temporary name, synced, renamed.
- After `create_durably` returns, the file and its directory entry survive a power cut.
- A failed sync is never retried (fsyncgate); it raises `StorageFailedError`.
"""

from __future__ import annotations

import errno
from collections.abc import Iterable
from typing import Final

from ssgovern.errors import DiskFullError, StorageFailedError
from ssgovern.runtime import Disk, SyncError

TEMPORARY_SUFFIX: Final = ".tmp"


def is_disk_full(error: OSError) -> bool:
    """Whether a write failed only for lack of space, so that no earlier data was lost."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT) and not isinstance(error, SyncError)


def storage_failed(what: str, error: OSError) -> StorageFailedError:
    reason = error.strerror or str(error) or type(error).__name__
    return StorageFailedError(f"{what} failed: {reason}; nothing more is written to this disk")


async def pin_names(disk: Disk) -> None:
    """Sync the directory. This is the first step of every recovery.

    A process killed between a rename and the directory sync leaves the new name only in the page
    cache. If recovery then removed the older file that the renamed one supersedes, a power cut
    could lose both.
    """
    try:
        await disk.sync_directory()
    except OSError as error:
        raise storage_failed("syncing the directory", error) from error


async def create_durably(disk: Disk, name: str, chunks: Iterable[bytes]) -> int:
    """Durably create or replace `name` with `chunks`. Return its size in bytes.

    Raises DiskFullError (nothing changed) or StorageFailedError (state unknown).
    """
    temporary = name + TEMPORARY_SUFFIX
    size = 0
    try:
        await remove_if_there(disk, temporary)
        for chunk in chunks:
            await disk.append(temporary, (chunk,), sync=False)
            size += len(chunk)
        await disk.sync(temporary)
        await disk.rename(temporary, name)
    except OSError as error:
        if not is_disk_full(error):
            raise storage_failed(f"writing {name}", error) from error
        try:
            await remove_if_there(disk, temporary)
        except OSError as second:
            raise storage_failed(f"removing {temporary}", second) from second
        raise DiskFullError(f"no space left to write {name}") from error
    await pin_names(disk)
    return size


async def remove_if_there(disk: Disk, name: str) -> None:
    try:
        await disk.remove(name)
    except FileNotFoundError:
        return
