"""The answer to a query about applications' own metrics. Fields are never renamed."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from ssgovern.capabilities.telemetry.answers import TelemetryAnswer, TelemetryBody, TelemetryLoss

MetricKind = Literal["counter", "gauge", "histogram"]

ANY_METRIC = "metrics"
"""The `what` of a loss whose metric is not named."""
DROP_REASONS = {
    "metric-limit": "the metric has too many series; remove attributes such as user ids",
    "service-limit": "the service has too many series; send fewer metrics or attributes",
    "collector-limit": "the collector has too many series; raise telemetry.metrics_series",
    "storage": "the collector could not write them; see `ss-govern telemetry status`",
}
"""The reasons for which a collector drops valid points, and their explanations."""


def loss_of(name: str) -> str:
    """Return the `what` of a loss that names its metric."""
    return f"metric {name}"


class MetricFigures(TelemetryBody):
    """The figures of some series in a range of time. Those that do not apply are null."""

    count: float | None = Field(
        default=None, description="a counter's increase, or the number of a histogram's values"
    )
    rate: float | None = Field(default=None, description="`count` per second")
    sum: float | None = Field(
        default=None, description="of a histogram's values, or of a gauge's series at the end"
    )
    mean: float | None = None
    min: float | None = Field(default=None, description="of a gauge's series")
    max: float | None = Field(default=None, description="of a gauge's series")
    p50: float | None = Field(default=None, description="estimated from a histogram's buckets")
    p95: float | None = None
    p99: float | None = None
    beyond_buckets: list[str] = Field(
        default=[], description="the percentiles beyond the last bucket, which may be far higher"
    )


class MetricPoint(MetricFigures):
    """The figures of one step."""

    time_ms: int = Field(description="start of the step")


class MetricLine(TelemetryBody):
    """The series of a metric that have one value of `by`."""

    name: str = Field(description="the value of `by`")
    total: MetricFigures
    points: list[MetricPoint] = Field(description="empty unless the query names a metric")


class AppMetric(TelemetryBody):
    """One metric of one service."""

    service: str
    name: str
    kind: MetricKind
    unit: str
    description: str
    series: int = Field(description="the number of its series in the range")
    attributes: list[str] = Field(description="the keys by which it can be split")
    lines: list[MetricLine] = Field(description="the largest first")


class AppMetricList(TelemetryAnswer):
    """Metrics, by service and name."""

    step_ms: int
    delay_ms: int = Field(description="how long a measurement may take to arrive; 0 if unknown")
    started_ms: int = Field(description="the latest start of a collector")
    metrics: list[AppMetric]
    senders: list[tuple[str, str]] = Field(
        description="the services that sent any metric, each with its version or instance if "
        "`by` is one of these"
    )
    dropped: list[TelemetryLoss] = Field(description="the points that collectors did not keep")
