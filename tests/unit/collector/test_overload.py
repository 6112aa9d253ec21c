"""Under lasting overload a collector counts everything, and stores only what is not ordinary."""

from __future__ import annotations

import asyncio
import gzip
import json
import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import httpx
import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
    ExportTraceServiceResponse,
)
from support.telemetry import NOW_MS, Stores, calls, edges_in, key_values, report, span, spans_of
from support.waiting import until

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry import queries as q
from ssgovern.capabilities.telemetry.gaps import CountGaps
from ssgovern.collector import intake as intake_module
from ssgovern.collector.forwarding import OtlpForwarder
from ssgovern.collector.grpc_port import OtlpGrpcPort
from ssgovern.collector.http_port import CollectorApp
from ssgovern.collector.ingest.batch import LossName
from ssgovern.collector.ingest.deliveries import TelemetryDelivery
from ssgovern.collector.intake import Intake
from ssgovern.collector.membership import CollectorMembership
from ssgovern.collector.overload import OverloadGauge
from ssgovern.collector.store.remote import RemoteSystem
from ssgovern.errors import OverloadedError, UnavailableError
from ssgovern.runtime.tasks import cancelled
from ssgovern.wire.pb import telemetry_pb2 as pb

AT_MS = NOW_MS - 1000
SAMPLED = 700
FAILED = {"status": {"code": 2}}


def lasting(seconds: str) -> str:
    """Play one round a second: `r` has a refusal, `w` a long wait. `#` marks lasting overload."""
    gauge, marks = OverloadGauge(), ""
    for now_s, second in enumerate(seconds):
        gauge.on_round(now_s, 2.0 if second == "w" else 0.6, has_refused=second == "r")
        marks += "#" if gauge.is_lasting else "."
    return marks


@pytest.mark.parametrize("seconds", ["rrr....", "www...www...rrr", "r...r...r...r"])
def test_short_bursts_are_no_lasting_overload(seconds: str) -> None:
    assert "#" not in lasting(seconds)


@pytest.mark.parametrize("seconds", ["rrrr", "wwww", "r..w"])
def test_overload_begins_after_some_seconds_and_ends_after_a_long_calm(seconds: str) -> None:
    assert lasting(seconds + "." * 31) == "..." + "#" * 30 + ".."


def test_only_a_prompt_relapse_begins_at_once() -> None:
    assert lasting("rrrr" + "." * 35 + "r").endswith(".#")
    assert lasting("rrrr" + "." * 65 + "r").endswith("..")


def test_gaps_are_joined_and_bounded() -> None:
    gaps = CountGaps()
    for now_ms, lasted_ms in (20_000, 0), (25_000, 0), (90_000, 7_000):
        gaps.add(now_ms, lasted_ms)
    assert [*gaps.periods] == [(10_000, 25_000), (73_000, 90_000)]
    for minute in range(2, 500):
        gaps.add(60_000 * minute)
    assert (len(gaps.periods), gaps.periods[-1][1]) == (100, 499 * 60_000)


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path)) as opened:
        opened.writer.shed(is_overloaded=True)
        yield opened


def of(trace: int) -> dict[str, Any]:
    return {"trace_id": trace.to_bytes(16)} if trace else {}


def lines_of(*lines: tuple[str, int, int]) -> bytes:
    records = [
        {"body": {"string_value": text}, "severity_number": level, **of(trace)}
        | {"time_unix_nano": AT_MS * 10**6}
        for text, level, trace in lines
    ]
    resource = {"attributes": key_values({"service.name": "orders"})}
    group = {"resource": resource, "scope_logs": [{"log_records": records}]}
    return ExportLogsServiceRequest(resource_logs=[group]).SerializeToString()


def signs(stores: Stores) -> dict[str, int]:
    return {sign.sign: sign.times for sign in stores.ask(q.SignsQuery(is_summed=True)).signs}


