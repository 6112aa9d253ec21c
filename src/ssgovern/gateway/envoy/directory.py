"""An agent's private directory: its sockets, its locks and its disk cache."""

from __future__ import annotations

import asyncio
import fcntl
import os
import shutil
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from pathlib import Path

from ssgovern.errors import ConfigError
from ssgovern.runtime.container import check_writable

_SOCKET_PATH_BYTES_MAX = 103
"""The limit of macOS; that of Linux is 107."""
_OVERLAPS_MAX = 9
"""The most gateways of one port that can be in their grace while another serves."""
_LOOKS, _LOOK_PAUSE_S = 30, 0.1
"""A gateway that has just received SIGTERM needs a moment to close its ports."""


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
        self.agent_lock = path / "agent.lock"
        self.leaving = path / "leaving"
        """Exists once a gateway has closed its ports, so that the next one may start."""

    def __repr__(self) -> str:
        return f"<AgentDirectory {self.path}>"

    @contextmanager
    def held(self) -> Iterator[None]:
        """Create the directory, and keep other agents out of it. Raises ConfigError."""
        self.create()
        with self.agent_lock.open("a") as lock:
            if not try_lock(lock.fileno()):
                raise _occupied(self)
            self.agent_lock.touch()
            self.leaving.unlink(missing_ok=True)
            yield

    def create(self) -> None:
        """Create the directory, or make it private. Raises ConfigError."""
        if len(os.fsencode(self.admin_socket)) > _SOCKET_PATH_BYTES_MAX:
            raise ConfigError(f"{self.path} is too long for sockets: give a shorter --state-dir")
        check_writable(self.path if os.access(self.path, os.W_OK) else self.path.parent)
        try:
            self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
            if self.path.stat().st_uid != os.geteuid():
                raise ConfigError(f"{self.path} is another user's: give a --state-dir inside it")
            self.path.chmod(0o700)
            self.agent_lock.open("a").close()
        except OSError as error:
            raise ConfigError(f"{self.path}: {error.strerror}: give another --state-dir") from None


@asynccontextmanager
async def held_in_turn(
    home: AgentDirectory, announce: Callable[[str], object]
) -> AsyncIterator[AgentDirectory]:
    """Hold a gateway's directory, or one inside it while gateways that are leaving use the others.

    Raises ConfigError if a gateway that is not leaving uses any of them.
    """
    inner = (AgentDirectory(home.path / str(n + 1)) for n in range(_OVERLAPS_MAX))
    directories, occupied = [home, *inner], home
    home.create()
    async with AsyncExitStack() as stack:
        for _ in range(_LOOKS):
            # Two gateways that start at once must not choose two directories.
            with (home.path / "choice.lock").open("a") as choice:
                if try_lock(choice.fileno()):
                    free = [
                        directory
                        for directory in directories
                        if not _is_locked(directory.agent_lock)
                    ]
                    staying = [
                        directory
                        for directory in directories
                        if directory not in free and not directory.leaving.exists()
                    ]
                    if free and not staying:
                        chosen = _prepared(free, directories, announce)
                        stack.enter_context(chosen.held())
                        break
                    occupied = (*staying, home)[0]
            await asyncio.sleep(_LOOK_PAUSE_S)
        else:
            raise _occupied(occupied)
        if chosen is not home:
            announce(f"this gateway's sockets and disk cache are in {chosen.path}")
        yield chosen


def _prepared(
    free: list[AgentDirectory], known: list[AgentDirectory], announce: Callable[[str], object]
) -> AgentDirectory:
    """Choose a directory, and give it the latest gateway's caches for a start without nodes."""
    # An Envoy without an agent is either adopted or ended, and one that serves comes first.
    orphans = [directory for directory in free if _is_locked(directory.envoy_lock)]
    chosen = (*sorted(orphans, key=lambda orphan: not orphan.bootstrap.exists()), *free)[0]
    used = (directory for directory in known if directory.agent_lock.exists())
    latest = max(used, key=lambda directory: directory.agent_lock.stat().st_mtime_ns)
    if latest is not chosen:
        chosen.create()
        for cache in (*latest.path.glob("cache-*"), *latest.path.glob(latest.key_sets.name)):
            shutil.rmtree(copy := chosen.path / cache.name, ignore_errors=True)
            try:
                shutil.copytree(cache, copy)
            except OSError as error:
                announce(f"starting without the cache {cache}: {error}")
                shutil.rmtree(copy, ignore_errors=True)
    return chosen


def _occupied(directory: AgentDirectory) -> ConfigError:
    return ConfigError(
        f"another agent is running in {directory.path}: stop it, or give this one another port or"
        " --state-dir"
    )


def _is_locked(path: Path) -> bool:
    try:
        with path.open() as lock:
            return not try_lock(lock.fileno())
    except FileNotFoundError:
        return False


def try_lock(descriptor: int) -> bool:
    """Lock an open file until all its copies are closed. Return False if it is locked already."""
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
