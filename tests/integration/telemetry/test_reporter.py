"""Real governed programs report to real collectors, which are killed meanwhile."""

from __future__ import annotations

import asyncio
import json
import math
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import psutil
import pytest
from support.certificates import Papers
from support.ports import free_port
from support.processes import NodeProcess
from support.telemetry import CollectorProcess
from support.waiting import wait_until

import ssgovern
from ssgovern.sdk.client.admin.access import AccessAdministration

pytestmark = pytest.mark.slow

PROGRAMS = str(Path(__file__).with_name("reporting_programs.py"))
CHAIN = {"web": "orders", "orders": "stock", "stock": ""}
SETTINGS = "@orders/ssg-report.properties"


class Reported:
    """A node, and the programs that report to its collectors."""

    def __init__(self, stack: ExitStack, place: Path, *arguments: str, **client: Any) -> None:
        port = free_port()
        self.stack, self.place = stack, place
        self.node = NodeProcess(place / "data", "--http-port", str(port), *arguments)
        self.url = f"http{'s' * ('verify' in client)}://127.0.0.1:{port}/api/v1/telemetry/"
        self.http = stack.enter_context(httpx.Client(trust_env=False, timeout=60, **client))
        self.collector = CollectorProcess(place / "c", self.node.address, log=place / "c.log")
        self.ports: dict[str, int] = {}
        self.node.start()
        stack.callback(self.node.kill, signal.SIGTERM)
        stack.callback(self.collector.kill)

    def run(self, program: str, *arguments: str, **environ: str) -> subprocess.Popen[bytes]:
        environ = {"SS_GOVERN_REPORT": "on", "SS_GOVERN_REPORT_INTERVAL": "0.5", **environ}
        command = [sys.executable, PROGRAMS, program, self.node.address, *arguments]
        with (self.place / "programs.log").open("ab") as log:
            process = subprocess.Popen(
                command, stdin=-1, stdout=-1, stderr=log, env={**os.environ, **environ}
            )
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def serve(self, service: str, *arguments: str, **environ: str) -> subprocess.Popen[bytes]:
        self.ports[service] = free_port()
        return self.run("hop", service, str(self.ports[service]), *arguments, **environ)

    def call(self, service: str, path: str, **headers: str) -> str:
        """Return the id of the call's trace."""
        url = f"http://127.0.0.1:{self.ports[service]}{path}"
        return self.http.get(url, headers=headers).raise_for_status().text

    def until(self, path: str, condition: Callable[[Any], object]) -> Any:
        """Return the first answer to a query that meets a condition."""
        answers: list[Any] = [None]

        def is_met() -> bool:
            try:
                response = self.http.get(self.url + path)
            except httpx.TransportError:
                return False
            answers[0] = response.json()
            return response.is_success and bool(condition(answers[0]))

        wait_until(is_met, lambda: (answers, self.said()), seconds=120)
        return answers[0]

    def calls(self, service: str, is_enough: Callable[[int], bool]) -> Any:
        """Return the figures of a service once it has received enough calls."""
        answer = self.until(
            f"series?service={service}",
            lambda found: any(is_enough(series["total"]["calls"]) for series in found["series"]),
        )
        return answer["series"][0]["total"]

    def registered(self, *services: str) -> None:
        with ssgovern.blocking.connect(self.node.address, timeout=120) as registry:
            wait_until(lambda: all(registry.get(service) for service in services), self.said, 120)

    def said(self) -> str:
        log = self.place / "programs.log"
        return log.read_text()[-3000:] if log.exists() else ""


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reported]:
    """Three services in a chain, which sample no traces of their own accord."""
    with ExitStack() as stack:
        reported = Reported(stack, tmp_path_factory.mktemp("reporter"))
        reported.collector.start()
        reported.until("status", lambda found: found["collectors"])
        for service, callee in CHAIN.items():
            reported.serve(service, callee, SS_GOVERN_REPORT_TRACE_SHARE="0")
        reported.registered(*CHAIN)
        yield reported


