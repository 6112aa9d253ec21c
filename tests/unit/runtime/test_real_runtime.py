"""The real disk and runtime, where they differ from a simulation."""

from __future__ import annotations

import asyncio
import errno
import os
import resource
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from ssgovern.errors import StorageFailedError
from ssgovern.runtime import SyncError
from ssgovern.runtime.real import (
    RealDisk,
    RealRuntime,
    _full_sync,
    _sync_directory,
    parse_failpoints,
)


def test_a_directory_has_one_writer(tmp_path: Path) -> None:
    """A data directory cannot be opened for writing again until it is closed."""

    async def body() -> None:
        first = RealDisk(str(tmp_path / "a" / "b"))
        with pytest.raises(BlockingIOError, match="in use"):
            RealDisk(str(tmp_path / "a" / "b"))
        await first.close()
        await RealDisk(str(tmp_path / "a" / "b")).close()

    asyncio.run(body())


def test_reading_only_changes_nothing(tmp_path: Path) -> None:
    """A read-only disk can read a directory in use, but cannot write or create anything."""

    async def body() -> None:
        writer = RealDisk(str(tmp_path))
        await writer.append("file", [b"content"], sync=False)
        reader = RealDisk(str(tmp_path), read_only=True)
        assert (reader.names(), reader.read("file")) == (["file"], b"content")
        with pytest.raises(OSError, match="reading only"):
            await reader.remove("file")
        await reader.close()
        await writer.close()
        with pytest.raises(FileNotFoundError):
            RealDisk(str(tmp_path / "missing"), read_only=True)

    asyncio.run(body())
    assert os.listdir(tmp_path) == ["file"]


def test_threads_and_descriptors_are_given_back(tmp_path: Path) -> None:
    """Many files need few descriptors, and closing leaves no thread and no descriptor."""

    async def body() -> int:
        disk = RealDisk(str(tmp_path))
        for number in range(100):
            await disk.append(f"file-{number}", [b"x"], sync=True)
        used = len(os.listdir("/dev/fd")) - before
        for number in range(100):
            assert disk.read(f"file-{number}") == b"x"
        await disk.close()
        await disk.close()
        return used

    threads, before = threading.active_count(), len(os.listdir("/dev/fd"))
    assert asyncio.run(body()) < 40
    assert (threading.active_count(), len(os.listdir("/dev/fd"))) == (threads, before)


def test_a_disk_works_when_connections_have_taken_every_descriptor(tmp_path: Path) -> None:
    """The disk keeps working when the process has run out of file descriptors."""

    async def body() -> None:
        disk = RealDisk(str(tmp_path))
        taken: list[int] = []
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (len(os.listdir("/dev/fd")) + 50, limits[1]))
        try:
            with suppress(OSError):
                while True:
                    taken.append(os.open("/dev/null", os.O_RDONLY))
            for number in range(30):
                await disk.append(f"file-{number}", [b"x"], sync=True)
            assert len(disk.names()) == 30
            assert disk.read("file-7") == b"x"
            with pytest.raises(OSError, match="Too many open files"):
                os.open("/dev/null", os.O_RDONLY)
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
            for descriptor in taken:
                os.close(descriptor)
        await disk.close()

    asyncio.run(body())


@pytest.mark.skipif(not os.path.exists("/proc/self/mem"), reason="nothing that fails to be read")
@pytest.mark.stage("privileged")
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, which may give files away")
def test_files_created_by_root_get_the_directorys_owner(tmp_path: Path) -> None:
    """Files that root creates get the directory's owner, so the node can use them."""
    os.chown(tmp_path, 1234, 2345)

    async def body() -> None:
        for path in (tmp_path, tmp_path / "set-aside" / "below"):
            disk = RealDisk(str(path))
            await disk.append("file", [b"content"], sync=True)
            await disk.close()

    asyncio.run(body())
    made = [*tmp_path.rglob("*")]
    owners = [(path.stat().st_uid, path.stat().st_gid) for path in made]
    # `make compat` runs in a user namespace, where pytest could not clean up another user's files.
    for path in (tmp_path, *made):
        os.chown(path, 0, 0)
    assert owners == [(1234, 2345)] * 4


def test_a_read_error_names_the_file(tmp_path: Path) -> None:
    """A read error raises `StorageFailedError` with the file's path."""
    os.symlink("/proc/self/mem", tmp_path / "unreadable")
    disk = RealDisk(str(tmp_path))
    with pytest.raises(StorageFailedError, match=r"cannot read .*/unreadable: Input/output error"):
        disk.read("unreadable", 0, 1)
    asyncio.run(disk.close())


