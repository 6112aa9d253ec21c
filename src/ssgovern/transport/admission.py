"""Admits new connections at the rate at which a process can serve them (ADR 79).

All ports of a process share one queue, because they share one core. A waiting connection is not
read, so it costs no TLS handshake, login or request. The rate follows the delay that the admitted
clients see. Within a `Priority`, the newest connection is admitted first, because its client has
the most time left.

Invariants: the rate never falls to zero, however busy the process is; a connection is turned away,
not served, once its client has left or may have timed out; no timer runs while nothing arrives,
unless `Admission.run` is running.
"""

from __future__ import annotations

import asyncio
import math
from collections import OrderedDict, deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from ssgovern import limits
from ssgovern.transport.overload import OverloadReport, Shortage
from ssgovern.transport.priority import FollowUps, Priority

_TICK_S, _CALM_TICK_S = 0.05, 0.25
_FIRST_PER_TICK = 32.0
_PER_TICK_MIN = 0.5
_REFUSED_PER_TICK_MAX = 1.0
_URGENT_PER_TICK_MIN = 2
"""Urgent connections get this many admissions beyond the rate."""
_SILENT_PER_TICK_MAX = 32
"""How many connections that had sent nothing are looked at again in a tick."""
_GROWTH, _CAUTIOUS_GROWTH = 1.25, 1.1
_CAUTION_S = 30.0
"""After an overload, the rate grows slowly for this long. Most of a client's work comes several
round trips after its admission, and a stall of seconds would cost a node its lease."""
_WINDOW_MIN, _WINDOW_FIRST, _WINDOW_STEP, _WINDOW_SHRINKING = 32.0, 128.0, 2.0, 0.95
_HANDSHAKE_S = 1.0
"""The time that an admitted client gets to say who it is."""


class Refusal(NamedTuple):
    """What a port sends before it closes a connection for which it has had no time."""

    plain: bytes
    tls: bytes = b""


class Arrival(Protocol):
    """An accepted connection that is not read yet."""

    @property
    def host(self) -> str:
        """The client's address."""

    def peek(self) -> bytes:
        """Return the first bytes that the client has sent, without consuming them."""

    def has_left(self) -> bool:
        """Whether the client has closed the connection after waiting in vain."""

    def admit(self) -> None:
        """Hand the connection to its port."""

    def turn_away(self, refusal: Refusal | None) -> None:
        """Close the connection."""


class AdmissionRate:
    """How many connections may be admitted in each tick. Pure."""

    def __init__(self) -> None:
        self._per_tick = self._left = _FIRST_PER_TICK
        self._window = _WINDOW_FIRST
        """How many admitted clients may still have their work ahead of them."""

    def take(self) -> bool:
        """Use one of this tick's admissions; return False if none is left."""
        if self._left < 1.0:
            return False
        self._left -= 1.0
        return True

    def on_tick(
        self,
        lateness: float,
        *,
        expected: int = 0,
        most: float = math.inf,
        is_cautious: bool = False,
    ) -> None:
        """Begin a tick. The rate grows only while it is used, so that a burst begins slowly.

        `lateness` is the delay of admitted work, as a multiple of the tolerated delay.
        `expected` clients are admitted and have sent no request yet. They will cause a delay only
        seconds later, so their number grows much more slowly than the rate. It does grow, so that
        silent connections cannot keep other clients out.
        """
        is_behind = lateness > 1.0
        if is_behind and expected > _WINDOW_MIN:
            self._window = max(self._window * _WINDOW_SHRINKING, _WINDOW_MIN)
        elif not expected:
            self._window = _WINDOW_FIRST
        elif expected > self._window * 0.75:
            self._window += _WINDOW_STEP
        if is_behind:
            self._per_tick = max(self._per_tick / max(lateness, 2.0), _PER_TICK_MIN)
        elif is_cautious:
            if self._left < 1.0:
                self._per_tick = self._per_tick * _CAUTIOUS_GROWTH + _CAUTIOUS_GROWTH - 1.0
        elif self._left < 1.0 or self._per_tick < _FIRST_PER_TICK:
            self._per_tick = self._per_tick * _GROWTH + 1.0
        elif self._left > self._per_tick / 2:
            self._per_tick = max(self._per_tick / _GROWTH, _FIRST_PER_TICK)
        if expected:
            self._per_tick = min(self._per_tick, max(self._window - expected, _PER_TICK_MIN))
        self._per_tick = min(self._per_tick, most)
        self._left = self._left % 1.0 + self._per_tick


