"""Decoding of requests, the bounded queue, and the parameters of queries."""

from __future__ import annotations

import asyncio
import gzip
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from support.telemetry import CLIENT, NOW_MS, SERVER, Stores, calls, report, span, spans_of

from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.capabilities.telemetry.child import is_wanted
from ssgovern.capabilities.telemetry.queries import TopologyQuery
from ssgovern.capabilities.telemetry.service import visible_in
from ssgovern.collector import intake as intake_module
from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.batch import CallName, TelemetryBatch
from ssgovern.collector.ingest.deliveries import (
    Signal,
    TelemetryDelivery,
    batch_of,
    plain_body,
)
from ssgovern.collector.intake import Intake
from ssgovern.errors import InvalidArgumentError, LimitExceededError, OverloadedError, SsGovernError
from ssgovern.model import Reach, ServiceKey
from ssgovern.runtime.tasks import cancelled
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.config.processes import ProcessDirectories, plan

NS = NOW_MS * 10**6
JSON_SPAN = {
    "traceId": "5B8EFFF798038103d269b633813fc60c",
    "spanId": "eee19b7ec3c1b174",
    "parentSpanId": "",
    "name": "订单",
    "kind": 2,
    "startTimeUnixNano": str(NS),
    "endTimeUnixNano": NS + 10**7,
    "attributes": [{"key": "http.status_code", "value": {"intValue": "503"}}],
    "status": None,
    "fromTheFuture": {"a": [1]},
}
_POINT = {"time_unix_nano": NS, "start_time_unix_nano": NS - 10**10}
_METRICS = [
    {"name": "jvm.memory.used", "sum": {"data_points": [{**_POINT, "as_int": 7}]}},
    {"name": "jvm.gc.duration", "histogram": {"data_points": [{**_POINT, "count": 2, "sum": 1}]}},
    {
        "name": "system.network.io",
        "sum": {"aggregation_temporality": 1, "data_points": [{**_POINT, "as_double": 50}]},
    },
    {"name": "orders.sold", "gauge": {"data_points": [{**_POINT, "as_int": 1}]}},
]
_LOG = {"severity_text": "WARN", "body": {"array_value": {"values": [{"bool_value": True}]}}}
BODIES: dict[Signal, bytes] = {
    "traces": spans_of("a", span(CLIENT, {"url.full": "http://b:1/", "server.port": 1})),
    "report": report(
        "a",
        calls=[calls("b", [1])],
        spans=[{"trace_id": bytes(16), "span_id": bytes(8), "attributes": {"a": "b"}}],
        logs=[{"body": "x"}],
        samples=[{"name": "x"}],
    ),
    "metrics": ExportMetricsServiceRequest(
        resource_metrics=[{"scope_metrics": [{"metrics": _METRICS}]}]
    ).SerializeToString(),
    "logs": ExportLogsServiceRequest(
        resource_logs=[{"scope_logs": [{"log_records": [_LOG]}]}]
    ).SerializeToString(),
}


def decoded(signal: Signal, body: bytes, **options: Any) -> TelemetryBatch:
    delivery = TelemetryDelivery(signal, body, **options)
    return batch_of(delivery, plain_body(delivery), AddressBook(), NOW_MS)


def json_of(one: object) -> str:
    return json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": [one]}]}]}, ensure_ascii=False)


@pytest.mark.parametrize(
    ("kind", "attributes", "wanted"),
    [
        (SERVER, {"http.method": "GET", "http.status_code": 404}, ("", "a", "", "GET", 4)),
        (
            SERVER,
            {"http.request.method": "GET", "http.route": "/x", "http.response.status_code": "500"},
            ("", "a", "/x", "GET", 5),
        ),
        (CLIENT, {"service.peer.name": "b", "peer.service": "old"}, ("a", "b", "", "", 2)),
        (CLIENT, {"net.peer.name": "b", "net.peer.port": 443}, ("a", "b", "", "", 2)),
        (CLIENT, {"http.url": "https://user:secret@b:8/x"}, ("a", "b:8", "", "", 2)),
        (CLIENT, {"db.system": "redis", "server.address": "r"}, ("a", "redis@r", "", "", 2)),
        (
            SERVER,
            {"rpc.service": "s.S", "rpc.method": "Get", "rpc.grpc.status_code": 14},
            ("", "a", "/s.S/Get", "", 5),
        ),
        (SERVER, {"rpc.system.name": "grpc", "rpc.status_code": "NOT_FOUND"}, ("", "a", "", "", 4)),
        (
            CLIENT,
            {
                "server.address": "nacos://n:8848",
                "network.peer.address": "b",
                "network.peer.port": 8,
            },
            ("a", "b:8", "", "", 2),
        ),
        (
            5,
            {"messaging.system": "kafka", "messaging.destination": "t"},
            ("kafka", "a", "t", "", 2),
        ),
    ],
)
def test_old_and_new_conventions_name_a_call(kind: int, attributes: Any, wanted: Any) -> None:
    """Caller, callee, route, method and status come from either generation of attributes."""
    [name] = decoded("traces", spans_of("a", span(kind, attributes))).calls
    assert CallName(*name)[1:6] == wanted


