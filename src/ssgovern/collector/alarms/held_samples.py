"""Keeps the processes' latest samples from one interval of the alarms to the next. Pure.

Most processes send once a minute, so an interval needs to read only a sixth of them. Invariant:
everything is read again after a gap, an incomplete answer or a change of the rules, and every few
minutes for the samples that arrived late.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from ssgovern.capabilities.telemetry.alarms.machine import STEP_S
from ssgovern.capabilities.telemetry.alarms.readings import SampleSender, Subject
from ssgovern.capabilities.telemetry.answers import LatestSample
from ssgovern.sdk.telemetry.quantities import readings_of

HELD_MS = 80_000
"""A sample stands for its sender this long, because OpenTelemetry sends one a minute."""
_STEP_MS, _WHOLE_EVERY_MS = 1000 * STEP_S, 300_000

_Samples = dict[tuple[str, str], tuple[int, float]]
"""The time and the value for each name and labels."""


def _keyed(samples: Iterable[LatestSample]) -> _Samples:
    return {(sample.name, sample.labels): (sample.time_ms, sample.value) for sample in samples}


def _sender(samples: _Samples, end_ms: int) -> SampleSender:
    fresh = {name for (name, _), (at_ms, _) in samples.items() if at_ms >= end_ms - _STEP_MS}
    return SampleSender(readings_of((*key, value) for key, (_, value) in samples.items()), fresh)


def sender_of(samples: Iterable[LatestSample], end_ms: int) -> SampleSender:
    """Return a sender as the interval that ends at `end_ms` sees it."""
    return _sender(
        _keyed(sample for sample in samples if sample.time_ms >= end_ms - HELD_MS), end_ms
    )


class HeldSamples:
    """The processes of one namespace. For each interval, call `begin`, and then `add`."""

    def __init__(self) -> None:
        self._held: dict[Subject, tuple[_Samples, int, SampleSender]] = {}
        """Each process's samples, the time of their oldest, and the process without news."""
        self._wanted: object = None
        self._through_ms = self._whole_ms = 0

    def begin(self, wanted: object, end_ms: int) -> int:
        """Return the length of the window to read. `wanted` describes the samples."""
        goes_on = (wanted, end_ms - _STEP_MS) == (self._wanted, self._through_ms)
        self._wanted, self._through_ms = wanted, 0
        if goes_on and end_ms - self._whole_ms < _WHOLE_EVERY_MS:
            return _STEP_MS
        self._held, self._whole_ms = {}, end_ms
        return HELD_MS

    def add(
        self, news: Mapping[Subject, Sequence[LatestSample]], end_ms: int, *, is_complete: bool
    ) -> dict[Subject, SampleSender]:
        """Add the samples of the window, and return all processes."""
        since_ms, held, renewed = end_ms - HELD_MS, self._held, {}
        expiring = [key for key, entry in held.items() if entry[1] < since_ms and key not in news]
        for key in (*news, *expiring):
            samples = (held.pop(key)[0] if key in held else {}) | _keyed(news.get(key, ()))
            if samples := {
                name: sample for name, sample in samples.items() if sample[0] >= since_ms
            }:
                sender = renewed[key] = _sender(samples, end_ms)
                later = SampleSender(sender.readings, (), sender.computed)
                held[key] = samples, min(samples.values())[0], later
        self._through_ms = end_ms if is_complete else 0
        return {key: entry[2] for key, entry in held.items()} | renewed
