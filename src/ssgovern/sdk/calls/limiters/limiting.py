"""Limits of one process: rates, bulkheads and adaptive concurrency.

Pure: the caller passes the time in and does the locking. A call that must wait gets a `Ticket`.

Invariants: over any period, a rate limit admits at most `burst + rate * period` calls. A bulkhead
never admits a call beyond its limit, and serves waiting calls in order. Changing a limit's settings
does not reset its counts.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from math import inf
from typing import Protocol

from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.model import AdaptivePolicy, LimitRule

ADAPTIVE_START = 20
ADAPTIVE_WINDOW_S = 0.1
ADAPTIVE_WINDOW_CALLS = 10
"""The fewest calls that a measuring window needs before an adaptive limit is adjusted.

The window must also have lasted `ADAPTIVE_WINDOW_S`.
"""
ADAPTIVE_DECREASE = 0.9
ADAPTIVE_INCREASE = 0.02
_ROUNDING_CALLS = 1e-3
"""A tolerance, in calls, so that rounding errors do not reject the last call of a burst."""


class Ticket:
    """A call's wait for a limit.

    The wait ends when `settle` is called, or else after `wait_s`. In both cases, `granted` then
    says whether the call may go on.
    """

    __slots__ = ("granted", "is_settled", "wait_s", "wake")

    def __init__(self, wait_s: float, granted: bool) -> None:
        self.wait_s = wait_s
        self.granted = granted
        self.is_settled = False
        self.wake: Callable[[], object] | None = None
        """The callback that wakes the waiter. After setting it, the waiter must check `is_settled`
        before it sleeps.
        """

    def __repr__(self) -> str:
        return f"<Ticket {self.wait_s:g} s granted={self.granted} settled={self.is_settled}>"

    def settle(self, granted: bool) -> None:
        """End the wait with a decision. Any thread may call this."""
        self.granted = granted
        self.is_settled = True
        wake = self.wake
        if wake is not None:
            wake()


class Limiter(Protocol):
    """The counters of one limit rule, whether the limit is local or shared by all instances."""

    def take(self, key: str, now_s: float, /) -> Ticket | float | None:
        """Decide whether a call may go on.

        Return None if it is admitted, or a ticket if it must wait. If it is rejected, return the
        number of seconds after which to try again.
        """

    def refund(self, key: str, /) -> None:
        """Undo an admission, because the call was rejected by a later rule."""

    def configure(self, rule: LimitRule, /) -> None:
        """Apply new settings and keep the counts."""

    def close(self) -> None:
        """Release resources: the rule is gone."""


class RateLimiter:
    """Limits a rate with the generic cell rate algorithm.

    For each key, it stores only the time at which the key's bucket will be full again.
    """

    __slots__ = ("_burst", "_full_at", "_interval_s", "_last_s", "_room_s", "_rule")

    def __init__(self, rule: LimitRule) -> None:
        self._full_at: OrderedDict[str, float] = OrderedDict()
        self._last_s = 0.0
        self._interval_s = self._burst = inf
        self.configure(rule)

    def __repr__(self) -> str:
        return f"<RateLimiter every {self._interval_s:g} s keys={len(self._full_at)}>"

    def take(self, key: str, now_s: float) -> Ticket | float | None:
        """Admit a call, delay it by at most the rule's `wait`, or reject it."""
        self._last_s = now_s
        full_at = self._full_at
        due_s = full_at.get(key)
        if due_s is None:
            if len(full_at) >= limits.LIMIT_KEYS_MAX:
                full_at.popitem(last=False)
        elif key:
            # Mark the key as recently used even if the call is rejected. Otherwise a flood of other
            # keys would evict the key and so reset its counter.
            full_at.move_to_end(key)
        if due_s is None or due_s < now_s:
            due_s = now_s
        early_s = due_s - now_s - self._room_s
        if early_s <= 0.0:
            full_at[key] = due_s + self._interval_s
            return None
        if early_s > self._rule.wait_s:
            return early_s
        full_at[key] = due_s + self._interval_s
        return Ticket(early_s, granted=True)

    def refund(self, key: str) -> None:
        """Return the token of a call that was not made."""
        if key in self._full_at:
            self._full_at[key] -= self._interval_s

    def configure(self, rule: LimitRule) -> None:
        """Apply new settings. Tokens that a key has used stay used, up to the new burst size."""
        assert rule.rate is not None, "only rules with a rate get a RateLimiter"
        self._rule = rule
        calls, per_s = rule.rate
        interval_s, burst = (per_s / calls, rule.burst or max(1, calls)) if calls else (inf, 0)
        if (interval_s, burst) == (self._interval_s, self._burst):
            return
        last_s = self._last_s
        self._full_at = OrderedDict(
            (key, last_s + min((due_s - last_s) / self._interval_s, burst) * interval_s)
            for key, due_s in self._full_at.items()
            if due_s > last_s and calls
        )
        self._interval_s, self._burst = interval_s, burst
        self._room_s = (burst - 1 + _ROUNDING_CALLS) * interval_s

    def close(self) -> None:
        """Do nothing. A delayed call need not be woken: it goes on by itself after its delay."""


