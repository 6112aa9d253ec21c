"""Writes a collector's directory for `keep_format.py`.

The clock is fixed at `NOW_MS`, and the test opens the directory at that time, because retention
would delete it at any later one. The files are packed while they are open, as a crash leaves them,
so that the archive has rows in every resolution, a finished file of records, and write-ahead logs.
"""

from __future__ import annotations

import os
import tarfile
import tempfile
from contextlib import closing
from pathlib import Path

from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
)
from opentelemetry.proto.metrics.v1.metrics_pb2 import AGGREGATION_TEMPORALITY_DELTA

from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.collector.ingest.deliveries import TelemetryDelivery
from ssgovern.collector.store.counts import CountStore
from ssgovern.collector.store.directory import CollectorDirectory
from ssgovern.collector.store.segments import DuckRecords
from ssgovern.collector.writer import Stored, TelemetryWriter
from ssgovern.wire.pb import telemetry_pb2 as pb

NOW_MS = 1_800_000_000_000
HOURS_AGO = (480, 60, 3, 0)
MEMORY_BYTES = 128 << 20


def report(sequence: int, time_ms: int) -> bytes:
    """Return ten calls, one of which failed, with its span and log line, and two samples."""
    sent = pb.TelemetryReport(
        reporter=b"r" * 16,
        sequence=sequence,
        namespace="default",
        service="web",
        instance="w1",
        machine="box",
    )
    for status_class, cell, count in ((2, -96, 9), (5, 0, 1)):
        sent.calls.add(
            time_ms=time_ms,
            peer="orders",
            method="GET",
            route="/o",
            lane="gray",
            status_class=status_class,
            cells=[cell],
            counts=[count],
        )
    for part, instance in ((sent.retried, ""), (sent.attempts, "o1")):
        part.add(time_ms=time_ms, peer="orders", instance=instance, cells=[0], counts=[1])
    trace_id, span_id, time_us = bytes([sequence]) * 16, bytes([sequence]) * 8, time_ms * 1000
    sent.spans.add(
        trace_id=trace_id,
        span_id=span_id,
        name="GET /o",
        kind=3,
        failed=True,
        attributes={"error.type": "503"},
        start_us=time_us,
        duration_us=1_000_000,
    )
    sent.logs.add(
        trace_id=trace_id, span_id=span_id, time_us=time_us, severity=17, body="订单 failed"
    )
    for name in ("system.cpu.load_average.1m", "process.thread.count"):
        sent.samples.add(time_ms=time_ms, name=name, value=sequence)
    sent.losses.add(what="logs", count=1)
    return sent.SerializeToString()


def export(hours: int, time_ms: int) -> bytes:
    """Return a counter, a gauge and a histogram for the minute that ends at `time_ms`."""
    sent = ExportMetricsServiceRequest()
    group = sent.resource_metrics.add()
    for key, value in (("name", "shop"), ("version", "v1"), ("instance.id", f"s{hours}")):
        group.resource.attributes.add(key=f"service.{key}").value.string_value = value
    metrics = group.scope_metrics.add().metrics
    orders, waits = metrics.add(name="orders").sum, metrics.add(name="wait", unit="s").histogram
    orders.aggregation_temporality = waits.aggregation_temporality = AGGREGATION_TEMPORALITY_DELTA
    orders.is_monotonic = True
    counted = orders.data_points.add(as_int=60)
    counted.attributes.add(key="pay").value.string_value = "卡"
    waited = waits.data_points.add(count=4, sum=6, explicit_bounds=[1, 2], bucket_counts=[0, 4, 0])
    for point in (counted, waited, metrics.add(name="depth").gauge.data_points.add(as_int=7)):
        point.start_time_unix_nano = (time_ms - 60_000) * 10**6
        point.time_unix_nano = time_ms * 10**6
    return sent.SerializeToString()


def keep(target: Path, *, has_metrics: bool = False) -> None:
    with (
        tempfile.TemporaryDirectory() as scratch,
        closing(CollectorDirectory(Path(scratch, "telemetry"), os.urandom)) as directory,
    ):
        counts = CountStore(directory.path, MEMORY_BYTES)
        records = DuckRecords(directory.path / "records", MEMORY_BYTES)
        writer = TelemetryWriter(counts, records, TelemetrySettings(), lambda: 1 << 40)
        with closing(writer):
            for sequence, hours in enumerate(HOURS_AGO, 1):
                now_ms = NOW_MS - hours * 3_600_000
                writer.maintain(now_ms // 1000)
                if not hours:
                    with counts.database.writing() as connection:
                        connection.checkpoint()
                sent = TelemetryDelivery("report", report(sequence, now_ms - 10_000))
                if has_metrics:
                    sent = TelemetryDelivery("metrics", export(hours, now_ms - 10_000))
                assert writer.write([sent], now_ms) == [Stored(is_repeat=False, dropped={})]
            with tarfile.open(target, "w:xz") as archive:
                archive.add(directory.path, directory.path.name)