def test_routes_of_go_servers_come_from_span_names() -> None:
    """Go's HTTP library names the route only there; other libraries' names are not trusted."""
    spans = [span(name=name) for name in ("GET /a/{id}", "GET /b", "GET /a/{id}", "GET")]
    spans.append(span(SERVER, {"http.route": "/c"}, name="GET /c/1"))
    request = ExportTraceServiceRequest.FromString(spans_of("a", *spans))

    def routes() -> set[str]:
        batch = decoded("traces", request.SerializeToString())
        return {CallName(*name).route for name in batch.calls}

    assert routes() == {"", "/c"}
    scope = request.resource_spans[0].scope_spans[0].scope
    scope.name = "go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
    assert routes() == {"", "/a/{id}", "/b", "/c"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_json_is_read_as_senders_write_it(encoding: str) -> None:
    """Hexadecimal ids, numbers in strings, nulls, unknown fields and gzip are all accepted."""
    body = json_of(JSON_SPAN).encode(encoding)
    batch = decoded("traces", gzip.compress(body), is_json=True, is_compressed=True)
    [row], [name] = batch.spans, batch.calls
    assert (row[1], row[6], row[8]) == (0x5B8EFFF798038103, "订单", 10_000)
    assert CallName(*name).status_class == 5


def test_metrics_of_machines_and_runtimes_are_kept() -> None:
    """Levels, totals and deltas are told apart, and other metrics do not become samples."""
    batch = decoded("metrics", BODIES["metrics"])
    assert [(name.name, value, is_total) for name, _, value, is_total in batch.samples] == [
        ("jvm.memory.used", 7, False),
        ("jvm.gc.duration.count", 2, True),
        ("jvm.gc.duration.sum", 1, True),
        ("system.network.io", 5, False),
    ]
    assert len([point for point in batch.metrics if point.series.name]) == 1
    assert not batch.losses


def test_a_log_without_time_or_number_is_kept() -> None:
    """Its time is that of arrival, its level comes from the text, and its body becomes text."""
    [row] = decoded("logs", BODIES["logs"]).logs
    assert (row[0], row[6], row[8]) == (NOW_MS * 1000, 13, "[true]")


def test_compressed_bodies_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A body that inflates beyond the limit, or is cut short, is refused."""
    monkeypatch.setattr(telemetry_limits, "TELEMETRY_BODY_BYTES_MAX", 1000)
    with pytest.raises(LimitExceededError):
        decoded("traces", gzip.compress(bytes(600)) * 2, is_compressed=True)
    with pytest.raises(InvalidArgumentError, match="cut short"):
        decoded("traces", gzip.compress(BODIES["traces"])[:-9], is_compressed=True)


@pytest.mark.parametrize("signal", BODIES)
def test_damaged_bodies_are_stored_or_refused(signal: Signal, tmp_path: Path) -> None:
    """Whichever byte of a request is changed, it fails alone and with an error of ours."""
    body = BODIES[signal]
    damaged = [
        TelemetryDelivery(signal, body[:at] + bytes([value]) + body[at + 1 :])
        for at in range(len(body))
        for value in (0, 0x7F, 0xFF, body[at] ^ 1)
    ]
    with closing(Stores(tmp_path)) as stores:
        outcomes = stores.writer.write(damaged, NOW_MS)
        assert not stores.writer.problem
    assert len(outcomes) == len(damaged)
    assert {type(outcome).__name__ for outcome in outcomes} == {"Stored", "InvalidArgumentError"}


_JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=2)
        | st.dictionaries(st.sampled_from(["key", "value", "code"]), inner)
    ),
    max_leaves=4,
)


@given(st.sampled_from(list(JSON_SPAN)), _JSON)
def test_any_json_value_is_read_or_refused(key: str, value: object) -> None:
    """A field of the wrong type raises nothing but our own errors."""
    with suppress(SsGovernError):
        batch = decoded("traces", json_of({**JSON_SPAN, key: value}).encode(), is_json=True)
        # The span, its count, and its sign for the judge of rollouts.
        assert len(batch) <= 3


def test_a_full_queue_refuses_otlp_before_reports(tmp_path: Path) -> None:
    """Reports still find room when OTLP does not, and refusals are counted in the store."""

    async def overload(intake: Intake) -> None:
        with ExitStack() as held:
            held.enter_context(intake.room("traces"))(
                telemetry_limits.TELEMETRY_QUEUE_BYTES_MAX * 3 // 4
            )
            with pytest.raises(OverloadedError):
                held.enter_context(intake.room("traces"))(1)
            held.enter_context(intake.room("report"))(1)
            writing = asyncio.create_task(intake.run())
            await intake.store(TelemetryDelivery("report", report("a")))
        await cancelled(writing)

    with closing(Stores(tmp_path)) as stores, ThreadPoolExecutor(1) as thread:
        intake = Intake(stores.writer, thread, lambda: NOW_MS)
        asyncio.run(overload(intake))
        assert (intake.queued_bytes, stores.losses()) == (0, {("requests", "overload"): 1})


def test_a_loaded_collector_gathers_a_row_group(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only after a large commit do requests wait for others; their spans then bypass the log."""
    monkeypatch.setattr(telemetry_limits, "TELEMETRY_ROW_GROUP_ROWS", 2048)
    monkeypatch.setattr(telemetry_limits, "TELEMETRY_COMMIT_MS", 0)
    monkeypatch.setattr(telemetry_limits, "TELEMETRY_GATHER_MS", 60_000)
    monkeypatch.setattr(intake_module, "_SILENCE_S", 60)
    monkeypatch.setattr(intake_module, "_FULL_BYTES", 1 << 20)

    def send(intake: Intake, count: int) -> asyncio.Task[Any]:
        body = spans_of("a", *(span() for _ in range(count)))
        return asyncio.create_task(intake.store(TelemetryDelivery("traces", body)))

    def logged_bytes() -> int:
        return sum(path.stat().st_size for path in tmp_path.glob("records/*.wal"))

    async def load(intake: Intake) -> None:
        writing = asyncio.create_task(intake.run())
        await send(intake, 1)
        await send(intake, 1024)
        small_bytes, waiting = logged_bytes(), send(intake, 1024)
        assert not (await asyncio.wait([waiting], timeout=0.1))[0]
        await asyncio.gather(waiting, send(intake, 1024))
        assert logged_bytes() - small_bytes < small_bytes / 4
        # A commit's bytes end the wait too, because a longer queue would only refuse senders.
        with intake.room("traces") as reserve:
            reserve(telemetry_limits.TELEMETRY_BODY_BYTES_MAX)
            await send(intake, 1024)
            monkeypatch.setattr(intake_module, "_SILENCE_S", 0.01)
        # A request that no other follows is stored too.
        await send(intake, 1)
        await cancelled(writing)

    with closing(Stores(tmp_path)) as stores, ThreadPoolExecutor(1) as thread:
        asyncio.run(asyncio.wait_for(load(Intake(stores.writer, thread, lambda: NOW_MS)), 30))
        assert stores.writer.stored["spans"] == 4 * 1024 + 2


@pytest.mark.parametrize(
    "text",
    [
        *("1h", "60M", "now-1h", " 3600s", "1799996400", "1799996400000"),
        *("2027-01-15T07:00:00Z", "2027-01-15T15:00:00+08:00", "2027-01-15t15:00:00 08:00"),
    ],
)
def test_times_are_understood_in_their_usual_forms(text: str) -> None:
    """Each of these is one hour ago."""
    assert TopologyQuery(since=text).question(NOW_MS, None).since_ms == NOW_MS - 3_600_000


@given(st.text("0123456789²-+:TZ mh.", max_size=30))
def test_any_other_time_is_refused_by_name(text: str) -> None:
    """A time gives a range or an error that names the parameter."""
    with suppress(InvalidArgumentError):
        assert TopologyQuery(since=text).question(NOW_MS, None).since_ms <= NOW_MS


def test_grants_apply_by_namespace_and_default_group() -> None:
    """A grant for another namespace or only for another group shows nothing."""
    patterns = [("p*", "*", "a*"), ("prod", "default", "b"), ("prod", "pay", "c"), ("x", "*", "d")]
    assert visible_in(Reach(ServiceKey(*pattern) for pattern in patterns), "prod") == ["a*", "b"]


@pytest.mark.parametrize("start", ["auto", "always", "never"])
def test_one_of_several_processes_runs_the_collector(start: str) -> None:
    """A machine has at most one collector, however many processes its node has."""
    config = load_config(None, {}, {"processes": "3", "telemetry.start": start})
    configs = plan(config, ProcessDirectories((), ())).values()
    assert list(map(is_wanted, configs)) == [start != "never", False, False]


@pytest.mark.parametrize("signal", ["traces", "logs", "metrics"])
def test_empty_groups_are_bounded(signal: Signal, monkeypatch: pytest.MonkeyPatch) -> None:
    """Resources and scopes without items cannot keep the only writer busy."""
    monkeypatch.setattr(telemetry_limits, "TELEMETRY_ITEMS_MAX", 10)
    resources, scopes = b"\x0a\x00" * 30, b"\x0a\x3c" + b"\x12\x00" * 30
    for body in (resources, scopes):
        with pytest.raises(LimitExceededError):
            decoded(signal, body)
    with pytest.raises(LimitExceededError):
        decoded(signal, b'{"x": [%s{}]}' % (b"{}," * (1 << 20)), is_json=True)


def bodies_with(count: int) -> list[tuple[Signal, bytes]]:
    """Return a request for each place of attributes, with so many of them there."""
    some: dict[str, Any] = {"attributes": [{}] * count}
    texts = {str(number): "" for number in range(count)}
    metric = {"name": "jvm.threads", "gauge": {"data_points": [{**some, "as_int": 1}]}}
    logs: list[Any] = [
        {"scope_logs": [{"log_records": [some]}]},
        {"resource": some, "scope_logs": [{"log_records": [{}]}]},
    ]
    metrics: list[Any] = [
        {"scope_metrics": [{"metrics": [metric]}]},
        {"resource": some, "scope_metrics": [{"metrics": _METRICS}]},
    ]
    found: dict[Signal, list[bytes]] = {
        "traces": [
            spans_of("a", span(), resource=texts),
            spans_of("a", span(SERVER, texts)),
            spans_of("a", span(events=[{}] * count)),
            spans_of("a", span(events=[some])),
        ],
        "logs": [ExportLogsServiceRequest(resource_logs=[log]).SerializeToString() for log in logs],
        "metrics": [
            ExportMetricsServiceRequest(resource_metrics=[metric]).SerializeToString()
            for metric in metrics
        ],
        "report": [
            report("a", spans=[{"trace_id": bytes(16), "span_id": bytes(8), "attributes": texts}]),
            report("a", logs=[{"attributes": texts}]),
            report("a", samples=[{"labels": texts}]),
        ],
    }
    return [(signal, body) for signal, bodies in found.items() for body in bodies]


def test_attributes_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A few items with very many attributes cannot keep the only writer busy."""
    monkeypatch.setattr(telemetry_limits, "TELEMETRY_ATTRIBUTES_MAX", 10)
    for signal, body in bodies_with(8):
        assert decoded(signal, body)
    for signal, body in bodies_with(11):
        with pytest.raises(LimitExceededError, match="attributes"):
            decoded(signal, body)


def test_nested_values_count_as_attributes(monkeypatch: pytest.MonkeyPatch) -> None:
    """One attribute with very many members cannot keep the only writer busy either."""
    monkeypatch.setattr(telemetry_limits, "TELEMETRY_ATTRIBUTES_MAX", 40)
    monkeypatch.setattr("ssgovern.collector.ingest.attributes.TELEMETRY_VALUE_CHARS_MAX", 10)
    monkeypatch.setattr(telemetry_limits, "TELEMETRY_RECORD_BYTES_MAX", 4_200)
    inner = {"kvlist_value": {"values": [{"key": "k" * 200}] * 9}}
    value = {"array_value": {"values": [inner] * 5}}
    nested = {"attributes": [{"key": "http.route", "value": value}]}
    logs: list[Any] = [
        {"scope_logs": [{"log_records": [{"body": value}]}]},
        {"scope_logs": [{"log_records": [nested]}]},
        {"resource": nested, "scope_logs": [{"log_records": [_LOG]}]},
    ]
    metric = {"name": "jvm.x", "gauge": {"data_points": [{**_POINT, **nested, "as_int": 1}]}}
    metrics: Any = {"scope_metrics": [{"metrics": [metric]}]}
    bodies: dict[Signal, list[bytes]] = {
        "traces": [spans_of("a", span() | nested)],
        "logs": [ExportLogsServiceRequest(resource_logs=[log]).SerializeToString() for log in logs],
        "metrics": [ExportMetricsServiceRequest(resource_metrics=[metrics]).SerializeToString()],
    }
    for signal, some in bodies.items():
        for body in some:
            with pytest.raises(LimitExceededError, match="nested values"):
                decoded(signal, body)
