"""A simulated machine: the power, ports, disks and wall clock that outlive a process.

Killing a process leaves the kernel running: it keeps the page cache, delivers buffered segments and
closes the sockets. Only durable data survives a power cut.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Protocol

from ssgovern_sim.world.disk import DiskImage, PowerCut
from ssgovern_sim.world.scheduler import Scheduler
from ssgovern_sim.world.tcp import TcpHost
from ssgovern_sim.world.trace import TraceKind

# 2023-11-14 22:13:20 UTC.
_EPOCH_MS: Final = 1_700_000_000_000


@dataclass(slots=True)
class DiskTiming:
    """Disk latencies in virtual seconds, drawn uniformly from `(min, max)`."""

    write: tuple[float, float] = (5e-6, 50e-6)
    sync: tuple[float, float] = (0.0002, 0.002)
    # Probability that an operation stalls for an extra time drawn from `slow`.
    slow_probability: float = 0.0
    slow: tuple[float, float] = (0.5, 5.0)


class Killable(Protocol):
    """The part of a process's interface that a power cut needs."""

    def drop(self) -> None: ...


class Machine(TcpHost):
    """A machine, created by `World.machine(name)`. Its name is its host name."""

    def __init__(self, world: Scheduler, name: str, number: int) -> None:
        super().__init__(name, number)
        self.world = world
        self.processes: list[Killable] = []
        self.disks: dict[str, DiskImage] = {}
        self.disk_timing = DiskTiming()
        self.power_cut = PowerCut.PREFIX
        self._wall_offset_ms = 0
        # Start each machine's monotonic clock at a random value, so that any code that wrongly
        # compares the clocks of two machines fails.
        self.clock_origin = world.sched_rng.uniform(1e3, 1e5)

    def __repr__(self) -> str:
        return f"<Machine {self.name} {'on' if self.powered else 'off'}>"

    # Power

    def power_off(self) -> None:
        """Cut the power: kill every process, and lose unsynced data according to `power_cut`."""
        if not self.powered:
            return
        world = self.world
        world.trace.add(world.now, TraceKind.POWER_OFF, self.number, note=self.name)
        self.powered = False
        for process in self.processes:
            process.drop()
        for endpoint in list(self.endpoints):
            endpoint.vanish()
        self.endpoints.clear()
        self.listeners.clear()
        for path in sorted(self.disks):
            self.disks[path].cut_power(world.disk_rng, self.power_cut)

    def power_on(self) -> None:
        """Boot with a new monotonic clock origin. Does not start processes."""
        if not self.powered:
            self.powered = True
            self.clock_origin = self.world.sched_rng.uniform(1e3, 1e5) - self.world.now

    # Disks and clocks

    def disk(self, path: str) -> DiskImage:
        """Return the disk behind an absolute path, adding an empty one if it is new."""
        image = self.disks.get(path)
        if image is None:
            image = self.disks[path] = DiskImage()
        return image

    def wall_ms(self) -> int:
        return _EPOCH_MS + int(self.world.now * 1000) + self._wall_offset_ms

    def step_wall_clock(self, offset_ms: int) -> None:
        """Step the wall clock forward or back, without affecting monotonic clocks."""
        self.world.trace.add(self.world.now, TraceKind.CLOCK, self.number, offset_ms)
        self._wall_offset_ms += offset_ms
