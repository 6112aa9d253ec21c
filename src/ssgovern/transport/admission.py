"""Admits new connections at the rate at which the node can serve them (ADR 79).

The ports for other products' clients and the polling programs share one queue, because they share
one core. A waiting connection is not read, so it costs no TLS handshake, login or request. The rate
follows the delay that the admitted clients see. The newest connection is admitted first, because
its client has the most time left.

Invariants: the rate never falls to zero, however busy the node is; a connection is turned away,
not served, once its client may have timed out.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable
from typing import NamedTuple, Protocol

from ssgovern import limits
from ssgovern.model.hosts import counted_as
from ssgovern.transport.overload import OverloadReport, Shortage

_TICK_S = 0.05
_FIRST_PER_TICK = 32.0
_PER_TICK_MIN = 0.5
_REFUSED_PER_TICK_MAX = 5.0
_GROWTH = 1.25
_WINDOW_MIN, _WINDOW_FIRST, _WINDOW_STEP, _WINDOW_SHRINKING = 32.0, 128.0, 2.0, 0.95
_ADDRESSES_MAX = 32_768


class Arrival(Protocol):
    """An accepted connection that is not read yet."""

    def admit(self) -> None:
        """Hand the connection to its port."""

    def turn_away(self) -> None:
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

    def on_tick(self, *, is_behind: bool, expected: int = 0, most: float = math.inf) -> None:
        """Begin a tick. The rate grows only while it is used, so that a burst begins slowly.

        `expected` clients are admitted and have sent no request yet. They will cause a delay only
        seconds later, so their number grows much more slowly than the rate. It does grow, so that
        silent connections cannot keep other clients out.
        """
        if is_behind and expected > _WINDOW_MIN:
            self._window = max(self._window * _WINDOW_SHRINKING, _WINDOW_MIN)
        elif not expected:
            self._window = _WINDOW_FIRST
        elif expected > self._window * 0.75:
            self._window += _WINDOW_STEP
        if is_behind:
            self._per_tick = max(self._per_tick / 2, _PER_TICK_MIN)
        elif self._left < 1.0 or self._per_tick < _FIRST_PER_TICK:
            self._per_tick = self._per_tick * _GROWTH + 1.0
        elif self._left > self._per_tick / 2:
            self._per_tick = max(self._per_tick / _GROWTH, _FIRST_PER_TICK)
        if expected:
            self._per_tick = min(self._per_tick, max(self._window - expected, _PER_TICK_MIN))
        self._per_tick = min(self._per_tick, most)
        self._left = self._left % 1.0 + self._per_tick


class _Waiting(NamedTuple):
    arrival: Arrival
    port: str
    since_s: float


class Admission:
    """The queue of one node's new connections. `run` must be running while a port is open."""

    def __init__(self, report: OverloadReport) -> None:
        self.report = report
        self.queue_delays: list[Callable[[], float]] = []
        """For each queue of admitted work: how many seconds its oldest item has waited."""
        self.expected: list[Callable[[], int]] = []
        """For each port: how many admitted clients are about to send their first request."""
        self._loop = asyncio.get_running_loop()
        self._rate = AdmissionRate()
        self._waiting: deque[_Waiting] = deque()
        self._running = asyncio.Lock()
        self.is_serving = True
        """A node that starts or stops refuses every client, and needs its time for other work."""
        self.behind_s = -math.inf
        """When clients last had to wait because the node was behind."""

    def __repr__(self) -> str:
        return f"<Admission waiting={len(self._waiting)}>"

    def admits_now(self) -> bool:
        """Admit a new connection if it need not wait. Otherwise, pass it to `enqueue`."""
        return not self._waiting and self._rate.take()

    def enqueue(self, port: str, arrival: Arrival) -> None:
        """Let a connection wait for its turn. If the queue is full, it is turned away."""
        if len(self._waiting) < limits.ADMISSION_WAITING_MAX:
            self._waiting.append(_Waiting(arrival, port, self._loop.time()))
        else:
            self._turn_away(port, arrival)

    async def run(self) -> None:
        """Admit waiting connections until cancelled; then close the rest.

        Ports open and close at different times, so each may call this. One call works at a time.
        """
        async with self._running:
            try:
                while True:
                    due_s = self._loop.time() + _TICK_S
                    await asyncio.sleep(_TICK_S)
                    late_s = self._loop.time() - due_s
                    self._tick(max([late_s, *(of() for of in self.queue_delays)]))
            finally:
                while self._waiting:
                    self._waiting.pop().arrival.turn_away()

    def _tick(self, delay_s: float) -> None:
        waiting, now_s = self._waiting, self._loop.time()
        is_behind = delay_s * 1000.0 > limits.ADMISSION_DELAY_MS_MAX
        if is_behind and waiting and self.is_serving:
            self.behind_s = now_s
        self._rate.on_tick(
            is_behind=is_behind,
            expected=sum(count() for count in self.expected),
            most=math.inf if self.is_serving else _REFUSED_PER_TICK_MAX,
        )
        if self.is_serving:
            self.report.on_delay(max(delay_s, now_s - waiting[0].since_s) if waiting else delay_s)
        while waiting and (now_s - waiting[0].since_s) * 1000.0 > limits.ADMISSION_WAIT_MS_MAX:
            arrival, port, _ = waiting.popleft()
            self._turn_away(port, arrival)
        while waiting and self._rate.take():
            waiting.pop().arrival.admit()

    def _turn_away(self, port: str, arrival: Arrival) -> None:
        arrival.turn_away()
        if self.is_serving:
            self.report.on_turned_away(port, Shortage.CPU)


class PacedAddresses:
    """The addresses whose new connections wait, at a port that must answer all others at once."""

    def __init__(self) -> None:
        self._is_paced: dict[str, bool] = {}

    def __contains__(self, address: str) -> bool:
        return self._is_paced.get(address, False)

    def add(self, address: str) -> None:
        """Pace an address, unless it is exempt."""
        self._set(address, is_paced=self._is_paced.get(address, True))

    def exempt(self, address: str) -> None:
        """Never pace an address."""
        self._set(address, is_paced=False)

    def _set(self, address: str, *, is_paced: bool) -> None:
        self._is_paced.pop(address, None)
        self._is_paced[address] = is_paced
        if len(self._is_paced) > _ADDRESSES_MAX:
            del self._is_paced[next(iter(self._is_paced))]


class PortGate(NamedTuple):
    """The admission queue, and the name of the port whose connections wait in it."""

    admission: Admission
    port: str
    only: PacedAddresses | None = None
    """The addresses that the queue applies to, if it does not apply to all."""

    def admits_now(self, peer: object) -> bool:
        """Admit a connection from a socket address if it need not wait."""
        if self.only is not None and not (
            isinstance(peer, tuple) and counted_as(peer[0]) in self.only
        ):
            return True
        return self.admission.admits_now()
