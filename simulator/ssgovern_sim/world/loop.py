"""The event loop of one simulated process.

Behaves like an asyncio loop: callbacks run in FIFO order, timers in deadline order, and I/O is
signalled after the ready callbacks. It never sleeps and has no selector or threads; the scheduler
drives it.

Invariants:
- it is the running loop exactly while one of its batches runs;
- a dead loop accepts callbacks but never runs them, so killed code sees no error;
- no process schedules a callback on another's loop; that would mean an object leaked.
"""

from __future__ import annotations

import asyncio
import collections
from asyncio import events
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor
from contextvars import Context
from typing import Any, Final, TypeVar, TypeVarTuple

from ssgovern_sim.world.cleanup import finalize_coroutine
from ssgovern_sim.world.handles import SimHandle, SimTimer
from ssgovern_sim.world.loop_network import LoopNetwork, LoopProcess

T = TypeVar("T")
Ts = TypeVarTuple("Ts")

_get_running_loop: Final = events._get_running_loop
_set_running_loop: Final = events._set_running_loop

# Finished tasks are pruned when the task list grows beyond `2 * n + _TASKS_SLACK`, where `n` is its
# length after the last pruning.
_TASKS_SLACK: Final = 256


class SimCrash(SystemExit):
    """Aborts the callback in which a failpoint killed its process.

    Derives from `SystemExit` because asyncio's tasks and handles propagate that. The process is
    already dead when it is raised, so code that runs during unwinding has no effect.
    """


class SimTask(asyncio.Task[T]):
    """A task hashed by a sequence number, so that sets of tasks iterate deterministically."""

    def __init__(
        self,
        coro: Coroutine[Any, Any, T],
        *,
        loop: SimLoop,
        name: str | None,
        context: Context | None,
    ) -> None:
        # Set the identity first, because the base constructor hashes the task.
        self._identity = loop.process.world.next_identity()
        if name is None:
            name = f"{loop.process.name}-{self._identity}"
        super().__init__(coro, loop=loop, name=name, context=context)

    def __hash__(self) -> int:
        return self._identity


class SimFuture(asyncio.Future[T]):
    """A future hashed by a sequence number that its loop assigns."""

    _identity: int

    def __hash__(self) -> int:
        return self._identity


