"""Decides which series of applications' metrics are kept, and turns their points into rows. Pure.

Every row of a counter or histogram holds a running total. Cumulative points are stored as they
are, and deltas are added up here, in a stream that only this collector knows.

Invariant: a series keeps its place for as long as it is sent. New series never displace it.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.metric_answers import ANY_METRIC, loss_of
from ssgovern.capabilities.telemetry.quotas import NAMESPACE_FACTOR
from ssgovern.collector.ingest.batch import LossName, hashed
from ssgovern.collector.ingest.metric_points import (
    BUCKET_BYTES,
    EXPORTS,
    Buckets,
    SentPoint,
    add_buckets,
    packed,
)

_OPEN_SHARE, _SMALL_METRICS_SHARE = 0.75, 0.9
"""Beyond the first share of a limit, only small metrics and small services get new series. Beyond
the second share of the collector's limit, only small services do.
"""
_SAME_EXPORT_MS = 500
"""An export may be repeated, or split into several requests with slightly different times."""
_ENDED_DELAY_S = -3
"""The delay that is stored with the end of a gauge. It makes that point overdue at once."""
_SMALL_METRIC, _SMALL_SERVICE = 100, 1_000


@dataclass(slots=True)
class _Place:
    id: int
    metric: tuple[str, str, str]
    seen_ms: int = 0
    delay_s: int = 0
    time_ms: int = 0
    value: float = 0.0
    sum: float = 0.0
    buckets: bytes = b""


class MetricPlaces:
    """The series that are being sent to one collector.

    `last_id` is the highest id in use. The caller stores the lists `new_…`, and then clears them.
    """

    def __init__(self, series_max: int, last_id: int) -> None:
        self._series_max, self._last_id = series_max, last_id
        self._places: dict[int, _Place] = {}
        self._by_metric = Counter[tuple[str, str, str]]()
        self._by_service = Counter[tuple[str, str]]()
        self._by_namespace = Counter[str]()
        self._metrics: dict[tuple[str, str, str], tuple[str, str, str]] = {}
        """Lets the places of a metric share one copy of its name."""
        self.new_series: list[tuple[object, ...]] = []
        self.new_meanings: list[tuple[int, int]] = []
        self.new_points: list[tuple[int, int, int, float, float, bytes]] = []
        """Each is (id, time_ms, delay_s, value, sum, buckets)."""

    def add(self, point: SentPoint, now_ms: int, losses: dict[LossName, int]) -> bool:
        """Add the rows of a point, or count it in `losses`. Return whether it is kept."""
        key = hash((point.identity, point.series.instance))
        if (place := self._places.get(key)) is None:
            metric = point.series[:3]
            if why := self._refusal(metric):
                if metric[2] != EXPORTS:
                    # Naming only the known metrics bounds the number of names among the losses.
                    what = loss_of(metric[2]) if metric in self._by_metric else ANY_METRIC
                    losses[LossName(*metric[:2], what, why)] += 1
                return False
            place = self._places[key] = _Place(0, self._metrics.setdefault(metric, metric))
            self._by_metric[metric] += 1
            self._by_service[metric[:2]] += 1
            self._by_namespace[metric[0]] += 1
        if not place.id or len(place.buckets) > limits.METRICS_BUCKETS_MAX * BUCKET_BYTES:
            self._begin(place, point, now_ms)
        place.seen_ms = now_ms
        # The first measurement after the previous export has waited this long to arrive.
        previous_ms = point.start_ms if point.is_delta else place.time_ms
        if previous_ms and point.time_ms > previous_ms + _SAME_EXPORT_MS:
            place.delay_s = min(
                max(round((now_ms - previous_ms) / 1000), 1), limits.METRICS_DELAY_S_MAX
            )
        if point.is_delta:
            self._add_delta(place, point)
        elif math.isnan(point.value):
            self.new_points.append((place.id, point.time_ms, _ENDED_DELAY_S, 0.0, 0.0, b""))
        else:
            place.time_ms = point.time_ms
            self.new_points.append((place.id, point.time_ms, place.delay_s, *point[-3:]))
        return True

    def _refusal(self, metric: tuple[str, str, str]) -> str:
        of_metric, of_service = self._by_metric[metric], self._by_service[metric[:2]]
        if of_metric >= limits.METRICS_METRIC_SERIES_MAX:
            return "metric-limit"
        share = 1.0 if of_metric < _SMALL_METRIC else _OPEN_SHARE
        if of_service >= share * limits.METRICS_SERVICE_SERIES_MAX:
            return "service-limit"
        share = 1.0 if of_service < _SMALL_SERVICE else min(share, _SMALL_METRICS_SHARE)
        used, most = len(self._places), self._series_max
        has_its_share = self._by_namespace[metric[0]] >= NAMESPACE_FACTOR * (most - used)
        return "collector-limit" if used >= share * most or has_its_share else ""

    def _begin(self, place: _Place, point: SentPoint, now_ms: int) -> None:
        place.id = self._last_id = self._last_id + 1
        place.time_ms, place.value, place.sum, place.buckets = 0, 0.0, 0.0, b""
        # This must stay the hash that older collectors compute, or a series would be counted twice.
        parts = (list(part) if isinstance(part, tuple) else part for part in point.identity[1:])
        stream, start_ms = hashed(repr((point.spelled, *parts)).encode()), point.start_ms
        if point.is_delta:
            stream = hashed(repr((stream, place.id, point.time_ms, now_ms)).encode())
            start_ms = max(start_ms or point.time_ms - 1, point.time_ms - limits.METRICS_GAP_MS)
            place.time_ms = start_ms
        else:
            self.new_meanings.append((place.id, hashed(repr(point.identity).encode())))
        self.new_series.append((place.id, now_ms, stream, start_ms, *point.series))

    def _add_delta(self, place: _Place, point: SentPoint) -> None:
        def add_row(time_ms: int) -> None:
            place.time_ms = time_ms
            row = place.id, time_ms, place.delay_s, place.value, place.sum, place.buckets
            self.new_points.append(row)

        # SDKs send nothing while a series is idle. Mark the end of that time, or else the
        # increase would be spread over all of it.
        if point.start_ms > place.time_ms + 1000:
            add_row(point.start_ms)
        place.value += point.value
        place.sum += point.sum
        if point.buckets:
            buckets: Buckets = {}
            add_buckets(buckets, place.buckets + point.buckets)
            place.buckets = packed(buckets)
        add_row(max(point.time_ms, place.time_ms + 1))

    def expire(self, now_ms: int) -> None:
        """Free the places of the series that are no longer sent."""
        since_ms = now_ms - limits.METRICS_GAP_MS
        for key in [key for key, place in self._places.items() if place.seen_ms <= since_ms]:
            metric = self._places.pop(key).metric
            self._by_metric[metric] -= 1
            self._by_service[metric[:2]] -= 1
            self._by_namespace[metric[0]] -= 1
        self._by_metric, self._by_service = +self._by_metric, +self._by_service
        self._by_namespace = +self._by_namespace
        self._metrics = {metric_key: metric_key for metric_key in self._by_metric}
