"""The deterministic `ssgovern.runtime.Runtime` of a simulated process.

Each run of a process, from a start to its end, has its own random number generators. They are
seeded from the simulation's seed, the process and the number of the run, so extra draws in one
process do not affect another.
"""

from __future__ import annotations

import errno
import random
from functools import partial
from typing import TYPE_CHECKING, TypeVar, TypeVarTuple

from ssgovern.runtime import Disk
from ssgovern_sim.world.disk import SimDisk
from ssgovern_sim.world.system import os_error
from ssgovern_sim.world.trace import TraceKind

if TYPE_CHECKING:
    from asyncio import Future
    from collections.abc import Callable, Mapping

    from ssgovern_sim.world.loop import SimLoop
    from ssgovern_sim.world.machine import Machine
    from ssgovern_sim.world.process import Process

_BESIDE_S = 0.002
T = TypeVar("T")
Ts = TypeVarTuple("Ts")


class SimRuntime:
    """The runtime of one simulated process, from one start until it ends."""

    def __init__(
        self,
        process: Process,
        loop: SimLoop,
        failpoints: Mapping[str, Callable[[Process, str], None]],
    ) -> None:
        stream = f"{process.world.seed}/{process.name}/{process.incarnation}"
        self.process = process
        self.rng = random.Random(stream)
        self._bytes_rng = random.Random(f"{stream}/bytes")
        self._failpoints = failpoints
        self._loop = loop

    def wall_ms(self) -> int:
        return self.process.machine.wall_ms()

    def random_bytes(self, count: int) -> bytes:
        return self._bytes_rng.randbytes(count)

    def open_disk(self, path: str, *, read_only: bool = False) -> Disk:
        """Open a directory of the machine. Relative paths start at `/<process name>`."""
        if not path.startswith("/"):
            path = f"/{self.process.name}/{path}"
        return _ProcessDisk(self._loop, self.process.machine, path)

    def run_in_worker(self, function: Callable[[*Ts], T], *args: *Ts) -> Future[T]:
        """Simulate the worker process: call the function inline after a fixed delay."""
        answer: Future[T] = self._loop.create_future()
        self._loop.call_later(_BESIDE_S, _answer, answer, partial(function, *args))
        return answer

    def failpoint(self, name: str) -> None:
        failpoints = self._failpoints
        if failpoints and name in failpoints:
            failpoints[name](self.process, name)


class _ProcessDisk(SimDisk):
    """A disk as one run of a process sees it.

    Operations wait in a queue, and they stop when the process dies.
    """

    def __init__(self, loop: SimLoop, machine: Machine, path: str) -> None:
        super().__init__(machine.disk(path), self._delay)
        self._loop = loop
        self._machine = machine
        self._free_at = 0.0

    def _check_open(self) -> None:
        if self._loop.is_closed():
            # A killed process must not touch the disk while its last callback unwinds.
            raise os_error(errno.EBADF)
        super()._check_open()

    async def _delay(self, operation: str) -> None:
        machine, loop = self._machine, self._loop
        world, timing = machine.world, machine.disk_timing
        rng = world.disk_rng
        seconds = rng.uniform(*(timing.sync if operation.startswith("sync") else timing.write))
        if timing.slow_probability and rng.random() < timing.slow_probability:
            seconds += rng.uniform(*timing.slow)
        # Operations end in the order in which they began.
        self._free_at = max(self._free_at, world.now + seconds)
        ended: Future[None] = loop.create_future()
        world.at(self._free_at, _end_operation, ended)
        await ended
        world.trace.add(world.now, TraceKind.DISK, machine.number)


def _answer[T](answer: Future[T], function: Callable[[], T]) -> None:
    try:
        answer.set_result(function())
    except Exception as error:  # noqa: BLE001 (the caller that awaits `answer` gets the error)
        answer.set_exception(error)


def _end_operation(ended: Future[None]) -> None:
    if not ended.done():
        ended.set_result(None)
