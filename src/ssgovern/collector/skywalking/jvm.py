"""Translates the samples of SkyWalking's Java agent to OpenTelemetry's JVM metrics. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from opentelemetry.proto.metrics.v1.metrics_pb2 import AGGREGATION_TEMPORALITY_CUMULATIVE, Metric

from ssgovern.collector.ingest.attributes import attributes_of
from ssgovern.collector.skywalking import limits
from ssgovern.collector.skywalking.spans import nanoseconds
from ssgovern.wire.pb.skywalking_pb2 import SwJvmSamples


@dataclass(slots=True)
class JvmSampler:
    """Condenses one JVM's samples, which arrive every second, to one for each `JVM_SAMPLE_MS`."""

    cores: int = 0
    """0 if unknown. The agent sends a share of all cores, but not their number."""
    _stored_ms: int = 0
    _samples: int = 0
    _percent_sum: float = 0.0
    _collections: int = 0
    _collecting_ms: int = 0

    def metrics_of(self, samples: Iterable[SwJvmSamples.Sample]) -> Iterator[Metric]:
        """Add samples, and yield the metrics that are due."""
        for sample in samples:
            self._samples += 1
            self._percent_sum += sample.processor.percent
            for collections in sample.collections[: limits.EVENTS_MAX]:
                self._collections += _counted(collections.count)
                self._collecting_ms += _counted(collections.duration_ms)
            # The difference is negative after the JVM's clock was set back.
            if abs(sample.time_ms - self._stored_ms) >= limits.JVM_SAMPLE_MS:
                yield from self._metrics(sample)
                self._stored_ms, self._samples, self._percent_sum = sample.time_ms, 0, 0.0

    def _metrics(self, sample: SwJvmSamples.Sample) -> Iterator[Metric]:
        time_ns = nanoseconds(sample.time_ms)

        def gauge(name: str, value: float, area: str = "") -> Metric:
            metric, labels = Metric(name=name), attributes_of({"jvm.memory.type": area})
            metric.gauge.data_points.add(time_unix_nano=time_ns, as_double=value, attributes=labels)
            return metric

        for memory in sample.memory[:2]:
            area = "heap" if memory.is_heap else "non_heap"
            yield gauge("jvm.memory.used", memory.used_bytes, area)
            yield gauge("jvm.memory.committed", memory.committed_bytes, area)
            if memory.max_bytes > 0:
                yield gauge("jvm.memory.limit", memory.max_bytes, area)
        yield gauge("jvm.cpu.recent_utilization", self._percent_sum / self._samples / 100)
        for name, count in (
            ("jvm.cpu.count", self.cores),
            ("jvm.thread.count", sample.threads.count),
            ("jvm.class.count", sample.classes.count),
        ):
            if count:
                yield gauge(name, count)
        collections = Metric(name="jvm.gc.duration", unit="s")
        collections.histogram.aggregation_temporality = AGGREGATION_TEMPORALITY_CUMULATIVE
        collections.histogram.data_points.add(
            time_unix_nano=time_ns, count=self._collections, sum=self._collecting_ms / 1000
        )
        yield collections


def _counted(difference: int) -> int:
    """Ignore the -1 of a JVM that does not count, and values that would overflow the total."""
    return difference if 0 <= difference < 1 << 31 else 0
