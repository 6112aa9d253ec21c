"""Prometheus metrics of the health checks."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from ssgovern.capabilities.checks.service import CheckService
from ssgovern.model.health import CheckState


def families(checks: CheckService) -> Iterator[Metric]:
    """Yield the metric families. They cover the shards that this node leads."""
    states = GaugeMetricFamily(
        "ssgovern_checks", "Health checks that this node runs, by state", labels=["state"]
    )
    counts = checks.timetable.count_states()
    for state in CheckState:
        states.add_metric([state.name.lower()], counts[state])
    yield states
    yield GaugeMetricFamily(
        "ssgovern_check_probes_waiting",
        "Probes that are due and wait for others to end",
        checks.timetable.waiting,
    )
    yield CounterMetricFamily("ssgovern_check_probes", "Probes started", checks.probes)
