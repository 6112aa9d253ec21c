"""Measures the rate of a client's calls under a divided limit. Pure."""

from __future__ import annotations

import math

from ssgovern import limits

_RECENT_S, _USUAL_S = 0.3, 2.0
_JUMP_DEVIATIONS = 4.0
"""The change of rate, in standard deviations, that counts as a jump in demand.

The threshold is high because a jump resizes this process's share. If noise is mistaken for a jump
and the primary then fails, the share stays wrong until the failover.
"""


class DemandMeter:
    """Estimates a rate of calls.

    It averages over several seconds to remove noise, but follows a sudden large change at once.
    """

    def __init__(self) -> None:
        self.per_s = 0.0
        self._recent_per_s = 0.0
        self._age_s = 0.0
        """The time since the last jump."""

    @property
    def is_steady(self) -> bool:
        """Whether the rate has not jumped lately."""
        return self._age_s >= _USUAL_S / 2

    def add(self, calls: int, seconds: float) -> None:
        """Record the calls of the last `seconds`."""
        self._recent_per_s += (calls / seconds - self._recent_per_s) * weight_of(seconds, _RECENT_S)
        # Just after a jump in the rate, let a smaller difference count as another jump, which
        # replaces the estimate. The first measurement after a jump is inexact, because the period
        # that it covers usually began before the jump.
        is_fresh = self._age_s < 1.5 * limits.QUOTA_REPORT_MS / 1000.0
        if not self._age_s or self._differs(calls / seconds, seconds * (4 if is_fresh else 1)):
            self.per_s = self._recent_per_s = calls / seconds
            self._age_s = seconds
        elif self._differs(self._recent_per_s, 2 * _RECENT_S):
            self.per_s, self._age_s = self._recent_per_s, seconds
        else:
            self._age_s = min(self._age_s + seconds, max(seconds, _USUAL_S))
            self.per_s += (calls / seconds - self.per_s) * seconds / self._age_s

    def _differs(self, per_s: float, seconds: float) -> bool:
        """Whether a measured rate differs from the estimate by more than random noise."""
        noise = math.sqrt(max(per_s, self.per_s) * seconds)
        return abs(per_s - self.per_s) * seconds > _JUMP_DEVIATIONS * noise


def weight_of(seconds: float, memory_s: float) -> float:
    """Return the weight of the last `seconds` in an exponential average."""
    return 1.0 - math.exp(-seconds / memory_s)