@dataclass(eq=False, slots=True)
class PortGate:
    """One port's entrance to the admission queue."""

    admission: Admission
    port: str
    """The port's name in the log."""
    refusal: Refusal | None = None
    """Set if the port's clients back off when they learn of an overload."""
    priority_of: Callable[[str, bytes], Priority] | None = None
    """Classifies a connection by its address and its first bytes."""
    is_exempt: Callable[[str], bool] = lambda _host: False
    """Whether an address never waits, because the port admits its requests instead."""
    waiting: int = 0
    blocked_until_s: float = -math.inf
    """Until then, a client that has waited here may still be connecting."""

    def admits_now(self, host: str) -> bool:
        """Admit a connection if it need not wait. Otherwise, pass it to `Admission.enqueue`."""
        return self.is_exempt(host) or self.admission.admits_now(host)

    def is_blocking(self) -> bool:
        """Whether a client's silence may be due to this queue."""
        return self.waiting > 0 or asyncio.get_running_loop().time() < self.blocked_until_s


@dataclass(eq=False, slots=True)
class _Waiting:
    arrival: Arrival
    gate: PortGate
    since_s: float
    priority: Priority = Priority.NEW


class Admission:
    """The queue of one process's new connections."""

    def __init__(
        self,
        report: OverloadReport,
        *,
        delay_ms_max: int = limits.ADMISSION_DELAY_MS_MAX,
        wait_ms_max: int = limits.ADMISSION_WAIT_MS_MAX,
    ) -> None:
        self.report = report
        self.queue_delays: list[Callable[[], float]] = []
        """For each queue of admitted work: how many seconds its oldest item has waited."""
        self.expected: list[Callable[[], int]] = []
        """For each port: how many admitted clients are about to send their first request."""
        self.is_serving = True
        """A node that starts or stops refuses every client, and needs its time for other work."""
        self.is_settling: Callable[[], bool] = lambda: False
        """Whether the cluster is still rearranging its shards after this node's start."""
        self.behind_s = -math.inf
        """When clients last had to wait because the node was behind."""
        self._turned_away_s = -math.inf
        self._delay_s_max, self._wait_s_max = delay_ms_max / 1000.0, wait_ms_max / 1000.0
        self._loop = asyncio.get_running_loop()
        self._rate = AdmissionRate()
        self._follow_ups = FollowUps()
        self._waiting: OrderedDict[_Waiting, None] = OrderedDict()
        """Oldest first. The following queues may still hold connections that have left this one."""
        self._unclassified: list[_Waiting] = []
        self._silent: deque[_Waiting] = deque()
        self._urgent: list[_Waiting] = []
        self._ahead: list[_Waiting] = []
        self._timer: asyncio.TimerHandle | None = None
        self._has_arrivals, self._is_calm = False, True
        self._monitors = 0
        self._cautious_until_s = -math.inf

    def __repr__(self) -> str:
        return f"<Admission waiting={len(self._waiting)}>"

    def admits_now(self, host: str = "") -> bool:
        """Admit a new connection if it need not wait. Otherwise, pass it to `enqueue`."""
        self._keep_ticking()
        if self._waiting or not self._rate.take():
            return False
        self._follow_ups.on_admitted(host, self._loop.time())
        return True

    def enqueue(self, gate: PortGate, arrival: Arrival) -> None:
        """Let a connection wait for its turn. In a full queue, it displaces the oldest."""
        self._keep_ticking()
        if len(self._waiting) >= limits.ADMISSION_WAITING_MAX:
            self._turn_away(next(iter(self._waiting)))
        waiting = _Waiting(arrival, gate, self._loop.time())
        self._waiting[waiting] = None
        self._unclassified.append(waiting)
        gate.waiting += 1

    def has_turned_away(self, within_ms: float) -> bool:
        """Whether a client was lately turned away, also before the node began to serve."""
        return (self._loop.time() - self._turned_away_s) * 1000.0 < within_ms

    def close_port(self, gate: PortGate) -> None:
        """Close the connections that wait at a port."""
        for waiting in [waiting for waiting in self._waiting if waiting.gate is gate]:
            self._remove(waiting, 0.0)
            waiting.arrival.turn_away(None)
        self._maybe_rest()

    async def run(self) -> None:
        """Measure the delay also while no client connects, until cancelled.

        Expiry depends on that for clients that keep their connection, and renew a lease on it.
        """
        self._monitors += 1
        self._keep_ticking()
        try:
            await self._loop.create_future()
        finally:
            self._monitors -= 1
            self._maybe_rest()

    def _keep_ticking(self) -> None:
        self._has_arrivals = True
        if self._is_calm:
            self._is_calm = False
            if self._loop.time() >= self._cautious_until_s:
                self._rate = AdmissionRate()
            self._schedule_tick(_TICK_S)

    def _schedule_tick(self, pause_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(pause_s, self._tick, self._loop.time() + pause_s)

    def _maybe_rest(self) -> None:
        if self._timer is not None and not (self._waiting or self._monitors):
            self._timer.cancel()
            self._timer, self._is_calm = None, True
            for queue in self._unclassified, self._silent, self._urgent, self._ahead:
                queue.clear()

    def _tick(self, due_s: float) -> None:
        waiting, now_s = self._waiting, self._loop.time()
        delay_s = max([now_s - due_s, *(delay_of() for delay_of in self.queue_delays)])
        is_behind = delay_s > self._delay_s_max
        self._is_calm = not (is_behind or waiting or self._has_arrivals)
        self._has_arrivals = False
        self._schedule_tick(_CALM_TICK_S if self._is_calm else _TICK_S)
        if is_behind and waiting:
            self._cautious_until_s = now_s + _CAUTION_S
            if self.is_serving:
                self.behind_s = now_s
        is_cautious = now_s < self._cautious_until_s
        most = math.inf if self.is_serving else _REFUSED_PER_TICK_MAX
        if is_cautious and (not self.is_serving or self.is_settling()):
            most = _PER_TICK_MIN
        self._rate.on_tick(
            delay_s / self._delay_s_max,
            expected=sum(count() for count in self.expected),
            most=most,
            is_cautious=is_cautious,
        )
        if self.is_serving:
            waited_s = now_s - next(iter(waiting)).since_s if waiting else 0.0
            self.report.on_delay(max(delay_s, waited_s))
        self._classify()
        self._admit_urgent()
        while waiting and now_s - (oldest := next(iter(waiting))).since_s > self._wait_s_max:
            self._turn_away(oldest)
        self._admit_others()
        if self._is_calm:
            self._maybe_rest()

    def _classify(self) -> None:
        silent = self._silent
        again = [silent.popleft() for _ in range(min(len(silent), _SILENT_PER_TICK_MAX))]
        arrived, self._unclassified = self._unclassified, []
        for waiting in filter(self._waiting.__contains__, (*again, *arrived)):
            arrival, priority = waiting.arrival, Priority.NEW
            if waiting.gate.priority_of is not None:
                if not (first_bytes := arrival.peek()):
                    silent.append(waiting)
                    continue
                priority = waiting.gate.priority_of(arrival.host, first_bytes)
            waiting.priority = priority
            if priority is Priority.URGENT:
                self._urgent.append(waiting)
            elif self._is_ahead(waiting):
                self._ahead.append(waiting)
        if len(silent) > 2 * len(self._waiting):
            self._silent = deque(filter(self._waiting.__contains__, silent))

    def _is_ahead(self, waiting: _Waiting) -> bool:
        is_follow_up = self._follow_ups.has_any(waiting.arrival.host, self._loop.time())
        return is_follow_up or waiting.priority is Priority.AHEAD

    def _admit_urgent(self) -> None:
        urgent = self._urgent = list(filter(self._waiting.__contains__, self._urgent))
        for _ in range(min(len(urgent), _URGENT_PER_TICK_MIN)):
            self._maybe_admit(urgent.pop(), is_beyond_rate=True)
        while urgent and self._maybe_admit(urgent[-1]):
            urgent.pop()

    def _admit_others(self) -> None:
        ahead = self._ahead = list(filter(self._waiting.__contains__, self._ahead))
        # Clients that share an address may have used up its follow-ups meanwhile.
        while ahead and (not self._is_ahead(ahead[-1]) or self._maybe_admit(ahead[-1])):
            ahead.pop()
        while self._waiting and self._maybe_admit(next(reversed(self._waiting))):
            pass

    def _maybe_admit(self, waiting: _Waiting, *, is_beyond_rate: bool = False) -> bool:
        """Admit a connection, or drop it if its client has left. False if it must wait."""
        if waiting.arrival.has_left():
            self._turn_away(waiting)
        elif is_beyond_rate or self._rate.take():
            self._remove(waiting, _HANDSHAKE_S)
            if waiting.priority is Priority.NEW:
                self._follow_ups.on_admitted(waiting.arrival.host, self._loop.time())
            waiting.arrival.admit()
        else:
            return False
        return True

    def _turn_away(self, waiting: _Waiting) -> None:
        self._remove(waiting, limits.EXPIRY_HOLD_MS_MIN / 1000.0)
        self._turned_away_s = self._loop.time()
        waiting.arrival.turn_away(waiting.gate.refusal)
        if self.is_serving:
            self.report.on_turned_away(waiting.gate.port, Shortage.CPU)

    def _remove(self, waiting: _Waiting, connects_within_s: float) -> None:
        del self._waiting[waiting]
        gate = waiting.gate
        gate.waiting -= 1
        gate.blocked_until_s = max(gate.blocked_until_s, self._loop.time() + connects_within_s)
