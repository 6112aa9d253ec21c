"""Interfaces to the environment: disk, randomness, wall clock and failpoints.

They are injected, so the same code runs on a real machine (`ssgovern.runtime.real`) and in the
deterministic simulator (`ssgovern_sim`). Monotonic time and the network come from the running
asyncio loop, which the simulator also replaces.
"""

from __future__ import annotations

from asyncio import Future
from collections.abc import Callable, Sequence
from typing import Protocol, TypeVar, TypeVarTuple

T = TypeVar("T")
Ts = TypeVarTuple("Ts")


class SyncError(OSError):
    """A sync failed. Unlike a failed write, this may have lost data even if errno is ENOSPC."""


class Disk(Protocol):
    """One flat directory of append-only files, with only the minimal POSIX guarantees.

    - A power cut may lose, tear or reorder appended data until a sync of the file returns.
      Creations, renames and removals are durable only after `sync_directory`.
    - After a failed sync, the state of unsynced bytes is unknown, even if a later sync succeeds
      (fsyncgate).
    - Calls on one `Disk` take effect in order. Each file must have a single writer.

    Writes raise `OSError` and may be partial on ENOSPC. Syncs raise `SyncError`.
    """

    def names(self) -> list[str]:
        """Return the names of all files, sorted. Blocking; meant for recovery and inspection."""

    def size(self, name: str) -> int:
        """Return the size of a file in bytes. Raises FileNotFoundError."""

    def read(self, name: str, offset: int = 0, length: int = -1) -> bytes:
        """Return up to `length` bytes from `offset`, or the rest of the file if `length` is -1.

        Blocking; meant for recovery and inspection. Raises FileNotFoundError, and
        StorageFailedError if the file cannot be read.
        """

    def free_bytes(self) -> int:
        """Return the approximate free space."""

    async def append(self, name: str, chunks: Sequence[bytes], *, sync: bool) -> None:
        """Append `chunks` to a file, creating it if needed. If `sync` is true, fdatasync it."""

    async def rewrite(self, name: str, offset: int, chunks: Sequence[bytes]) -> None:
        """Rewrite existing bytes in place from `offset`, so that the next sync flushes them.

        Needs no extra space, except on copy-on-write file systems (btrfs, ZFS).
        """

    async def reserve(self, name: str, size: int) -> None:
        """Preallocate an existing file to `size` bytes. This is a hint and may do nothing.

        Preallocation halves sync time, because appends no longer change the file's length. Unused
        space is freed on truncation or close; after a crash, the file may end in zeros.
        """

    async def sync(self, name: str) -> None:
        """Make the bytes of a file durable (fdatasync)."""

    async def truncate(self, name: str, size: int) -> None:
        """Truncate a file to `size` bytes."""

    async def remove(self, name: str) -> None:
        """Remove a file. Raises FileNotFoundError."""

    async def rename(self, source: str, target: str) -> None:
        """Rename a file, replacing `target` if it exists."""

    async def sync_directory(self) -> None:
        """Make file creations, renames and removals durable by syncing the directory."""

    async def close(self) -> None:
        """Release handles and threads without writing. The disk must not be used afterwards."""


class Rng(Protocol):
    """A subset of `random.Random` for jitter and load balancing. Never use it for secrets."""

    def random(self) -> float: ...

    def uniform(self, a: float, b: float) -> float: ...

    def randrange(self, stop: int, /) -> int: ...


class Runtime(Protocol):
    """A process's access to its environment, apart from the event loop."""

    @property
    def rng(self) -> Rng: ...

    def wall_ms(self) -> int:
        """Return milliseconds since the Unix epoch.

        The wall clock can jump, so it must not time leases or anything else that safety needs.
        """

    def random_bytes(self, count: int) -> bytes:
        """Return cryptographically secure random bytes."""

    def open_disk(self, path: str, *, read_only: bool = False) -> Disk:
        """Open or create the directory at `path`, relative to the runtime's base directory.

        The directory is locked against other writers. `read_only` neither locks nor creates it.
        """

    def run_in_worker(self, function: Callable[[*Ts], T], *args: *Ts) -> Future[T]:
        """Call a module-level function with picklable arguments off the event loop.

        Raises LimitExceededError if it uses more than `limits.WORKER_CPU_S` of CPU time.
        """

    def failpoint(self, name: str) -> None:
        """Mark a named place where tests may stop the process. Does nothing in production."""
