"""Spans and logs in real VictoriaLogs: a cluster of two storage nodes, and two copies."""

from __future__ import annotations

import os
import re
import shutil
import signal
from collections.abc import Iterator
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest
from harness.pages import ROOT
from harness.programs import Program, is_listening
from installers.telemetry import TOOLS, is_installed
from support.ports import free_port
from support.record_stores import RecordStoreContract
from support.telemetry import CollectorProcess, Stores, Watched, now_ms, post_report, report
from support.waiting import wait_until

from ssgovern.capabilities.telemetry.queries import LogsQuery
from ssgovern.collector.store.remote import RemoteSystem
from ssgovern.collector.store.victorialogs import VictoriaRecords

pytestmark = pytest.mark.skipif(not is_installed("victorialogs"), reason="it is not installed")


class VictoriaCluster:
    def __init__(self, stack: ExitStack, place: Path) -> None:
        self.ports = {name: free_port() for name in ("one", "two", "front")}
        self.url = f"http://127.0.0.1:{self.ports['front']}"
        self.programs: dict[str, Program] = {}
        self._stack, self._place = stack, place
        for name in self.ports:
            self.start(name)

    def start(self, name: str) -> None:
        storage = ",".join(f"127.0.0.1:{self.ports[collector]}" for collector in ("one", "two"))
        role = f"-storageNode={storage}" if name == "front" else f"-storageDataPath={name}"
        listen = f"-httpListenAddr=127.0.0.1:{self.ports[name]}"
        command = f"exec '{TOOLS}/victorialogs/victoria-logs' {listen} {role}"
        log = self._place / f"{name}.log"
        self.programs[name] = Program(command, self._place, {"PATH": os.environ["PATH"]}, log)
        self._stack.callback(self.programs[name].kill)
        wait_until(partial(is_listening, self.ports[name]), log.read_text)

    def flush(self) -> None:
        """Make everything that the front has accepted searchable."""
        for name in ("front", "one", "two"):
            url = f"http://127.0.0.1:{self.ports[name]}/internal/force_flush"
            httpx.post(url, trust_env=False, timeout=60).raise_for_status()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[VictoriaCluster]:
    with ExitStack() as stack:
        yield VictoriaCluster(stack, tmp_path_factory.mktemp("victorialogs"))


class TestVictoriaRecords(RecordStoreContract):
    def records(self, request: pytest.FixtureRequest) -> VictoriaRecords:
        self._cluster: VictoriaCluster = request.getfixturevalue("cluster")
        directory = request.getfixturevalue("tmp_path_factory").mktemp("collector")
        return VictoriaRecords(RemoteSystem(self._cluster.url), directory, now_ms)

    def settle(self) -> None:
        self._cluster.flush()


def test_collectors_share_a_cluster_and_say_what_is_missing(tmp_path: Path) -> None:
    """Each record is shown once, also without its collector; a dead storage node is named."""
    with ExitStack() as stack:
        cluster, node = VictoriaCluster(stack, tmp_path), Watched(stack, tmp_path)
        shared = node.node.address, "--victorialogs-url", cluster.url
        collectors = [CollectorProcess(tmp_path / n, *shared, log=tmp_path / "c.log") for n in "ab"]
        for collector in collectors:
            collector.start()
            stack.callback(collector.kill)
        node.collectors(2)
        trace_id, at_us = b"\x07" * 16, now_ms() * 1000

        def send(number: int) -> None:
            ids = {"trace_id": trace_id, "span_id": number.to_bytes(8)}
            spans = [{**ids, "start_us": at_us}]
            # The front spreads streams, so many services reach both storage nodes.
            body = report(f"s{number}", spans=spans, logs=[{**ids, "time_us": at_us}])
            url = f"http://127.0.0.1:{collectors[number % 2].port}"
            assert post_report(node.http, url, body) == 200

        def seen() -> Any:
            trace, logs = node.get(f"traces/{trace_id.hex()}"), node.get("logs")
            missing = [
                collector["id"] for answer in (trace, logs) for collector in answer["missing"]
            ]
            return len(trace["spans"]), len(logs["logs"]), missing

        for number in range(1, 41):
            send(number)
        cluster.flush()
        assert seen() == (40, 40, [])

        collectors[1].kill()
        assert seen() == (40, 40, [])
        assert node.get("topology")["missing"]

        cluster.programs["two"].kill()
        spans, logs, missing = seen()
        assert 0 < spans < 40
        assert 0 < logs < 40
        assert missing == ["victorialogs"] * 2
        assert node.get(f"traces/{'1' * 32}")["missing"], "it may be on the dead node"
        send(42)
        wait_until(lambda: seen()[0] == spans + 1, seen)

        cluster.programs["front"].kill()
        assert "does not answer" in node.get("logs")["detail"]
        send(44)
        [state] = node.collectors(1)
        assert "VictoriaLogs" in state["problem"]
        assert {(loss["why"], loss["count"]) for loss in state["losses"]} == {("storage", 1)}
        cluster.start("front")
        wait_until(lambda: send(46) or not node.collectors(1)[0]["problem"])  # type: ignore[func-returns-value]


