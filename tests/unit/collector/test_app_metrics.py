"""Applications' own metrics, from OTLP through the real stores to the answers of queries."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
from opentelemetry.exporter.otlp.proto.common.metrics_encoder import encode_metrics
from opentelemetry.sdk.metrics import Counter, Histogram, MeterProvider
from opentelemetry.sdk.metrics.export import AggregationTemporality, InMemoryMetricReader
from opentelemetry.sdk.metrics.view import ExponentialBucketHistogramAggregation, View
from opentelemetry.sdk.resources import Resource
from support.otlp_metrics import CUMULATIVE, DELTA, counter, export, gauge, histogram, point
from support.telemetry import NOW_MS, Stores, calls, now_ms, report

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.queries import AppMetricsQuery, RuntimesQuery

MINUTE = 60_000
Opening = Callable[..., Stores]


@pytest.fixture
def opened(tmp_path: Path) -> Iterator[Opening]:
    with ExitStack() as stack:
        yield lambda name="a", **more: stack.enter_context(closing(Stores(tmp_path / name, **more)))


def send(stores: Stores, at_ms: int, *metrics: Any, **process: Any) -> Any:
    stores.now_ms = at_ms
    return stores.send("metrics", export(*metrics, **process))


def lines(stores: Stores, *others: Stores, name: str = "orders", **query: Any) -> dict[str, Any]:
    [metric] = stores.ask(AppMetricsQuery(service="shop", name=name, **query), *others).metrics
    return {line.name: line for line in metric.lines}


def orders(minute: int, temporality: int, start_minute: int = 0) -> Any:
    """Return the export of a process that counts 60 orders a minute."""
    first = minute - 1 if temporality == DELTA else start_minute
    one = point(NOW_MS + first * MINUTE, NOW_MS + minute * MINUTE, as_int=60 * (minute - first))
    return counter("orders", one, temporality=temporality)


@pytest.mark.parametrize("temporality", [CUMULATIVE, DELTA])
def test_sums_and_rates_survive_restarts_and_several_collectors(
    opened: Opening, temporality: int
) -> None:
    """Exports alternate between two collectors, and both the process and a collector restart."""
    collectors = [opened("a"), opened("b")]
    for minute in range(1, 11):
        if minute == 4:
            collectors[0].close()
            collectors[0] = opened("a")
        # The new process overtakes the old total, so only its start time shows the restart.
        sent = orders(minute, temporality, start_minute=0 if minute <= 1 else 1)
        for _ in range(2):
            send(collectors[minute % 2], NOW_MS + minute * MINUTE, sent)
    [line] = lines(*collectors, since="10m").values()
    assert line.total.count == pytest.approx(600)
    assert [sample.rate for sample in line.points] == pytest.approx([1] * 60)
    assert lines(*collectors, since="210s")[""].total.count == pytest.approx(210)


def test_a_reset_without_a_start_time_is_no_fall(opened: Opening) -> None:
    """The first total is only a baseline, and a lower total counts from zero."""
    stores = opened()
    for minute, total in enumerate((1000, 1010, 4, 9)):
        at_ms = NOW_MS + minute * MINUTE
        send(stores, at_ms, counter("orders", point(0, at_ms, as_int=total)))
    assert lines(stores)[""].total.count == pytest.approx(19)


def test_a_delta_after_an_idle_time_stays_in_its_minute(opened: Opening) -> None:
    """SDKs send nothing for an idle series, which must not flatten its next increase."""
    stores = opened()
    for minute in (1, 5):
        send(stores, NOW_MS + minute * MINUTE, orders(minute, DELTA))
    points = lines(stores, since="5m", points=5)[""].points
    assert [sample.count for sample in points] == pytest.approx([60, 0, 0, 0, 60])


def test_a_chart_ends_where_the_slowest_process_has_reported(opened: Opening) -> None:
    """Processes export at different moments, which must not look like a fall at the end."""
    stores = opened()
    for at_s, instance in ((60, "a"), (90, "b"), (120, "a")):
        one = point(NOW_MS, NOW_MS + 1000 * at_s, as_int=at_s)
        send(stores, NOW_MS + 1000 * at_s, counter("orders", one), instance=instance)
    assert [sample.rate for sample in lines(stores, since="2m")[""].points] == pytest.approx(
        [2] * 9
    )


def test_an_export_in_several_requests_does_not_shorten_the_delay(opened: Opening) -> None:
    """An OpenTelemetry Collector splits large exports. Alarms must still wait a minute."""
    stores = opened()
    for minute in (1, 2, 2):
        send(stores, NOW_MS + minute * MINUTE, orders(minute, CUMULATIVE))
    assert stores.ask(AppMetricsQuery()).delay_ms == MINUTE


def test_a_metric_is_split_and_filtered(opened: Opening) -> None:
    """A version that sends only other metrics has a line at zero. Rights hide a service."""
    stores, start_ms = opened(), NOW_MS - MINUTE
    paid = [point(start_ms, NOW_MS, {"pay": how}, as_int=n) for how, n in (("卡", 5), ("cash", 2))]
    send(stores, NOW_MS, counter("orders", *paid))
    for at_ms in (start_ms, NOW_MS):
        threads = gauge("jvm.thread.count", point(0, at_ms, as_int=9))
        send(stores, at_ms, threads, version="v2", instance="b")

    def counts(**query: str) -> dict[str, float]:
        return {name: round(line.total.count) for name, line in lines(stores, **query).items()}

    assert counts(by="pay") == counts(by="attribute.pay") == {"卡": 5, "cash": 2}
    assert counts(by="version") == {"v1": 7, "v2": 0}
    assert counts(by="instance", where="pay=卡") == {"a": 5, "b": 0}
    [listed] = stores.ask(AppMetricsQuery(service="shop")).metrics
    assert (listed.kind, listed.series, listed.attributes) == ("counter", 2, ["pay"])
    hidden = stores.ask(AppMetricsQuery(), visible=["web"])
    assert (hidden.metrics, hidden.senders) == ([], [])


def test_a_gauge_holds_until_its_next_point_is_overdue(opened: Opening) -> None:
    """Processes that export at different moments add up, and one that has stopped drops out."""
    stores = opened()
    for at_s, instance, value in ((0, "a", 5), (30, "b", 2), (60, "a", 6), (120, "a", 7)):
        at_ms = NOW_MS + 1000 * at_s
        send(stores, at_ms, gauge("depth", point(0, at_ms, as_int=value)), instance=instance)
    assert lines(stores, name="depth")[""].total.sum == 8
    stores.now_ms = NOW_MS + 150_000
    [line] = lines(stores, name="depth", since="150s", points=5).values()
    assert [(sample.sum, sample.max) for sample in line.points] == [
        (5, 5),
        (5, 5),
        (6, 6),
        (6, 6),
        (7, 7),
    ]
    assert line.total.sum == 7


def test_long_ranges_read_the_coarser_levels(opened: Opening) -> None:
    """The sum stays exact after the detailed rows are deleted."""
    stores = opened()
    for minute in range(10, 130, 10):
        send(stores, NOW_MS + minute * MINUTE, orders(minute, CUMULATIVE))
        stores.maintain()
    for later_h in (0, 12, 100):
        stores.maintain(later_h * 3_600)
        assert lines(stores, since=str(NOW_MS))[""].total.count == pytest.approx(7_200)


def test_the_disk_budget_deletes_old_metrics_and_no_calls(opened: Opening) -> None:
    """Above their own budget, the oldest points go."""
    stores = opened(metrics_disk_bytes=-1)
    stores.send("report", report("web", calls=[calls("shop", [0.1])]))
    for minute in (1, 2):
        send(stores, NOW_MS + minute * MINUTE, orders(minute, CUMULATIVE))
    for _ in range(4):
        stores.maintain(7_200)
    assert not stores.ask(AppMetricsQuery(since="1d")).metrics
    with stores.writer.counts.database.reading() as reader:
        assert reader.execute("select sum(n) from calls_10s").fetchall() == [(1,)]


def test_a_user_id_displaces_no_other_metric_or_service(
    opened: Opening, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each limit drops new series, says why, and leaves room for small metrics and services."""
    monkeypatch.setattr(limits, "METRICS_METRIC_SERIES_MAX", 900)
    monkeypatch.setattr(limits, "METRICS_SERVICE_SERIES_MAX", 2_000)
    stores, start_ms = opened(metrics_series=3_400), NOW_MS - MINUTE
    users = [point(start_ms, NOW_MS, {"user": str(n)}, as_int=1) for n in range(1_000)]
    assert send(stores, NOW_MS, counter("a", *users), counter("b", *users)).dropped == {
        "metric-limit": 100,
        "service-limit": 401,
    }
    stored = send(stores, NOW_MS, counter("a", *users[:900]), counter("c", *users), service="web")
    assert stored.dropped == {"collector-limit": 851}
    for service in ("shop", "stock"):
        assert not send(stores, NOW_MS, counter("orders", users[0]), service=service).dropped
    assert stores.losses()["metric a", "metric-limit"] == 100
    [loss] = stores.ask(AppMetricsQuery(service="shop", name="b")).dropped
    assert (loss.what, loss.why, loss.count) == ("metric b", "service-limit", 401)
    stores.maintain(limits.METRICS_GAP_MS // 1000)
    assert not send(stores, stores.now_ms, counter("a", *users[900:])).dropped


def test_bad_points_are_counted_and_the_others_are_kept(opened: Opening) -> None:
    """Micrometer's NaN for a gauge without a value is no loss."""
    stores, times = opened(), (NOW_MS - MINUTE, NOW_MS)
    level = {"data_points": [point(*times, as_int=1)], "aggregation_temporality": DELTA}
    send(
        stores,
        NOW_MS,
        gauge("none", point(*times, as_double=math.nan), point(*times)),
        gauge("huge", point(*times, as_double=math.inf)),
        counter("negative", point(*times, as_int=-1)),
        histogram("odd", point(*times, count=1, explicit_bounds=[1], bucket_counts=[1, 1, 1])),
        {"name": "change", "sum": level},
        counter("orders", point(*times, {"note": "x" * 999}, as_int=1)),
    )
    assert [metric.name for metric in stores.ask(AppMetricsQuery()).metrics] == ["orders"]
    assert {why: n for (_, why), n in stores.losses().items()} == {
        "invalid": 3,
        "ignored": 1,
        "cut": 1,
    }


def test_a_full_disk_drops_metrics_and_keeps_samples(opened: Opening) -> None:
    """Metrics stop at the same free space as spans and logs, before counts do."""
    stores = opened()
    stores.free_bytes = 200 << 20
    threads = gauge("jvm.thread.count", point(0, NOW_MS, as_int=9))
    assert send(stores, NOW_MS, orders(0, DELTA), threads).dropped == {"storage": 1}
    assert (stores.writer.stored["samples"], stores.writer.stored["metrics"]) == (1, 0)
    assert stores.writer.problem.startswith("metrics: less than")


@pytest.mark.parametrize("temporality", ["CUMULATIVE", "DELTA"])
def test_the_python_sdk_of_opentelemetry(opened: Opening, temporality: str) -> None:
    """Two runs of a process send each kind of instrument in two exports."""
    stores = opened(now_ms=now_ms())
    for _ in range(2):
        chosen = dict.fromkeys((Counter, Histogram), AggregationTemporality[temporality])
        reader = InMemoryMetricReader(chosen)
        view = View(instrument_name="size", aggregation=ExponentialBucketHistogramAggregation())
        resource = Resource({"service.name": "shop"})
        provider = MeterProvider([reader], resource, shutdown_on_exit=False, views=[view])
        meter = provider.get_meter("shop")
        placed, busy = meter.create_counter("orders"), meter.create_up_down_counter("busy")
        took, size = meter.create_histogram("took", "ms"), meter.create_histogram("size")
        for values in (range(1, 51), range(51, 101)):
            for value in values:
                placed.add(1, {"even": value % 2 == 0})
                took.record(value)
                size.record(value)
            busy.add(1)
            exported = reader.get_metrics_data()
            assert exported is not None
            stores.now_ms = now_ms() + 1
            stores.send("metrics", encode_metrics(exported).SerializeToString())
        provider.shutdown()
    stores.now_ms += 100
    by_parity = {name: line.total.count for name, line in lines(stores, by="even").items()}
    assert by_parity == pytest.approx({"true": 100, "false": 100})
    assert lines(stores, name="busy")[""].total.max == 2
    for name in ("took", "size"):
        total = lines(stores, name=name)[""].total
        assert (total.count, total.mean) == pytest.approx((200, 50.5))
        assert (total.p50, total.p95) == pytest.approx((50, 95), rel=0.05)


def test_a_first_bucket_that_is_too_wide_is_narrowed(opened: Opening) -> None:
    """Regression: with OpenTelemetry's default buckets, payments of 0.03 s had a p95 of 4.75 s."""
    stores, buckets = opened(), {"explicit_bounds": [0, 5, 10], "bucket_counts": [0, 100, 0, 0]}
    took = point(NOW_MS, NOW_MS + MINUTE, count=100, sum=3, **buckets)
    send(stores, NOW_MS + MINUTE, histogram("took", took))
    total = lines(stores, name="took")[""].total
    assert (total.p50, total.p95) == pytest.approx((0.03, 0.057))


def test_micrometers_processor_time_is_stored_in_seconds(opened: Opening) -> None:
    """Regression: its nanoseconds were read as seconds, so every alarm on `cpu` fired."""
    stores = opened()
    used = counter(
        "process.cpu.time", point(NOW_MS - MINUTE, NOW_MS, as_double=30e9), temporality=DELTA
    )
    used["unit"] = "ns"
    send(stores, NOW_MS, used)
    stores.now_ms += MINUTE
    [runtime] = stores.ask(RuntimesQuery(service="shop")).runtimes
    assert [sample.value for sample in runtime.samples] == [0.5]


@pytest.mark.parametrize("is_late", [False, True])
def test_a_series_is_one_whatever_happens_to_its_resource(opened: Opening, is_late: bool) -> None:
    """Regression: each order of a pod's attributes, or their late arrival, began a series at 0."""
    pod = [(f"k8s.{key}", "shop-1") for key in ("pod.name", "pod.uid", "node.name")]
    both = opened("a"), opened("b")
    for minute in range(1, 11):
        resource = dict(pod[minute % 3 :] + pod[: minute % 3])
        if is_late:
            resource = {"telemetry.sdk.name": "opentelemetry"} | (resource if minute > 2 else {})
        at_ms = NOW_MS + minute * MINUTE
        send(both[minute % 2], at_ms, orders(minute, CUMULATIVE), resource=resource)
    assert lines(*both)[""].total.count == pytest.approx(600)


def test_resources_of_a_receiver_are_told_apart_by_their_pod(opened: Opening) -> None:
    """Only an SDK's resource names its process without the attributes of Kubernetes."""
    stores = opened()
    for pod in "ab":
        send(stores, NOW_MS + MINUTE, orders(1, CUMULATIVE), resource={"k8s.pod.name": pod})
    assert lines(stores)[""].total.count == pytest.approx(120)


def test_a_series_goes_on_across_the_upgrade(opened: Opening) -> None:
    """Rows of format 7 have no meaning, and are continued through the stream that it computed."""
    for minute in (1, 2):
        stores = opened()
        one = point(NOW_MS, NOW_MS + minute * MINUTE, {"pay": "card"}, as_int=60 * minute)
        send(stores, NOW_MS + minute * MINUTE, counter("orders", one))
        assert lines(stores)[""].total.count == pytest.approx(60 * minute)
        with stores.writer.metrics.database.writing() as connection:
            streams = connection.execute("select distinct stream from series order by 1").fetchall()
            assert streams == [(1242308596862770095,), (1799482346495338415,)]
            connection.execute("drop table meanings")
        stores.close()


def test_a_gauge_ends_at_its_staleness_marker(opened: Opening) -> None:
    """Regression: the marker was skipped, so the last value stayed."""
    stores = opened()
    send(stores, NOW_MS, gauge("depth", point(0, NOW_MS, as_int=5)))
    send(stores, NOW_MS + 15_000, gauge("depth", point(0, NOW_MS + 15_000, flags=1)))
    stores.now_ms += 1_000
    [line] = lines(stores, name="depth").values()
    assert ([sample.sum for sample in line.points], line.total.sum) == ([5], None)


def test_the_delay_of_deltas_is_not_that_of_gauges(opened: Opening) -> None:
    """Regression: Micrometer sends a step long after its end, and alarms read it too early."""
    stores = opened()
    for minute in (1, 2):
        at_ms = NOW_MS + minute * MINUTE + 40_000
        send(stores, at_ms, orders(minute, DELTA), gauge("depth", point(0, at_ms, as_int=1)))
    assert stores.ask(AppMetricsQuery()).delay_ms == 100_000


def test_a_namespace_leaves_room_for_the_metrics_of_another(opened: Opening) -> None:
    """Many small services do not take the last places, and the collector reports the limit."""
    stores, sent = opened(metrics_series=20), orders(0, DELTA)
    for number in range(12):
        send(stores, NOW_MS, sent, service=f"s{number}", resource={"ssg.namespace": "staging"})
    assert "raise telemetry.metrics_series" in stores.writer.problem
    assert not send(stores, NOW_MS, sent).dropped
