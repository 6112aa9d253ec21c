"""Samples of the machine, and of the container that this process runs in.

On Linux they are read from `/proc` and `/sys`; other systems need psutil. If a file is missing or
has an unknown format, only the samples from that file are left out.
"""

from __future__ import annotations

import contextlib
import hashlib
import importlib
import os
import re
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ssgovern.sdk.telemetry.messages import Measurement
from ssgovern.sdk.telemetry.quantities import VIRTUAL_DISKS, VIRTUAL_LINKS

UNREADABLE = (OSError, ValueError, LookupError, ZeroDivisionError)

_SECTOR_BYTES = 512
_MOUNTS_MAX = 8
_NO_LIMIT_BYTES = 1 << 60
"""A memory limit this high means "no limit": cgroups v1 writes that as a number near 2^63."""
_RESOURCES = ("cpu", "memory", "io")
_UP_TO_CONTAINER_ID = re.compile(r".*[0-9a-f]{64}[^/]*")
_NO_CONTAINER = re.compile(r"(\.service|/user\.slice|/init\.scope|/\.\.)(/|$)")
"""A unit of systemd, on the host or inside a container, or a cgroup outside the visible tree."""
# Skip virtual devices: their traffic also passes through a real one, or stays on the machine.


def psutil_or_none() -> Any:
    """Return the module `psutil` if it is installed."""
    try:
        return importlib.import_module("psutil")
    except ImportError:
        return None


class MachineClaim:
    """Ensures that only one process at a time reports the machine's samples.

    A process claims this job by binding a name in Linux's abstract socket namespace, which needs no
    file and no rights. It never listens on that socket, and the claim ends with the process. On
    other systems, every process reports and the collector averages their samples.
    """

    def __init__(self) -> None:
        self._held: tuple[str, socket.socket] | None = None

    def acquire(self, scope: str) -> bool:
        """Try to become the only process that reports `scope`; return whether that succeeded."""
        if sys.platform != "linux" or (self._held is not None and self._held[0] == scope):
            return True
        self.release()
        digest = hashlib.sha256(scope.encode(errors="replace")).hexdigest()[:32]
        with contextlib.ExitStack() as stack, contextlib.suppress(OSError):
            claim = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
            claim.bind(f"\0ssgovern-machine-{digest}")
            self._held = scope, claim
            stack.pop_all()
        return self._held is not None

    def release(self) -> None:
        """Let another process report. In a forked child, this leaves the parent's claim intact."""
        held, self._held = self._held, None
        if held is not None:
            held[1].close()


