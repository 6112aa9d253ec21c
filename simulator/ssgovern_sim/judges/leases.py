"""Checks lease lifetimes against the log. See `sim.clients.lease_keeper`."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from ssgovern_sim.judges.ledger import ShardLedger

if TYPE_CHECKING:
    from ssgovern.sdk.client.registrations.registrar import LeaseGrant
    from ssgovern_sim.world.world import World

_FAST_CLOCK = 1.03
"""The fastest that a simulated clock runs, relative to true time. The slowest is its inverse."""
_LATE_S = 4.0
"""How late a lease may expire.

This allows for the tick interval, for requests that arrive late, and for the time to commit the
expiry.
"""


class Promises:
    """Checks that a lease never expires early, and expires at most slightly late (S4)."""

    def __init__(self, world: World, fail: Callable[[str], None]) -> None:
        self._world = world
        self._fail = fail
        self._until: dict[bytes, float] = {}
        """The time until which each lease must stay alive, by lease id."""
        self._last_request: dict[bytes, tuple[float, float]] = {}
        """The time of each lease's last request and its TTL in seconds, by lease id."""

    def on_request(self, lease: LeaseGrant) -> None:
        """Record the present time as the lease's latest use, when a request starts or ends."""
        self._last_request[lease.id] = self._world.now, lease.ttl_ms / 1000.0

    def promised(self, lease: LeaseGrant, sent: float) -> None:
        """Record an acknowledged request for a lease, which was sent at the time `sent`.

        The lease must now live for at least its TTL, counted from that time.
        """
        until = sent + lease.ttl_ms / 1000.0 / _FAST_CLOCK
        self._until[lease.id] = max(self._until.get(lease.id, 0.0), until)

    def taken_back(self, lease: LeaseGrant) -> None:
        """Record that the holder released the lease."""
        self._until.pop(lease.id, None)

    def is_unknown(self, lease: LeaseGrant) -> None:
        """Handle a node's report that a lease is unknown or empty.

        That is a violation if the lease's TTL has not elapsed yet.
        """
        until = self._until.pop(lease.id, 0.0)
        if self._world.now < until:
            self._fail(
                f"S4: lease {lease.id.hex()[:8]} is unknown {until - self._world.now:.3f} s "
                "before its TTL elapsed"
            )

    def on_ended(self, session_id: bytes) -> None:
        """Check a committed session end: if the session is a lease, its TTL must have elapsed."""
        until = self._until.pop(session_id, 0.0)
        if self._world.now < until:
            self._fail(
                f"S4: lease {session_id.hex()[:8]} ended {until - self._world.now:.3f} s "
                "before its TTL elapsed"
            )

    def may_still_live(self, shard: ShardLedger, session_id: bytes, hold_s: float) -> bool:
        """Whether a lease that its holder has stopped using may still be alive.

        If the result is False, the lease should have expired by now.
        """
        last = self._last_request.get(session_id)
        if last is None:
            return False
        since, ttl_s = last
        for entry in reversed(shard.entries):
            if entry.record.HasField("epoch_started"):
                # A new primary gives the lease a full TTL again.
                since = max(since, entry.when)
                break
        return self._world.now <= since + ttl_s * _FAST_CLOCK + hold_s + _LATE_S
