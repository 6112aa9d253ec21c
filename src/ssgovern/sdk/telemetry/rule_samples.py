"""Samples of the rules in this process: refusals, retries, open breakers and load. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping

from ssgovern.sdk.calls.records.counts import (
    CALLEE_SIDE,
    CELLS_PER_DOUBLING,
    LIMITED,
    REFUSED,
    RETRIED_SIDE,
    SWITCHED,
    CallSeries,
)
from ssgovern.sdk.calls.records.state import GovernorState
from ssgovern.sdk.telemetry.messages import Measurement

ZEROS_S = 60.0
"""How long a series that has fallen to zero is still reported, so that alarms see it recover."""

_Series = tuple[str, tuple[tuple[str, str], ...]]


class RuleSampler:
    """The samples of one service."""

    def __init__(self) -> None:
        self._loads = 0.0
        self._looks = 0
        self._quiet_s: dict[_Series, float] = {}

    def note_load(self, load: float) -> None:
        """Record one sample of the service's concurrency utilization."""
        self._loads += load
        self._looks += 1

    def read(
        self, calls: Iterable[CallSeries], state: GovernorState | None, period_s: float
    ) -> list[Measurement]:
        """Compute one period's samples from its calls and the governor's state."""
        rates: dict[_Series, float] = {}
        for series in calls:
            callee = ("service", series.callee)
            amount: float = series.calls
            key: _Series
            if series.status_class in (REFUSED, SWITCHED, LIMITED):
                at = ("at", "callee" if series.side == CALLEE_SIDE else "caller")
                key = "process.calls.refused", (at, callee)
            elif series.side == RETRIED_SIDE:
                key = "process.calls.retried", (callee,)
            elif series.side == CALLEE_SIDE:
                # By Little's law, the mean number of calls in flight is the sum of their durations
                # divided by the length of the period.
                key, amount = ("process.calls.in_flight", ()), _seconds_in(series.cells)
            else:
                continue
            rates[key] = rates.get(key, 0.0) + amount / period_s
        if state is not None:
            for name, breakers in (
                ("process.breakers.open", state.open_breakers),
                ("process.instances.ejected", state.ejected),
            ):
                for service, count in Counter(breaker.service for breaker in breakers).items():
                    rates[name, (("service", service),)] = count
        quiet_s = {
            key: elapsed_s + period_s
            for key, elapsed_s in self._quiet_s.items()
            if elapsed_s < ZEROS_S
        }
        self._quiet_s = quiet_s | dict.fromkeys(rates, 0.0)
        readings = [Measurement(key[0], rates.get(key, 0.0), key[1]) for key in self._quiet_s]
        if self._looks:
            readings.append(Measurement("process.load", self._loads / self._looks))
            self._loads, self._looks = 0.0, 0
        return readings


def _seconds_in(cells: Mapping[int, int]) -> float:
    return float(sum(n * 2.0 ** ((cell + 0.5) / CELLS_PER_DOUBLING) for cell, n in cells.items()))
