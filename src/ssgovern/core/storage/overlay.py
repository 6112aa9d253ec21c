"""A copy-on-write disk for dry runs.

Writes stay in memory, and unmodified files are read from the underlying disk. This lets the real
recovery code show what it would do with a directory.

Invariant: the underlying disk is never modified. Memory grows with the files written; a recovery
rewrites about a megabyte at the end of the log.
"""

from __future__ import annotations

import errno
from collections.abc import Sequence

from ssgovern.runtime import Disk


class OverlayDisk:
    """An in-memory `Disk` layered over a read-only one."""

    def __init__(self, below: Disk | None) -> None:
        """Layer an empty overlay over `below`, or create an empty disk if `below` is None."""
        self._below = below
        self._written: dict[str, bytearray] = {}
        self._renamed: dict[str, str] = {}
        """Maps the new name of a renamed file to its name on the underlying disk."""
        self._gone: dict[str, None] = {}

    def __repr__(self) -> str:
        return f"<OverlayDisk written={sorted(self._written)} gone={sorted(self._gone)}>"

    def names(self) -> list[str]:
        found = [] if self._below is None else self._below.names()
        below = [name for name in found if name not in self._gone]
        return sorted(dict.fromkeys([*below, *self._written, *self._renamed]))

    def size(self, name: str) -> int:
        if name in self._written:
            return len(self._written[name])
        below, name = self._found_below(name)
        return below.size(name)

    def read(self, name: str, offset: int = 0, length: int = -1) -> bytes:
        written = self._written.get(name)
        if written is None:
            below, name = self._found_below(name)
            return below.read(name, offset, length)
        return bytes(written[offset:] if length < 0 else written[offset : offset + length])

    def free_bytes(self) -> int:
        return 0 if self._below is None else self._below.free_bytes()

    async def append(self, name: str, chunks: Sequence[bytes], *, sync: bool) -> None:
        file = self._own(name)
        for chunk in chunks:
            file += chunk

    async def rewrite(self, name: str, offset: int, chunks: Sequence[bytes]) -> None:
        written = b"".join(chunks)
        self._own(name)[offset : offset + len(written)] = written

    async def reserve(self, name: str, size: int) -> None:
        """Do nothing: preallocation is optional."""

    async def sync(self, name: str) -> None:
        """Do nothing: a dry run needs no durability."""

    async def truncate(self, name: str, size: int) -> None:
        del self._own(name)[size:]

    async def remove(self, name: str) -> None:
        self.size(name)
        self._forget(name)

    async def rename(self, source: str, target: str) -> None:
        self.size(source)
        written = self._written.get(source)
        below = None if written is not None else self._found_below(source)[1]
        self._forget(target)
        self._forget(source)
        if written is not None:
            self._written[target] = written
        elif below is not None:
            self._renamed[target] = below

    async def sync_directory(self) -> None:
        """Do nothing."""

    async def close(self) -> None:
        """Discard all writes."""
        self._written.clear()

    def _found_below(self, name: str) -> tuple[Disk, str]:
        """Return the underlying disk and name of an unmodified file."""
        if self._below is None or (name in self._gone and name not in self._renamed):
            raise FileNotFoundError(errno.ENOENT, "no such file", name)
        return self._below, self._renamed.get(name, name)

    def _own(self, name: str) -> bytearray:
        """Return a file's writable buffer, copying it from the underlying disk on first use."""
        written = self._written.get(name)
        if written is None:
            there = name in self.names()
            content = self.read(name) if there else b""
            self._forget(name)
            written = self._written[name] = bytearray(content)
        return written

    def _forget(self, name: str) -> None:
        self._written.pop(name, None)
        self._renamed.pop(name, None)
        self._gone[name] = None
