"""What a process needs to know in a container: its limits, its volumes and its health check."""

from __future__ import annotations

import json
import logging
import math
import os
import shlex
from pathlib import Path

from ssgovern.errors import ConfigError
from ssgovern.model.hosts import is_any

log = logging.getLogger("ssgovern.node")

_NO_LIMIT = 1 << 60
"""Version 1 of cgroups writes "no limit" as a number near 2^63."""


def cores_max(root: Path = Path("/")) -> int:
    """Return this process's CPU quota in whole cores, rounded up; 0 if it has none."""
    quotas = _numbers(root, "", "cpu.max")
    quotas += _numbers(root, "cpu", "cpu.cfs_quota_us", "cpu.cfs_period_us")
    return min((math.ceil(quota[0] / quota[1]) for quota in quotas if len(quota) == 2), default=0)


def memory_bytes_max(root: Path = Path("/")) -> int:
    """Return this process's memory limit; 0 if it has none."""
    sizes = _numbers(root, "", "memory.max") + _numbers(root, "memory", "memory.limit_in_bytes")
    return min(
        (size for limits_of_group in sizes for size in limits_of_group if size < _NO_LIMIT),
        default=0,
    )


def _numbers(root: Path, controller: str, *files: str) -> list[list[int]]:
    """Read files of this process's cgroup and of each parent, whose limits apply too."""
    top, found = root / "sys/fs/cgroup" / controller, []
    try:
        for line in (root / "proc/self/cgroup").read_text(errors="replace").splitlines():
            _, controllers, path = line.split(":", 2)
            # A container may see its own cgroup as the top folder.
            own = Path(path.lstrip("/") if (top / path.lstrip("/")).is_dir() else "")
            for group in (own, *own.parents) if controller in controllers.split(",") else ():
                paths = [top / group / file for file in files]
                words = " ".join(file.read_text() for file in paths if file.exists()).split()
                found.append([int(word) for word in words if word.isdigit()])
    except OSError as error:
        log.debug("no limit is known from %s: %s", files[0], error)
    return found


def check_writable(folder: str | Path) -> None:
    """Raise ConfigError, with the remedy, unless this user may write or create a folder."""
    nearest = wanted = Path(os.path.abspath(folder))
    # `Path.exists` would raise if this user may not enter a parent.
    while not os.path.exists(nearest):
        nearest = nearest.parent
    if not nearest.is_dir() or os.access(nearest, os.W_OK | os.X_OK):
        return
    if os.statvfs(nearest).f_flag & os.ST_RDONLY:
        raise ConfigError(f"{wanted} is on a read-only file system: mount a writable volume there")
    quoted = shlex.quote(str(wanted))
    remedy = f"chown -R {os.getuid()}:{os.getgid()} {quoted}"
    if nearest != wanted:
        remedy = f"mkdir -p {quoted} && {remedy}"
    raise ConfigError(
        f"the user {os.getuid()} cannot write to {wanted}: as root, run `{remedy}`. For a"
        " container, do that to the host's folder that is mounted there"
    )


def describe_probe(host: str, port: int, path: str = "", cert: str = "", key: str = "") -> None:
    """Tell the image's health check what to ask. Without a `path`, it only connects."""
    if not (file := os.environ.get("SS_GOVERN_PROBE_FILE")):
        return
    probe = {
        "host": "127.0.0.1" if is_any(host) else host,
        "port": port,
        "path": path,
        "certificate": [os.path.abspath(file_name) for file_name in (cert, key) if cert],
    }
    try:
        Path(file).write_text(json.dumps(probe), encoding="utf-8")
    except OSError as error:
        log.warning("the image's health check will fail: set SS_GOVERN_PROBE_FILE: %s", error)
