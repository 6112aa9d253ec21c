"""The data of a process that is no longer wanted moves into another directory."""

from __future__ import annotations

import os
import shutil
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.otlp_metrics import DELTA, counter, export, point
from support.telemetry import NOW_MS, Stores, calls, report

from ssgovern.capabilities.telemetry import queries as q
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.collector.store.directory import CollectorDirectory
from ssgovern.collector.store.takeover import take_over
from ssgovern.errors import ConfigError

RANGES = ("15m", "24h", "30d")


def send(stores: Stores, service: str) -> None:
    at_ms = stores.now_ms - 20_000
    ids = {"trace_id": os.urandom(16), "span_id": os.urandom(8)}
    body = report(
        service,
        calls=[calls("db", [0.01, 0.5], at_ms)],
        spans=[{**ids, "start_us": at_ms * 1000}],
        logs=[{**ids, "time_us": at_ms * 1000}],
        samples=[{"time_ms": at_ms, "name": "process.threads", "value": len(service)}],
        rules=[{"time_ms": at_ms, "refused": 3}],
    )
    stores.send("report", body)
    orders = counter("orders", point(at_ms - 9_000, at_ms, as_int=5), temporality=DELTA)
    stores.send("metrics", export(orders))


def fill(path: Path, service: str) -> Stores:
    """Return stores with rows that are rolled up, and later ones that are not."""
    stores = Stores(path, NOW_MS - 7_200_000)
    send(stores, service)
    stores.maintain(7_200)
    send(stores, service)
    return stores


def figures(stores: Stores, *others: Stores) -> list[Any]:
    found: list[Any] = []
    for since in RANGES:
        [metric] = stores.ask(
            q.AppMetricsQuery(service="shop", name="orders", since=since), *others
        ).metrics
        series = stores.ask(q.SampleSeriesQuery(since=since), *others).series
        rules = stores.ask(q.RuleCountsQuery(since=since), *others).counts
        found += [
            stores.ask(q.TopologyQuery(since=since), *others).edges,
            stores.ask(q.ServiceCallsQuery(since=since), *others).services,
            stores.ask(q.CallSeriesQuery(service="db", since=since), *others).series,
            sorted((line.service, line.points) for line in series),
            sum(rule.total.refused for rule in rules),
            round(metric.lines[0].total.count),
            len(stores.ask(q.TracesQuery(since=since), *others).traces),
            len(stores.ask(q.LogsQuery(since=since), *others).logs),
        ]
    assert all(found)
    return found


def move(old: Path, new: Path) -> None:
    with closing(CollectorDirectory(old, os.urandom)) as directory:
        take_over(directory, new, TelemetrySettings(), NOW_MS // 1000)


def test_one_directory_answers_as_two_did(tmp_path: Path) -> None:
    """That holds at every resolution, after later upkeep, and after a repeated takeover."""
    new, old, again = tmp_path / "new", tmp_path / "it's old", tmp_path / "again"
    with closing(fill(new, "web")) as first, closing(fill(old, "orders")) as second:
        before = figures(first, second)
    CollectorDirectory(old, os.urandom).close()
    shutil.copytree(old, again, ignore=shutil.ignore_patterns("records"))
    move(old, new)
    move(again, new)
    assert not old.exists()
    with closing(Stores(new)) as stores:
        assert figures(stores) == before
        assert len(stores.writer.counts.origins()) == 1
        send(stores, "cart")
        stores.maintain(3_700)
        for since in RANGES[1:]:
            edges = stores.ask(q.TopologyQuery(since=since)).edges
            counted = {edge.caller: edge.calls for edge in edges if edge.callee == "db"}
            assert counted == {"web": 4, "orders": 4, "cart": 2}


def test_damaged_counts_are_left_where_they_are(tmp_path: Path) -> None:
    (old := tmp_path / "old").mkdir()
    (old / "counts.duckdb").write_bytes(b"x" * 20_000)
    with pytest.raises(ConfigError, match="cannot move"):
        move(old, tmp_path / "new")
    assert (old / "counts.duckdb").exists()
