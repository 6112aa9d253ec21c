"""Reads OTLP's metrics. Those of machines and runtimes become samples; see `metrics` for others."""

from __future__ import annotations

import hashlib
import math
import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
)
from opentelemetry.proto.metrics.v1.metrics_pb2 import AGGREGATION_TEMPORALITY_DELTA

from ssgovern.capabilities.telemetry.metric_answers import ANY_METRIC
from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.attributes import (
    emitter_of,
    labels_text,
    point_attributes,
)
from ssgovern.collector.ingest.batch import Emitter, LossName, SampleName, TelemetryBatch, short
from ssgovern.collector.ingest.instance_names import MARK, under_registered_id
from ssgovern.collector.ingest.metrics import ProcessMetrics
from ssgovern.wire.codec import decode

_OF_MACHINES = ("system.", "container.")
_OF_RUNTIMES = ("process.", "jvm.", "go.", "nodejs.", "v8js.", "dotnet.", "cpython.")
_OF_OLD_RUNTIMES = re.compile(r"runtime\.\w+\.")
"""Matches the older names of language runtime metrics, such as `runtime.go.goroutines`.

The second dot is required in order to exclude Envoy's `runtime.num_keys`, which is about feature
flags and not about a language runtime.
"""
_TIMES = ("process.cpu.time", "jvm.gc.pause.sum", "process.runtime.jvm.gc.duration.sum")
"""These are stored in seconds. Micrometer and early Java agents send them in smaller units."""
_PER_SECOND = {"ms": 1e3, "milliseconds": 1e3, "microseconds": 1e6, "ns": 1e9, "nanoseconds": 1e9}
_SKIPPED = LossName("", "", ANY_METRIC, "overload")
_VALUE_MAX = 1e100
"""The limit on a sample's value: far above any real one, but low enough that sums stay finite."""


def add_sample(
    batch: TelemetryBatch,
    emitter: Emitter,
    name: str,
    labels: Mapping[str, str],
    time_ms: int,
    value: float,
    *,
    is_total: bool,
) -> None:
    """Add one sample, which describes either the sending process (`emitter`) or its machine."""
    _add(batch, emitter, _source(emitter, name), labels_text(labels), time_ms, value, is_total)


def _source(emitter: Emitter, name: str) -> tuple[str, str, str, str, str]:
    """Return the fields of a `SampleName`, except for its labels."""
    process = ("", "") if name.startswith(_OF_MACHINES) else (emitter.service, emitter.instance)
    return emitter.namespace, emitter.machine or emitter.instance, *process, _shared(short(name))


@lru_cache(4_096)
def _shared(name: str) -> str:
    """Return one copy of a name for the series of all processes, to save memory."""
    return name


def _add(
    batch: TelemetryBatch,
    emitter: Emitter,
    source: tuple[str, str, str, str, str],
    labels: str,
    time_ms: int,
    value: float,
    is_total: bool,
) -> None:
    if math.isnan(value) or abs(value) > _VALUE_MAX:
        batch.lose(emitter, "samples", "invalid")
        return
    time_ms = batch.time_us(emitter, "samples", time_ms * 1000) // 1000
    batch.samples.append((SampleName(*source, labels), time_ms, value, is_total))


def read_metrics(
    body: bytes,
    namespace: str,
    batch: TelemetryBatch,
    book: AddressBook,
    *,
    skips: bool = False,
    address: str = "",
) -> None:
    """Add the points of an OTLP request. Raises InvalidArgumentError, LimitExceededError.

    With `skips`, applications' metrics are left out, unless they are deltas, which never catch up.
    """
    resources = decode(ExportMetricsServiceRequest, body).resource_metrics
    batch.check_groups(len(resources))
    for resource in resources:
        batch.check_groups(len(resource.scope_metrics))
        batch.check_groups(sum(len(scope.metrics) for scope in resource.scope_metrics))
        metrics = [
            (scope.scope.name, metric, kind, getattr(metric, kind))
            for scope in resource.scope_metrics
            for metric in scope.metrics[:]
            if (kind := metric.WhichOneof("data"))
        ]
        if not metrics:
            continue
        sender, described = emitter_of(resource.resource, namespace, batch)
        count = sum(len(points.data_points) or 1 for *_, points in metrics)
        if not batch.admits(sender, "samples", count):
            continue
        marked = next(
            (metric[-1].data_points[-1:] for metric in metrics if metric[1].name == MARK), ()
        )
        stated = marked[0].attributes if marked else ()
        emitter, counted = under_registered_id(sender, book, batch, stated)
        deltas = [entry[-1] for entry in metrics if _is_delta(entry[2], entry[-1])]
        own = ProcessMetrics(
            batch, sender, described.identity, emitter.instance, has_deltas=bool(deltas)
        )
        # Micrometer's deltas end with its last whole step, up to a minute before its gauges.
        timed = deltas or [entry[-1] for entry in metrics]
        if keeps_own := bool(deltas) or not skips:
            times_ns = (
                point.time_unix_nano for series in timed for point in series.data_points[:1]
            )
            own.add_export(max(times_ns, default=0))
        for scope_name, metric, kind, points in metrics:
            name = metric.name
            if name == MARK or ("jvm" in counted and name.startswith("jvm.")):
                continue
            if name.startswith(_OF_MACHINES + _OF_RUNTIMES) or _OF_OLD_RUNTIMES.match(name):
                _add_points(batch, emitter, metric, kind)
            elif keeps_own:
                own.add(scope_name, metric, kind)
            else:
                batch.losses[_SKIPPED] += len(points.data_points)
    if any(point.is_delta for point in batch.metrics):
        # Unlike a total, a delta would count twice if its request were sent again.
        source = repr((namespace, address)).encode()
        batch.receipt = hashlib.sha256(source + body).digest()[:16], 0


def _is_delta(kind: str, points: Any) -> bool:
    has_temporality = kind not in ("gauge", "summary")
    return has_temporality and points.aggregation_temporality == AGGREGATION_TEMPORALITY_DELTA


def _add_points(batch: TelemetryBatch, emitter: Emitter, metric: Any, kind: str) -> None:
    """Add a metric's points as samples. A histogram gives two series, its count and its sum."""
    points = getattr(metric, kind)
    is_delta = _is_delta(kind, points)
    is_total = not is_delta and (points.is_monotonic if kind == "sum" else kind != "gauge")
    for field in ("",) if kind in ("gauge", "sum") else ("count", "sum"):
        name = f"{metric.name}.{field}" if field else metric.name
        source = _source(emitter, name)
        divisor = _PER_SECOND.get(metric.unit, 1) if name in _TIMES else 1
        for point in points.data_points[:]:
            labels = point_attributes(point.attributes, batch.check_attributes).labels
            which, time_ns = field or point.WhichOneof("value"), point.time_unix_nano
            seconds = (time_ns - point.start_time_unix_nano) / 1e9 if is_delta else 1
            if which and seconds > 0:
                value = getattr(point, which) / seconds / divisor
                _add(batch, emitter, source, labels, time_ns // 10**6, value, is_total)
