"""An agent's private directory: its sockets, its locks and its disk cache."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ssgovern.errors import ConfigError

_SOCKET_PATH_BYTES_MAX = 103
"""The limit of macOS; that of Linux is 107."""


class AgentDirectory:
    """The paths in the directory. Whoever can open its sockets controls the proxy."""

    def __init__(self, path: Path) -> None:
        self.path = path = path.absolute()
        self.envoy_socket = path / "envoy.sock"
        self.grpc_socket = path / "grpc.sock"
        self.learning_socket = path / "names.sock"
        self.admin_socket = path / "admin.sock"
        self.key_sets = path / "key-sets"
        self.bootstrap = path / "envoy.json"
        """Removed when Envoy's drain begins."""
        self.envoy_lock = path / "envoy.pid"
        """Locked for as long as Envoy lives, so a pid in a locked file is never a stale one."""

    def __repr__(self) -> str:
        return f"<AgentDirectory {self.path}>"

    @contextmanager
    def held(self) -> Iterator[None]:
        """Create the directory, and keep other agents out of it. Raises ConfigError."""
        if len(os.fsencode(self.admin_socket)) > _SOCKET_PATH_BYTES_MAX:
            raise ConfigError(f"{self.path} is too long for sockets: give a shorter --state-dir")
        try:
            self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
            if self.path.stat().st_uid != os.geteuid():
                raise ConfigError(f"{self.path} is another user's: give a --state-dir inside it")
            self.path.chmod(0o700)
            lock = (self.path / "agent.lock").open("a")
        except OSError as error:
            raise ConfigError(f"{self.path}: {error.strerror}: give another --state-dir") from None
        with lock:
            if not try_lock(lock.fileno()):
                raise ConfigError(
                    f"another agent is running in {self.path}: stop it, or give this one another"
                    " port or --state-dir"
                )
            yield


def try_lock(descriptor: int) -> bool:
    """Lock an open file until all its copies are closed. Return False if it is locked already."""
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
