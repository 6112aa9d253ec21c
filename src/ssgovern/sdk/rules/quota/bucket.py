"""The arithmetic of a token bucket, which nodes and clients must do alike. Pure."""

from __future__ import annotations

import math
from typing import NamedTuple

from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.model import LimitRule

WHOLE = 1_000_000
DEMAND_MAX = 1_000 * WHOLE
_MEMORY_S, _MEMORY_CALLS = 5.0, 20
"""A count of recent requests covers about this time, or the time of this many calls if longer."""
_ROUNDING = 1e-9


class CallDecision(NamedTuple):
    """Whether a call is admitted, and how long it waits before it starts or should be retried."""

    admitted: bool
    delay_s: float = 0.0


ADMITTED = CallDecision(admitted=True)
CLOSED = CallDecision(admitted=False, delay_s=limits.QUOTA_LEASE_MS / 1000.0)


class CounterState(NamedTuple):
    """A counter as a node or a client knows it."""

    used: float = 0.0
    """How much of the burst is used now."""
    asked: float = 0.0
    """The recent requests of all clients, with exponential decay."""


class GrantedShare(NamedTuple):
    """The primary's answer to a report; see `ShareGrant` in quota.proto."""

    share: int
    due: int
    holders: int
    contended: bool
    cold: bool = False
    recovering: bool = False


class Bucket(NamedTuple):
    """The settings of a token bucket, whose state is the number of `used` tokens.

    Each admitted call uses one of `burst` tokens, and used tokens drain at `calls_per_s`.
    """

    calls_per_s: float
    burst: float
    wait_s: float = 0.0

    @classmethod
    def of(cls, rule: LimitRule) -> Bucket:
        """Return the bucket of a rule, with the same default burst as an unshared limit."""
        assert rule.rate is not None, "only rate limits are shared"
        calls, per_s = rule.rate
        return cls(calls / per_s, rule.burst or max(1, calls), rule.wait_s)

    @property
    def capacity(self) -> float:
        """The highest level: the burst, and the calls that may queue for `wait_s`."""
        return self.burst + self.wait_s * self.calls_per_s

    def has_room(self, used: float) -> bool:
        """Whether one more call is admitted, possibly after a delay."""
        return used + 1.0 <= self.capacity + _ROUNDING

    def delay_s(self, used: float) -> float:
        """Return how long a call must wait until the level `used` has drained to `burst`."""
        return max(0.0, used - self.burst) / self.calls_per_s

    def drained(self, used: float, seconds: float) -> float:
        """Return how much of `used` is left after draining for some time."""
        return max(0.0, used - seconds * self.calls_per_s)

    def faded(self, asked: float, seconds: float) -> float:
        """Return a count of recent requests, reduced exponentially for the time that has passed."""
        return asked * math.exp(-seconds / max(_MEMORY_S, _MEMORY_CALLS / self.calls_per_s))