class SimLoop(LoopNetwork):
    """The loop of one incarnation of a process. Made by `Process.start()`."""

    def __init__(self, process: LoopProcess) -> None:
        super().__init__()
        self.process = process
        self._world = process.world
        # The machine's clock origin is safe to cache. It changes only when the machine is powered
        # on, and by then this loop is dead.
        self._clock_origin = process.machine.clock_origin
        self._ready: collections.deque[SimHandle] = collections.deque()
        # Timers that came due while the process was paused.
        self._overdue: list[SimTimer] = []
        self._scheduled = False
        self._held = False
        self._dead = False
        self._busy_until = 0.0
        self._tasks: list[SimTask[Any]] = []
        self._tasks_limit = _TASKS_SLACK
        self._exception_handler: _ExceptionHandler | None = None
        self._signal_handlers: dict[int, tuple[Callable[..., object], tuple[object, ...]]] = {}

    def __repr__(self) -> str:
        state = "dead" if self._dead else "alive"
        return f"<SimLoop {self.process.name}/{self.process.incarnation} {state}>"

    # Time and callbacks

    def time(self) -> float:
        """Return this process's monotonic time, which has its own origin and rate."""
        return self._clock_origin + self._world.now * self.process.clock_rate

    def call_soon(
        self,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> SimHandle:
        handle = SimHandle(callback, args, self, context)
        if not self._dead:
            running = _get_running_loop()
            if running is not self and running is not None:
                raise RuntimeError(f"{running!r} calls {callback!r} on {self!r}")
            self._ready.append(handle)
            if not self._scheduled:
                self._schedule()
        return handle

    call_soon_threadsafe = call_soon

    def call_later(
        self,
        delay: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> SimTimer:
        return self._add_timer(delay, callback, args, context)

    def call_at(
        self,
        when: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> SimTimer:
        return self._add_timer(when - self.time(), callback, args, context)

    def _add_timer(
        self,
        delay: float,
        callback: Callable[..., object],
        args: tuple[object, ...],
        context: Context | None,
    ) -> SimTimer:
        if delay < 0.0:
            delay = 0.0
        handle = SimTimer(callback, args, self, context)
        handle._when = self.time() + delay
        if not self._dead:
            world = self._world
            world.push(world.now + delay / self.process.clock_rate, self._on_timer, (handle,))
        return handle

    def _on_timer(self, handle: SimTimer) -> None:
        if handle._cancelled or self._dead:
            return
        if self.process.paused:
            self._overdue.append(handle)
            return
        self._ready.append(handle)
        if not self._scheduled:
            self._schedule()

    def on_timer_cancelled(self) -> None:
        self._world.on_timer_cancelled()

    def _signal(self, handle: SimHandle) -> None:
        """Queue a reader or writer that the kernel found ready."""
        self._ready.append(handle)
        if not self._scheduled:
            self._schedule()

    # Running

    def _schedule(self) -> None:
        self._scheduled = True
        self._world.push(self._next_wakeup(), self._run, ())

    def _next_wakeup(self) -> float:
        """Return the virtual time at which this runnable process next gets the CPU."""
        world = self._world
        when = world.now + world.sched_rng.random() * world.wake_jitter
        return when if when > self._busy_until else self._busy_until

    def _run(self) -> None:
        """Run this process's ready callbacks, batch after batch, until another event is due."""
        ready, world = self._ready, self._world
        while not self._dead:
            if self.process.paused:
                self._held = True
                return
            self._run_batch()
            if not ready:
                self._scheduled = False
                return
            when = self._next_wakeup()
            if not world.try_advance(when):
                world.push(when, self._run, ())
                return

    def _run_batch(self) -> None:
        process, world, ready = self.process, self._world, self._ready
        # Callbacks queued during this batch wait for the next one, as in asyncio.
        count = len(ready)
        ran = 0
        _set_running_loop(self)
        try:
            while ran < count and not self._dead:
                handle = ready.popleft()
                ran += 1
                if handle._cancelled:
                    continue
                try:
                    if handle._args:
                        handle._context.run(handle._callback, *handle._args)
                    else:
                        handle._context.run(handle._callback)
                except SystemExit, KeyboardInterrupt:
                    raise
                except BaseException as error:  # noqa: BLE001 - as asyncio does
                    self._callback_failed(handle, error)
        except SimCrash:
            assert self._dead, "a SimCrash is raised after the process was killed"
        except SystemExit as exit_:
            if not self._dead:
                process.on_exit(exit_)
        finally:
            _set_running_loop(None)
        world.callbacks += ran
        world.trace.add_batch(world.now, process.number, ran)
        self._busy_until = world.now + ran * world.callback_cost * process.slowness

    def _callback_failed(self, handle: SimHandle, error: BaseException) -> None:
        message = f"Exception in callback {handle!r}"
        self.call_exception_handler({"message": message, "exception": error, "handle": handle})

    def wake(self) -> None:
        """Resume after a pause. Handle I/O first, and then the timers that came due."""
        self._ready.extend(self._overdue)
        self._overdue.clear()
        if self._held:
            self._held = False
            self._world.after(0.0, self._run)
        elif self._ready and not self._scheduled:
            self._schedule()

    # Futures and tasks

    def create_future(self) -> asyncio.Future[Any]:
        future: SimFuture[Any] = SimFuture(loop=self)
        future._identity = self._world.next_identity()
        return future

    def create_task(
        self,
        coro: Coroutine[Any, Any, T],
        *,
        name: str | None = None,
        context: Context | None = None,
        eager_start: bool | None = None,
    ) -> asyncio.Task[T]:
        assert not eager_start, "no simulated code starts a task eagerly"
        task = SimTask(coro, loop=self, name=name, context=context)
        self._tasks.append(task)
        if len(self._tasks) > self._tasks_limit:
            # Keep tasks with an unretrieved exception for `report_unretrieved`.
            self._tasks = [task for task in self._tasks if not task.done() or _is_unretrieved(task)]
            self._tasks_limit = 2 * len(self._tasks) + _TASKS_SLACK
        return task

    def get_task_factory(self) -> None:
        return None

    # State

    def is_running(self) -> bool:
        return _get_running_loop() is self

    def is_closed(self) -> bool:
        return self._dead

    def get_debug(self) -> bool:
        return False

    def set_debug(self, enabled: bool) -> None:
        """Ignore the setting, because asyncio's debug mode depends on real time."""

    async def shutdown_asyncgens(self) -> None:
        pass

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:
        pass

    def run_in_executor(
        self, executor: Executor | None, func: Callable[[*Ts], T], *args: *Ts
    ) -> asyncio.Future[T]:
        raise RuntimeError(
            f"{func!r} asks for a thread, but a simulated process has none: blocking work "
            "belongs behind ssgovern.runtime"
        )

    # Signals

    def add_signal_handler(self, sig: int, callback: Callable[[*Ts], object], *args: *Ts) -> None:
        self._signal_handlers[sig] = (callback, args)

    def remove_signal_handler(self, sig: int) -> bool:
        return self._signal_handlers.pop(sig, None) is not None

    def deliver_signal(self, sig: int) -> bool:
        """Schedule the handler of a signal; return False if the process has no handler."""
        if sig not in self._signal_handlers:
            return False
        callback, args = self._signal_handlers[sig]
        self._signal(SimHandle(callback, args, self, None))
        return True

    # Errors

    def set_exception_handler(self, handler: _ExceptionHandler | None) -> None:
        self._exception_handler = handler

    def get_exception_handler(self) -> _ExceptionHandler | None:
        return self._exception_handler

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        self._world.record_error(
            self.process.name, str(context.get("message")), context.get("exception")
        )

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if self._dead:
            return
        if self._exception_handler is None:
            self.default_exception_handler(context)
        else:
            self._exception_handler(self, context)

    # Shutdown

    def die(self) -> None:
        """Stop the loop permanently and drop its pending callbacks."""
        self._dead = True
        self._ready.clear()
        self._overdue.clear()

    def report_unretrieved(self) -> None:
        """Report tasks whose exception was never retrieved. Call before `die`."""
        for task in self._tasks:
            if task.done() and _is_unretrieved(task):
                error = None if task.cancelled() else task.exception()
                name = task.get_name()
                self._world.record_error(
                    self.process.name, f"unretrieved exception in task {name}", error
                )

    def finalize(self) -> None:
        """Finalize a dead loop's sockets and coroutines. Called only by `World.close()`."""
        assert self._dead, "only a dead loop can be finalized"
        self._finalize_sockets()
        while self._tasks:
            tasks, self._tasks = self._tasks, []
            for task in tasks:
                if not task.done():
                    # Clear the flags that make asyncio log a message when a task or future is
                    # dropped.
                    task._log_destroy_pending = False  # type: ignore[attr-defined]
                    coroutine = task.get_coro()
                    if coroutine is not None:
                        finalize_coroutine(coroutine)
                task._log_traceback = False


_ExceptionHandler = Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object]


def _is_unretrieved(task: asyncio.Task[Any]) -> bool:
    return bool(task._log_traceback)
