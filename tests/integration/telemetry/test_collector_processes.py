"""Several real processes behind one address, and backups of their counts."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import zipfile
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import psutil
import pytest
from opentelemetry.exporter.otlp.proto.grpc import trace_exporter as grpc_spans
from opentelemetry.exporter.otlp.proto.http import trace_exporter as http_spans
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.trace import SpanKind
from support.alarm_receivers import receiving
from support.certificates import Papers
from support.forked import run_forked
from support.otlp_metrics import DELTA, counter, export, point
from support.ports import free_port
from support.telemetry import (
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
from ssgovern.sdk.telemetry.collectors import PROTOBUF, find_collectors

pytestmark = pytest.mark.slow

OWN_CONNECTION = (("grpc.use_local_subchannel_pool", 1),)


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


def run(*arguments: object, fails_with: str = "") -> str:
    done = run_forked(*map(str, arguments))
    assert (done.returncode != 0, fails_with in done.stderr) == (bool(fails_with), True), (
        done.stderr
    )
    return done.stdout


def has_ended(process: psutil.Process) -> bool:
    with suppress(psutil.NoSuchProcess):
        return bool(process.status() == psutil.STATUS_ZOMBIE)
    return True


def started(stack: ExitStack, node: Watched, path: Path, *arguments: str) -> CollectorProcess:
    collector = CollectorProcess(path, node.node.address, *arguments, log=path.with_suffix(".log"))
    collector.start()
    stack.callback(collector.kill, signal.SIGTERM)
    return collector


def tracers(stack: ExitStack, exporters: list[Any]) -> list[Any]:
    """Return OpenTelemetry's tracers, which export each span at once."""
    providers = [TracerProvider(resource=Resource({"service.name": "web"})) for _ in exporters]
    for provider, exporter in zip(providers, exporters, strict=True):
        provider.add_span_processor(SimpleSpanProcessor(exporter))
        stack.callback(provider.shutdown)
    return [tracer_provider.get_tracer("test") for tracer_provider in providers]


def report_to_each(node: Watched, states: list[Any], scheme: str = "http", token: str = "") -> None:
    for state in states:
        body = report("shop", calls=[calls("db", [1], now_ms())])
        assert post_report(node.http, f"{scheme}://{state['http_address']}", body, token) == 200


def test_processes_share_an_address_and_keep_their_history(
    stack: ExitStack, tmp_path: Path
) -> None:
    """Every call is counted once, from one process to two, over kills, and back to one."""
    node = Watched(stack, tmp_path)
    collector = started(stack, node, tmp_path / "own", "--disk-bytes", str(1 << 30))
    http, target = f"http://127.0.0.1:{collector.port}", f"127.0.0.1:{collector.grpc_port}"
    kinds = [
        tracers(stack, [http_spans.OTLPSpanExporter(f"{http}/v1/traces") for _ in range(24)]),
        tracers(
            stack,
            [
                grpc_spans.OTLPSpanExporter(target, insecure=True, channel_options=OWN_CONNECTION)
                for _ in range(24)
            ],
        ),
    ]
    sent = 0

    def send(senders: list[Any]) -> int:
        """Make a call from each sender; return how many of them the last process has received."""
        nonlocal sent
        before = node.get("status")["collectors"][-1]["stored"]["spans"]
        for sender in senders:
            sender.start_span("GET /", kind=SpanKind.SERVER).end()
        sent += len(senders)
        return int(node.get("status")["collectors"][-1]["stored"]["spans"] - before)

    def check_history() -> None:
        topology = node.get("topology")
        absent = [entry for entry in topology["missing"] if not entry["down_ms"]]
        assert (node.edges()["", "web"], absent) == (sent, [])
        assert len(node.get("traces?limit=1000")["traces"]) == sent

    [alone] = node.collectors(1)
    send(kinds[0][:3])
    assert collector.kill(signal.SIGTERM) == 0
    collector.start(SS_GOVERN_TELEMETRY_PROCESSES="2")
    states = node.collectors(2)
    assert [(state["id"], state["http_address"], state["budget_bytes"]) for state in states] == [
        (alone["id"], f"127.0.0.1:{collector.port + 1}", 1 << 29),
        (f"{alone['id']}.2", f"127.0.0.1:{collector.port + 2}", 1 << 29),
    ]
    assert post_report(node.http, http, report("shop")) == 503, "a repeat could reach the other"
    report_to_each(node, states)
    for count in "12":
        ports = "--http-port", collector.port, "--grpc-port", collector.grpc_port
        stranger = "telemetry", "-s", node.node.address, "--dir", tmp_path / "stranger", *ports
        run(*stranger, "--processes", count, fails_with="cannot listen")

    assert collector.process is not None
    first = psutil.Process(collector.process.pid)
    [second] = first.children()
    assert all(0 < send(kind) < 24 for kind in kinds)
    second.kill()
    wait_until(lambda: has_ended(second))
    missing = node.get("topology")["missing"]
    assert [absent["id"] for absent in missing if not absent["down_ms"]] == [states[1]["id"]]
    send(kinds[0] + kinds[1])
    node.collectors(2)
    for senders in kinds:
        wait_until(lambda senders=senders: send(senders) > 0)  # type: ignore[misc]
    check_history()

    [second] = first.children()
    collector.kill()
    wait_until(lambda: has_ended(second))
    collector.start()
    wait_until(lambda: node.get("status").get("missing") == [], collector.log.read_text, 120)
    assert [entry["id"] for entry in node.collectors(1)] == [alone["id"]]
    check_history()
    assert node.edges()["shop", "db"] == 2
    assert not (tmp_path / "own/process-2").exists()


