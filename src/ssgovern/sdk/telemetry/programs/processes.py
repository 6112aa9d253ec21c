"""Samples of a program: the sums over its process and that one's descendants."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ssgovern.sdk.telemetry.machine import UNREADABLE, psutil_or_none
from ssgovern.sdk.telemetry.messages import Measurement


class _Usage(NamedTuple):
    cpu_s: float
    """Includes the children that have ended."""
    memory_bytes: int
    threads: int
    descriptors: int


class ProgramSampler:
    """Reads Linux's `/proc`; other systems need psutil. The first reading has no rate."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._before: tuple[float, float] | None = None

    def read(self, now_s: float) -> list[Measurement]:
        """Return the samples; none if the program has ended. `now_s` is monotonic."""
        usages = list((_from_proc if Path("/proc/self/stat").exists() else _from_psutil)(self._pid))
        if not usages:
            return []
        cpu_s, memory_bytes, threads, descriptors = map(sum, zip(*usages, strict=True))
        readings = [
            Measurement("process.memory.usage", memory_bytes),
            Measurement("process.thread.count", threads),
        ]
        if descriptors:
            readings.append(Measurement("process.open_file_descriptor.count", descriptors))
        before, self._before = self._before, (now_s, cpu_s)
        if before is not None and now_s > before[0] and cpu_s >= before[1]:
            cores = (cpu_s - before[1]) / (now_s - before[0])
            readings.append(Measurement("process.cpu.utilization", cores))
        return readings


def _from_proc(root: int) -> Iterator[_Usage]:
    stats: dict[int, list[bytes]] = {}
    children: dict[int, list[int]] = {}
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
        with suppress(*UNREADABLE):
            # Split after the program's name, which may contain spaces.
            stats[pid] = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            children.setdefault(int(stats[pid][1]), []).append(pid)
    family = [root] if root in stats else []
    for pid in family:
        family += children.pop(pid, ())
        descriptors = 0
        # Only its own user may list the descriptors of a process.
        with suppress(OSError):
            descriptors = len(os.listdir(f"/proc/{pid}/fd"))
        cpu_s = sum(map(int, stats[pid][11:15])) / os.sysconf("SC_CLK_TCK")
        memory_bytes = int(stats[pid][21]) * os.sysconf("SC_PAGE_SIZE")
        yield _Usage(cpu_s, memory_bytes, int(stats[pid][17]), descriptors)


def _from_psutil(root: int) -> Iterator[_Usage]:
    if (psutil := psutil_or_none()) is not None:
        with suppress(psutil.Error):
            for member in (process := psutil.Process(root), *process.children(recursive=True)):
                cpu_s = sum(member.cpu_times()[:4])
                yield _Usage(
                    cpu_s, member.memory_info().rss, member.num_threads(), member.num_fds()
                )