def sampled() -> str:
    return f"00-{os.urandom(16).hex()}-{'1' * 16}-01"


def lineage(trace: Any, span: Any) -> list[str]:
    """Return the services and kinds from a span's root down to it."""
    parents = [other for other in trace["spans"] if other["span_id"] == span["parent_id"]]
    return [*(lineage(trace, parents[0]) if parents else ()), f"{span['service']} {span['kind']}"]


WHOLE_CHAIN = ["web server", "web client", "orders server", "orders client", "stock server"]


def test_one_trace_leads_through_three_services(shop: Reported) -> None:
    """A sampled trace has every hop under its parent, and each service's log with the lane."""
    trace_id = shop.call("web", "/ok", traceparent=sampled(), baggage="ssg.lane=gray")
    trace = shop.until(f"traces/{trace_id}", lambda t: (len(t["spans"]), len(t["logs"])) == (5, 3))
    [last] = [span for span in trace["spans"] if span["service"] == "stock"]
    assert lineage(trace, last) == WHOLE_CHAIN
    assert last["version"] == "v1"
    assert last["instance"].startswith(f"127.0.0.1:{shop.ports['stock']}#")
    assert [(log["body"], log["lane"], log["level"]) for log in trace["logs"]] == [
        (f"{service} serves /ok", "gray", "warning") for service in CHAIN
    ]
    assert (trace["logs"][2]["span_id"], trace["logs"][2]["instance"]) == (
        last["span_id"],
        last["instance"],
    )


def test_unsampled_trouble_is_kept_with_its_relatives(shop: Reported) -> None:
    """A slow or failed hop comes with the request that made the call, and its other calls."""
    trace_id = shop.call("web", "/slow")
    trace = shop.until(f"traces/{trace_id}", lambda found: len(found["spans"]) >= 7)
    [slow] = [
        span for span in trace["spans"] if (span["service"], span["route"]) == ("stock", "/slow")
    ]
    assert lineage(trace, slow) == WHOLE_CHAIN
    shop.until(
        "samples?name=cpython.eventloop.lag&service=stock",
        lambda found: max((p[2] for s in found["series"] for p in s["points"]), default=0) > 0.5,
    )

    trace_id = shop.call("orders", "/fail")
    trace = shop.until(f"traces/{trace_id}", lambda t: len(t["spans"]) >= 4 and len(t["logs"]) >= 4)
    assert {
        (span["service"], span["kind"], span["route"], span["failed"]) for span in trace["spans"]
    } >= {
        ("orders", "server", "/fail", False),
        ("orders", "client", "/ok", False),
        ("orders", "client", "/fail", True),
        ("stock", "server", "/fail", True),
    }
    [crash] = [log for log in trace["logs"] if log["level"] == "error"]
    assert crash["attributes"]["exception.stacktrace"].endswith("LookupError: out of stock")


def test_spans_have_no_query_and_no_credentials(shop: Reported) -> None:
    """That holds for the span of a request and for those of its calls."""
    path = "/query?served=hunter2"
    trace_id = shop.call("orders", path, traceparent=sampled(), authorization="Bearer hunter2")
    trace = shop.until(f"traces/{trace_id}", lambda found: len(found["spans"]) >= 5)
    assert "hunter2" not in str(trace["spans"])


def test_settings_change_without_a_restart(shop: Reported) -> None:
    """The configuration centre sets the level of logs and the share of traces, and resets them."""

    def logs_at_info() -> bool:
        trace_id = shop.call("orders", "/ok")
        trace = shop.until(f"traces/{trace_id}", lambda t: "orders" in str(t["logs"]))
        return any(log["level"] == "info" for log in trace["logs"]) and bool(trace["spans"])

    with ssgovern.blocking.connect(shop.node.address) as registry:
        registry.configuration.publish(SETTINGS, "log-level = INFO\r\ntrace_share: 100%\r\n")
        wait_until(logs_at_info, shop.said)
        registry.configuration.delete(SETTINGS)
        wait_until(lambda: not logs_at_info(), shop.said)


