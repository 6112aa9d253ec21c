"""Keeps the calls in each second of the wall clock close to an overloaded limit. Pure.

A limit admits calls at an even pace. If calls pause by chance at the end of a second, that second
stays below the limit. A second that risks this therefore *catches up*: it admits calls ahead of the
pace, until it has enough.
"""

from __future__ import annotations

import math

SHORTFALL, EXCESS = 0.05, 0.02
"""Under steady overload, a second may miss the rate by these fractions."""
_DEVIATIONS = 4.0
"""A second that catches up fails only if its arrivals fall short by this many standard deviations.

A higher value makes seconds catch up sooner, and so makes the calls less even.
"""
_CLOCK_STEP_S = 0.02
"""A larger shift of the wall clock means that it was set."""
_SHARE_SHORTFALL = 0.04
"""Less than `SHORTFALL`, because the shares add up to less than the whole while they change."""


def second_left_s(wall_ms: int) -> float:
    """Return the time until the wall clock's next full second."""
    return (1000 - wall_ms % 1000) / 1000.0


def catching_up_s(missing: int, demand_per_s: float, deviations: float = _DEVIATIONS) -> float:
    """Return the time in which `missing` more calls will almost certainly arrive."""
    # The square root of a count of random arrivals has a standard deviation of one half.
    return (math.sqrt(missing) + deviations / 2.0) ** 2 / demand_per_s


class ShareSeconds:
    """Compares a client's calls in the current second with what its share allows in that second."""

    def __init__(self, ends_s: float) -> None:
        """Begin at `ends_s`, when the current second ends, because its calls were not counted."""
        self.ends_s = ends_s
        self.admitted = 0
        self._has_begun = False
        self._allowed = self._calls_per_s = self._margin = 0.0
        self._deviations = _DEVIATIONS

    def __repr__(self) -> str:
        return f"<ShareSeconds admitted={self.admitted} allowed={self._allowed:.1f}>"

    def on_share(self, share: float, limit_per_s: float, holders: int, now_s: float) -> None:
        """Use a new share for the rest of the second."""
        self.advance(now_s)
        calls_per_s = share * limit_per_s
        self._allowed += (calls_per_s - self._calls_per_s) * (self.ends_s - now_s)
        self._calls_per_s, self._margin = calls_per_s, EXCESS * limit_per_s / holders
        # Among many clients, one that falls short matters less to the total.
        self._deviations = _DEVIATIONS * (2 / holders) ** 0.25

    def agrees_with(self, ends_s: float) -> bool:
        """Whether a second ends at about `ends_s`. That changes when the wall clock is set."""
        return abs(math.remainder(ends_s - self.ends_s, 1.0)) < _CLOCK_STEP_S

    def advance(self, now_s: float) -> None:
        """Move on to the second that contains `now_s`."""
        if now_s >= self.ends_s:
            self.ends_s += 1 + int(now_s - self.ends_s)
            self._has_begun, self._allowed, self.admitted = True, self._calls_per_s, 0

    @property
    def is_full(self) -> bool:
        """Whether one more call would exceed the share and this client's part of `EXCESS`."""
        return self._has_begun and self.admitted + 1 > self._allowed + self._margin

    def is_behind(self, demand_per_s: float, now_s: float) -> bool:
        """Whether the second must catch up."""
        missing = math.ceil((1.0 - _SHARE_SHORTFALL) * self._allowed) - self.admitted
        if not self._has_begun or missing <= 0 or not demand_per_s:
            return False
        return self.ends_s - now_s <= catching_up_s(missing, demand_per_s, self._deviations)
