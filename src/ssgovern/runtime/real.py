"""The production runtime: POSIX files, the system clock and system randomness.

Failed I/O is classified as a read, write or sync error and left to the caller to handle.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import fcntl
import logging
import os
import random
import re
import resource
import signal
import sys
import threading
import time
from _queue import SimpleQueue  # gevent replaces `queue.SimpleQueue` by one for greenlets
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeVar, TypeVarTuple

from ssgovern import limits
from ssgovern.errors import StorageFailedError
from ssgovern.runtime import Disk, Rng, SyncError
from ssgovern.runtime.threads import NativeThread
from ssgovern.runtime.worker import WorkerProcess

_logger = logging.getLogger("ssgovern.storage")

_OPEN_FILES_MAX: Final = 16
_IOV_MAX: Final = 1024
_rlimit_lock = threading.Lock()
T = TypeVar("T")
Ts = TypeVarTuple("Ts")
_F_FULLFSYNC: Final[int | None] = getattr(fcntl, "F_FULLFSYNC", None)
_NOT_SUPPORTED: Final = frozenset({errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY})
"""Errors that mean "call not supported". Any other sync failure may be data loss."""
_NO_DIRECTORY_SYNC: Final = _NOT_SUPPORTED | {errno.EBADF}
"""Errors from file systems that cannot sync directories: some SMB, FUSE and NFS mounts."""
type _Job = tuple[Callable[[], None], asyncio.Future[None]]


class RealDisk:
    """A directory with a dedicated writer thread, so that calls take effect in order.

    The directory is locked while open; opening it again raises BlockingIOError. With `shared`,
    several writers may open the directory if they all pass `shared`, and each writer locks the
    files that it creates. `read_only` takes no lock and creates nothing. `private` makes new files
    readable only by their owner.
    """

    def __init__(
        self, path: str, *, read_only: bool = False, shared: bool = False, private: bool = False
    ) -> None:
        self._path = os.path.abspath(path)
        self._read_only = read_only
        self._shared = shared
        self._mode = 0o600 if private else 0o640
        if not read_only:
            _make_directories(self._path)
        self._directory = os.open(self._path, os.O_RDONLY | os.O_DIRECTORY)
        if not read_only:
            try:
                lock = fcntl.LOCK_SH if shared else fcntl.LOCK_EX
                fcntl.flock(self._directory, lock | fcntl.LOCK_NB)
            except OSError as error:
                os.close(self._directory)
                raise BlockingIOError(
                    errno.EWOULDBLOCK, "the directory is in use by another process", self._path
                ) from error
        self._files: dict[str, _OpenFile] = {}
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        self._thread: NativeThread | None = None
        self._closed = False

    def __repr__(self) -> str:
        return f"<RealDisk {self._path}>"

    def names(self) -> list[str]:
        with _open_with_reserve(lambda: os.scandir(self._path)) as found:
            return sorted(item.name for item in found if item.is_file(follow_symlinks=False))

    def size(self, name: str) -> int:
        return os.stat(name, dir_fd=self._directory).st_size

    def read(self, name: str, offset: int = 0, length: int = -1) -> bytes:
        try:
            return self._read(name, offset, length)
        except FileNotFoundError:
            raise
        except OSError as error:
            # Report a fatal storage failure, because no caller can recover from a read error.
            path = os.path.join(self._path, name)
            raise StorageFailedError(f"cannot read {path}: {error.strerror}") from error

    def _read(self, name: str, offset: int, length: int) -> bytes:
        descriptor = _open_with_reserve(lambda: os.open(name, os.O_RDONLY, dir_fd=self._directory))
        try:
            left = os.fstat(descriptor).st_size - offset if length < 0 else length
            chunks: list[bytes] = []
            while left > 0 and (chunk := os.pread(descriptor, left, offset)):
                chunks.append(chunk)
                offset += len(chunk)
                left -= len(chunk)
            return chunks[0] if len(chunks) == 1 else b"".join(chunks)
        finally:
            os.close(descriptor)

    def is_being_written(self, name: str) -> bool:
        """Whether a file in a `shared` directory may still be open in the process that made it."""
        try:
            descriptor = os.open(name, os.O_WRONLY, dir_fd=self._directory)
        except OSError:
            return True
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            return True
        finally:
            os.close(descriptor)
        return False

    def free_bytes(self) -> int:
        found = os.statvfs(self._directory)
        return found.f_bavail * found.f_frsize

    async def append(self, name: str, chunks: Sequence[bytes], *, sync: bool) -> None:
        def operation() -> None:
            file = self._open(name, create=True)
            file.write(chunks)
            if sync:
                file.sync()

        await self._do(operation)

    async def rewrite(self, name: str, offset: int, chunks: Sequence[bytes]) -> None:
        await self._do(lambda: self._open(name).rewrite(offset, chunks))

    async def reserve(self, name: str, size: int) -> None:
        await self._do(lambda: self._open(name).reserve(size))

    async def sync(self, name: str) -> None:
        await self._do(lambda: self._open(name).sync())

    async def truncate(self, name: str, size: int) -> None:
        def operation() -> None:
            file = self._open(name)
            file.cut(size)

        await self._do(operation)

    async def remove(self, name: str) -> None:
        def operation() -> None:
            os.unlink(name, dir_fd=self._directory)
            self._forget(name)

        await self._do(operation)

    async def rename(self, source: str, target: str) -> None:
        def operation() -> None:
            os.rename(source, target, src_dir_fd=self._directory, dst_dir_fd=self._directory)
            self._forget(target)
            if (file := self._files.pop(source, None)) is not None:
                self._files[target] = file

        await self._do(operation)

    async def sync_directory(self) -> None:
        await self._do(lambda: _sync_directory(self._directory))

    async def close(self) -> None:
        if self._closed:
            return
        if self._thread is not None:
            await self._do(lambda: None)
            self._jobs.put(None)
            self._thread.join()
        self._closed = True
        for name in list(self._files):
            self._forget(name)
        os.close(self._directory)

    def _do(self, operation: Callable[[], None]) -> asyncio.Future[None]:
        if self._closed or self._read_only:
            state = "closed" if self._closed else "open for reading only"
            raise OSError(errno.EROFS, f"the directory is {state}", self._path)
        if self._thread is None:
            # A daemon thread, so that a slow disk cannot delay a forced exit.
            self._thread = NativeThread(partial(_work, self._jobs), f"disk {self._path}")
        future = asyncio.get_running_loop().create_future()
        self._jobs.put((operation, future))
        return future

    def _open(self, name: str, *, create: bool = False) -> _OpenFile:
        file = self._files.get(name)
        if file is None:
            self._close_one_of_many()
            descriptor = _open_with_reserve(lambda: self._open_to_write(name, create=create))
            file = self._files[name] = _OpenFile(descriptor)
        return file

    def _open_to_write(self, name: str, *, create: bool) -> int:
        if create:
            new = os.O_WRONLY | os.O_CREAT | os.O_EXCL
            with contextlib.suppress(FileExistsError):
                descriptor = os.open(name, new, self._mode, dir_fd=self._directory)
                _give_to_owner_of(self._directory, descriptor)
                if self._shared:
                    # A failure to lock is safe to ignore. On a file system without locks,
                    # `is_being_written` assumes that the file is in use.
                    with contextlib.suppress(OSError):
                        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return descriptor
        return os.open(name, os.O_WRONLY, dir_fd=self._directory)

    def _close_one_of_many(self) -> None:
        if len(self._files) < _OPEN_FILES_MAX:
            return
        # Keep files with unsynced data open, because the kernel reports writeback errors only to
        # open descriptors.
        clean = next(
            (name for name, file in self._files.items() if not file.dirty and not file.reserved),
            None,
        )
        if clean is not None:
            self._forget(clean)

    def _forget(self, name: str) -> None:
        if (file := self._files.pop(name, None)) is not None:
            file.close()


class _OpenFile:
    __slots__ = ("_descriptor", "_end", "dirty", "reserved")

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._end = os.fstat(descriptor).st_size
        """The offset of the next append, which excludes preallocated space."""
        self.reserved = False
        self.dirty = True
        """Whether the file may have unsynced bytes. Initially true, because an earlier process may
        have written without syncing.
        """

    def write(self, chunks: Sequence[bytes]) -> None:
        self.dirty = True
        for start in range(0, len(chunks), _IOV_MAX):
            views: list[bytes | memoryview] = [*filter(None, chunks[start : start + _IOV_MAX])]
            while views:
                written = os.pwritev(self._descriptor, views, self._end)
                self._end += written
                while views and written >= len(views[0]):
                    written -= len(views.pop(0))
                if written:
                    views[0] = memoryview(views[0])[written:]

    def rewrite(self, offset: int, chunks: Sequence[bytes]) -> None:
        end, self._end = self._end, offset
        try:
            self.write(chunks)
        finally:
            self._end = end

    def reserve(self, size: int) -> None:
        allocate = getattr(os, "posix_fallocate", None)
        length = size - self._end
        if allocate is None or length <= 0:
            return
        try:
            allocate(self._descriptor, self._end, length)
        except OSError:
            # Preallocation is optional, so undo any part that succeeded and carry on. Preallocation
            # fails on a full disk. It also fails on NFS and FUSE, where libc's emulation writes
            # some zeros and then gets EBADF from a read.
            os.ftruncate(self._descriptor, self._end)
            return
        self.reserved = True

    def cut(self, size: int) -> None:
        self.dirty = True
        os.ftruncate(self._descriptor, size)
        self._end = size
        self.reserved = False

    def sync(self) -> None:
        _sync(self._descriptor, getattr(os, "fdatasync", os.fsync))
        self.dirty = False

    def close(self) -> None:
        if self.reserved:
            try:
                os.ftruncate(self._descriptor, self._end)
            except OSError as error:
                # Recovery accepts preallocated space, as after a crash. Raising here would hide
                # the disk's first failure, which is usually why the file is being closed.
                _logger.warning("cannot release a file's preallocated space: %s", error)
        os.close(self._descriptor)


def _work(jobs: SimpleQueue[_Job | None]) -> None:
    while (job := jobs.get()) is not None:
        operation, future = job
        failure: BaseException | None = None
        try:
            operation()
        except BaseException as error:  # noqa: BLE001 (it is raised where the call was awaited)
            failure = error
        try:
            future.get_loop().call_soon_threadsafe(_resolve, future, failure)
        except RuntimeError:
            # The loop is closed, so the result is no longer needed.
            continue


def _resolve(future: asyncio.Future[None], failure: BaseException | None) -> None:
    if future.cancelled():
        return
    if failure is None:
        future.set_result(None)
    else:
        future.set_exception(failure)


def _open_with_reserve[T](open_it: Callable[[], T]) -> T:
    """Open a file, temporarily raising the descriptor limit if it is exhausted.

    Otherwise client connections could use up all descriptors, and the node would stop when it next
    creates a segment or a snapshot.
    """
    try:
        return open_it()
    except OSError as error:
        if error.errno != errno.EMFILE:
            raise
    with _rlimit_lock:
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        more = soft + limits.DESCRIPTORS_SPARED
        if hard != resource.RLIM_INFINITY:
            more = min(more, hard)
        resource.setrlimit(resource.RLIMIT_NOFILE, (more, hard))
        try:
            return open_it()
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def _sync(descriptor: int, system_call: Callable[[int], None]) -> None:
    try:
        if _F_FULLFSYNC is None or not _full_sync(descriptor, _F_FULLFSYNC):
            system_call(descriptor)
    except OSError as error:
        raise SyncError(error.errno, error.strerror) from error


def _full_sync(descriptor: int, command: int) -> bool:
    """Flush the drive's cache, which fsync does not do on macOS. Return False if unsupported.

    Other errors must not fall back to fsync, because a sync that follows a failed sync can succeed
    although the data was lost.
    """
    try:
        fcntl.fcntl(descriptor, command)
    except OSError as error:
        if error.errno in _NOT_SUPPORTED:
            return False
        raise
    return True


def _sync_directory(descriptor: int) -> None:
    try:
        _sync(descriptor, os.fsync)
    except SyncError as error:
        # Ignore the error if the file system does not support syncing directories.
        if error.errno not in _NO_DIRECTORY_SYNC:
            raise


def _make_directories(path: str) -> None:
    """Create `path` and any missing parents, syncing each parent directory."""
    if os.path.isdir(path):
        return
    above = os.path.dirname(path)
    _make_directories(above)
    os.mkdir(path, 0o750)
    descriptor = os.open(above, os.O_RDONLY | os.O_DIRECTORY)
    try:
        _give_to_owner_of(descriptor, path)
        _sync_directory(descriptor)
    finally:
        os.close(descriptor)


def _give_to_owner_of(directory: int, made: int | str) -> None:
    """When running as root, give a new file the owner of its directory.

    The node's user must be able to read files that an operator repaired as root.
    """
    if os.geteuid() != 0:
        return
    owner = os.fstat(directory)
    # Some file systems do not support changing owners.
    with contextlib.suppress(OSError):
        if isinstance(made, int):
            os.fchown(made, owner.st_uid, owner.st_gid)
        else:
            os.chown(made, owner.st_uid, owner.st_gid, follow_symlinks=False)


class _Failpoint:
    __slots__ = ("action", "hits_left", "sleep_ms")

    def __init__(self, action: str, sleep_ms: int, hits: int) -> None:
        self.action = action
        self.sleep_ms = sleep_ms
        self.hits_left = hits


_FAILPOINT: Final = re.compile(r"([\w.]+)=(kill|sleep\((\d+)\))(?:@(\d+))?")


def parse_failpoints(specification: str) -> dict[str, _Failpoint]:
    """Parse a list of failpoints such as `name=kill@20,other=sleep(3000)`.

    This example kills the process the 20th time it reaches `name`, and sleeps the first time it
    reaches `other`.

    Raises ValueError naming the invalid part.
    """
    failpoints: dict[str, _Failpoint] = {}
    for part in filter(None, (part.strip() for part in specification.split(","))):
        match = _FAILPOINT.fullmatch(part)
        if match is None:
            raise ValueError(f"failpoint {part!r}: expected name=kill[@N] or name=sleep(MS)[@N]")
        name, action, sleep_ms, hits = match.groups()
        failpoints[name] = _Failpoint(action.partition("(")[0], int(sleep_ms or 0), int(hits or 1))
    return failpoints


def precise_s() -> float:
    """Return a high-resolution time for measurements. Loop time is coarse and may be cached."""
    return time.perf_counter()


class RealRuntime:
    """The production `Runtime`.

    Disk paths are relative to `directory`. `failpoints` is for tests only; this class never reads
    environment variables.
    """

    def __init__(self, directory: str = ".", *, failpoints: str = "") -> None:
        self._directory = directory
        self._failpoints = parse_failpoints(failpoints)
        self._rng = random.Random()
        self._worker = WorkerProcess()

    @property
    def rng(self) -> Rng:
        return self._rng

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def random_bytes(self, count: int) -> bytes:
        return os.urandom(count)

    def open_disk(self, path: str, *, read_only: bool = False) -> Disk:
        return RealDisk(os.path.join(self._directory, path), read_only=read_only)

    def run_in_worker(self, function: Callable[[*Ts], T], *args: *Ts) -> asyncio.Future[T]:
        return asyncio.get_running_loop().run_in_executor(None, self._worker.call, function, args)

    def failpoint(self, name: str) -> None:
        if not self._failpoints:
            return
        failpoint = self._failpoints.get(name)
        if failpoint is None:
            return
        failpoint.hits_left -= 1
        if failpoint.hits_left != 0:
            return
        if failpoint.action == "kill":
            sys.stderr.write(f"failpoint {name}: killed\n")
            sys.stderr.flush()
            os.kill(os.getpid(), signal.SIGKILL)
        time.sleep(failpoint.sleep_ms / 1000)
