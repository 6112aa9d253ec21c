"""From the body of a request to the answer of a query, with real DuckDB files and a set clock."""

from __future__ import annotations

import math
import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from support.telemetry import (
    CLIENT,
    NOW_MS,
    SERVER,
    Stores,
    calls,
    edges_in,
    report,
    span,
    spans_of,
)
from support.waiting import wait_until

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry import queries as q
from ssgovern.collector.ingest.batch import TRACE_ID
from ssgovern.collector.store import trace_filter
from ssgovern.collector.store.database import Database, QueryScope
from ssgovern.collector.store.segments import DuckRecords
from ssgovern.errors import (
    DeadlineExceededError,
    NotFoundError,
    PermissionDeniedError,
    UnavailableError,
)
from ssgovern.model import Reach, ServiceKey
from ssgovern.sdk.telemetry.limits import TELEMETRY_VALUE_CHARS_MAX


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path / "it's one")) as opened:
        yield opened


def test_two_collectors_answer_as_one_with_close_percentiles(
    stores: Stores, tmp_path: Path
) -> None:
    """Merged counts are exact, percentiles are within 2.5 %, and a split trace is whole."""
    rng = random.Random(1)
    fast = [rng.lognormvariate(-5, 1) for _ in range(3000)]
    slow = [rng.paretovariate(2) / 10 for _ in range(500)]
    root = span(CLIENT)
    child = span(trace_id=root["trace_id"], parent_span_id=root["span_id"], ms=5)
    with closing(Stores(tmp_path / "other")) as other:
        stores.send("report", report("web", calls=[calls("orders", fast)]))
        other.send("report", report("web", calls=[calls("orders", slow, status_class=5)]))
        stores.send("traces", spans_of("a", root, resource={"ssg.namespace": "t"}))
        other.send("traces", spans_of("b", child), namespace="t")
        [edge] = stores.ask(q.TopologyQuery(), other).edges
        trace = stores.ask(q.TraceQuery(namespace="t", trace_id=root["trace_id"].hex()), other)
    assert (edge.calls, edge.errors) == (3500, 500)
    exact = sorted(fast + slow)
    for percent in (50, 90, 95, 99):
        wanted_ms = 1000 * exact[math.ceil(len(exact) * percent / 100) - 1]
        assert getattr(edge, f"p{percent}_ms") == pytest.approx(wanted_ms, rel=0.025)
    assert [member.service for member in trace.spans] == ["a", "b"]


def test_a_repeat_changes_nothing_even_after_a_restart(tmp_path: Path) -> None:
    """A report or an OTLP request that is sent again is counted once."""
    body = report("web", calls=[calls("orders", [0.01] * 3)], logs=[{"time_us": NOW_MS * 1000}])
    otlp = spans_of("pay", span())
    for is_repeat in (False, True):
        with closing(Stores(tmp_path)) as stores:
            assert stores.send("report", body).is_repeat is is_repeat
            assert stores.send("traces", otlp).is_repeat is is_repeat
            assert stores.send("report", body).is_repeat
            assert edges_in(stores.ask(q.TopologyQuery())) == {("web", "orders"): 3, ("", "pay"): 1}
            assert len(stores.ask(q.LogsQuery()).logs) == 1


def test_a_call_seen_by_everybody_counts_once(stores: Stores) -> None:
    """Both ends report a call through the SDK and through OpenTelemetry, and it is one call."""
    stores.send("report", report("web", calls=[calls("orders", [0.02] * 4)]))
    stores.send("report", report("orders", calls=[calls("web", [0.01] * 4, is_incoming=True)]))
    stores.send(
        "traces", spans_of("web", *(span(CLIENT, {"peer.service": "orders"}) for _ in "1234"))
    )
    served = [span(parent_span_id=b"elsewher") for _ in "1234"]
    stores.send("traces", spans_of("orders", *served))
    graph = stores.ask(q.TopologyQuery())
    assert edges_in(graph) == {("web", "orders"): 4}
    assert (graph.edges[0].side, graph.edges[0].from_spans) == ("caller", False)
    assert [(service.service, service.calls) for service in graph.services] == [
        ("orders", 4),
        ("web", 0),
    ]
    assert stores.ask(q.CallSeriesQuery(service="orders")).series[0].total.calls == 4
    stores.send("traces", spans_of("orders", span(), span(), span()))
    assert edges_in(stores.ask(q.TopologyQuery())) == {("web", "orders"): 4, ("", "orders"): 3}


