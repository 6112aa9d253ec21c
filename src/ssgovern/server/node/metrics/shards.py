"""Per-shard Prometheus metrics.

Only the primary reports a shard, so each metric has one series per shard across the cluster,
whatever the number of nodes and copies.
"""

from __future__ import annotations

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

from ssgovern.model import LogPosition
from ssgovern.server.node.metrics.node import Families
from ssgovern.server.node.node import Node


class ShardMetrics:
    """Metrics with one sample per shard."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def __call__(self) -> Families:
        """Yield the metric families."""
        if not self._node.listening:
            return
        instances = _of_shards("shard_instances", "Instances in a shard that is led here")
        entries = CounterMetricFamily(
            "ssgovern_shard_entries",
            "Entries ever committed to a shard that is led here: its revision",
            labels=["shard"],
        )
        epochs = _of_shards("shard_epoch", "Epoch of a shard that is led here")
        lags = _of_shards(
            "shard_replication_lag_entries",
            "Entries that the furthest replica of a shard is not known to hold",
        )
        for shard, lag in self._led():
            state = self._node.states[shard]
            position: LogPosition = state.position
            name = [str(shard)]
            instances.add_metric(name, state.instances)
            entries.add_metric(name, position.revision)
            epochs.add_metric(name, position.epoch)
            lags.add_metric(name, lag)
        yield from (instances, entries, epochs, lags)

    def _led(self) -> list[tuple[int, int]]:
        """Return the shards that this node leads, each with its highest replica lag."""
        return [
            (shard, max((lag for _, lag in primary.lags()), default=0))
            for shard, primary in sorted(self._node.host.primaries.items())
        ]


def _of_shards(name: str, text: str) -> GaugeMetricFamily:
    return GaugeMetricFamily(f"ssgovern_{name}", text, labels=["shard"])
