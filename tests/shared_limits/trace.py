"""The calls under a shared limit, beside those that one ideal bucket would have admitted."""

from __future__ import annotations

from bisect import bisect_left
from typing import NamedTuple


def _count(times: list[float], since: float, until: float) -> int:
    return bisect_left(times, until) - bisect_left(times, since)


class Period(NamedTuple):
    """The calls that started in some period, and in each interval of 1 s within it."""

    calls: int
    seconds: list[int]

    @classmethod
    def of(cls, times: list[float], since: float, until: float) -> Period:
        """Count the sorted `times`. An interval begins every 50 ms."""
        starts = (since + step / 20 for step in range(int((until - since - 1) * 20) + 1))
        return cls(_count(times, since, until), [_count(times, at, at + 1) for at in starts])


class Comparison(NamedTuple):
    """One period under the shared limit, and under an ideal bucket."""

    shared: Period
    ideal: Period

    def __repr__(self) -> str:
        return ", ".join(
            f"{name} {calls} ({min(seconds, default=0)}-{max(seconds, default=0)} in 1 s)"
            for name, (calls, seconds) in self._asdict().items()
        )

    @property
    def ratio(self) -> float:
        return self.shared.calls / self.ideal.calls

    @property
    def excess(self) -> int:
        """The most calls by which any interval of 1 s exceeds the ideal bucket."""
        return max(a - b for a, b in zip(self.shared.seconds, self.ideal.seconds, strict=True))


class Trace:
    """The calls of all processes."""

    def __init__(self, rate: float, burst: float | None = None, wait_s: float = 0.0) -> None:
        self._rate, self._burst, self._wait_s = rate, burst or rate, wait_s
        self.arrived: list[float] = []
        self.started: list[float] = []
        self.longest_wait_s = 0.0

    def add(self, arrived: float, decided: float, admitted: bool) -> None:
        self.arrived.append(arrived)
        self.started += [decided] * admitted
        self.longest_wait_s = max(self.longest_wait_s, decided - arrived)

    def compare(self, since: float, until: float) -> Comparison:
        """Compare a period with one bucket that has received all calls from the first on."""
        tokens, last, ideal = self._burst, min(self.arrived), []
        for at in sorted(self.arrived):
            tokens, last = min(self._burst, tokens + (at - last) * self._rate), at
            delay_s = max(0.0, 1.0 - tokens) / self._rate
            if delay_s <= self._wait_s:
                tokens -= 1.0
                ideal.append(at + delay_s)
        shared = sorted(self.started)
        return Comparison(Period.of(shared, since, until), Period.of(ideal, since, until))
