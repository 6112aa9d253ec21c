"""Reads an application's own counters, gauges and histograms from OTLP. Pure."""

from __future__ import annotations

import math
from itertools import compress
from typing import Any

from opentelemetry.proto.metrics.v1 import metrics_pb2 as otlp

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.metric_answers import ANY_METRIC, MetricKind
from ssgovern.collector.ingest.attributes import point_attributes
from ssgovern.collector.ingest.batch import Emitter, TelemetryBatch, hashed, short
from ssgovern.collector.ingest.metric_points import (
    EXPORTS,
    Buckets,
    SentPoint,
    SeriesName,
    packed,
)

_VALUE_MAX = 1e100
_BOUND_MAX = 1e38
"""Bounds are stored in 32 bits. Larger ones stand for infinity."""
_SCALE = 3
"""Exponential histograms are reduced to this scale, so that their bounds stay the same when the
SDK changes its own scale. A bucket is then 9 % wide.
"""
_DELTA = otlp.AGGREGATION_TEMPORALITY_DELTA


class ProcessMetrics:
    """Adds the points of one OTLP resource to a batch.

    `sender` is the process as the resource describes it. `instance` is the name under which it is
    shown, which may differ between collectors and so is no part of a series' identity.
    """

    def __init__(
        self,
        batch: TelemetryBatch,
        sender: Emitter,
        identity: int,
        instance: str,
        *,
        has_deltas: bool,
    ) -> None:
        self._batch, self._sender, self._instance = batch, sender, instance
        self._process = sender.namespace, identity
        self._spelled = sender.namespace, hashed(sender.resource)
        # A summary has no temporality. Micrometer gives it that of its other metrics.
        self._has_delta_summaries = b"io.micrometer" in sender.resource and has_deltas

    def add_export(self, time_ns: int) -> None:
        """Record that the process has sent metrics of any kind, the latest for this time."""
        batch, identity = self._batch, (self._process, self._sender.instance)
        time_ms = time_ns // 10**6 if time_ns // 1000 in batch.plausible_us else batch.now_ms
        series = self._series(EXPORTS, "counter", "", "", "{}")
        point = SentPoint(
            series, identity, self._spelled, is_delta=False, start_ms=0, time_ms=time_ms, value=0.0
        )
        batch.metrics.append(point)

    def add(self, scope: str, metric: otlp.Metric, form: str) -> None:
        """Add the points of a metric, whose field `form` is set."""
        batch, sender, points = self._batch, self._sender, getattr(metric, form)
        is_delta = getattr(points, "aggregation_temporality", 0) == _DELTA
        is_delta |= form == "summary" and self._has_delta_summaries
        kind: MetricKind = "histogram"
        if form in ("gauge", "sum"):
            kind = "counter" if form == "sum" and points.is_monotonic else "gauge"
        if not metric.name or (is_delta and kind == "gauge"):
            # The changes of a level do not say where it stands.
            batch.lose(sender, ANY_METRIC, "ignored", len(points.data_points))
            return
        described = short(metric.name), kind, short(metric.unit), short(metric.description)
        for point in points.data_points[:]:
            attributes = point_attributes(point.attributes, batch.check_attributes)
            value, total = _values(point) if kind != "histogram" else (point.count, point.sum)
            if point.flags & otlp.DATA_POINT_FLAGS_NO_RECORDED_VALUE_MASK:
                if kind != "gauge":
                    continue
                value = math.nan
            elif math.isnan(value):
                continue
            buckets = _buckets(form, point, batch)
            is_finite = not abs(value) > _VALUE_MAX and abs(total) <= _VALUE_MAX
            if buckets is None or not is_finite or (value < 0 and kind != "gauge"):
                batch.lose(sender, ANY_METRIC, "invalid")
                continue
            time_ms = batch.time_us(sender, ANY_METRIC, point.time_unix_nano // 1000) // 1000
            start_ns = 0 if form == "gauge" else point.start_time_unix_nano
            # The start time tells apart the processes that send the same resource.
            run = start_ns if start_ns and not is_delta else sender.instance
            identity = self._process, scope, metric.name, kind, attributes.pairs, run
            has_start = 0 < start_ns < point.time_unix_nano and kind != "gauge"
            age_ms = max((point.time_unix_nano - start_ns) // 10**6, 1)
            start_ms = max(time_ms - age_ms, 0) if has_start else 0
            if attributes.is_cut:
                batch.lose(sender, ANY_METRIC, "cut")
            named = self._series(*described, attributes.document), identity, self._spelled
            figures = float(value), total, packed(buckets)
            batch.metrics.append(SentPoint(*named, is_delta, start_ms, time_ms, *figures))

    def _series(
        self, name: str, kind: MetricKind, unit: str, description: str, attributes: str
    ) -> SeriesName:
        sender = self._sender
        metric = sender.namespace, sender.service, name, kind, unit, description
        return SeriesName(*metric, sender.version, self._instance, attributes)


def _values(point: otlp.NumberDataPoint) -> tuple[float, float]:
    which = point.WhichOneof("value")
    return getattr(point, which) if which else math.nan, 0.0


def _buckets(form: str, point: Any, batch: TelemetryBatch) -> Buckets | None:
    """Return the buckets of a point, or None if they are malformed or too many."""
    found: Buckets = {}

    def add(low: float, high: float, count: int) -> None:
        if count:
            bounds = max(min(low, _BOUND_MAX), -_BOUND_MAX), max(min(high, _BOUND_MAX), -_BOUND_MAX)
            found[bounds] = found.get(bounds, 0) + count

    if form == "histogram" and point.explicit_bounds:
        batch.check_attributes(len(point.explicit_bounds) // 8)
        bounds, counts = point.explicit_bounds[:], point.bucket_counts[:]
        if len(counts) > len(bounds) + 1 or any(map(math.isnan, bounds)):
            return None
        if math.inf in bounds:
            bounds = [bound for bound in bounds if bound != math.inf]
        # The outer buckets are open, and are stored with both ends at the nearest bound, except
        # that a first bucket above zero begins at zero.
        edges = [min(0.0, *bounds[:1]), *bounds, bounds[-1], bounds[-1]] if bounds else []
        for low, high, count in compress(zip(edges, edges[1:], counts, strict=False), counts):
            add(low, high, count)
    elif form == "exponential_histogram":
        if not -10 <= point.scale <= 20:
            return None
        shift = max(point.scale - _SCALE, 0)
        width = 2.0 ** (shift - point.scale)
        add(0.0, 0.0, point.zero_count)
        for sign, side in ((1, point.positive), (-1, point.negative)):
            batch.check_attributes(len(side.bucket_counts) // 8)
            for index, count in enumerate(side.bucket_counts, side.offset):
                ends = (sign * 2.0 ** min(((index >> shift) + up) * width, 127) for up in (0, 1))
                low, high = sorted(ends)
                add(low, high, count)
    return found if len(found) <= limits.METRICS_BUCKETS_MAX else None
