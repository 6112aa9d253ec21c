"""Postpones expiry while some node of the cluster keeps clients waiting (ADR 138). Pure.

A client that a node has turned away cannot send heartbeats, so its silence is no evidence that it
is dead. Leases, TTL checks and the grace period of a closed connection all follow this one rule.

Invariants: without overload, nothing is postponed; nothing is postponed by more than
`limits.EXPIRY_HOLD_MS_MAX`.
"""

from __future__ import annotations

import math

from ssgovern import limits
from ssgovern.core.registry.silence import MassSilence


class ExpiryHold:
    """Knows how long ago any node was last overloaded. Times are of one monotonic clock."""

    def __init__(self, silence: MassSilence | None = None) -> None:
        self.silence = silence or MassSilence()
        """The other reason to postpone an expiry. Every timer that consults this hold needs it."""
        self._overloaded_ms = -math.inf
        self._now_ms = 0.0

    def on_overload(self, now_ms: float) -> None:
        """Record that this node or another one is behind, or has turned a client away."""
        self._overloaded_ms = self._now_ms = now_ms

    def on_tick(self, now_ms: float) -> None:
        """Advance the clock."""
        self._now_ms = now_ms

    @property
    def is_active(self) -> bool:
        """Whether clients may still be reconnecting after an overload."""
        return self.postpones(0.0, 0.0)

    def postpones(self, overdue_ms: float, ttl_ms: float) -> bool:
        """Whether a deadline that passed `overdue_ms` ago must not take effect yet.

        A client gets a whole TTL after the overload, because it may not retry a failed renewal.
        """
        calm_ms = self._now_ms - self._overloaded_ms
        may_be_waiting = calm_ms < max(ttl_ms, limits.EXPIRY_HOLD_MS_MIN)
        return may_be_waiting and overdue_ms < limits.EXPIRY_HOLD_MS_MAX