def test_a_request_that_is_retried_after_a_kill_counts_once(
    stack: ExitStack, tmp_path: Path
) -> None:
    """The retry reaches another process, and later the restarted one."""
    node = Watched(stack, tmp_path)
    collector = started(stack, node, tmp_path / "own", "--processes", "2")
    node.collectors(2)
    body = spans_of("web", span(at_ms=now_ms()))

    def send(number: int) -> None:
        url = f"http://127.0.0.1:{collector.port + number}/v1/traces"
        node.http.post(url, content=body, headers={"content-type": PROTOBUF}).raise_for_status()

    send(2)
    assert collector.process is not None
    [second] = psutil.Process(collector.process.pid).children()
    second.kill()
    wait_until(lambda: has_ended(second))
    send(1)
    node.collectors(2)
    send(2)
    assert node.edges() == {("", "web"): 1}


def test_an_alarm_sees_the_calls_of_all_processes_and_fires_once(
    stack: ExitStack, tmp_path: Path
) -> None:
    """Neither process has enough calls alone."""
    node, ops = Watched(stack, tmp_path), stack.enter_context(receiving())
    (file := tmp_path / "receivers.toml").write_text(
        f'[ops]\ntype = "webhook"\nurl = "http://{ops.address}/"\n'
    )
    started(stack, node, tmp_path / "own", "--processes", "2", "--receivers-file", str(file))
    times_ms = range(now_ms() - 60_000, now_ms() + 280_000, 10_000)
    for state in node.collectors(2):
        body = report("web", calls=[calls("orders", [1.0] * 10, time_ms) for time_ms in times_ms])
        assert post_report(node.http, f"http://{state['http_address']}", body) == 200
    api = node.url.removesuffix("telemetry/")
    rule = "{name: busy, when: {metric: rate, above: 1.5}, for: 0s, tell: [ops]}"
    content = f"kind: alarm\nservice: orders\nrules: [{rule}]"
    node.http.post(f"{api}namespaces/default/rules/default", json={"content": content})

    def statuses() -> list[str]:
        events = node.http.get(f"{api}alarms/history").json()["events"]
        return [message["status"] for event in events for message in event["messages"]]

    wait_until(lambda: statuses() == ["sent"], statuses, 120)
    assert len(ops.posts) == 1


def test_unusable_ports_are_refused(tmp_path: Path) -> None:
    """No process starts on a port that the operator could not predict."""
    port = free_port(4)
    command = "telemetry", "--dir", tmp_path, "--processes", 2, "--http-port", port, "--grpc-port"
    run(*command, 0, fails_with="need fixed ports")
    run(*command, port + 1, fails_with=f"need the ports {port + 1} to {port + 2}")
    with socket.create_server(("127.0.0.1", port + 2), reuse_port=True):
        run(*command, port + 3, fails_with=f"cannot listen on 127.0.0.1:{port + 2}")


