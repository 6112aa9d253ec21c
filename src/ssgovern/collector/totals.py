"""Running totals of calls and losses since the collector started, for Prometheus to scrape.

The totals cannot be computed from the store, because its sums fall when old rows are deleted. Only
the writer's thread adds to the totals; any thread may read them.
"""

from __future__ import annotations

import re
import threading
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import accumulate

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import CallTotal, CallView, TelemetryLoss
from ssgovern.capabilities.telemetry.quotas import SharedRoom
from ssgovern.collector.ingest.batch import (
    CALLERS_VIEWS,
    CELL_MAX,
    CELL_MIN,
    FAILED_CLASSES,
    OTHER,
    LossName,
    TelemetryBatch,
    middle_s,
)
from ssgovern.collector.store.database import QueryScope, regex_of
from ssgovern.sdk.calls.records.counts import CELLS_PER_DOUBLING

_LOWEST, _HIGHEST = -10, 6
BOUNDS_S = tuple(2.0**power for power in range(_LOWEST, _HIGHEST + 1))
"""Prometheus's bucket bounds.

Each bound is also a boundary between histogram cells, so the bucket counts are exact.
"""
_CELLS = {
    cell: (
        min(max(cell // CELLS_PER_DOUBLING + 1 - _LOWEST, 0), len(BOUNDS_S)),
        middle_s(cell),
    )
    for cell in range(CELL_MIN, CELL_MAX + 1)
}
"""For each histogram cell, its Prometheus bucket and its middle value."""
_NAMESPACES_MAX = 200
_IDLE_S = 3_600

_SeriesName = tuple[str, str, str, str, str, int]
"""The key of a series: namespace, reporting service, callee (if different), lane, version, view."""


@dataclass(slots=True)
class _Series:
    room: SharedRoom | None = None
    used_s: int = 0
    errors: int = 0
    seconds: float = 0.0
    buckets: list[int] = field(default_factory=lambda: [0] * (len(BOUNDS_S) + 1))


class RunningTotals:
    """The running totals of calls, as series for Prometheus.

    Services and edges have separate room, so that edges never displace a service's own calls. An
    edge without a place is counted under its caller, with the callee `(other)`.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._series: dict[_SeriesName, _Series] = {}
        self._of_services = SharedRoom(limits.TELEMETRY_TOTALS_MAX)
        self._of_edges = SharedRoom(limits.TELEMETRY_TOTALS_MAX)
        self._losses: Counter[LossName] = Counter()

    def add(self, batches: Sequence[TelemetryBatch], now_s: int) -> None:
        """Count the calls and losses of stored batches."""
        with self._lock:
            for batch in batches:
                for name, histogram in batch.calls.items():
                    namespace, caller, callee, _, _, status_class, lane, version, view = name
                    own, peer = (caller, callee) if view in CALLERS_VIEWS else (callee, "")
                    key = namespace, own, peer, lane, version, view
                    series = self._series.get(key) or self._begin(key)
                    buckets, seconds = series.buckets, 0.0
                    for (_, cell), count in histogram.items():
                        bucket, each_s = _CELLS[cell]
                        buckets[bucket] += count
                        seconds += each_s * count
                    series.used_s, series.seconds = now_s, series.seconds + seconds
                    if status_class in FAILED_CLASSES:
                        series.errors += sum(histogram.values())
        for batch in batches:
            if batch.losses:
                self.lose(batch.losses)

    def _begin(self, key: _SeriesName) -> _Series:
        namespace, service, peer, _, _, view = key
        for name, room in (
            (key, self._of_edges if peer else self._of_services),
            ((namespace, service, peer and OTHER, "", "", view), self._of_services),
        ):
            if name in self._series or room.take(namespace, service):
                return self._series.setdefault(name, _Series(room))
        # Senders can also invent any number of namespaces.
        namespace = namespace if len(self._series) < 3 * limits.TELEMETRY_TOTALS_MAX else OTHER
        return self._series.setdefault((namespace, OTHER, "", "", "", view), _Series())

    def lose(self, losses: Mapping[LossName, int]) -> None:
        """Count losses."""
        with self._lock:
            for name, count in losses.items():
                if (
                    name not in self._losses
                    and len(self._losses) >= limits.TELEMETRY_LOSS_TOTALS_MAX
                ):
                    name = name._replace(namespace="", service="")
                self._losses[name] += count

    def expire(self, now_s: int) -> None:
        """Forget the series that have had no calls for an hour.

        If such a series returns, it starts from zero, which Prometheus treats as a counter reset.
        """
        with self._lock:
            for key in [
                k for k, series in self._series.items() if now_s - series.used_s >= _IDLE_S
            ]:
                if room := self._series.pop(key).room:
                    room.release(*key[:2])

    def namespaces(self) -> list[str]:
        """Return the first namespaces that have had calls within the last hour."""
        with self._lock:
            return sorted({key[0] for key in self._series} - {OTHER})[:_NAMESPACES_MAX]

    def read(
        self, scope: QueryScope, collector: str
    ) -> tuple[list[CallTotal], list[TelemetryLoss]]:
        """Return the totals that a query may see."""
        patterns = ["*"] if scope.visible is None else scope.visible
        is_visible = re.compile(regex_of(patterns, re.escape) if patterns else "(?!)").fullmatch
        with self._lock:
            series = [
                (key, time_series.errors, time_series.seconds, time_series.buckets[:])
                for key, time_series in self._series.items()
                if key[0] == scope.namespace
            ]
            losses = list(self._losses.items())
        calls = [
            CallTotal(
                collector=collector,
                service=service,
                callee=callee,
                lane=lane,
                version=version,
                side="caller" if view in CALLERS_VIEWS else "callee",
                from_spans=view >= CallView.CALLER_SPANS,
                errors=errors,
                seconds=seconds,
                buckets=list(accumulate(buckets)),
            )
            for (_, service, callee, lane, version, view), errors, seconds, buckets in series
            if is_visible(service) or (callee and is_visible(callee))
        ]
        lost: Counter[tuple[str, str, str]] = Counter()
        for name, count in losses:
            if name.namespace == "" or (name.namespace == scope.namespace and is_visible(name[1])):
                lost[name[1:]] += count
        return calls, [
            TelemetryLoss(service=service, what=what, why=why, count=count)
            for (service, what, why), count in sorted(lost.items())
        ]
