"""Utilization of processes, cores and disks.

Throughput describes a server only if the server was the bottleneck. From two readings, `shares`
shows whether that was the server's core, the disk, or the load generator.

Linux only (/proc, /sys). Process times have a resolution of one kernel tick (10 ms), so intervals
under a second are unreliable.
"""

import asyncio
import gc
import os
import platform
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True, slots=True)
class CoreTimes:
    """Seconds since boot that one core spent working, idle, and idle with I/O outstanding."""

    busy_s: float
    idle_s: float
    waiting_s: float


@dataclass(frozen=True, slots=True)
class DiskTimes:
    """Since boot: seconds with a request in flight, and cache flushes (caused by syncs)."""

    busy_s: float
    flushes: int


@dataclass(frozen=True, slots=True)
class Reading:
    at_s: float
    server_s: float
    load_s: float
    server_core: CoreTimes
    load_core: CoreTimes
    disk: DiskTimes | None


@dataclass(frozen=True, slots=True)
class Shares:
    """Shares of an interval, 0 to 1, and disk flushes per second.

    `server` and `load` are in units of one core. A core's utilization also includes kernel work and
    unrelated processes; for several cores it is the mean.
    """

    seconds: float
    server: float
    load: float
    server_core: float
    server_core_waiting: float
    load_core: float
    disk: float | None
    flushes: float | None


def process_cpu_s(pid: int) -> float:
    """Return the user and system seconds of a process, all its threads, finished ones too."""
    text = Path(f"/proc/{pid}/stat").read_text()
    # The name in parentheses may hold spaces and parentheses itself.
    fields = text[text.rindex(")") + 2 :].split()
    return (int(fields[11]) + int(fields[12])) / _TICKS_PER_S


def scheduled_s(pid: int) -> float:
    """Return the time that a process's living threads have run, exact to the nanosecond."""
    threads = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(path.read_text().split()[0]) for path in threads) / 1e9


def exact_cpu_s(pid: int) -> float:
    """Return a process's CPU time to the nanosecond, with that of threads that have ended."""
    # This is the clock that `clock_getcpuclockid` returns, which Python does not offer.
    return time.clock_gettime(~pid << 3 | 2)


def keepalive_probes() -> int:
    """Return the number of TCP keepalive probes that this machine has sent since boot."""
    lines = Path("/proc/net/netstat").read_text().splitlines()
    names, values = (line.split() for line in lines if line.startswith("TcpExt:"))
    return int(values[names.index("TCPKeepAlive")])


def resident_bytes(pid: int) -> int:
    """Return the resident set of a process."""
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")


def core_times(core: int) -> CoreTimes:
    """Return the times of one core; interrupts and stolen time count as busy."""
    for line in Path("/proc/stat").read_text().splitlines():
        name, *numbers = line.split()
        if name == f"cpu{core}":
            user, nice, system, idle, waiting, irq, softirq, steal = map(int, numbers[:8])
            busy = user + nice + system + irq + softirq + steal
            return CoreTimes(busy / _TICKS_PER_S, idle / _TICKS_PER_S, waiting / _TICKS_PER_S)
    raise LookupError(f"/proc/stat has no core {core}")


def _sum(times: Iterable[CoreTimes]) -> CoreTimes:
    every = list(times)
    return CoreTimes(
        sum(core.busy_s for core in every),
        sum(core.idle_s for core in every),
        sum(core.waiting_s for core in every),
    )


def disk_times(directory: Path) -> DiskTimes | None:
    """Return the counters of the directory's disk since boot, or None if it has none.

    A file system without a block device of its own (overlay, tmpfs) has none.
    """
    device = directory.stat().st_dev
    path = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    try:
        counters = path.read_text().split()
    except FileNotFoundError:
        return None
    # Flushes are counted since Linux 5.5.
    return DiskTimes(int(counters[9]) / 1000, int(counters[15]) if len(counters) > 15 else 0)


class Observer:
    """Samples the CPU and disk counters of the servers and the load generator.

    The two may share cores; the times of several cores are summed.
    """

    def __init__(
        self,
        *,
        server_pids: Sequence[int],
        server_cores: Sequence[int],
        load_cores: Sequence[int],
        directory: Path,
    ) -> None:
        self._server_pids = server_pids
        self._server_cores = server_cores
        self._load_cores = load_cores
        self._directory = directory

    def read(self) -> Reading:
        return Reading(
            at_s=asyncio.get_running_loop().time(),
            server_s=sum(process_cpu_s(pid) for pid in self._server_pids),
            load_s=process_cpu_s(os.getpid()),
            server_core=_sum(core_times(core) for core in self._server_cores),
            load_core=_sum(core_times(core) for core in self._load_cores),
            disk=disk_times(self._directory),
        )


def shares(before: Reading, after: Reading) -> Shares:
    """Return the utilization between two readings."""
    seconds = after.at_s - before.at_s
    server_core, waiting = _core_shares(before.server_core, after.server_core)
    load_core, _ = _core_shares(before.load_core, after.load_core)
    disk = flushes = None
    if before.disk is not None and after.disk is not None:
        disk = min(1.0, (after.disk.busy_s - before.disk.busy_s) / seconds)
        flushes = (after.disk.flushes - before.disk.flushes) / seconds
    return Shares(
        seconds=seconds,
        server=(after.server_s - before.server_s) / seconds,
        load=(after.load_s - before.load_s) / seconds,
        server_core=server_core,
        server_core_waiting=waiting,
        load_core=load_core,
        disk=disk,
        flushes=flushes,
    )


def _core_shares(before: CoreTimes, after: CoreTimes) -> tuple[float, float]:
    busy = after.busy_s - before.busy_s
    idle = after.idle_s - before.idle_s
    waiting = after.waiting_s - before.waiting_s
    total = busy + idle + waiting
    # A tickless idle core may report nothing at all over a short interval.
    return (busy / total, waiting / total) if total > 0 else (0.0, 0.0)


@contextmanager
def no_full_collections() -> Iterator[None]:
    """Skip this process's full garbage collections. Young objects are still collected.

    One process plays thousands of clients. A full collection of all their objects would pause
    every client at once, which cannot happen to clients that are separate processes.
    """
    young, middle, old = gc.get_threshold()
    gc.set_threshold(young, middle, 1_000_000)
    try:
        yield
    finally:
        gc.set_threshold(young, middle, old)


def describe_machine(cores: int) -> str:
    """Return the processor's model, its number of cores, and the size of the memory."""
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    models = (line.partition(":")[2].strip() for line in lines if line.startswith("model name"))
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{next(models, platform.machine())}, {cores} cores, {memory_gib:.0f} GiB"
