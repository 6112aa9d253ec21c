"""A collector's directory: its lock, its format version, its identity and its disk budget."""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Callable
from pathlib import Path

from ssgovern.errors import ConfigError

FORMAT = 2
"""Format 1 lacks only tables, which the stores create. Its readers fail on retried attempts."""
IDENTITY_FILE = "collector.json"
_BUDGET_MIB_MIN, _BUDGET_MIB_MAX = 64, 32 << 10


def budget_for(free_bytes: int, metrics_bytes: int) -> int:
    """Return half of the space that applications' metrics leave. The rest is for the node."""
    spare_mib = (free_bytes - min(metrics_bytes, free_bytes // 2)) >> 20
    return min(max(spare_mib // 2, _BUDGET_MIB_MIN), _BUDGET_MIB_MAX) << 20


class CollectorDirectory:
    """A collector's data directory, locked so that no other collector can use it.

    The constructor raises BlockingIOError if the directory is already locked, and ConfigError if it
    cannot be used for another reason.
    """

    def __init__(
        self, path: Path, random_bytes: Callable[[int], bytes], metrics_bytes: int = 0
    ) -> None:
        self.path = path.absolute()
        self.budget_bytes = 0
        """The budget that was chosen when the directory was new; 0 if an older release made it."""
        try:
            path.mkdir(mode=0o750, parents=True, exist_ok=True)
            self._lock = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
            try:
                fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self.id = self._identity(random_bytes, metrics_bytes)
            except BaseException:
                self.close()
                raise
        except BlockingIOError:
            raise
        except OSError as error:
            raise ConfigError(
                f"cannot use {path} for telemetry: {error.strerror}; name another directory"
            ) from error

    def _identity(self, random_bytes: Callable[[int], bytes], metrics_bytes: int) -> str:
        file = self.path / IDENTITY_FILE
        if not file.exists():
            self._write_identity(random_bytes(6).hex(), budget_for(self.free_bytes, metrics_bytes))
        try:
            found = json.loads(file.read_bytes())
            version, id_ = int(found["format"]), str(found["id"])
            self.budget_bytes = max(int(found.get("disk_bytes", 0)), 0)
        except ValueError, KeyError, TypeError:
            raise ConfigError(f"{file} is damaged: delete it to get a new identity") from None
        if version == 1:
            self._write_identity(id_, 0)
        elif version != FORMAT:
            raise ConfigError(
                f"{self.path} has format {version}, and this release reads {FORMAT}: run the "
                "release that wrote it, or move the directory away to start without history"
            )
        return id_

    def _write_identity(self, id_: str, budget_bytes: int) -> None:
        draft = (self.path / IDENTITY_FILE).with_suffix(".tmp")
        with draft.open("w") as out:
            json.dump({"format": FORMAT, "id": id_, "disk_bytes": budget_bytes}, out)
            out.flush()
            os.fsync(out.fileno())
        draft.rename(self.path / IDENTITY_FILE)
        os.fsync(self._lock)

    @property
    def free_bytes(self) -> int:
        """The free space on the file system that holds this directory."""
        found = os.statvfs(self._lock)
        return found.f_bavail * found.f_frsize

    def close(self) -> None:
        """Release the lock."""
        os.close(self._lock)
