"""Real collectors: beside a node, killed, on a full disk, and behind TLS and access control."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import signal
import socket
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import grpc
import psutil
import pytest
from opentelemetry.exporter.otlp.proto.grpc import log_exporter as grpc_logs
from opentelemetry.exporter.otlp.proto.grpc import metric_exporter as grpc_metrics
from opentelemetry.exporter.otlp.proto.grpc import trace_exporter as grpc_spans
from opentelemetry.exporter.otlp.proto.http import Compression
from opentelemetry.exporter.otlp.proto.http import log_exporter as http_logs
from opentelemetry.exporter.otlp.proto.http import metric_exporter as http_metrics
from opentelemetry.exporter.otlp.proto.http import trace_exporter as http_spans
from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import SimpleLogRecordProcessor
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.trace import SpanKind
from support.certificates import Papers
from support.disks import SmallDisk
from support.forked import run_forked
from support.processes import free_port
from support.telemetry import (
    CLIENT,
    CollectorProcess,
    Watched,
    calls,
    now_ms,
    post_report,
    report,
    span,
    spans_of,
)
from support.waiting import wait_until

import ssgovern
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.telemetry.collectors import COLLECTORS, find_collectors
from ssgovern.transport.http2 import PREFACE

pytestmark = pytest.mark.slow

CHILD = ("--telemetry-start", "auto", "--telemetry-free-bytes", "0")
EXPORT = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"


def run(*arguments: str) -> str:
    done = run_forked(*arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


def instrumented(stack: ExitStack, name: str, spans: Any, logs: Any, metrics: Any) -> Any:
    """Set up OpenTelemetry for a service; return its tracer and its logger."""
    resource = Resource.create({"service.name": name, "host.name": "box"})
    tracing, logging_ = TracerProvider(resource=resource), LoggerProvider(resource=resource)
    tracing.add_span_processor(BatchSpanProcessor(spans))
    logging_.add_log_record_processor(SimpleLogRecordProcessor(logs))
    meters = MeterProvider([PeriodicExportingMetricReader(metrics)], resource)
    meters.get_meter("test").create_gauge("process.thread.count").set(7)
    for provider in (tracing, logging_, meters):
        stack.callback(provider.shutdown)
    return tracing.get_tracer("test"), logging_.get_logger("test")


def send_with_opentelemetry(http: str, target: str) -> str:
    """Make three calls from `web`, which exports over HTTP, to `orders`; return a trace id."""
    by_http = {"compression": Compression.Gzip, "timeout": 60}
    by_grpc = {"insecure": True, "compression": grpc.Compression.Gzip, "timeout": 60}
    with ExitStack() as providers:
        web, web_log = instrumented(
            providers,
            "web",
            http_spans.OTLPSpanExporter(f"http://{http}/v1/traces", **by_http),
            http_logs.OTLPLogExporter(f"http://{http}/v1/logs", **by_http),
            http_metrics.OTLPMetricExporter(f"http://{http}/v1/metrics", **by_http),
        )
        orders, orders_log = instrumented(
            providers,
            "orders",
            grpc_spans.OTLPSpanExporter(target, **by_grpc),
            grpc_logs.OTLPLogExporter(target, **by_grpc),
            grpc_metrics.OTLPMetricExporter(target, **by_grpc),
        )
        address = {"server.address": "127.0.0.2", "server.port": 8080}
        for _ in range(3):
            with web.start_as_current_span("GET", kind=SpanKind.CLIENT, attributes=address) as root:
                web_log.emit(body="asking")
                with orders.start_as_current_span("GET /orders", kind=SpanKind.SERVER):
                    orders_log.emit(body="answering")
    return f"{root.get_span_context().trace_id:032x}"


@pytest.mark.stage("smoke")
def test_a_node_runs_a_collector_for_opentelemetry(
    stack: ExitStack, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The child avoids taken ports, serves the real SDK, is restarted and ends with its node."""
    taken = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2)]
    ports = [str(sock.getsockname()[1]) for sock in taken]
    both = ("--telemetry-http-port", ports[0], "--telemetry-grpc-port", ports[1])
    watched = Watched(stack, tmp_path, *CHILD, *both)
    [state] = watched.collectors(1)
    identity = json.loads((watched.node.data_dir / "telemetry/collector.json").read_text())
    assert state["budget_bytes"] == identity["disk_bytes"]
    with caplog.at_level(logging.WARNING):
        trace_id = send_with_opentelemetry(state["http_address"], state["grpc_address"])
    assert not caplog.records
    assert watched.edges() == {("web", "orders"): 3}
    trace = watched.get(f"traces/{trace_id}")
    assert [member["service"] for member in trace["spans"]] == ["web", "orders"]
    assert [log["body"] for log in trace["logs"]] == ["asking", "answering"]
    runtimes = watched.get("runtimes")["runtimes"]
    assert [runtime["samples"][0]["value"] for runtime in runtimes] == [7, 7]

    url = f"http://{state['http_address']}/v1/traces"
    for options, status in [
        ({"json": {}}, 200),
        ({"json": []}, 400),
        ({"content": b"x"}, 415),
        ({"json": {}, "headers": {"origin": "http://page.example"}}, 403),
    ]:
        assert watched.http.post(url, **options).status_code == status

    first = watched.child()
    if sys.platform == "linux":
        assert Path(f"/proc/{first.pid}/oom_score_adj").read_text() == "1000\n"
    first.kill()
    wait_until(lambda: not first.is_running())
    watched.collectors(1)
    shown = run("telemetry", "trace", trace_id, "-s", watched.node.address)
    assert ". GET /orders" in shown
    shown = run("telemetry", "traces", "--all", "--since", "3d", "-s", watched.node.address)
    assert (shown.count("web: GET\n"), shown[:32]) == (3, trace_id)
    second = watched.child()
    assert watched.node._process is not None
    mapped = psutil.Process(watched.node._process.pid).memory_maps()
    assert not [mapping.path for mapping in mapped if "duckdb" in mapping.path]
    watched.node.kill()

    def has_ended() -> bool:
        with suppress(psutil.NoSuchProcess):
            return second.status() == psutil.STATUS_ZOMBIE
        return True

    wait_until(has_ended)
    run("fsck", "-d", str(watched.node.data_dir))