def test_a_failed_sync_raises_sync_error(tmp_path: Path) -> None:
    """A failed fsync raises `SyncError`, which distinguishes it from a failed write."""

    async def body() -> None:
        disk = RealDisk(str(tmp_path))
        os.symlink("/dev/null", tmp_path / "unsyncable")
        with pytest.raises(SyncError) as caught:
            await disk.append("unsyncable", [b"x"], sync=True)
        assert caught.value.errno == errno.EINVAL
        await disk.close()

    asyncio.run(body())


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="no device that is always full")
def test_a_full_disk_is_no_failed_sync(tmp_path: Path) -> None:
    """A refused write is a plain OSError with ENOSPC."""

    async def body() -> None:
        disk = RealDisk(str(tmp_path))
        os.symlink("/dev/full", tmp_path / "full")
        with pytest.raises(OSError, match="No space left") as caught:
            await disk.append("full", [b"x", b"y"], sync=True)
        assert (caught.value.errno, isinstance(caught.value, SyncError)) == (errno.ENOSPC, False)
        await disk.close()

    asyncio.run(body())


def test_a_file_system_that_reserves_nothing_is_no_failed_disk(tmp_path: Path) -> None:
    """A failed preallocation leaves the file unchanged and writable."""

    async def body() -> bytes:
        disk = RealDisk(str(tmp_path))
        await disk.append("file", [b"before,"], sync=True)
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, limits[1]))
        try:
            await disk.reserve("file", 2 << 20)
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        await disk.append("file", [b"after"], sync=True)
        content = disk.read("file")
        await disk.close()
        return content

    assert asyncio.run(body()) == b"before,after"


@pytest.mark.skipif(not hasattr(os, "posix_fallocate"), reason="nothing is preallocated here")
def test_a_failed_disk_still_closes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Preallocated space that cannot be released is a warning, and the directory is unlocked."""

    def fail(_descriptor: int, _size: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    async def body() -> None:
        disk = RealDisk(str(tmp_path))
        await disk.append("file", [b"kept"], sync=True)
        await disk.reserve("file", 1 << 16)
        monkeypatch.setattr(os, "ftruncate", fail)
        await disk.close()
        await RealDisk(str(tmp_path)).close()

    asyncio.run(body())
    assert "cannot release" in caplog.text


def test_a_file_system_may_lack_the_stronger_syncs() -> None:
    """Unsupported directory and full syncs are tolerated, but other errors are raised."""
    reads, writes = os.pipe()
    # On Linux, fsync of a pipe gives EINVAL, like a directory on some network file systems.
    with pytest.raises(OSError, match=os.strerror(errno.EINVAL)):
        os.fsync(writes)
    _sync_directory(writes)
    assert not _full_sync(writes, 0x7FFF)
    os.close(reads)
    os.close(writes)
    with pytest.raises(OSError, match=os.strerror(errno.EBADF)):
        _full_sync(writes, 0x7FFF)


def test_a_cancelled_call_still_takes_effect_and_hurts_nobody(tmp_path: Path) -> None:
    """A cancelled write still completes, before any later write."""

    async def body() -> bytes:
        disk = RealDisk(str(tmp_path))
        task = asyncio.ensure_future(disk.append("file", [b"first,"], sync=True))
        await asyncio.sleep(0)
        task.cancel()
        await disk.append("file", [b"second"], sync=True)
        content = disk.read("file")
        await disk.close()
        return content

    assert asyncio.run(body()) == b"first,second"


def test_failpoints_are_parsed() -> None:
    """A failpoint has an action and an optional hit count; malformed ones are rejected."""
    parsed = parse_failpoints("wal.after_sync=kill@20, net.after_send=sleep(3000)")
    assert [(p.action, p.sleep_ms, p.hits_left) for p in parsed.values()] == [
        ("kill", 0, 20),
        ("sleep", 3000, 1),
    ]
    assert parse_failpoints("") == {}
    for wrong in ("x", "x=die", "x=kill@", "x=sleep()", "a=kill;b=kill"):
        with pytest.raises(ValueError, match="failpoint"):
            parse_failpoints(wrong)


def test_a_failpoint_kills_at_the_given_passage() -> None:
    """A `kill@3` failpoint kills the process with SIGKILL on exactly the third hit."""
    program = (
        "from ssgovern.runtime.real import RealRuntime\n"
        "runtime = RealRuntime(failpoints='here=kill@3')\n"
        "for number in range(9):\n"
        "    runtime.failpoint('elsewhere')\n"
        "    print(number, flush=True)\n"
        "    runtime.failpoint('here')\n"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert (done.returncode, done.stdout.split()) == (-signal.SIGKILL, ["0", "1", "2"])
    assert "failpoint here" in done.stderr


def test_the_runtime_opens_disks_below_its_directory(tmp_path: Path) -> None:
    """Disk paths are relative to the runtime's directory; randomness and the clock are real."""
    runtime = RealRuntime(str(tmp_path))

    async def body() -> None:
        await runtime.open_disk("wal").close()

    asyncio.run(body())
    assert os.listdir(tmp_path) == ["wal"]
    assert runtime.random_bytes(16) != runtime.random_bytes(16)
    assert runtime.wall_ms() > 1_600_000_000_000
