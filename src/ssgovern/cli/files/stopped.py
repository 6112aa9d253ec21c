"""Opens directories for offline commands: data directories of stopped nodes, and backups.

A data directory is locked exclusively, which proves that its node is stopped. OS errors are
converted to ConfigError here.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import TracebackType

from ssgovern.core.storage.overlay import OverlayDisk
from ssgovern.errors import ConfigError
from ssgovern.runtime import Disk
from ssgovern.runtime.real import RealDisk, RealRuntime
from ssgovern.server.node.offline.backup import DirectoryRead, read_directory
from ssgovern.server.node.shards.recovery import OnRecovered


class Stopped:
    """Opens directories for an offline command, and closes them when its `with` block ends."""

    def __init__(self) -> None:
        self._disks: dict[str, RealDisk] = {}
        self.runtime = RealRuntime()

    def __enter__(self) -> Stopped:
        return self

    def __exit__(
        self,
        _kind: type[BaseException] | None,
        _error: BaseException | None,
        _traceback: TracebackType | None,
    ) -> None:
        asyncio.run(self.close())

    async def close(self) -> None:
        """Close all directories and release their locks."""
        for disk in self._disks.values():
            await disk.close()
        self._disks.clear()

    def open(self, path: str | Path) -> Disk:
        """Open and lock a directory, creating it if needed. Raises ConfigError."""
        return self._open(Path(path), read_only=False)

    def open_for_backup(self, path: Path) -> RealDisk:
        """Open a directory to write a backup into. Raises ConfigError.

        The directory may be shared with others, so new files are accessible only to their owner.
        """
        return self._open(path, read_only=False, for_backup=True)

    def open_existing(self, path: Path) -> Disk:
        """Open and lock an existing directory. Raises ConfigError."""
        if not path.is_dir():
            raise ConfigError(f"there is no directory {path}")
        return self._open(path, read_only=False)

    def look_into(self, path: Path) -> Disk:
        """Open a directory read-only; a missing one appears empty. Raises ConfigError."""
        return self._open(path, read_only=True) if path.is_dir() else OverlayDisk(None)

    async def read_directory(self, path: Path, on_progress: OnRecovered) -> DirectoryRead:
        """Lock a node's directory and read its shards. Raises ConfigError, CorruptionError."""
        root = self.open_existing(path)
        wal, snapshots = self.look_into(path / "wal"), self.look_into(path / "snapshots")
        return await read_directory(root, wal, snapshots, on_progress)

    def _open(self, path: Path, *, read_only: bool, for_backup: bool = False) -> RealDisk:
        key = str(path)
        if key not in self._disks:
            try:
                self._disks[key] = RealDisk(
                    key, read_only=read_only, shared=for_backup, private=for_backup
                )
            except BlockingIOError as error:
                if for_backup:
                    raise ConfigError(
                        f"{path.absolute()} holds the data of a running node: write the backup to"
                        " another folder, such as /var/lib/ss-govern-backups in a container"
                    ) from error
                raise ConfigError(
                    f"{path} is in use by another process: stop that node first"
                ) from error
            except OSError as error:
                raise ConfigError(f"cannot use {path}: {error.strerror or error}") from error
        return self._disks[key]
