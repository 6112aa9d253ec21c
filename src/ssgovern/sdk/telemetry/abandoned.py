"""Decides which abandoned calls have failed. Pure.

A call is abandoned if its caller left before the answer began. One such call does not show whether
the instance hangs or the caller was impatient, but an interval of them does. Those that are excused
are reported as a status 4xx, and the others as unanswered.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from ssgovern.sdk.calls.records.counts import (
    ABANDONED,
    CELLS_PER_DOUBLING,
    NO_ANSWER,
    quantile_s,
)
from ssgovern.sdk.telemetry.messages import CallKind

Histogram = tuple[CallKind, dict[int, int]]
_Place = tuple[bool, str, str, str]
"""Whether the calls were received, and else their callee; the version and the instance."""

_IMPATIENT_S = 1.0
"""Leaving sooner than this, or than the p99 of the answers, says nothing about the instance."""
_EXCUSED_SHARE = 0.05
"""Of the calls that were left later, as long polls are, this many for each answer are excused."""
_FEW = 3
"""So many are excused without any answer. After more, leaving early is no excuse either."""
_SAVED_MAX = 10
_PLACES_MAX = 2_000
_EXCUSED = 4


@dataclass(slots=True)
class _Patience:
    allowance: float = _FEW
    impatient_s: float = _IMPATIENT_S
    since_answer: int = 0

    def failures(self, answered: Counter[int], abandoned: Counter[int]) -> int:
        """Return how many of an interval's abandoned calls have failed."""
        self.since_answer = 0 if answered else self.since_answer + abandoned.total()
        if answered:
            self.impatient_s = max(_IMPATIENT_S, quantile_s(answered, 0.99))
        elif self.since_answer > _FEW:
            self.impatient_s = 0.0
        late = sum(
            count
            for cell, count in abandoned.items()
            if 2.0 ** (cell / CELLS_PER_DOUBLING) >= self.impatient_s
        )
        self.allowance = min(self.allowance, _SAVED_MAX) + _EXCUSED_SHARE * answered.total()
        excused = min(late, int(self.allowance))
        self.allowance -= excused
        return late - excused


class AbandonedCalls:
    """Settles the abandoned calls of one service, interval by interval."""

    def __init__(self) -> None:
        self._places: dict[_Place, _Patience] = {}

    def settled(self, histograms: Sequence[Histogram]) -> list[Histogram]:
        """Return an interval's histograms, with every abandoned call failed or excused."""
        failures = self._failures(histograms)
        found = [histogram for histogram in histograms if histogram[0].status_class != ABANDONED]
        left = [
            (cell, count, kind)
            for kind, cells in histograms
            if kind.status_class == ABANDONED
            for cell, count in cells.items()
        ]
        # The calls that waited longest are the failed ones.
        for cell, count, kind in sorted(left, reverse=True):
            failed = min(count, failures[place := _place_of(kind)])
            failures[place] -= failed
            parts = (NO_ANSWER, failed), (_EXCUSED, count - failed)
            found += [(kind._replace(status_class=status), {cell: n}) for status, n in parts if n]
        return found

    def _failures(self, histograms: Sequence[Histogram]) -> Counter[_Place]:
        """Judge each instance. The calls to a version have the failures of its instances."""
        tried = {_place_of(kind._replace(instance="")) for kind, _ in histograms if kind.instance}
        wanted = {_place_of(kind) for kind, _ in histograms if kind.status_class == ABANDONED}
        calls: dict[_Place, tuple[Counter[int], Counter[int]]] = {}
        for kind, cells in histograms:
            place = _place_of(kind)
            if place not in tried and (place in wanted or place in self._places):
                answered, abandoned = calls.setdefault(place, (Counter(), Counter()))
                if kind.status_class != NO_ANSWER:
                    (abandoned if kind.status_class == ABANDONED else answered).update(cells)
        failures: Counter[_Place] = Counter()
        for place, call in calls.items():
            self._places[place] = patience = self._places.pop(place, None) or _Patience()
            failed = patience.failures(*call)
            failures.update(dict.fromkeys((place, (*place[:3], "")), failed))
        while len(self._places) > _PLACES_MAX:
            del self._places[next(iter(self._places))]
        return failures


def _place_of(kind: CallKind) -> _Place:
    return kind.is_incoming, "" if kind.is_incoming else kind.peer, kind.version, kind.instance
