"""Builders of the OTLP requests that carry an application's own metrics."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
)

from support.telemetry import key_values

DELTA, CUMULATIVE = 1, 2


def point(start_ms: int, time_ms: int, attributes: Mapping[str, str] = {}, **fields: Any) -> Any:
    times = {"start_time_unix_nano": start_ms * 10**6, "time_unix_nano": time_ms * 10**6}
    return {**times, "attributes": key_values(attributes), **fields}


def counter(name: str, *points: Any, temporality: int = CUMULATIVE) -> Any:
    kind = {"aggregation_temporality": temporality, "is_monotonic": True}
    return {"name": name, "sum": {"data_points": points, **kind}}


def gauge(name: str, *points: Any) -> Any:
    return {"name": name, "gauge": {"data_points": points}}


def histogram(name: str, *points: Any, temporality: int = CUMULATIVE) -> Any:
    kind = {"aggregation_temporality": temporality}
    return {"name": name, "unit": "s", "histogram": {"data_points": points, **kind}}


def export(
    *metrics: Any,
    service: str = "shop",
    version: str = "v1",
    instance: str = "a",
    resource: Mapping[str, str] = {},
) -> bytes:
    named = {"service.name": service, "service.version": version, "service.instance.id": instance}
    group = {
        "resource": {"attributes": key_values({**named, **resource})},
        "scope_metrics": [{"metrics": metrics}],
    }
    return ExportMetricsServiceRequest(resource_metrics=[group]).SerializeToString()
