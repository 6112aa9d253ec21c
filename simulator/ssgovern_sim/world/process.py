"""A simulated process: a main coroutine on a loop of its own, on a machine.

Killing drops the loop: as after SIGKILL, no `finally` block, cancellation or callback runs. The
machine closes the sockets and keeps the page cache. Each start is a new incarnation. Dead loops are
kept until the world closes, so that nothing is finalized in the middle of a run.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Coroutine
from typing import NoReturn

from ssgovern.runtime import Runtime
from ssgovern_sim.world.loop import SimCrash, SimLoop
from ssgovern_sim.world.machine import Machine
from ssgovern_sim.world.network import Network
from ssgovern_sim.world.trace import TraceKind

Main = Callable[[], Coroutine[object, object, object]]
"""One incarnation's main function, already bound to its runtime."""


class Process:
    """A process across all its restarts. Created by `World.process()`; run with `start()`."""

    def __init__(
        self,
        network: Network,
        machine: Machine,
        name: str,
        make_main: Callable[[SimLoop], Main],
        number: int,
        *,
        clock_rate: float,
    ) -> None:
        self.world = machine.world
        self.network = network
        self.machine = machine
        self.name = name
        self._make_main = make_main
        self.number = number
        self.clock_rate = clock_rate
        # The factor by which this process's callbacks are slowed down.
        self.slowness = 1.0
        self.incarnation = 0
        self.paused = False
        self.loop: SimLoop | None = None
        self.runtime: Runtime | None = None
        self._dead_loops: list[SimLoop] = []
        self._descriptors = 2
        machine.processes.append(self)

    def __repr__(self) -> str:
        state = "paused" if self.paused else "alive" if self.alive else "dead"
        return f"<Process {self.name}/{self.incarnation} {state}>"

    @property
    def alive(self) -> bool:
        return self.loop is not None

    def start(self) -> None:
        """Start a new incarnation, switching the machine on if it is off."""
        assert self.loop is None, f"{self!r} runs already"
        self.machine.power_on()
        self.incarnation += 1
        self._record(TraceKind.START, self.incarnation, note=self.name)
        self.loop = loop = SimLoop(self)  # type: ignore[abstract]
        # Boot in a separate event, because the caller may be a callback of another process.
        self.world.after(0.0, self._boot, loop, self._make_main(loop))

    def _boot(self, loop: SimLoop, main: Main) -> None:
        if not loop.is_closed():
            loop.create_task(main(), name=f"{self.name}-main").add_done_callback(self._on_main_done)

    def kill(self, *, power: bool = False) -> None:
        """Kill the process like SIGKILL; with `power`, cut the power of its machine.

        If the process kills itself, the rest of the current callback still runs, without effect.
        Use `crash()` to abort the callback too.
        """
        if power:
            self.machine.power_off()
            return
        loop = self.loop
        if loop is not None:
            self._record(TraceKind.KILL, note=self.name)
            self.drop()
            loop.release_descriptors()

    def crash(self, *, power: bool = False) -> NoReturn:
        """Kill the process and abort the running callback. For failpoints."""
        self.kill(power=power)
        raise SimCrash

    def terminate(self) -> None:
        """Send SIGTERM: call the process's handler, or kill the process if it has none."""
        if self.loop is not None and not self.loop.deliver_signal(signal.SIGTERM):
            self.kill()

    def pause(self) -> None:
        """Suspend the process like SIGSTOP. The kernel keeps serving its sockets."""
        if self.alive and not self.paused:
            self.paused = True
            self._record(TraceKind.PAUSE)

    def resume(self) -> None:
        if self.loop is not None and self.paused:
            self.paused = False
            self._record(TraceKind.RESUME)
            self.loop.wake()

    def monotonic(self) -> float:
        """Return the process's monotonic time."""
        return self.machine.clock_origin + self.world.now * self.clock_rate

    # Called by the loop, the machine and the world

    def next_descriptor(self) -> int:
        self._descriptors += 1
        return self._descriptors

    def drop(self) -> None:
        """Stop the current incarnation without closing its sockets."""
        if self.loop is not None:
            self.loop.die()
            self._dead_loops.append(self.loop)
            self.loop = None
            self.paused = False

    def on_exit(self, cause: BaseException | None) -> None:
        """Handle the end of the main coroutine, or a call of `sys.exit`."""
        self._record(TraceKind.EXIT)
        self.world.record_exit(self.name, self.incarnation, cause)
        self.kill()

    def _on_main_done(self, task: asyncio.Task[object]) -> None:
        if task.cancelled():
            cause: BaseException | None = asyncio.CancelledError("the main coroutine")
        else:
            cause = task.exception()
        self.on_exit(cause)

    def end(self) -> list[SimLoop]:
        """Stop the process for good, and return the event loops of all its runs.

        Task exceptions that no code has retrieved are reported first.
        """
        if self.loop is not None:
            self.loop.report_unretrieved()
        self.drop()
        loops, self._dead_loops = self._dead_loops, []
        return loops

    def _record(self, kind: TraceKind, *values: int, note: str = "") -> None:
        self.world.trace.add(self.world.now, kind, self.number, *values, note=note)
