"""The dependencies of the core of governed calls: time, randomness, a lock and a few services.

Tests pass a simulated clock and a seeded generator; `Governor` passes the real ones.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from threading import RLock

from ssgovern.sdk.calls.context import ANONYMOUS, CallerIdentity
from ssgovern.sdk.calls.records.counts import CallCounts


@dataclass(slots=True, kw_only=True)
class GovernorRuntime:
    """The clocks, lock and services that a governor shares among its targets and guards."""

    clock: Callable[[], float]
    """Monotonic seconds."""
    wall_s: Callable[[], float]
    rng: Random
    log: Callable[[int, str], None]
    """Receives a level and a message. It is called under the lock, so it must not block."""
    loop_lag_s: Callable[[], float]
    """Returns the recent lag of the calling thread's event loop, in seconds."""
    counts: CallCounts
    lock: RLock = field(default_factory=RLock)
    """The lock that protects all state of a governor's core.

    It is re-entrant because the garbage collector can end an abandoned call, and may do so in a
    thread that already holds the lock.

    Code that runs for every call uses `acquire` and `release`, because `with` costs three times as
    much. It calls `acquire` inside the `try` block, so that an exception from a signal handler
    cannot leave the lock held.
    """
    identity: CallerIdentity = ANONYMOUS
    """The identity used for calls that are made while no request is being served."""
    zone: str = ""
    cluster_id: Callable[[], bytes] = bytes
    """Returns the id from which members' keys derive; empty while it is not known."""
    has_no_proxies: bool = False
    """Whether the program has stated that no reverse proxy is in front of it."""