class MachineSampler:
    """Reads the machine's metrics.

    A rate covers the time since the previous reading, so the first reading includes no rates.
    """

    def __init__(self, root: Path = Path("/")) -> None:
        self._root = root
        self._before: dict[str, tuple[float, float]] = {}
        self._totals: dict[str, tuple[float, float]] = {}
        self._now_s = 0.0

    def read(self, now_s: float) -> list[Measurement]:
        """Return the samples. `now_s` is monotonic."""
        self._before, self._totals, self._now_s = self._totals, {}, now_s
        parts = [self._load()]
        if (self._root / "proc/stat").exists():
            parts += [self._cpu(), self._memory(), self._filesystems(), self._disks()]
            parts += [self._network(), self._container_cpu(), self._container_memory()]
            for resource in _RESOURCES:
                parts.append(self._pressure("system", f"proc/pressure/{resource}", resource))
                parts.append(self._container_pressure(resource))
        elif (psutil := psutil_or_none()) is not None:
            parts.append(self._by_psutil(psutil))
        readings: list[Measurement] = []
        for part in parts:
            with contextlib.suppress(*UNREADABLE):
                readings += part
        return readings

    def _text(self, path: str) -> str:
        return (self._root / path).read_text(encoding="utf-8", errors="surrogateescape")

    def _table(self, path: str) -> dict[str, int]:
        rows = (line.replace(":", " ").split() for line in self._text(path).splitlines())
        return {row[0]: int(row[1]) for row in rows if len(row) > 1}

    def _growth(
        self, name: str, total: float, per: float | None = None, **labels: str
    ) -> list[Measurement]:
        """Return the rate at which `total` has grown since the previous reading.

        The rate is normally per second. If a second running total, `per`, is given, the rate is the
        growth of `total` divided by the growth of `per`.
        """
        key, per = f"{name} {labels}", self._now_s if per is None else per
        self._totals[key] = total, per
        total_before, per_before = self._before.get(key, (total, per))
        if per <= per_before or total < total_before:
            return []
        return [
            Measurement(name, (total - total_before) / (per - per_before), tuple(labels.items()))
        ]

    # --- the machine -----------------------------------------------------------------------

    def _load(self) -> Iterator[Measurement]:
        yield Measurement("system.cpu.logical.count", os.cpu_count() or 1)
        if hasattr(os, "getloadavg"):
            yield Measurement("system.cpu.load_average.1m", os.getloadavg()[0])

    def _cpu(self) -> Iterator[Measurement]:
        # Use only the first eight fields. The later ones hold guest time, which the first eight
        # already include.
        ticks = [int(part) for part in self._text("proc/stat").split(maxsplit=9)[1:9]]
        idle = ticks[3] + ticks[4]
        yield from self._growth("system.cpu.utilization", sum(ticks) - idle, sum(ticks))

    def _memory(self) -> Iterator[Measurement]:
        table = self._table("proc/meminfo")
        size_bytes = table["MemTotal"] * 1024
        yield from _filling("system.memory", size_bytes - table["MemAvailable"] * 1024, size_bytes)

    def _filesystems(self) -> Iterator[Measurement]:
        mounts: dict[str, str] = {}
        for line in self._text("proc/mounts").splitlines():
            device, place, _, options = line.split()[:4]
            place = re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), place)
            # Only local file systems: a network file system may block for minutes.
            is_local = place == "/" or device.startswith("/dev/")
            if is_local and options.startswith("rw") and os.path.isdir(self._root / place[1:]):
                mounts.setdefault(device, place)
        for place in sorted(set(mounts.values()), key=lambda mount: (len(mount), mount))[
            :_MOUNTS_MAX
        ]:
            with contextlib.suppress(*UNREADABLE):
                found = os.statvfs(self._root / place[1:])
                used_bytes = (found.f_blocks - found.f_bfree) * found.f_frsize
                size_bytes = used_bytes + found.f_bavail * found.f_frsize
                yield from _filling("system.filesystem", used_bytes, size_bytes, mountpoint=place)

    def _disks(self) -> Iterator[Measurement]:
        whole = {path.name for path in (self._root / "sys/block").iterdir()}
        rows = [line.split() for line in self._text("proc/diskstats").splitlines()]
        rows = [row for row in rows if row[2] in whole and not row[2].startswith(VIRTUAL_DISKS)]
        for direction, column in (("read", 5), ("write", 9)):
            total_bytes = _SECTOR_BYTES * sum(int(row[column]) for row in rows)
            yield from self._growth("system.disk.io", total_bytes, direction=direction)

    def _network(self) -> Iterator[Measurement]:
        lines = self._text("proc/net/dev").splitlines()[2:]
        rows = [line.replace(":", " ").split() for line in lines]
        rows = [row for row in rows if not row[0].startswith(VIRTUAL_LINKS)]
        for direction, column in (("receive", 1), ("transmit", 9)):
            total_bytes = sum(int(row[column]) for row in rows)
            yield from self._growth("system.network.io", total_bytes, direction=direction)

    def _pressure(self, owner: str, path: str, resource: str) -> Iterator[Measurement]:
        stalled_us = int(self._text(path).splitlines()[0].rpartition("total=")[2])
        yield from self._growth(f"{owner}.pressure", stalled_us / 1e6, resource=resource)

    def _by_psutil(self, psutil: Any) -> Iterator[Measurement]:
        times, memory = psutil.cpu_times(), psutil.virtual_memory()
        yield from self._growth("system.cpu.utilization", sum(times) - times.idle, sum(times))
        yield from _filling("system.memory", memory.total - memory.available, memory.total)
        place = Path.cwd().anchor
        disk = psutil.disk_usage(place)
        yield from _filling("system.filesystem", disk.used, disk.used + disk.free, mountpoint=place)
        if (links := psutil.net_io_counters()) is not None:
            yield from self._growth("system.network.io", links.bytes_recv, direction="receive")
            yield from self._growth("system.network.io", links.bytes_sent, direction="transmit")
        if (disks := psutil.disk_io_counters()) is not None:
            yield from self._growth("system.disk.io", disks.read_bytes, direction="read")
            yield from self._growth("system.disk.io", disks.write_bytes, direction="write")

    # --- the container ---------------------------------------------------------------------

    def _cgroup(self, controller: str = "") -> str:
        """Return the folder of this container's cgroup: in v2, or for a `controller` of v1.

        Most containers see their cgroup as the top folder, but privileged ones see the host's whole
        tree. Outside a container this returns the top folder, which sets no limits.
        """
        top = f"sys/fs/cgroup/{controller}".rstrip("/")
        with contextlib.suppress(*UNREADABLE):
            for line in self._text("proc/self/cgroup").splitlines():
                _, controllers, path = line.split(":", 2)
                if controller in controllers.split(","):
                    folder = top + _of_container(path)
                    return folder if (self._root / folder).is_dir() else top
        return top

    def _container_pressure(self, resource: str) -> Iterator[Measurement]:
        folder = self._cgroup()
        if (self._root / folder / "cpu.max").exists():
            yield from self._pressure("container", f"{folder}/{resource}.pressure", resource)

    def _container_cpu(self) -> Iterator[Measurement]:
        folder = self._cgroup()
        if (self._root / folder / "cpu.max").exists():
            quota, period = self._text(f"{folder}/cpu.max").split()
            table = self._table(f"{folder}/cpu.stat")
            used_s = table["usage_usec"] / 1e6
        else:
            folder = self._cgroup("cpu")
            quota = self._text(f"{folder}/cpu.cfs_quota_us").strip()
            period = self._text(f"{folder}/cpu.cfs_period_us")
            table = self._table(f"{folder}/cpu.stat")
            used_s = int(self._text(f"{self._cgroup('cpuacct')}/cpuacct.usage")) / 1e9
        if quota in ("max", "-1"):
            return
        cores = int(quota) / int(period)
        yield Measurement("container.cpu.limit", cores)
        for usage in self._growth("container.cpu.usage", used_s):
            yield usage
            yield Measurement("container.cpu.utilization", usage.value / cores)
        throttled, periods = table["nr_throttled"], table["nr_periods"]
        yield from self._growth("container.cpu.throttled", throttled, periods)

    def _container_memory(self) -> Iterator[Measurement]:
        folder, limit, usage, cache = self._cgroup(), "max", "current", "inactive_file"
        if not (self._root / folder / "memory.max").exists():
            folder, cache = self._cgroup("memory"), "total_inactive_file"
            limit, usage = "limit_in_bytes", "usage_in_bytes"
        size = self._text(f"{folder}/memory.{limit}").strip()
        if size != "max" and int(size) < _NO_LIMIT_BYTES:
            # Do not count inactive file cache as used memory, because the kernel frees that cache
            # before it kills a process for lack of memory.
            used_bytes = int(self._text(f"{folder}/memory.{usage}"))
            used_bytes -= self._table(f"{folder}/memory.stat")[cache]
            yield from _filling("container.memory", max(0, used_bytes), int(size))


def _filling(name: str, used_bytes: int, size_bytes: int, **labels: str) -> list[Measurement]:
    values = {"utilization": used_bytes / size_bytes, "usage": used_bytes, "limit": size_bytes}
    return [
        Measurement(f"{name}.{key}", value, tuple(labels.items())) for key, value in values.items()
    ]


def _of_container(path: str) -> str:
    """Return the start of a process's cgroup path that names its container; "" if none does."""
    if found := _UP_TO_CONTAINER_ID.match(path):
        return found[0]
    return "" if _NO_CONTAINER.search(path) else path
