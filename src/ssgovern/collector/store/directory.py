"""A collector's directory: its lock, its format version and its identity."""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Callable
from pathlib import Path

from ssgovern.errors import ConfigError

FORMAT = 2
"""Format 1 lacks only tables, which the stores create. Its readers fail on retried attempts."""
_FILE = "collector.json"


class CollectorDirectory:
    """A collector's data directory, locked so that no other collector can use it.

    The constructor raises BlockingIOError if the directory is already locked, and ConfigError if it
    cannot be used for another reason.
    """

    def __init__(self, path: Path, random_bytes: Callable[[int], bytes]) -> None:
        self.path = path.absolute()
        try:
            path.mkdir(mode=0o750, parents=True, exist_ok=True)
            self._lock = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
            try:
                fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self.id = self._identity(random_bytes)
            except BaseException:
                self.close()
                raise
        except BlockingIOError:
            raise
        except OSError as error:
            raise ConfigError(
                f"cannot use {path} for telemetry: {error.strerror}; name another directory"
            ) from error

    def _identity(self, random_bytes: Callable[[int], bytes]) -> str:
        file = self.path / _FILE
        if not file.exists():
            self._write_identity(random_bytes(6).hex())
        try:
            found = json.loads(file.read_bytes())
            version, id_ = int(found["format"]), str(found["id"])
        except (ValueError, KeyError, TypeError):
            raise ConfigError(f"{file} is damaged: delete it to get a new identity") from None
        if version == 1:
            self._write_identity(id_)
        elif version != FORMAT:
            raise ConfigError(
                f"{self.path} has format {version}, and this release reads {FORMAT}: run the "
                "release that wrote it, or move the directory away to start without history"
            )
        return id_

    def _write_identity(self, id_: str) -> None:
        draft = (self.path / _FILE).with_suffix(".tmp")
        with draft.open("w") as out:
            json.dump({"format": FORMAT, "id": id_}, out)
            out.flush()
            os.fsync(out.fileno())
        draft.rename(self.path / _FILE)
        os.fsync(self._lock)

    @property
    def free_bytes(self) -> int:
        """The free space on the file system that holds this directory."""
        found = os.statvfs(self._lock)
        return found.f_bavail * found.f_frsize

    def close(self) -> None:
        """Release the lock."""
        os.close(self._lock)