def test_machines_and_runtimes_are_sampled(shop: Reported) -> None:
    """The machine and every process have their samples."""
    wanted = {"process.memory.usage", "process.thread.count", "cpython.gc.pause.max"}
    shop.until(
        "runtimes",
        lambda found: all(
            any(
                runtime["service"] == name and wanted <= {s["name"] for s in runtime["samples"]}
                for runtime in found["runtimes"]
            )
            for name in CHAIN
        ),
    )
    [machine] = shop.until("machines", lambda f: "system.cpu.utilization" in str(f))["machines"]
    values = {sample["name"]: sample["value"] for sample in machine["samples"]}
    assert 0 <= values["system.cpu.utilization"] <= 1
    assert 0 < values["system.memory.usage"] < values["system.memory.limit"]


def test_two_clusters_on_one_machine_both_get_its_samples(tmp_path: Path) -> None:
    """The collectors that their nodes start have the same id."""
    options = ["--telemetry-start", "always", "--telemetry-free-bytes", "0"]
    options += ["--telemetry-http-port", "0", "--telemetry-grpc-port", "0"]
    with ExitStack() as stack:
        for name in ("first", "second"):
            (place := tmp_path / name).mkdir()
            (reported := Reported(stack, place, *options)).serve("stock", "")
            reported.until("machines", lambda found: "system.cpu.utilization" in str(found))


def test_programs_report_when_they_end(shop: Reported) -> None:
    """The last report leaves at exit, on a closed client and on a server's stop signal."""
    rarely = {"SS_GOVERN_REPORT_INTERVAL": "10"}
    with ssgovern.blocking.connect(shop.node.address, timeout=120) as registry:
        limit = "{name: jobs, at: caller, match: {caller: job}, rate: 9/s}"
        text = f"{{kind: limit, service: stock, rules: [{limit}]}}"
        registry.configuration.publish("@stock/ssg-rules.limit.yaml", text)
    brief, job = shop.run("brief", "brief", **rarely), shop.run("closing", **rarely)
    silent = shop.run("brief", "silent", SS_GOVERN_REPORT="off")
    server = shop.serve("stopped", "", **rarely)
    assert b"reporter" in brief.communicate(b"\n" * 7, 120)[0]
    assert b"reporter" not in silent.communicate(b"\n", 120)[0]
    assert job.wait(120) == 0
    shop.registered("stopped")
    shop.call("stopped", "/ok")
    shop.calls("stopped", lambda calls: calls == 1)
    shop.call("stopped", "/ok")
    server.terminate()
    shop.calls("stopped", lambda calls: calls == 2)
    shop.calls("brief", lambda calls: calls == 7)
    shop.until("topology", lambda found: any(edge["caller"] == "job" for edge in found["edges"]))
    [counted] = shop.until("rules", lambda found: found["counts"])["counts"]
    assert (counted["rule"], counted["counted_by"]) == ("stock.limit#jobs", "job")
    assert counted["points"][0][1:3] == [1, 0]
    # A quiet service has traces, although it samples 1 %.
    shop.until("traces?service=brief", lambda found: len(found["traces"]) >= 5)


_ENTRY_POINTS = {
    "guard": "with ssgovern.guard('mysql'): pass",
    "api": """
class Stock(ssgovern.Api, service="stock"):
    @ssgovern.get("/ok")
    def ok(self) -> None: ...
Stock().ok()
""",
    "celery": """
import celery
app = ssgovern.celery.govern(celery.Celery(broker="memory://"))
@app.task
def task():
    with ssgovern.guard("redis"): pass
task.apply().get()
""",
}