@pytest.mark.stage("privileged")
def test_counts_are_exact_over_kills_and_a_full_disk(stack: ExitStack, tmp_path: Path) -> None:
    """Calls equal those sent, spans do unless counted as lost, and a dead collector is named."""
    disk = SmallDisk(tmp_path / "disk", "64M")
    if why := disk.mount():
        pytest.skip(f"may not mount a small disk: {why}")
    stack.callback(disk.remove)
    free = ("--telemetry-http-port", "0", "--telemetry-grpc-port", "0")
    watched = Watched(stack, tmp_path, *CHILD, *free)
    victim = CollectorProcess(disk.place, watched.node.address, log=tmp_path / "collector.log")
    victim.start()
    stack.callback(victim.kill)
    statuses: list[int] = []
    stop: list[bool] = []

    def keep_reporting(number: int) -> int:
        """Send each report until it is acknowledged; return how many there were."""
        sequence = 0
        while not stop:
            sequence += 1
            ids = {"trace_id": os.urandom(16), "span_id": os.urandom(8)}
            body = report(
                "web",
                reporter=bytes([number]) * 16,
                sequence=sequence,
                calls=[calls("orders", [0.01, 0.02, 0.03], now_ms())],
                spans=[{**ids, "start_us": now_ms() * 1000}],
            )
            status = 0
            while status != 200 and len(stop) < 2:
                statuses.append(
                    status := post_report(watched.http, f"http://127.0.0.1:{victim.port}", body)
                )
                time.sleep(0.01 if status == 200 else 0.2)
        return sequence

    def see(status: int, count: int) -> None:
        seen = len(statuses)
        wait_until(lambda: statuses[seen:].count(status) >= count, victim.log.read_text, 120)

    threads = stack.enter_context(ThreadPoolExecutor(3))
    stack.callback(stop.extend, [True, True])
    reporters = [threads.submit(keep_reporting, number) for number in range(3)]
    see(200, 20)
    watched.collectors(2)
    victim.kill()
    assert len(watched.get("topology")["missing"]) == 1
    victim.start()
    see(200, 20)
    disk.fill()
    see(503, 6)
    assert any(collector["problem"] for collector in watched.collectors(2)), (
        "queries go on meanwhile"
    )
    victim.kill()
    victim.start()
    see(503, 3)
    disk.empty()
    see(200, 20)
    stop.append(True)
    sent = sum(future.result() for future in reporters)

    own = next(collector for collector in watched.collectors(2) if collector["id"] == "node-1")
    body = report("web", calls=[calls("orders", [1], now_ms())])
    assert post_report(watched.http, f"http://{own['http_address']}", body) == 200
    assert watched.edges() == {("web", "orders"): 3 * sent + 1}
    losses = [loss for collector in watched.collectors(2) for loss in collector["losses"]]
    lost = sum(loss["count"] for loss in losses if loss["what"] == "spans")
    found = watched.get("traces?limit=1000")
    assert found["more"] or sent - lost <= len(found["traces"]) <= sent
    assert victim.kill(signal.SIGTERM) == 0