def test_a_dead_callee_shows_its_callers_errors(stores: Stores) -> None:
    """In steps in which a callee reports nothing, its series has the failures of its callers."""
    before = NOW_MS - 60_000
    served = calls("web", [0.01] * 100, before, is_incoming=True)
    sent = [calls("orders", [0.01] * 100, before), calls("orders", [1] * 5, status_class=0)]
    stores.send("report", report("orders", calls=[served]))
    stores.send("report", report("web", calls=sent))
    [series] = stores.ask(q.CallSeriesQuery(service="orders")).series
    assert [(point.calls, point.errors) for point in series.points] == [(100, 0), (5, 5)]


@pytest.mark.parametrize("server_first", [False, True])
def test_an_address_becomes_the_service_that_answers_there(
    stores: Stores, server_first: bool
) -> None:
    """A client span's address is resolved by its child, also for calls that were already stored."""
    old, new = (
        {"http.url": "http://10.1.1.1:81/a?b"},
        {"server.address": "10.1.1.1", "server.port": 81},
    )
    stores.send("traces", spans_of("web", span(CLIENT, old)))
    client = span(CLIENT, new)
    bodies = [spans_of("web", client), spans_of("pay", span(parent_span_id=client["span_id"]))]
    for body in bodies[:: -1 if server_first else 1]:
        stores.send("traces", body)
    assert edges_in(stores.ask(q.TopologyQuery())) == {("web", "pay"): 2}


def test_spans_that_differ_only_in_their_url_have_their_own_peers(stores: Stores) -> None:
    """A client span without any address is stored, but counts as no call."""
    urls = "http://a/1", "http://b/1", "http://a/2", ""
    stores.send("traces", spans_of("web", *(span(CLIENT, {"http.url": url}) for url in urls)))
    assert edges_in(stores.ask(q.TopologyQuery())) == {("web", "a"): 2, ("web", "b"): 1}
    assert sorted(trace.peer for trace in stores.ask(q.TracesQuery()).traces) == ["", "a", "a", "b"]


def test_envoys_clusters_become_edges(stores: Stores) -> None:
    """With or without a client span, a proxied call counts once, for the service that answered."""
    to_pool = {"upstream_cluster": "pool"}
    alone, inbound = span(SERVER, to_pool), span(SERVER, {"upstream_cluster": "inbound|80||"})
    spawned = span(CLIENT, to_pool)
    stores.send("traces", spans_of("one", alone, span(SERVER, to_pool), inbound))
    stores.send("traces", spans_of("two", span(SERVER, to_pool), spawned))
    stores.send("traces", spans_of("three", span(SERVER, to_pool)))
    stores.send("traces", spans_of("a", span(parent_span_id=alone["span_id"])))
    stores.send("traces", spans_of("b", span(parent_span_id=spawned["span_id"])))
    edges = {pair: n for pair, n in edges_in(stores.ask(q.TopologyQuery())).items() if pair[0]}
    assert edges == {("one", "a"): 2, ("two", "b"): 1, ("three", "pool"): 1}


def test_addresses_are_resolved_in_large_requests(stores: Stores) -> None:
    """Although only some spans of a large request are joined, every call is counted by name."""
    clients = [span(CLIENT, {"server.address": "10.1.1.1"}) for _ in range(200)]
    stores.send("traces", spans_of("web", *clients))
    servers = [span(parent_span_id=client["span_id"]) for client in clients[:0:-1]]
    stores.send("traces", spans_of("pay", *servers))
    assert edges_in(stores.ask(q.TopologyQuery())) == {("web", "pay"): 200}


