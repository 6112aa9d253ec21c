"""Virtual time, the event queue and the seeded random streams of a simulation.

Every event is a tuple `(when, sequence, function, arguments)` on one heap, run by one thread. The
scheduler knows nothing of machines, processes or the network; `World` adds those.

Invariants:
- virtual time never decreases, and simultaneous events run in the order in which they were added;
- each random stream has one purpose, so a draw from one never shifts another.
"""

from __future__ import annotations

import heapq
import random
from asyncio import TimerHandle
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, TypeVarTuple

from ssgovern_sim.world.trace import Trace, TraceKind

Ts = TypeVarTuple("Ts")

# Cancelled timers are purged once they exceed both this number and half of the heap.
_CANCELLED_TIMERS_MIN: Final = 4096


@dataclass(frozen=True, slots=True)
class ProcessError:
    """An exception that no code of the process handled."""

    when: float
    process: str
    message: str
    exception: BaseException | None

    def __str__(self) -> str:
        return f"{self.when:.6f} {self.process}: {self.message}: {self.exception!r}"


@dataclass(frozen=True, slots=True)
class ProcessExit:
    """A main coroutine that ended. `cause` is None if it returned."""

    when: float
    process: str
    incarnation: int
    cause: BaseException | None


class Scheduler:
    """The virtual clock and its queue of events.

    This is the base class of `World`. Loops, machines and sockets depend only on this class.
    """

    def __init__(
        self, seed: int | str, *, trace: bool, callback_cost: float, wake_jitter: float
    ) -> None:
        self.seed = seed
        self.now = 0.0
        self.events = 0
        self.callbacks = 0
        self.callback_cost = callback_cost
        self.wake_jitter = wake_jitter
        self.sched_rng = random.Random(f"{seed}/sched")
        self.net_rng = random.Random(f"{seed}/net")
        self.disk_rng = random.Random(f"{seed}/disk")
        self.fault_rng = random.Random(f"{seed}/fault")
        self.app_rng = random.Random(f"{seed}/app")
        self.trace = Trace(keep=trace)
        self.errors: list[ProcessError] = []
        self.exits: list[ProcessExit] = []
        # Observers are called after every event. They may read any state, but if they change any,
        # they change the run.
        self.observers: list[Callable[[], None]] = []
        self._heap: list[tuple[float, int, Callable[..., object], tuple[object, ...]]] = []
        self._sequence = 0
        self._identities = 0
        self._timers_cancelled = 0
        self._stopping = False
        self._until = 0.0

    # Time

    def at(self, when: float, function: Callable[[*Ts], object], *args: *Ts) -> None:
        """Call `function(*args)` at virtual time `when`, outside of any process."""
        self.push(when, function, args)

    def push(self, when: float, function: Callable[[*Ts], object], args: tuple[*Ts]) -> None:
        """Like `at`, but takes the arguments as a tuple, which is much faster than `*args`."""
        assert when >= self.now, f"an event at {when} would turn time back from {self.now}"
        self._sequence = sequence = self._sequence + 1
        heapq.heappush(self._heap, (when, sequence, function, args))

    def after(self, delay: float, function: Callable[[*Ts], object], *args: *Ts) -> None:
        """Call `function(*args)` in `delay` virtual seconds, outside of any process."""
        self.push(self.now + delay, function, args)

    def stop(self) -> None:
        """Make the current `run()` return after this event."""
        self._stopping = True

    def _advance(self, until: float) -> None:
        heap, pop, observers = self._heap, heapq.heappop, self.observers
        self._until = until
        while heap and heap[0][0] <= until:
            self.now, _, function, args = pop(heap)
            self.events += 1
            # Calls with zero or one argument are written out, because `function(*args)` goes
            # through C and is slower.
            if not args:
                function()
            elif len(args) == 1:
                function(args[0])
            else:
                function(*args)
            if observers:
                for observer in observers:
                    observer()
            if self._stopping:
                break

    def try_advance(self, when: float) -> bool:
        """Advance virtual time to `when`, unless another event is due first.

        If this returns True, the caller may run its next event inline, which is faster than using
        the heap. Otherwise it must schedule the event with `at`.
        """
        heap = self._heap
        if heap and heap[0][0] <= when:
            return False
        if when > self._until or self._stopping or self.observers:
            return False
        self.now = when
        self.events += 1
        return True

    # Records

    def digest(self) -> str:
        """Return the digest of all that happened so far."""
        return self.trace.digest()

    def note(self, text: str) -> None:
        """Add a line to the trace, and so to the digest."""
        self.trace.add(self.now, TraceKind.NOTE, note=text)

    def record_error(
        self, process: str, message: str, exception: BaseException | None = None
    ) -> None:
        self.errors.append(ProcessError(self.now, process, message, exception))

    def record_exit(self, process: str, incarnation: int, cause: BaseException | None) -> None:
        self.exits.append(ProcessExit(self.now, process, incarnation, cause))
        if cause is not None and not isinstance(cause, SystemExit):
            self.record_error(process, "the main coroutine failed", cause)

    # For the loops

    def next_identity(self) -> int:
        """Return a new sequence number, used as the hash of a task or future."""
        self._identities = identity = self._identities + 1
        return identity

    def on_timer_cancelled(self) -> None:
        """Count a cancelled timer; purge cancelled timers once they fill half of the heap."""
        self._timers_cancelled += 1
        if self._timers_cancelled <= _CANCELLED_TIMERS_MIN:
            return
        heap = self._heap
        if self._timers_cancelled > len(heap) // 2:
            heap[:] = [entry for entry in heap if not _is_cancelled_timer(entry[3])]
            heapq.heapify(heap)
            self._timers_cancelled = 0


def _is_cancelled_timer(args: tuple[object, ...]) -> bool:
    return len(args) == 1 and isinstance(args[0], TimerHandle) and args[0].cancelled()
