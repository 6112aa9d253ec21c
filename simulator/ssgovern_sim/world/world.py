"""A simulated world: machines, processes and a network, driven by one `Scheduler`.

Invariants:
- the same seed and the same calls give the same `digest()` in any interpreter, regardless of hash
  seed and memory addresses;
- no code of a closed world runs again: `close()` finalizes all remaining coroutines.
"""

from __future__ import annotations

import gc
import sys
from asyncio import events
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from contextlib import contextmanager
from types import TracebackType

from ssgovern_sim.world.cleanup import close_async_generator
from ssgovern_sim.world.loop import SimLoop
from ssgovern_sim.world.machine import Machine
from ssgovern_sim.world.network import Network
from ssgovern_sim.world.process import Main, Process
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.scheduler import Scheduler


class World(Scheduler):
    """One deterministic world. Use as a context manager, or call `close()`.

    `callback_cost` is the virtual duration of one callback. `wake_jitter` is the maximum scheduling
    delay of a runnable process.
    """

    def __init__(
        self,
        seed: int | str,
        *,
        trace: bool = False,
        callback_cost: float = 5e-6,
        wake_jitter: float = 50e-6,
    ) -> None:
        super().__init__(seed, trace=trace, callback_cost=callback_cost, wake_jitter=wake_jitter)
        self.failpoints: dict[str, Callable[[Process, str], None]] = {}
        self.processes: dict[str, Process] = {}
        self.network = Network(self)
        self.machines = self.network.machines
        self._running = False

    def __enter__(self) -> World:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<World seed={self.seed!r} now={self.now:.6f} events={self.events}>"

    # Machines and processes

    def machine(self, name: str) -> Machine:
        """Return the machine of that name, adding it (powered on, empty disks) if it is new."""
        return self.network.machine(name)

    def process(
        self,
        name: str,
        main: Callable[[SimRuntime], Coroutine[object, object, object]],
        *,
        machine: str | None = None,
        clock_rate: float = 1.0,
    ) -> Process:
        """Add a process that will run `main`; `start()` starts it. Its machine defaults to `name`.

        `clock_rate` is the speed of its monotonic clock: 1.02 is fast, 0.98 slow.
        """
        if name in self.processes:
            raise ValueError(f"there is a process {name!r} already")

        def make_main(loop: SimLoop) -> Main:
            process.runtime = runtime = SimRuntime(process, loop, self.failpoints)
            return lambda: main(runtime)

        process: Process = Process(
            self.network,
            self.machine(machine or name),
            name,
            make_main,
            number=len(self.processes),
            clock_rate=clock_rate,
        )
        self.processes[name] = process
        return process

    # Running

    def run(self, until: float) -> None:
        """Run events up to the virtual time `until`, or until `stop()` is called."""
        self._stopping = False
        with self._exclusive():
            self._advance(until)
        if not self._stopping:
            self.now = max(self.now, until)

    def run_until(self, condition: Callable[[], bool], deadline: float) -> bool:
        """Run until `condition()` holds, checking it after every event.

        Return False if it did not hold by `deadline`.
        """
        if condition():
            return True
        holds = False

        def check() -> None:
            nonlocal holds
            if condition():
                holds = True
                self.stop()

        self.observers.append(check)
        try:
            self.run(deadline)
        finally:
            self.observers.remove(check)
        return holds

    @contextmanager
    def _exclusive(self) -> Iterator[None]:
        """Guard a run of the simulation: raise if it starts inside another run or an event loop,
        and turn off the garbage collector, whose timing is not deterministic.
        """
        if self._running or events._get_running_loop() is not None:
            raise RuntimeError("a world is run from outside of any event loop")
        self._running = True
        collecting = gc.isenabled()
        gc.disable()
        hooks = sys.get_asyncgen_hooks()
        sys.set_asyncgen_hooks(firstiter=None, finalizer=_finalize_async_generator)
        try:
            yield
        finally:
            sys.set_asyncgen_hooks(*hooks)
            if collecting:
                gc.enable()
            self._running = False

    # Shutdown

    def close(self) -> None:
        """Report unretrieved task exceptions, then finalize every loop.

        Coroutines of dead processes are closed here, so their `finally` blocks run now. That has no
        effect: nothing observes the world any more, and its loops, sockets and disks have stopped.
        """
        self._stopping = True
        self._heap.clear()
        loops = [loop for process in self.processes.values() for loop in process.end()]
        for loop in loops:
            loop.finalize()
        self._heap.clear()
        self.network.close()
        self.observers.clear()


def _finalize_async_generator(generator: AsyncGenerator[object, object]) -> None:
    """Close an abandoned async generator in a task, as asyncio does."""
    loop = events._get_running_loop()
    if isinstance(loop, SimLoop) and not loop.is_closed():
        loop.create_task(generator.aclose())
    else:
        close_async_generator(generator)