def test_tokens_and_tls_guard_both_ways(stack: ExitStack, tmp_path: Path) -> None:
    """Senders and readers are held to their rights, and a false collector is not listed."""
    papers = Papers(tmp_path / "tls")
    admin = json.loads(run("access", "init", "-d", str(tmp_path / "data"), "--json"))["token"]
    free = ("--telemetry-http-port", "0", "--telemetry-grpc-port", "0")
    tls = papers.dialler(shown=True).trust("127.0.0.1", 0).context
    arguments = (*CHILD, *free, *papers.arguments("required"))
    watched = Watched(stack, tmp_path, *arguments, verify=tls)
    watched.headers = {"authorization": f"Bearer {admin}"}
    [own] = watched.collectors(1)

    async def set_up() -> tuple[str, str]:
        address = watched.node.address
        async with ssgovern.connect(address, tls=tls, token=admin) as registry:
            await AccessAdministration(registry).set_role(
                "shop", [("default", "shop-*", ["read", "register"])]
            )
            made = [
                (await AccessAdministration(registry).create_token(roles=[role])).token
                for role in ("shop", "telemetry-collector")
            ]
        system = {"namespace": COLLECTORS.namespace, "tls": tls}
        async with (
            ssgovern.connect(address, token=admin, **system) as impostor,
            ssgovern.connect(address, token=made[0], tls=tls) as shop,
        ):
            await impostor.register(COLLECTORS.service, port=free_port(), metadata={"proof": "0"})
            assert [
                collector.id for collector in await find_collectors(shop.capability("telemetry"))
            ] == ["node-1"]
        return made[0], made[1]

    shop, collector_token = asyncio.run(set_up())
    log = tmp_path / "collector.log"
    other = CollectorProcess(tmp_path / "c", watched.node.address, *papers.arguments()[:6], log=log)
    other.start(SS_GOVERN_TOKEN=collector_token)
    stack.callback(other.kill)
    watched.collectors(2)

    def send(service: str, token: str) -> int:
        body = report(service, calls=[calls("db", [1], now_ms())])
        return post_report(watched.http, f"https://127.0.0.1:{other.port}", body, token)

    assert [send("shop-a", token) for token in ("", shop + "0", shop)] == [401, 401, 200]
    assert [send("bank", token) for token in (shop, admin)] == [403, 200]
    files = (papers.ca, papers.client_key, papers.client_cert)
    credentials = grpc.ssl_channel_credentials(*(file.read_bytes() for file in files))
    with grpc.secure_channel(own["grpc_address"], credentials) as channel:
        export, body = channel.unary_unary(EXPORT), spans_of("shop-b", span(at_ms=now_ms() - 50))
        with pytest.raises(grpc.RpcError, match="UNAUTHENTICATED"):
            export(body, timeout=60)
        export(body, timeout=60, metadata=[("authorization", f"Bearer {shop}")])
    direct = watched.http.post(
        f"https://{own['http_address']}/ssg/v1/query", json={}, headers=watched.headers
    )
    assert direct.status_code == 401

    assert len(watched.edges()) == 3
    assert len(watched.get("traces")["traces"]) == 1
    watched.headers = {"authorization": f"Bearer {shop}"}
    assert watched.edges() == {("shop-a", "db"): 1, ("", "shop-b"): 1}
    assert watched.get("traces")["status"] == 403
    assert shop not in json.dumps([log.read_text(), watched.node.said()])


def test_a_missing_collector_is_not_blamed_on_the_node(stack: ExitStack, tmp_path: Path) -> None:
    """The command says what to start, and does not retry until its time is up."""
    node = Watched(stack, tmp_path).node
    done = run_forked("telemetry", "status", "-s", node.address, "--timeout", "600")
    assert done.stderr.startswith("Error: no telemetry collector is running")
    assert "start a node" not in done.stderr


@pytest.mark.long
def test_connections_leave_descriptors_for_the_stores(stack: ExitStack, tmp_path: Path) -> None:
    """Regression: senders' connections took the last descriptors, and then nothing was stored."""
    watched = Watched(stack, tmp_path, "--telemetry-start", "never")
    collector = CollectorProcess(tmp_path / "own", watched.node.address, log=tmp_path / "own.log")
    collector._command[:0] = "sh", "-c", 'ulimit -n 256 && exec "$@"', "sh"
    collector.start()
    stack.callback(collector.kill)
    watched.collectors(1)
    for port in (collector.port, collector.grpc_port) * 150:
        sender = stack.enter_context(socket.create_connection(("127.0.0.1", port), 60))
        with suppress(ConnectionError):
            get = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n"
            sender.sendall(get if port == collector.port else PREFACE)
            sender.recv(4096)
    assert collector.process is not None
    process = psutil.Process(collector.process.pid)
    wait_until(lambda: process.num_fds() < 200)


def test_an_export_to_a_collectors_port_is_no_call(stack: ExitStack, tmp_path: Path) -> None:
    """A traced application may send its meters to one collector, and its spans to another."""
    watched = Watched(stack, tmp_path)
    first, second = (
        CollectorProcess(tmp_path / name, watched.node.address, log=tmp_path / f"{name}.log")
        for name in ("first", "second")
    )
    for count, collector in enumerate((first, second), 1):
        collector.start()
        stack.callback(collector.kill)
        watched.collectors(count)
    spans = (
        span(CLIENT, {"url.full": f"http://{host}:{port}/v1/metrics"}, at_ms=now_ms())
        for host, port in (("first", first.port), ("second", second.port), ("shop", 8080))
    )
    for exported in spans:
        watched.http.post(
            f"http://127.0.0.1:{second.port}/v1/traces",
            content=spans_of("web", exported),
            headers={"content-type": "application/x-protobuf"},
        ).raise_for_status()
    assert watched.edges() == {("web", "shop:8080"): 1}
