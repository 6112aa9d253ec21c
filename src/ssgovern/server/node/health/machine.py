"""Reads facts about a node's machine from the operating system. Changes nothing.

A fact that the system does not offer, as outside Linux, is reported as unknown.
"""

from __future__ import annotations

import os
import platform
import socket
import stat
from pathlib import Path

from ssgovern.runtime.container import memory_bytes_max
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.membership import identity
from ssgovern.wire.pb import health_pb2

_INODES_MIN = 1_000
"""A node keeps a snapshot file for each shard, and writes a new one before it removes the old."""
_SUPERVISORS = ("INVOCATION_ID", "KUBERNETES_SERVICE_HOST", "SUPERVISOR_ENABLED")


def add_disk(facts: health_pb2.NodeFacts, data_dir: str, known_file: str) -> None:
    """Add the free space, or why the directory that should hold `known_file` is unusable."""
    try:
        (Path(data_dir) / known_file).stat()
        disk = os.statvfs(data_dir)
    except OSError as error:
        facts.disk_fault = f"{error.filename}: {error.strerror}"
        return
    facts.disk_free_bytes = disk.f_bavail * disk.f_frsize
    for folder in (Path(data_dir, name) for name in ("", "wal", "snapshots")):
        if not os.access(folder, os.W_OK):
            facts.disk_fault = f"{folder} is missing or not writable"
    if disk.f_files and disk.f_favail < _INODES_MIN:
        facts.disk_fault = f"the disk of {data_dir} has only {disk.f_favail} inodes free"


def descriptors_open(connections: int) -> int:
    """Count the process's descriptors; with many connections, listing them would stall the loop."""
    folder = Path("/proc/self/fd")
    try:
        # Linux 6.2 and later report the count as the folder's size.
        count = folder.stat().st_size
        return count or (connections if connections > 10_000 else sum(1 for _ in folder.iterdir()))
    except OSError:
        return connections


def describe(config: ServerConfig, settings: dict[str, str]) -> health_pb2.MachineFacts:
    """Return what the system knows about the machine, the data directory and the secret files."""
    data = Path(config.data_dir).resolve()
    private = ("tls.key", *(key for key in settings if key.endswith("_file")))
    exposed = [key for key in private if settings[key] and _mode(settings[key]) & stat.S_IROTH]
    # The image's folders are open to any user id, in a container that no other user enters.
    if not config.in_container and _is_open_to_all(str(data)):
        exposed.append("data_dir")
    is_first_process = config.in_container or os.getpid() == 1
    return health_pb2.MachineFacts(
        host_name=socket.gethostname(),
        platform=f"{platform.system()} {platform.release()} {platform.machine()},"
        f" Python {platform.python_version()}, {os.cpu_count()} cores",
        data_path=str(data),
        file_system=_file_system(data),
        exposed=exposed,
        is_supervised=is_first_process or any(name in os.environ for name in _SUPERVISORS),
        memory_bytes_max=memory_bytes_max(),
    )


def _is_open_to_all(directory: str) -> bool:
    # Kubernetes mounts volumes with the mode 777, inside a pod that no other user enters.
    if "KUBERNETES_SERVICE_HOST" in os.environ:
        return False
    # A directory that others may enter is harmless while its files keep the modes they were given.
    mode, files = _mode(directory), (identity.FILE, "ticket-keys")
    is_readable = any(_mode(f"{directory}/{name}") & stat.S_IROTH for name in files)
    return bool(mode & stat.S_IWOTH or (mode & stat.S_IXOTH and is_readable))


def _mode(path: str) -> int:
    try:
        return Path(path).stat().st_mode
    except OSError:
        # The checks of the configuration and of the disk report a missing file.
        return 0


def _file_system(path: Path) -> str:
    kind, longest = "", -1
    for line in _text("/proc/self/mounts").splitlines():
        _, point, mounted, *_ = line.split(" ")
        point = point.replace("\\040", " ")
        if path.is_relative_to(point) and len(point) >= longest:
            kind, longest = mounted, len(point)
    return kind


def _text(path: str) -> str:
    try:
        return Path(path).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""