class BulkheadPermits:
    """The concurrency limit of one key, with its running and waiting calls.

    For an adaptive limit, it also holds the measurements of the current time window.
    """

    __slots__ = ("calls", "in_use", "limit", "peak", "queue", "slow_calls", "window_s")

    def __init__(self, limit: float, now_s: float) -> None:
        self.limit = limit
        self.in_use = 0
        self.queue: OrderedDict[Ticket, None] = OrderedDict()
        self.window_s = now_s
        self.peak = self.calls = self.slow_calls = 0


class Bulkhead:
    """Limits concurrent calls, either to a fixed number or adaptively for a target latency.

    The adaptive limit grows additively and shrinks multiplicatively. The target latency is
    configured and not learned from the calls, because a process that starts under overload would
    take the overloaded latency for normal.
    """

    __slots__ = ("_loop_lag_s", "_places", "_rule", "_sweep_at")

    def __init__(self, rule: LimitRule, loop_lag_s: Callable[[], float]) -> None:
        self._rule = rule
        self._loop_lag_s = loop_lag_s
        self._places: dict[str, BulkheadPermits] = {}
        self._sweep_at = limits.LIMIT_KEYS_MAX

    def __repr__(self) -> str:
        return f"<Bulkhead {self._rule.id} keys={len(self._places)}>"

    def usage(self) -> tuple[int, int, int]:
        """Return the places in use, the waiting calls, and the lowest limit of any key."""
        every = self._places.values()
        lowest = min((places.limit for places in every), default=self._bounded(ADAPTIVE_START))
        return sum(p.in_use for p in every), sum(len(p.queue) for p in every), int(lowest)

    def take(self, key: str, now_s: float) -> Ticket | float | None:
        """Give a call a place, queue it, or reject it."""
        places = self._places.get(key) or self._add(key, now_s)
        in_use = places.in_use + 1
        if in_use <= places.limit:
            places.in_use = in_use
            if in_use > places.peak:
                places.peak = in_use
            return None
        if not self._rule.wait_s or len(places.queue) >= limits.BULKHEAD_WAITING_MAX:
            return 0.0
        ticket = Ticket(self._rule.wait_s, granted=False)
        places.queue[ticket] = None
        return ticket

    def withdraw(self, key: str, ticket: Ticket) -> None:
        """Remove a ticket that was not settled from the queue."""
        del self._places[key].queue[ticket]

    def release(self, key: str, now_s: float, duration_s: float) -> None:
        """Free the place of a call that has ended."""
        places = self._places[key]
        places.in_use -= 1
        if self._rule.adaptive is not None:
            self._adapt(places, self._rule.adaptive, now_s, duration_s)
        if places.queue:
            self._serve(places)

    def refund(self, key: str) -> None:
        """Free a place whose call was never made, so there is no latency to record."""
        places = self._places[key]
        places.in_use -= 1
        self._serve(places)

    def configure(self, rule: LimitRule) -> None:
        """Apply new settings. Calls in flight keep their places."""
        self._rule = rule
        for places in self._places.values():
            places.limit = self._bounded(places.limit)
            self._serve(places)

    def close(self) -> None:
        """Let all waiting calls through."""
        for places in self._places.values():
            places.limit = inf
            self._serve(places)

    def _bounded(self, limit: float) -> float:
        adaptive = self._rule.adaptive
        if adaptive is None:
            return self._rule.concurrency or 0
        return max(adaptive.least, min(adaptive.most, limit))

    def _add(self, key: str, now_s: float) -> BulkheadPermits:
        if len(self._places) >= self._sweep_at:
            self._places = {k: p for k, p in self._places.items() if p.in_use or p.queue}
            # The remaining keys have calls in flight and cannot be dropped. Sweep again only when
            # their number has doubled, so that not every new key causes a scan.
            self._sweep_at = max(limits.LIMIT_KEYS_MAX, 2 * len(self._places))
        places = self._places[key] = BulkheadPermits(self._bounded(ADAPTIVE_START), now_s)
        return places

    def _serve(self, places: BulkheadPermits) -> None:
        while places.queue and places.in_use + 1 <= places.limit:
            places.in_use += 1
            places.peak = max(places.peak, places.in_use)
            places.queue.popitem(last=False)[0].settle(granted=True)

    def _adapt(
        self, places: BulkheadPermits, policy: AdaptivePolicy, now_s: float, duration_s: float
    ) -> None:
        places.calls += 1
        if duration_s > policy.median_s:
            places.slow_calls += 1
        if places.calls < ADAPTIVE_WINDOW_CALLS or now_s - places.window_s < ADAPTIVE_WINDOW_S:
            return
        lags = policy.loop_lag_s is not None and self._loop_lag_s() > policy.loop_lag_s
        if lags or 2 * places.slow_calls >= places.calls:
            # Lower the limit. If the calls never reached it, start from their peak concurrency
            # instead, because a limit that is still above the peak would have no effect.
            places.limit = self._bounded(min(places.limit, places.peak) * ADAPTIVE_DECREASE)
        elif 2 * places.peak >= places.limit:
            places.limit = self._bounded(places.limit + max(1.0, places.limit * ADAPTIVE_INCREASE))
        places.window_s, places.peak = now_s, places.in_use
        places.calls = places.slow_calls = 0