def test_topology_around_a_service_and_by_layer(stores: Stores) -> None:
    """`around`, `depth`, `top`, `lane` and `layers` select the edges that they name."""
    for index, (caller, callee) in enumerate(["ab", "bc", "cd", "xy"]):
        some = [calls(callee, [0.1] * (index + 1)), calls(callee, [0.1], lane="gray", version="2")]
        stores.send("report", report(caller, calls=some))

    def edges(**options: object) -> list[str]:
        return ["".join(pair) for pair in edges_in(stores.ask(q.TopologyQuery(**options)))]

    assert edges(around="b") == ["bc", "ab"]
    assert edges(around="a", depth=2) == ["ab", "bc"]
    assert edges(top=1) == ["xy"]
    assert set(edges_in(stores.ask(q.TopologyQuery(lane="gray"))).values()) == {1}
    layers = stores.ask(q.TopologyQuery(top=1, layers=True)).edges[0].layers
    assert [(layer.lane, layer.version, layer.calls) for layer in layers] == [
        ("", "", 4),
        ("gray", "2", 1),
    ]


def test_every_resolution_has_every_call_once(stores: Stores) -> None:
    """Roll-ups lose and repeat nothing, whenever a report arrives, until retention ends."""
    rng, total = random.Random(2), 0
    for _ in range(12):
        late_ms, count = rng.choice([0, 0, 400_000, 4_000_000]), rng.randrange(1, 9)
        sent = calls("orders", [0.01] * count, stores.now_ms - late_ms)
        stores.send("report", report("web", calls=[sent]))
        total += count
        stores.maintain(later_s=rng.choice([5, 200, 1500]))
    fine = q.CallSeriesQuery(since="6h", points=1000)
    assert stores.ask(fine).series[0].total.calls == total
    assert stores.ask(fine).step_ms == 30_000
    for days, since in [(0, "24h"), (0, "30d"), (3, "4d"), (20, "30d")]:
        stores.maintain(later_s=days * 86_400)
        assert edges_in(stores.ask(q.TopologyQuery(since=since))) == {("web", "orders"): total}
    then = q.TopologyQuery(since=str(NOW_MS), until=str(NOW_MS + 60_000))
    assert stores.ask(then).until_ms == NOW_MS + 3_600_000, "only hours are left of that time"
    stores.maintain(later_s=90 * 86_400)
    assert not stores.ask(q.TopologyQuery(since="52w")).edges


def test_rates_leave_out_the_time_before_the_first_call(stores: Stores, tmp_path: Path) -> None:
    """A new installation shows its true rate at once; a new collector beside others adds none."""

    def rate(*others: Stores) -> float:
        return float(stores.ask(q.TopologyQuery(since="15m"), *others).edges[0].rate)

    stores.send("report", report("web", calls=[calls("orders", [0.01] * 90)]))
    stores.maintain(later_s=30)
    assert rate() == 3
    with closing(Stores(tmp_path / "other", stores.now_ms)) as other:
        assert rate(other) == 3
        earlier = calls("db", [0.01], NOW_MS - 3_600_000)
        other.send("report", report("web", calls=[earlier]))
        assert rate(other) == 0.1


