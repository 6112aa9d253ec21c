"""The arithmetic of a counter, which nodes and clients must do alike. Pure."""

from __future__ import annotations

import math
from typing import NamedTuple

_MEMORY_S = 5.0
_MEMORY_CALLS = 20
_ROUNDING = 1e-9


class Bucket(NamedTuple):
    """The parameters of a counter, which works as a leaky bucket.

    Each admitted call raises the counter by one. The counter drains at `calls_per_s`, and has room
    for `burst` calls.
    """

    calls_per_s: float
    burst: float
    wait_s: float = 0.0
    cold_calls: float = 0.0
    cold_s: float = 0.0
    """In its first `cold_s` seconds, a new counter admits only `cold_calls` calls in total."""
    ceiling: int = 0
    """The most calls that are admitted in a second of the clock; 0 for no cap.

    The cap applies only while the counter is overloaded. Even then calls pause by chance, and the
    next second would admit the room gained in a pause on top of the rate.
    """

    @property
    def capacity(self) -> float:
        """The highest level: the burst, and the calls that may queue for `wait_s`."""
        return self.burst + self.wait_s * self.calls_per_s

    @property
    def is_spaced(self) -> bool:
        """Whether the rate is stated for less than a second, which asks for even calls."""
        return 0.0 < self.cold_s < 1.0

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
        return asked * math.exp(-seconds / self.memory_s)

    @property
    def memory_s(self) -> float:
        """The time in which `faded` reduces a count by the factor e."""
        return max(_MEMORY_S, _MEMORY_CALLS / self.calls_per_s)
