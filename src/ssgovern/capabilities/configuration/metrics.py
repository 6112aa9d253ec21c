"""Prometheus metrics of the configuration centre."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from ssgovern.capabilities.configuration.service import ConfigService


def families(configuration: ConfigService) -> Iterator[Metric]:
    """Yield the metric families. The item count covers this node's shards only."""
    yield GaugeMetricFamily(
        "ssgovern_config_items",
        "Items of the configuration that are held here",
        configuration.item_count,
    )
    yield CounterMetricFamily(
        "ssgovern_config_publishes", "Publishes of items taken", configuration.publishes
    )
    yield CounterMetricFamily(
        "ssgovern_config_reads", "Versions of items read", configuration.reads
    )