def test_entry_points_report_without_importing_the_reporter(shop: Reported) -> None:
    """A program reports although it uses only one entry point, which knows nothing of telemetry."""
    shop.registered("stock")
    environ = {**os.environ, "SS_GOVERN_SERVER": shop.node.address, "SS_GOVERN_REPORT": "on"}
    for name, code in _ENTRY_POINTS.items():
        program = f"""
import sys, ssgovern
from ssgovern.sdk.calls.governor import governor_of
governor_of().identify("uses-{name}")
{code}
sys.stdin.read()
"""
        command = [sys.executable, "-c", program]
        shop.stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, env=environ))
    wanted = {f"uses-{name}" for name in _ENTRY_POINTS}
    shop.until("topology", lambda found: wanted <= {edge["caller"] for edge in found["edges"]})


_RECYCLED = """
import celery, os, ssgovern, sys
folder = {"data_folder_in": ".", "data_folder_out": ".", "polling_interval": 0.05}
app = celery.Celery(broker="filesystem://", broker_transport_options=folder)
ssgovern.celery.govern(app, service="recycled")
@app.task(name="task")
def task():
    with ssgovern.guard("redis"): pass
@app.task(name="fails")
def fails():
    raise ValueError("no call was made")
@app.task(name="dies")
def dies():
    os._exit(1)
with ssgovern.message_context({"traceparent": sys.argv[1]}, service="sender"):
    for each in task, fails, dies:
        each.delay()
app.worker_main(["worker", "--concurrency", "1", "--max-tasks-per-child", "1"])
"""


def test_a_recycled_celery_process_reports(shop: Reported, tmp_path: Path) -> None:
    """A process of Celery's pool reports although it ends without `atexit`. Logs also arrive from
    a task that makes no call, and from the main process. Each task is a call with a span.
    """
    environ = {**os.environ, "SS_GOVERN_SERVER": shop.node.address, "SS_GOVERN_REPORT": "on"}
    parent = sampled()
    wanted = {("sender", "recycled", 2, 1), ("", "recycled", 1, 1), ("recycled", "redis", 1, 0)}

    def edges(found: Any) -> set[tuple[str, str, int, int]]:
        return {
            (edge["caller"], edge["callee"], edge["calls"], edge["errors"])
            for edge in found["edges"]
        }

    with subprocess.Popen(
        [sys.executable, "-c", _RECYCLED, parent], cwd=tmp_path, env=environ, start_new_session=True
    ) as worker:
        try:
            shop.until("topology?around=recycled&depth=1", lambda found: edges(found) == wanted)
            trace = shop.until(f"traces/{parent.split('-')[1]}", lambda f: len(f["spans"]) == 3)
            assert {(*lineage(trace, span), span["failed"]) for span in trace["spans"]} == {
                ("recycled consumer", False),
                ("recycled consumer", "recycled client", False),
                ("recycled consumer", True),
            }
            shop.until(
                "logs", lambda f: any("no call was made" in log["body"] for log in f["logs"])
            )
            shop.until("logs", lambda f: any("WorkerLostError" in log["body"] for log in f["logs"]))
        finally:
            # After a process of its pool has died, Celery's own shutdown can wait for a lock.
            os.killpg(worker.pid, signal.SIGKILL)


def test_opentelemetry_adds_nothing_twice(shop: Reported) -> None:
    """With OpenTelemetry in the process, each call is one count and each hop one span."""
    shop.serve("both", "stock", f"http://127.0.0.1:{shop.collector.port}")
    shop.registered("both")
    trace_ids = [shop.call("both", "/ok", traceparent=sampled()) for _ in range(10)]
    trace = shop.until(f"traces/{trace_ids[-1]}", lambda found: len(found["logs"]) == 2)
    # Each service's report with the last log line also held all spans before it.
    trace = shop.until(f"traces/{trace_ids[0]}", lambda found: len(found["spans"]) >= 3)
    assert [lineage(trace, span) for span in trace["spans"]] == [
        ["both server"],
        ["both server", "both client"],
        ["both server", "both client", "stock server"],
    ]
    assert [log["body"] for log in trace["logs"]] == ["both serves /ok", "stock serves /ok"]

    def edges(found: Any) -> set[tuple[str, str, int, bool]]:
        return {
            (edge["caller"], edge["callee"], edge["calls"], edge["from_spans"])
            for edge in found["edges"]
        }

    wanted = {("", "both", 10, False), ("both", "stock", 10, False)}
    shop.until("topology?around=both&depth=1", lambda found: edges(found) == wanted)