def test_counts_shrink_to_their_size_and_keep_their_totals(stores: Stores) -> None:
    """Above its size the store gives up the oldest detail, and then stops deleting."""
    counts, now_s = stores.writer.counts, stores.now_ms // 1000 + 20 * 3600
    stores.send("report", report("web", calls=[calls("orders", [0.01] * 7)]))
    with counts.database.writing() as connection:
        connection.execute(
            "insert into samples_10s select 0, ? + i // 7, 0, 1, random(), random()"
            " from range(500000) t(i)",
            [stores.now_ms // 1000],
        )
        connection.checkpoint()
    bytes_max, left = counts.disk_bytes * 3 // 4, []
    for _ in range(6):
        counts.maintain(now_s, 90 * 86_400, bytes_max)
        with counts.database.reading() as reader:
            left += reader.execute("select count(*) from samples_10s").fetchall()[0]
    assert 100_000 < left[-1] == left[-2] < 400_000
    stores.now_ms = now_s * 1000
    first_hour = q.TopologyQuery(since=str(NOW_MS), until=str(NOW_MS + 60_000))
    assert edges_in(stores.ask(first_hour)) == {("web", "orders"): 7}


def test_records_expire_by_time_and_by_size(tmp_path: Path) -> None:
    """The oldest files go when they are too old or the directory is too large."""
    with closing(Stores(tmp_path, records_hours=4, disk_bytes=6 << 20)) as stores:
        first = span(at_ms=stores.now_ms - 1)
        stores.send("traces", spans_of("a", first))
        stores.maintain(later_s=3 * 3600)
        assert stores.ask(q.TraceQuery(trace_id=first["trace_id"].hex())).spans
        stores.maintain(later_s=3 * 3600)
        with pytest.raises(NotFoundError):
            stores.ask(q.TraceQuery(trace_id=first["trace_id"].hex()))
        rng = random.Random(3)
        for _ in range(12):
            big = [{"x": rng.randbytes(4000).hex()} for _ in range(150)]
            spans = [span(SERVER, attributes, at_ms=stores.now_ms - 50) for attributes in big]
            stores.send("traces", spans_of("a", *spans))
            stores.maintain(later_s=1)
        assert sum(path.stat().st_size for path in tmp_path.rglob("*.*")) < 8 << 20
        assert stores.ask(q.TraceQuery(trace_id=spans[-1]["trace_id"].hex())).spans
        assert stores.ask(q.ServiceCallsQuery()).services[0].calls == 12 * 150


def test_a_trace_is_found_in_finished_files(stores: Stores) -> None:
    """Their filters have no false negatives, also for logs, and exclude most other traces."""
    rng, records = random.Random(5), stores.writer.records
    ids = [rng.randbytes(16) for _ in range(300)]
    line = {"time_us": stores.now_ms * 1000, "body": "alone", "trace_id": ids[0]}
    stores.send("report", report("a", logs=[line]))
    for some in (ids[1:], ids[:2], ids[:1]):
        spans = [span(at_ms=stores.now_ms - 50, trace_id=trace_id) for trace_id in some]
        stores.send("traces", spans_of("a", *spans))
        stores.maintain(later_s=2 * 3600)
    trace = stores.ask(q.TraceQuery(trace_id=ids[0].hex()))
    assert (len(trace.spans), len(trace.logs)) == (2, 1)
    assert len(stores.ask(q.TraceQuery(trace_id=ids[1].hex())).spans) == 2
    assert isinstance(records, DuckRecords)
    first, _, newest = (file.traces for file in records.files.attached)
    assert first is not None
    assert newest is None
    assert all(first.ranges_of(*TRACE_ID.unpack(trace_id)) for trace_id in ids)
    assert sum(bool(first.ranges_of(*TRACE_ID.unpack(rng.randbytes(16)))) for _ in range(1000)) < 50


def test_a_trace_is_found_in_every_stretch(stores: Stores, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each of a trace's rows is in one of few ranges, and a scattered trace is read once, whole."""
    monkeypatch.setattr(trace_filter, "_STRETCH_ROWS", 16)
    rng, records = random.Random(6), stores.writer.records
    ids = [rng.randbytes(16) for _ in range(1000)]
    ids[::50], ids[1::400] = [ids[0]] * 20, [ids[1]] * 3
    stores.send("traces", spans_of("a", *(span(trace_id=trace_id) for trace_id in ids)))
    stores.maintain(later_s=2 * 3600)
    stores.send("traces", spans_of("a", span()))
    stores.maintain()
    assert isinstance(records, DuckRecords)
    traces = records.files.attached[0].traces
    assert traces is not None
    found = [traces.ranges_of(*TRACE_ID.unpack(trace_id)) for trace_id in ids]
    assert all(sum(row in interval for interval in ranges) == 1 for row, ranges in enumerate(found))
    assert sum(map(len, found)) < 6 * len(ids)
    scope = QueryScope("default", 0, stores.now_ms)
    assert [len(records.trace(scope, ids[n].hex(), 99)) for n in (0, 1, 999)] == [20, 3, 1]


def test_filters_are_saved_and_built_again_if_wrong(tmp_path: Path) -> None:
    """A start reuses a saved filter, unless it is damaged or its file has grown since."""
    sent: list[bytes] = []

    def start(*, sends: int = 0) -> None:
        with closing(Stores(tmp_path, NOW_MS + len(sent) * 60_000)) as stores:
            for _ in range(sends):
                sent.append((one := span())["trace_id"])
                stores.send("traces", spans_of("a", one))
                stores.maintain(later_s=2 * 3600)
            assert all(stores.ask(q.TraceQuery(trace_id=trace_id.hex())).spans for trace_id in sent)

    start(sends=2)
    [saved] = tmp_path.glob("records/*.traces")
    content, written_ns = saved.read_bytes(), saved.stat().st_mtime_ns
    start()
    assert saved.stat().st_mtime_ns == written_ns
    for damaged in (b"", content[:-1], content[:20] + bytes(len(content) - 20)):
        saved.write_bytes(damaged)
        start()
        assert saved.read_bytes() == content
    # Without the newer file, the finished one is written again.
    max(tmp_path.glob("records/*.duckdb")).unlink()
    del sent[1]
    start(sends=2)
    assert saved.read_bytes() != content


def test_a_failed_commit_keeps_the_retrys_samples(stores: Stores) -> None:
    """A running total yields its rate when its report is sent again."""

    def total(time_ms: int, value: float) -> bytes:
        sample = {"time_ms": time_ms, "name": "process.cpu.time", "value": value, "is_total": True}
        return report("web", instance="i", samples=[sample])

    stores.send("report", total(NOW_MS - 20_000, 100))
    with stores.writer.counts.database.writing() as connection:
        connection.execute("drop table receipts")
    second = total(NOW_MS - 10_000, 105)
    with pytest.raises(UnavailableError):
        stores.send("report", second)
    stores.send("report", second)
    assert [sample.value for sample in stores.ask(q.RuntimesQuery()).runtimes[0].samples] == [0.5]


def test_a_damaged_file_costs_only_its_own_records(tmp_path: Path) -> None:
    """The store opens and goes on without a file that cannot be read."""
    (tmp_path / "records").mkdir()
    (tmp_path / "records" / f"{NOW_MS // 1000}.duckdb").write_bytes(b"\xff" * 20_000)
    with closing(Stores(tmp_path)) as stores:
        assert not stores.send("traces", spans_of("a", span())).dropped
        assert len(stores.ask(q.TracesQuery()).traces) == 1


def test_short_of_space_records_go_first(stores: Stores) -> None:
    """Within the reserve, spans are counted as lost; deeper in it, requests are refused."""
    stores.free_bytes = 200 << 20
    assert stores.send("traces", spans_of("a", span(), span())).dropped == {"storage": 2}
    stores.free_bytes = 100 << 20
    body = report("a", calls=[calls("b", [1])], losses=[{"what": "logs", "count": 7}])
    with pytest.raises(UnavailableError, match="free"):
        stores.send("report", body)
    stores.free_bytes = 1 << 40
    assert not stores.send("report", body).is_repeat
    assert edges_in(stores.ask(q.TopologyQuery())) == {("", "a"): 2, ("a", "b"): 1}
    lost = {("spans", "storage"): 2, ("requests", "unstored"): 1, ("logs", "sender"): 7}
    assert stores.losses() == lost


def test_odd_spans_are_kept_or_counted(stores: Stores) -> None:
    """Absurd clocks, orphans, huge attributes, unknown fields and bad ids each have an outcome."""
    one = {"trace_id": b"\xff" * 16}
    body = spans_of(
        "a",
        span(at_ms=0, **one),
        span(start_time_unix_nano=2**64 - 1, end_time_unix_nano=0, **one),
        span(parent_span_id=b"nobody!!", **one),
        span(SERVER, {"big": "x" * (1 << 20), "http.route": "/kept"}, name="n" * 5000, **one),
        span(trace_id=b"short"),
    )
    assert stores.send("traces", body + b"\xf8\x07\x01").dropped == {"invalid": 1}
    found = stores.ask(q.TraceQuery(trace_id="F" * 32)).spans
    assert len(found) == 4
    assert all(abs(stored.start_us / 1000 - NOW_MS) < 2000 for stored in found)
    [big] = [stored for stored in found if stored.route == "/kept"]
    assert len(big.attributes["big"]) == TELEMETRY_VALUE_CHARS_MAX
    assert stores.losses() == {("spans", "clock"): 2, ("spans", "cut"): 1, ("spans", "invalid"): 1}


def test_a_reporters_wrong_clock_is_corrected(stores: Stores) -> None:
    """Times in a report are moved by the difference between the two clocks."""
    off_ms = NOW_MS + 3 * 3_600_000
    stores.send("report", report("a", sent_ms=off_ms, calls=[calls("b", [1], off_ms - 60_000)]))
    [point] = stores.ask(q.CallSeriesQuery()).series[0].points
    assert point.time_ms == NOW_MS - 60_000


def test_too_many_routes_are_merged_not_lost(
    stores: Stores, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A service with ids in its routes keeps its total, and other services keep their routes."""
    monkeypatch.setattr(limits, "TELEMETRY_SERVICE_NAMES_MAX", 3)
    stores.send("report", report("a", calls=[calls("b", [1], route=f"/{n}") for n in range(10)]))
    stores.send("report", report("c", calls=[calls("b", [1], route="/c", method="GET")]))
    groups = {group.name: group.calls for group in stores.ask(q.BreakdownQuery(service="b")).groups}
    assert groups == {"(other)": 7, "/0": 1, "/1": 1, "/2": 1, "GET /c": 1}


def test_searches_treat_text_as_text(stores: Stores) -> None:
    """Filters find what they name, whatever characters it has."""
    odd = "o'; drop table logs; -- %_\\ 订单"
    logs = [
        {"time_us": NOW_MS * 1000 - 2, "severity": 17, "body": f"Failed {odd}", "lane": "gray"},
        {"time_us": NOW_MS * 1000 - 1, "body": "fine"},
    ]
    stores.send("report", report("a", logs=logs))
    slow, failed = span(ms=900, name=odd), span(status={"code": 2, "message": "no"})
    stores.send("traces", spans_of("a", slow, failed, span()))
    for options in ({"text": odd.upper()}, {"level": "warning"}, {"lane": "gray"}, {"text": "%"}):
        assert [log.level for log in stores.ask(q.LogsQuery(**options)).logs] == ["error"]
    newest = stores.ask(q.LogsQuery(limit=1))
    assert (newest.logs[0].body, newest.more) == ("fine", True)
    for options, wanted in [
        ({"name": odd}, slow),
        ({"min_ms": 500}, slow),
        ({"order": "slowest", "limit": 1}, slow),
        ({"failed": True}, failed),
    ]:
        [hit] = stores.ask(q.TracesQuery(**options)).traces
        assert hit.trace_id == wanted["trace_id"].hex()


def test_rights_limit_what_is_written_and_seen(stores: Stores) -> None:
    """A sender writes only its services, and a reader sees only its own and their edges."""
    mine = Reach([ServiceKey("default", "*", "shop.*")])
    with pytest.raises(PermissionDeniedError, match="default/bank"):
        stores.send("report", report("bank"), writable=mine)
    with pytest.raises(PermissionDeniedError, match="prod/default/shop"):
        stores.send("traces", spans_of("shop.web", span()), writable=mine, namespace="prod")
    mixed = spans_of("shop.web", span(CLIENT, {"peer.service": "bank"})) + spans_of("bank", span())
    assert stores.send("traces", mixed, writable=mine).dropped == {"denied": 1}
    stores.send("traces", spans_of("shopXweb", span()))
    assert list(edges_in(stores.ask(q.TopologyQuery(), visible=["shop.*"]))) == [
        ("shop.web", "bank")
    ]
    assert [trace.service for trace in stores.ask(q.TracesQuery(), visible=["shop.*"]).traces] == [
        "shop.web"
    ]
    assert not stores.ask(q.TopologyQuery(), visible=[]).edges
    assert not stores.ask(q.TracesQuery(namespace="prod")).traces


def test_samples_describe_machines_and_runtimes(stores: Stores) -> None:
    """Totals become rates, and samples are listed by machine and by instance."""
    for step, total in enumerate([100, 105, 2, 22]):
        time_ms = NOW_MS - 40_000 + step * 10_000
        samples = [
            {"time_ms": time_ms, "name": "process.cpu.time", "value": total, "is_total": True},
            {"time_ms": time_ms, "name": "system.memory", "labels": {"a": "b"}, "value": step},
            {"time_ms": time_ms, "name": "process.odd", "value": math.nan},
        ]
        stores.send("report", report("web", instance="i", machine="m", samples=samples))
    [machine] = stores.ask(q.MachinesQuery(service="web")).machines
    assert (machine.machine, machine.services) == ("m", ["web"])
    assert [(sample.name, sample.labels, sample.value) for sample in machine.samples] == [
        ("system.memory", "a=b", 3)
    ]
    assert [sample.value for sample in stores.ask(q.RuntimesQuery()).runtimes[0].samples] == [2.0]
    [series] = stores.ask(q.SampleSeriesQuery(name="process.")).series
    assert [mean for _, mean, _ in series.points] == [0.5, 2.0]
    stores.maintain(later_s=600)
    [series] = stores.ask(q.SampleSeriesQuery(name="system.", since="24h")).series
    assert [point[1:] for point in series.points] == [(1.5, 3.0)]


def test_a_query_that_runs_too_long_is_ended(
    stores: Stores, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A read is interrupted at its deadline, and the store stays usable."""
    endless = "select sum(hash(range)) from range(1000000000000)"
    with monkeypatch.context() as patched:
        patched.setattr(limits, "TELEMETRY_QUERY_MS", 20)
        with (
            pytest.raises(DeadlineExceededError),
            stores.writer.counts.database.reading() as reader,
        ):
            reader.execute(endless).fetchall()
    assert stores.ask(q.TopologyQuery()).edges == []


@pytest.mark.parametrize("store", ["counts", "records"])
def test_upkeep_survives_a_running_query(stores: Stores, store: str) -> None:
    """Shrinking the counts and beginning a file of records both succeed during an older read."""
    database: Database = getattr(stores.writer, store).database

    def send() -> None:
        stores.send("traces", spans_of("a", span(at_ms=stores.now_ms - 50)))

    def upkeep() -> None:
        send()
        stores.maintain(later_s=3 * 3600)
        send()
        stores.writer.counts.maintain(stores.now_ms // 1000, 86_400, bytes_max=-1)

    send()
    table = "calls_10s" if store == "counts" else f"records_{NOW_MS // 1000}.spans"
    with ThreadPoolExecutor(1) as thread:
        with database.reading() as reader:
            reader.execute(f"select count(*) from {table}").fetchall()
            done = thread.submit(upkeep)
            wait_until(lambda: done.done() or database._is_paused or not database._connection)
        done.result()
    assert not stores.losses()
    assert len(stores.ask(q.TracesQuery(since="4h")).traces) == 3