def test_all_calls_count_once_and_only_notable_traces_are_stored(stores: Stores) -> None:
    """A failed or slow span keeps its trace's other spans. A wait for messages is not slow."""
    wait = {"messaging.system": "kafka", "messaging.operation": "receive"}
    body = spans_of(
        "orders",
        *(span(**of(trace)) for trace in (1, 2, 3, 4, SAMPLED)),
        span(1, **of(2), **FAILED),
        span(1, ms=500, **of(3)),
        span(1, ms=499, **of(4)),
        span(5, wait, ms=9_000, **of(5)),
    )
    assert stores.send("traces", body).dropped == {"counted-only": 4}
    assert stores.send("traces", body).is_repeat
    assert sum(edges_in(stores.ask(q.TopologyQuery())).values()) == 6
    for trace, count in (2, 2), (3, 2), (SAMPLED, 1):
        assert len(stores.ask(q.TraceQuery(trace_id=f"{trace:032x}")).spans) == count
    assert (stores.writer.stored["spans"], stores.losses()) == (5, {("spans", "counted-only"): 4})
    assert "only counted, under overload" in stores.writer.problem
    [totals] = stores.ask(q.TotalsQuery()).collectors
    assert [(loss.why, loss.count) for loss in totals.losses] == [("counted-only", 4)]


LINES = [
    *(("plain", 9, 0), ("traced", 9, 1), ("INFO no level", 0, 1), ("beside a warning", 9, 2)),
    *(("warning", 13, 2), ("before", 9, 3), ("error", 17, 3), ("before too", 5, 4)),
    *(("ERROR no level", 0, 4), ("untraced error", 21, 0), ("sampled", 9, SAMPLED)),
]


def test_all_lines_count_once_and_only_notable_ones_are_stored(stores: Stores) -> None:
    assert stores.send("logs", lines_of(*LINES)).dropped == {"counted-only": 4}
    assert stores.send("logs", lines_of(*LINES)).is_repeat
    assert {log.body for log in stores.ask(q.LogsQuery()).logs} == {line[0] for line in LINES[4:]}
    assert signs(stores) == {"logs": 11, "error-logs": 3}


def test_a_report_keeps_its_counts_and_the_spans_of_its_error_lines(stores: Stores) -> None:
    spans = [{**of(n), "span_id": bytes(8), "start_us": AT_MS * 1000} for n in (1, 2)]
    logs = [{**of(n), "time_us": AT_MS * 1000, "severity": n * 9} for n in (1, 2)]
    body = report("web", calls=[calls("orders", [0.01] * 9, AT_MS)], spans=spans, logs=logs)
    assert stores.send("report", body).dropped == {"counted-only": 2}
    assert edges_in(stores.ask(q.TopologyQuery())) == {("web", "orders"): 9}
    trace = stores.ask(q.TraceQuery(trace_id=f"{2:032x}"))
    assert (len(trace.spans), len(trace.logs), signs(stores)["logs"]) == (1, 1, 2)


def test_records_that_are_only_counted_are_still_forwarded(tmp_path: Path) -> None:
    offered: list[Any] = []

    class Noting(OtlpForwarder):
        def offer(self, requests: Any) -> None:
            offered.extend(requests)

    forwarder = Noting(RemoteSystem("http://127.0.0.1:1"), ["traces", "logs"])
    with closing(Stores(tmp_path, forwarder=forwarder)) as stores:
        stores.writer.shed(is_overloaded=True)
        assert stores.send("logs", lines_of(*LINES)).dropped == {"counted-only": 4}
        spans = [{**of(1), "span_id": bytes(8), "start_us": AT_MS * 1000}]
        assert stores.send("report", report("web", spans=spans)).dropped == {"counted-only": 1}
    assert offered[0].encode() == lines_of(*LINES)
    [resource] = ExportTraceServiceRequest.FromString(offered[1].encode()).resource_spans
    assert len(resource.scope_spans[0].spans) == 1