def test_searches_report_the_history_that_a_replaced_store_lacks(tmp_path: Path) -> None:
    """They do after a restart and at a new collector, but not for the time after the loss."""
    hour_ms, began_ms = 3_600_000, now_ms()
    with ExitStack() as stack:
        cluster = VictoriaCluster(stack, tmp_path)

        def collector(name: str) -> Stores:
            records = VictoriaRecords(RemoteSystem(cluster.url), tmp_path / name, now_ms)
            return Stores(tmp_path / name, began_ms, records)

        def send(stores: Stores, hours_ago: int) -> None:
            stores.now_ms = at_ms = began_ms - hours_ago * hour_ms
            stores.send("report", report("web", logs=[{"time_us": at_ms * 1000}]))
            stores.now_ms = began_ms
            cluster.flush()

        def reasons(stores: Stores, since: str, until: str = "") -> list[str]:
            answer = stores.ask(LogsQuery(since=since, until=until))
            return [store.reason for store in answer.missing]

        with closing(collector("old")) as old:
            assert reasons(old, "9h") == []
            send(old, 5)
            assert reasons(old, "9h") == []
        for name in ("front", "one", "two"):
            cluster.programs[name].kill()
            shutil.rmtree(tmp_path / name, ignore_errors=True)
        for name in cluster.ports:
            cluster.start(name)

        old, new = (stack.enter_context(closing(collector(name))) for name in ("old", "new"))
        assert reasons(old, "9h") == ["its earlier records have expired, or it was replaced"]
        send(old, 2)
        lost_until = datetime.fromtimestamp(began_ms // 1000 - 7200, UTC)
        reason = f"its records before {lost_until:%F %T} UTC have expired, or it was replaced"
        for stores in (old, new):
            assert reasons(stores, "9h") == reasons(stores, "4h", "3h") == [reason]
            assert reasons(stores, "1h") == reasons(stores, "9h", "6h") == []


def test_the_recipe_for_two_copies_survives_the_loss_of_one(tmp_path: Path) -> None:
    """Each row of the manual's table says what a search finds, also in a tenant other than 0."""
    page = (ROOT / "docs/en/guides/monitoring/integrations.md").read_text("utf-8")
    recipe = page.partition("### Keep two copies")[2]
    ports = {name: free_port() for name in ("10.0.0.5:9428", "10.0.0.6:9428", "127.0.0.1:9429")}
    first, second, agent = ports.values()
    for address, port in ports.items():
        recipe = recipe.replace(address, f"127.0.0.1:{port}")
    storing, copying, settings = re.findall(r"(?s)```\w+\n(.*?)```", recipe)[:3]
    (headers := tmp_path / "victoria.headers").write_text("AccountID: 7\n")
    headers.chmod(0o600)
    settings += f'victorialogs_headers_file = "{headers}"\n'
    env = {"PATH": f"{TOOLS}/victorialogs:{os.environ['PATH']}"}
    with ExitStack() as stack:

        def start(port: int) -> Program:
            command = copying if port == agent else storing.replace(":9428", f"127.0.0.1:{port}")
            (place := tmp_path / str(port)).mkdir(exist_ok=True)
            stack.callback((program := Program(command, place, env, place / "log")).kill)
            wait_until(partial(is_listening, port), program.log.read_text)
            return program

        programs = {port: start(port) for port in ports.values()}
        node, file = Watched(stack, tmp_path), tmp_path / "collector.toml"
        collector = CollectorProcess(
            tmp_path / "c", node.node.address, "-c", str(file), log=tmp_path / "c.log"
        )
        stack.callback(collector.kill)

        def search_in(port: int) -> None:
            collector.kill(signal.SIGTERM)
            file.write_text(settings.replace(f":{first}", f":{port}"))
            collector.start()
            node.collectors(1)

        def send(number: int) -> None:
            ids, at_us = {"trace_id": number.to_bytes(16), "span_id": b"s" * 8}, now_ms() * 1000
            line = {**ids, "time_us": at_us, "body": f"order {number}"}
            body = report("web", spans=[{**ids, "start_us": at_us}], logs=[line])
            assert post_report(node.http, f"http://127.0.0.1:{collector.port}", body) == 200

        def found() -> Any:
            traces, logs = node.get("traces"), node.get("logs?text=order")
            return (
                sorted(int(trace["trace_id"], 16) for trace in traces["traces"]),
                sorted(int(log["body"].split()[1]) for log in logs["logs"]),
                traces["missing"] + logs["missing"],
            )

        def finds(*numbers: int) -> None:
            wait_until(lambda: found() == ([*numbers], [*numbers], []), found, 120)

        search_in(first)
        send(1)
        finds(1)

        programs[second].send(signal.SIGTERM)
        wait_until(lambda: not programs[second].is_running)
        send(2)
        finds(1, 2)
        start(second)

        programs[first].kill()
        shutil.rmtree(tmp_path / str(first))
        assert "does not answer" in node.get("logs")["detail"]
        send(3)
        search_in(second)
        finds(1, 2, 3)
        [state] = node.collectors(1)
        assert (state["problem"], state["losses"]) == ("", [])

        start(first)
        search_in(first)
        wait_until(lambda: found()[:2] == ([3], [3]) and len(found()[2]) == 2, found, 120)
        assert [store["id"] for store in found()[2]] == ["victorialogs"] * 2
        assert "replaced" in node.get(f"traces/{1:032x}")["missing"][0]["reason"]