def test_counts_are_exact_over_kills(shop: Reported, tmp_path: Path) -> None:
    """A process and its fork are counted exactly while their collector is killed and paused."""
    busy = shop.run("busy", "busy", str(tmp_path), SS_GOVERN_REPORT_INTERVAL="0.2")
    seen = shop.calls("busy", lambda calls: calls > 100)["calls"]
    for _ in range(int(os.environ.get("COLLECTOR_KILLS", "2"))):
        # Stopped first, so that reports are in doubt when it dies.
        assert shop.collector.process is not None
        shop.collector.process.send_signal(signal.SIGSTOP)
        wait_until(lambda: _is_connected_to(shop.collector.port))
        shop.collector.kill()
        shop.collector.start()
        seen = shop.calls("busy", (seen + 100).__lt__)["calls"]
    (tmp_path / "stop").touch()
    assert busy.wait(120) == 0, shop.said()

    logs = [json.loads((tmp_path / name).read_text()) for name in ("parent", "child")]
    exact = sorted(duration_s for log in logs for duration_s in log["durations"])
    figures = shop.calls("busy", lambda calls: calls >= len(exact))
    assert figures["calls"] == sum(log["calls"] for log in logs) == len(exact)
    for percent in (50, 90, 95, 99):
        exact_ms = 1000 * exact[math.ceil(len(exact) * percent / 100) - 1]
        assert figures[f"p{percent}_ms"] == pytest.approx(exact_ms, rel=0.025)
    assert "a report failed" not in shop.said()


def _is_connected_to(port: int) -> bool:
    return any(
        connection.laddr.port == port and connection.status == psutil.CONN_ESTABLISHED
        for connection in psutil.net_connections("tcp")
    )


def test_reports_use_the_clients_token_and_tls(tmp_path: Path) -> None:
    """The right to register is enough to report, and to read the settings for reports."""
    papers = Papers(tmp_path / "tls")
    init = ["-m", "ssgovern.cli.main", "access", "init", "-d", str(tmp_path / "data"), "--json"]
    admin = json.loads(subprocess.check_output([sys.executable, *init], timeout=120))["token"]
    child = ("--telemetry-start", "auto", "--telemetry-free-bytes", "0")
    ports = ("--telemetry-http-port", "0", "--telemetry-grpc-port", "0")
    tls = papers.dialler().trust("127.0.0.1", 0).context
    headers = {"authorization": f"Bearer {admin}"}

    async def token_for_shop(address: str) -> str:
        async with ssgovern.connect(address, tls=tls, token=admin) as registry:
            access = AccessAdministration(registry)
            await access.set_role("shop", [("default", "shop-*", ["read", "register"])])
            await registry.configuration.publish("@shop-a/ssg-report.properties", "log_share=lots")
            return (await access.create_token(roles=["shop"])).token

    with ExitStack() as stack:
        arguments = (*child, *ports, *papers.arguments())
        guarded = Reported(stack, tmp_path, *arguments, verify=tls, headers=headers)
        guarded.until("status", lambda found: found["collectors"])
        token = asyncio.run(token_for_shop(guarded.node.address))
        for service in ("shop-a", "bank"):
            program = guarded.run("brief", service, str(papers.ca), SS_GOVERN_TOKEN=token)
            assert program.stdin is not None
            program.stdin.write(b"\n" * 3)
            program.stdin.flush()
        guarded.calls("shop-a", lambda calls: calls == 3)
        expected = ("reports of bank are dropped", "version 1 is ignored: log_share is 'lots'")
        wait_until(lambda: all(text in guarded.said() for text in expected), guarded.said)
        assert token not in guarded.said()