def test_lasting_refusals_lead_to_partial_success_on_both_ports(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SkyWalking's losses count as refusals too. After the calm, everything is stored again."""
    monkeypatch.setattr(limits, "TELEMETRY_STRAIN_S", 0.05)
    monkeypatch.setattr(intake_module, "_MAINTAIN_S", 0.01)

    async def admit(*_: Any, **__: Any) -> Any:
        return pb.AdmitCollectorResponse()

    def over_grpc(port: int) -> bytes:
        with grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
            export = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
            return bytes(channel.unary_unary(export)(spans_of("a", span(**of(1))), timeout=60))

    async def run(intake: Intake) -> None:
        def is_shedding() -> bool:
            intake.lose(LossName("default", "agent", "spans", "overload"))
            return bool(stores.writer.problem)

        nodes: Any = SimpleNamespace(capability=lambda _name: SimpleNamespace(ask=admit))
        await (membership := CollectorMembership(nodes)).admit(pb.CollectorAddress())
        unused: Any = SimpleNamespace(answer_json=None, partial_json=None)
        app = httpx.ASGITransport(CollectorApp(intake, membership, *[unused] * 4))
        port, writing = OtlpGrpcPort(intake, membership), asyncio.create_task(intake.run())
        await until(is_shedding)
        answer = await asyncio.to_thread(over_grpc, await port.start("127.0.0.1", 0, None))
        partial = ExportTraceServiceResponse.FromString(answer).partial_success
        assert (partial.rejected_spans, "overloaded" in partial.error_message) == (1, True)
        record = {"severityNumber": 9, "timeUnixNano": AT_MS * 10**6}
        body = {"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]}
        async with httpx.AsyncClient(transport=app) as http:
            response = await http.post("http://collector/v1/logs", json=body)
        assert response.status_code == 200
        assert json.loads(response.content)["partialSuccess"]["rejectedLogRecords"] == "1"
        monkeypatch.setattr(limits, "TELEMETRY_CALM_S", 0)
        monkeypatch.setattr("ssgovern.collector.overload._PAUSE_S", 0)
        await until(lambda: not stores.writer.problem)
        delivery = TelemetryDelivery("traces", spans_of("a", span(**of(1))))
        assert not (await intake.store(delivery)).dropped
        await port.stop()
        await cancelled(writing)

    with closing(Stores(tmp_path)) as stores, ThreadPoolExecutor(1) as thread:
        asyncio.run(run(Intake(stores.writer, thread, lambda: NOW_MS)))
        assert stores.writer.gaps.periods[-1][1] == NOW_MS


@pytest.mark.parametrize("trouble", ["none", "full queue", "full disk", "late"])
def test_refused_and_late_requests_leave_a_gap(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, trouble: str
) -> None:
    """The gap is kept in memory, because a full disk cannot record its own refusals."""
    monkeypatch.setattr(limits, "TELEMETRY_LATE_S", 0 if trouble == "late" else 3_600)

    async def run(intake: Intake) -> None:
        writing = asyncio.create_task(intake.run())
        if trouble == "full queue":
            intake.refuse()
        storing = intake.store(TelemetryDelivery("report", report("a")))
        [outcome] = await asyncio.gather(storing, return_exceptions=True)
        assert isinstance(outcome, UnavailableError) == (trouble == "full disk")
        await cancelled(writing)

    with closing(Stores(tmp_path)) as stores, ThreadPoolExecutor(1) as thread:
        stores.free_bytes *= trouble != "full disk"
        asyncio.run(run(Intake(stores.writer, thread, lambda: NOW_MS)))
        assert bool(stores.writer.gaps.periods) == (trouble != "none")


@pytest.mark.parametrize(("requests", "is_shed"), [(99, False), (100, True)])
def test_only_a_long_queue_is_strained_by_waiting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, requests: int, is_shed: bool
) -> None:
    monkeypatch.setattr(limits, "TELEMETRY_STRAIN_WAIT_S", 1e-9)
    monkeypatch.setattr(limits, "TELEMETRY_STRAIN_S", 0)

    async def run(intake: Intake) -> list[Any]:
        bodies = [spans_of("a", span(**of(1))) for _ in range(requests)]
        storing = asyncio.gather(
            *(intake.store(TelemetryDelivery("traces", body)) for body in bodies)
        )
        await asyncio.sleep(0.01)
        writing = asyncio.create_task(intake.run())
        outcomes = await storing
        await cancelled(writing)
        return outcomes

    with closing(Stores(tmp_path)) as stores, ThreadPoolExecutor(1) as thread:
        outcomes = asyncio.run(run(Intake(stores.writer, thread, lambda: NOW_MS)))
    assert {bool(outcome.dropped) for outcome in outcomes} == {is_shed}


def test_samples_arrive_while_spans_are_refused(stores: Stores) -> None:
    """Only the application's own metrics are left out then, and they count as lost."""
    point = {"gauge": {"data_points": [{"time_unix_nano": AT_MS * 10**6, "as_int": 7}]}}
    metrics = [{"name": name, **point} for name in ("jvm.thread.count", "carts.open")]
    resource = {"attributes": key_values({"service.name": "orders"})}
    group = {"resource": resource, "scope_metrics": [{"metrics": metrics}]}
    body = ExportMetricsServiceRequest(resource_metrics=[group]).SerializeToString()

    async def run(intake: Intake) -> Any:
        writing = asyncio.create_task(intake.run())
        with intake.room("report") as reserve:
            reserve(limits.TELEMETRY_QUEUE_BYTES_MAX * 4 // 5)
            with pytest.raises(OverloadedError), intake.room("traces"):
                pytest.fail("spans were admitted")
            with intake.room("metrics"):
                stored = await intake.store(TelemetryDelivery("metrics", body))
        await cancelled(writing)
        return stored.dropped

    with ThreadPoolExecutor(1) as thread:
        assert asyncio.run(run(Intake(stores.writer, thread, lambda: NOW_MS))) == {"overload": 1}
    [runtime] = stores.ask(q.RuntimesQuery()).runtimes
    assert [(sample.name, sample.value) for sample in runtime.samples] == [("jvm.thread.count", 7)]
    assert not stores.ask(q.AppMetricsQuery()).metrics


@pytest.mark.parametrize("is_compressed", [False, True])
@pytest.mark.parametrize("signal", ["traces", "logs"])
def test_a_full_batch_ends_the_gathering(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, signal: Any, is_compressed: bool
) -> None:
    """A small request waits for others, but only until a batch of 512 arrives."""
    monkeypatch.setattr(limits, "TELEMETRY_GATHER_SMALL_MS", 3_600_000)
    monkeypatch.setattr(intake_module, "_REQUEST_WAIT_MS", 3_600_000)
    monkeypatch.setattr(intake_module, "_SILENCE_S", 3_600)
    ids = [random.Random(index).getrandbits(128) for index in range(512)]
    body = spans_of("a", *(span(**of(number)) for number in ids))
    if signal == "logs":
        body = lines_of(*(("an order was paid", 9, number) for number in ids))
    body = gzip.compress(body) if is_compressed else body

    async def run(intake: Intake) -> None:
        writing = asyncio.create_task(intake.run())
        await intake.store(TelemetryDelivery("report", report("a")))
        small = asyncio.create_task(intake.store(TelemetryDelivery("report", report("b"))))
        assert not (await asyncio.wait([small], timeout=0.05))[0]
        await intake.store(TelemetryDelivery(signal, body, is_compressed=is_compressed))
        await small
        await cancelled(writing)

    with closing(Stores(tmp_path)) as stores, ThreadPoolExecutor(1) as thread:
        asyncio.run(asyncio.wait_for(run(Intake(stores.writer, thread, lambda: NOW_MS)), 60))


def test_counts_of_an_outage_are_incomplete_also_after_further_restarts(tmp_path: Path) -> None:
    """The first start is no outage, and neither is a time without traffic."""

    def down_s(stores: Stores, query: Any) -> list[tuple[int, ...]]:
        periods = (
            down_ms for collector in stores.ask(query).missing for down_ms in collector.down_ms
        )
        return [tuple((ms - NOW_MS) // 1000 for ms in period) for period in periods]

    with closing(Stores(tmp_path)) as stores:
        stores.writer.counts.note_start(NOW_MS // 1000)
        stores.maintain(later_s=60)
        stores.maintain(later_s=5)
        stores.send("report", report("web", calls=[calls("orders", [0.01])]))
        assert not down_s(stores, q.TopologyQuery())
    for start_s in (100, 700):
        with closing(Stores(tmp_path, NOW_MS + 1000 * start_s)) as stores:
            stores.writer.counts.note_start(stores.now_ms // 1000)
            stores.maintain(later_s=120)
            assert down_s(stores, q.TopologyQuery())[0] == (65, 101)
            assert not down_s(stores, q.TopologyQuery(since="1m"))
            if start_s == 700:
                assert down_s(stores, q.ServiceCallsQuery()) == [(65, 101), (220, 701)]
                assert not down_s(stores, q.OutcomesQuery())


def test_a_search_of_an_overloaded_period_says_so(stores: Stores) -> None:
    """Later searches and the counts of calls are complete."""
    stores.writer.shed(is_overloaded=True)
    stores.send("traces", spans_of("a", span()))
    stores.writer.shed(is_overloaded=False)
    stores.maintain(later_s=120)
    for query in (q.TracesQuery(), q.LogsQuery()):
        assert ["overloaded" in collector.reason for collector in stores.ask(query).missing] == [
            True
        ]
    for query in (q.TracesQuery(since="1m"), q.ServiceCallsQuery()):
        assert not stores.ask(query).missing
