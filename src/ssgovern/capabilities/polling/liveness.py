"""Decides when the program at the other end of a stream has died (ADR 120). Pure.

Invariants: a stall of this node counts against no program; nothing is declared dead while the node
is unfit, while the cluster is overloaded, or together with most of the streams of the node or of
one proxy.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from ssgovern import limits
from ssgovern.core.registry.expiry_hold import ExpiryHold
from ssgovern.core.registry.proxy_failures import ProxyFailures
from ssgovern.core.registry.silence import ClientOrigin, Silence, late_after_ms

TICK_MS = 250
RECONNECT_MS = 1_000
"""The time that a program has to open another stream after its connection has closed."""
_MASS_WINDOW_MS = 5_000
_MASS_CLOSES_MIN, _MASS_CLOSES_ALWAYS = 2, 1_000
"""Two suffice, since a lease expires without a release. A thousand cannot return in time."""


class Heartbeats:
    """What is known about the life of one stream's program. Times are of one monotonic clock."""

    __slots__ = ("heard_ms", "late_after_ms", "origin", "source", "timeout_ms")

    def __init__(self, now_ms: float, timeout_ms: float) -> None:
        self.heard_ms = now_ms
        self.timeout_ms = timeout_ms
        self.late_after_ms = late_after_ms(timeout_ms, limits.STREAM_HEARTBEAT_MS)
        self.origin: ClientOrigin | None = None
        """Where the program runs, while it has an instance."""
        self.source = ""
        """The address from which the connection comes, which may be a proxy's."""

    def silence(self, now_ms: float) -> Silence:
        """Return how long the program has been silent."""
        return Silence(now_ms - self.heard_ms, self.late_after_ms, self.timeout_ms)


class Liveness:
    """Watches the streams of one node."""

    def __init__(self, hold: ExpiryHold, mass_share: float, now_ms: float) -> None:
        """If more than `mass_share` of the streams close together, a proxy has probably failed."""
        self._hold = hold
        self._mass_share = mass_share
        self._open: dict[Heartbeats, None] = {}
        self._closed_ms: dict[Heartbeats, float] = {}
        losses_min = _MASS_CLOSES_MIN if mass_share < 1.0 else math.inf
        self._proxies = ProxyFailures[Heartbeats](losses_min, hold_ms=0)
        self._tick_ms = now_ms
        self._first_due_ms = math.inf
        """No open stream times out earlier, so most ticks look at none."""
        self._mass_until_ms = now_ms
        hold.silence.watch(
            lambda: [stream for stream in self._open if stream.origin],
            lambda stream: stream.silence(self._tick_ms),
            lambda stream: stream.origin,
        )

    def streams(self) -> Collection[Heartbeats]:
        """Return the open streams."""
        return self._open

    def on_opened(self, stream: Heartbeats) -> None:
        """Start watching a stream."""
        self._open[stream] = None
        self._first_due_ms = min(self._first_due_ms, stream.heard_ms + stream.timeout_ms)

    def on_lost(self, stream: Heartbeats, now_ms: float) -> None:
        """Handle a connection that has ended without a goodbye, as at a program's exit."""
        if stream in self._open:
            del self._open[stream]
            self._closed_ms[stream] = now_ms
            if stream.origin:
                self._proxies.on_lost(stream.source, stream, now_ms)

    def forget(self, stream: Heartbeats) -> None:
        """Stop watching a stream that one side has closed on purpose."""
        self._open.pop(stream, None)

    def on_tick(self, now_ms: float, *, is_fit: bool) -> list[Heartbeats]:
        """Return the streams of dead programs. Call this every `TICK_MS`; later is a stall."""
        self._discount_stall(now_ms)
        dead = []
        for stream in self._timed_out(now_ms):
            if is_fit and not self._is_held(stream, now_ms - stream.heard_ms - stream.timeout_ms):
                del self._open[stream]
                dead.append(stream)
        sources = (stream.source for stream in self._open if stream.origin)
        has_proxy_failed = self._proxies.on_tick(sources, lambda stream: stream.origin, now_ms)
        if has_proxy_failed or self._is_mass_close():
            self._mass_until_ms = now_ms + _MASS_WINDOW_MS
        for stream in [
            heartbeats
            for heartbeats, at_ms in self._closed_ms.items()
            if now_ms - at_ms >= RECONNECT_MS
        ]:
            del self._closed_ms[stream]
            # In doubt, the lease is left to expire.
            if is_fit and now_ms >= self._mass_until_ms and not self._is_held(stream, 0.0):
                dead.append(stream)
        return dead

    def _timed_out(self, now_ms: float) -> list[Heartbeats]:
        if now_ms < self._first_due_ms:
            return []
        due_ms = {stream: stream.heard_ms + stream.timeout_ms for stream in self._open}
        self._first_due_ms = min(due_ms.values(), default=math.inf)
        return [stream for stream, at_ms in due_ms.items() if now_ms >= at_ms]

    def _discount_stall(self, now_ms: float) -> None:
        stall_ms, self._tick_ms = now_ms - self._tick_ms - TICK_MS, now_ms
        if stall_ms > TICK_MS:
            for stream in self._open:
                stream.heard_ms = min(stream.heard_ms + stall_ms, now_ms)
            # These programs could not reach this node, and may not have tried another one yet.
            self._mass_until_ms = max(self._mass_until_ms, now_ms + 2 * RECONNECT_MS)

    def _is_mass_close(self) -> bool:
        closed = len(self._closed_ms)
        if closed < _MASS_CLOSES_MIN or self._mass_share >= 1.0:
            return False
        is_most = closed > self._mass_share * (closed + len(self._open))
        return is_most or closed > _MASS_CLOSES_ALWAYS

    def _is_held(self, stream: Heartbeats, overdue_ms: float) -> bool:
        hold, timeout_ms = self._hold, stream.timeout_ms
        return hold.postpones(overdue_ms, timeout_ms) or (
            stream.origin is not None
            and hold.silence.delays(stream, stream.origin, overdue_ms, timeout_ms)
        )