def test_a_nodes_processes_use_its_certificate_and_end_with_it(
    stack: ExitStack, tmp_path: Path
) -> None:
    """They also share SkyWalking's port, and only a collector's right allows a backup."""
    papers, port = Papers(tmp_path / "tls"), free_port(5)
    admin = json.loads(run("access", "init", "-d", tmp_path / "data", "--json"))["token"]
    tls = papers.dialler(shown=True).trust("127.0.0.1", 0).context
    settings = {"start": "auto", "processes": 2, "free-bytes": 0, "advertise-port": 100}
    settings |= {"http-port": port, "grpc-port": port + 3, "skywalking-port": port + 4}
    flags = [f"--telemetry-{name}={value}" for name, value in settings.items()]
    node = Watched(stack, tmp_path, *flags, *papers.arguments(), verify=tls)
    node.headers = {"authorization": f"Bearer {admin}"}
    states = node.collectors(2)
    assert [state["id"] for state in states] == ["node-1", "node-1.2"]
    report_to_each(node, states, "https", admin)
    assert node.edges() == {("shop", "db"): 2}
    processes = [node.child(), *node.child().children()]
    for process in processes:
        listening = {
            connection.laddr.port
            for connection in process.net_connections()
            if connection.status == "LISTEN"
        }
        assert {port, port + 3, port + 4} < listening

    async def prepare() -> list[str]:
        async with ssgovern.connect(node.node.address, tls=tls, token=admin) as registry:
            listed = await find_collectors(registry.capability("telemetry"))
            assert [collector.mapped_port for collector in listed] == [101, 102]
            roles = "telemetry-reader", "telemetry-collector"
            access = AccessAdministration(registry)
            return [(await access.create_token(roles=[role])).token for role in roles]

    file, token_file = tmp_path / "counts.zip", tmp_path / "token"
    for token, refusal in zip(asyncio.run(prepare()), ("telemetry-collect", ""), strict=True):
        assert not file.exists()
        token_file.write_text(token)
        options = "-s", node.node.address, "--token-file", token_file, "--tls-ca", papers.ca
        run("telemetry", "backup", file, *options, fails_with=refusal)
    assert file.stat().st_mode & 0o077 == 0
    url = f"https://{states[0]['http_address']}/ssg/v1/backup"
    assert node.http.post(url, json=["a", "counts.duckdb", 0]).status_code == 401

    node.node.kill()
    wait_until(lambda: all(map(has_ended, processes)))


def test_counts_are_restored_once_and_only_from_a_sound_file(
    stack: ExitStack, tmp_path: Path
) -> None:
    """The backup of two processes is restored into one, beside its original and without it."""
    node, file, new = Watched(stack, tmp_path), tmp_path / "counts.zip", tmp_path / "new"
    backup = "telemetry", "backup", "-s", node.node.address
    run(*backup, file, fails_with="there are: none")
    original = started(stack, node, tmp_path / "old", "--processes", "2")
    states = node.collectors(2)
    report_to_each(node, states)
    orders = counter("orders", point(now_ms() - 9_000, now_ms(), as_int=5), temporality=DELTA)
    url, headers = f"http://{states[1]['http_address']}", {"content-type": PROTOBUF}
    node.http.post(f"{url}/v1/metrics", content=export(orders), headers=headers).raise_for_status()
    for body in ([], ["a", "../collector.json", 0], ["a", "counts.duckdb", "x"]):
        assert node.http.post(f"{url}/ssg/v1/backup", json=body).status_code == 400
    assert node.http.post(f"{url}/ssg/v1/backup", json=["a", "counts.duckdb", 9]).status_code == 404
    run(*backup, file)
    run(*backup, file, fails_with="exists")
    report_to_each(node, states)

    sound, damaged = file.read_bytes(), tmp_path / "damaged.zip"
    with zipfile.ZipFile(file) as archive:
        last = archive.infolist()[-1]
    assert last.file_size
    at = last.header_offset + last.compress_size // 2
    for content in (
        b"",
        sound[:-1],
        sound[:at],
        # A few other bytes can inflate to the same content, because most of it is zeros.
        sound[:at] + b"damage" * 100 + sound[at + 600 :],
    ):
        damaged.write_bytes(content)
        run("telemetry", "restore", damaged, "--dir", new, fails_with="is damaged")
        assert os.listdir(new) == []
    run("telemetry", "restore", file, "--dir", tmp_path / "old", fails_with="move its counts away")
    run("telemetry", "restore", file, "--dir", new, "--collector", "x", fails_with="no such")
    run("telemetry", "restore", file, "--dir", new)

    started(stack, node, new)

    def left_out() -> list[str]:
        # If the restored collector is the one that counts, it also names the time since its backup.
        return [
            collector["reason"]
            for collector in node.get("topology")["missing"]
            if not collector["down_ms"]
        ]

    wait_until(left_out, seconds=120)
    assert all("same counts" in reason for reason in left_out())
    assert node.edges()["shop", "db"] in (2, 4), "it is that of one of them"
    run(*backup, both := tmp_path / "both.zip")
    run("telemetry", "restore", both, "--dir", tmp_path / "third", fails_with="with --collector")

    original.kill(signal.SIGTERM)
    run(*backup, tmp_path / "later.zip", fails_with="collector")
    assert not (tmp_path / "later.zip").exists()
    for state in states:
        run("deregister", "-s", node.node.address, "-n", "ssg-system", "ssg-telemetry", state["id"])
    [since_backup] = node.get("topology")["missing"]
    assert (node.edges(), len(since_backup["down_ms"])) == ({("shop", "db"): 2}, 1)
    [metric] = node.get("app-metrics?service=shop&name=orders")["metrics"]
    assert metric["lines"][0]["total"]["count"] == pytest.approx(5)
