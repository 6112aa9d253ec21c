"""Collectors' directories of released versions still open; `scripts/keep_format.py` packs them."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.archives import extract
from support.otlp_metrics import DELTA, counter, export, point
from support.telemetry import NOW_MS, Stores, calls, report

from ssgovern.capabilities.telemetry import queries as q
from ssgovern.collector.store.directory import CollectorDirectory

FORMATS = Path(__file__).resolve().parents[2] / "formats"
ARCHIVES = sorted(FORMATS.glob("*/telemetry.tar.xz"))
WITH_METRICS = sorted(FORMATS.glob("*/metrics.tar.xz"))


def test_a_directory_is_kept() -> None:
    """Otherwise the next tests would not run."""
    assert ARCHIVES
    assert WITH_METRICS


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.parent.name)
def test_a_collector_opens_what_an_older_version_wrote(archive: Path, tmp_path: Path) -> None:
    """Its calls, records and samples can be read and added to, at the time of their writing."""
    extract(archive, tmp_path)
    path = tmp_path / "telemetry"
    identity = (path / "collector.json").read_text()
    with closing(CollectorDirectory(path, os.urandom)) as directory:
        assert f'"{directory.id}"' in identity
    with closing(Stores(path, NOW_MS)) as stores:
        for since, reports in [("15m", 1), ("24h", 2), ("3d", 3), ("30d", 4)]:
            [edge] = stores.ask(q.TopologyQuery(since=since, lane="gray")).edges
            assert (edge.caller, edge.callee) == ("web", "orders")
            assert (edge.calls, edge.errors) == (10 * reports, reports)
            assert (edge.p50_ms, edge.p99_ms) == pytest.approx((16, 1022), rel=0.01)
        assert [group.name for group in stores.ask(q.BreakdownQuery()).groups] == ["GET /o"]
        by_instance = stores.ask(q.BreakdownQuery(by="instance", since="24h")).groups
        has_instances = '"format": 1' not in identity
        assert [(row.name, row.errors) for row in by_instance] == [("o1", 2)] * has_instances
        for number in (2, 3, 4):
            trace = stores.ask(q.TraceQuery(trace_id=f"{number:02x}" * 16))
            [span], [line] = trace.spans, trace.logs
            assert (span.service, span.name, span.failed) == ("web", "GET /o", True)
            assert span.attributes["error.type"] == "503"
            assert (line.level, line.body) == ("error", "订单 failed")
        assert len(stores.ask(q.LogsQuery(since="3d", text="FAILED 订单")).logs) == 3
        assert len(stores.ask(q.TracesQuery(since="3d", text="error.type=503 get")).traces) == 3
        assert len(stores.ask(q.LogSummaryQuery(since="3d", text="host.name=box")).points) == 3
        machine, runtime = sorted(
            stores.ask(q.SampleSeriesQuery(since="30d", points=1000)).series,
            key=lambda series: series.service,
        )
        assert (machine.machine, runtime.instance) == ("box", "w1")
        assert [mean for _, mean, _ in runtime.points] == [1, 2, 3, 4]
        assert stores.losses() == {("logs", "sender"): 2}

        more = {"reporter": b"r" * 16, "calls": [calls("orders", [1])], "logs": [{"body": "new"}]}
        assert stores.send("report", report("web", sequence=4, **more)).is_repeat
        assert not stores.send("report", report("web", sequence=5, **more)).is_repeat
        assert stores.ask(q.TopologyQuery()).edges[0].calls == 11
        assert len(stores.ask(q.LogsQuery()).logs) == 2
        stores.send("report", report("web", rules=[{"time_ms": NOW_MS - 1000, "refused": 3}]))
        assert [
            count.total.refused for count in stores.ask(q.RuleCountsQuery(since="30d")).counts
        ] == [3]


@pytest.mark.parametrize("archive", WITH_METRICS, ids=lambda path: path.parent.name)
def test_a_collector_opens_the_metrics_of_an_older_version(archive: Path, tmp_path: Path) -> None:
    """Counters, gauges and histograms can be read in every resolution, and added to."""
    extract(archive, tmp_path)
    with closing(Stores(tmp_path / "telemetry", NOW_MS)) as stores:

        def line(name: str, **query: str) -> Any:
            [metric] = stores.ask(q.AppMetricsQuery(service="shop", name=name, **query)).metrics
            [found] = metric.lines
            return found

        for since, exports in [("15m", 1), ("24h", 2), ("3d", 3), ("30d", 4)]:
            orders, waits = line("orders", since=since, by="pay"), line("wait", since=since).total
            assert (orders.name, orders.total.count) == ("卡", pytest.approx(60 * exports))
            assert (waits.count, waits.mean) == pytest.approx((4 * exports, 1.5))
            assert 1 <= waits.p50 <= 2
        assert line("depth").total.max == 7

        more = counter("orders", point(NOW_MS - 9_000, NOW_MS, as_int=5), temporality=DELTA)
        stores.send("metrics", export(more))
        assert line("orders").total.count == pytest.approx(65)
