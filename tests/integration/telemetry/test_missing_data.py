"""Data that is missing never looks like calm: not in an alarm, and not after an outage."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.forked import run_forked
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

Site = tuple[Watched, CollectorProcess]

_CONDITIONS = {
    "disk": {"metric": "disk", "above": "85%", "on": "machine"},
    "heap": {"metric": "heap", "above": "1GiB"},
    "errors": {"metric": "error-ratio", "above": "5%"},
    "quiet": {"metric": "rate", "below": 1},
    "sold": {"metric": "counter", "name": "orders.sold", "above": 1},
}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    place = tmp_path_factory.mktemp("node")
    with ExitStack() as stack:
        node = Watched(stack, place)
        collector = CollectorProcess(place / "telemetry", node.node.address, log=place / "c.log")
        collector.start()
        stack.callback(collector.kill)
        node.collectors(1)
        yield node, collector


def test_an_alarm_without_data_says_so_when_it_is_published(site: Site, tmp_path: Path) -> None:
    """An agent samples its JVM but not its machine, and the SDK its machine but no heap."""
    node, collector = site
    for service, name in ("java", "jvm.memory.used"), ("python", "system.filesystem.utilization"):
        samples = [
            {"time_ms": now_ms(), "name": metric} for metric in (name, "process.thread.count")
        ]
        counted = [calls("", [0.1], now_ms(), is_incoming=True)]
        body = report(service, machine=f"{service}-1", samples=samples, calls=counted)
        assert post_report(node.http, f"http://127.0.0.1:{collector.port}", body) == 200

    def warnings(service: str) -> dict[str, str]:
        rules = [{"name": name, "when": when} for name, when in _CONDITIONS.items()]
        file = tmp_path / "alarms.yaml"
        file.write_text(json.dumps({"kind": "alarm", "service": service, "rules": rules}))
        done = run_forked("rules", "apply", str(file), "-s", node.node.address)
        assert done.returncode == 0, done.stderr
        lines = (
            line.partition("#")[2] for line in done.stderr.splitlines() if "cannot fire" in line
        )
        return {line.split()[0]: line for line in lines}

    assert warnings("java").keys() == {"disk", "sold"}
    assert warnings("python").keys() == {"heap", "sold"}
    assert warnings("silent").keys() == {"disk", "heap", "errors", "sold"}
    assert (for_all := warnings("*")).keys() == {"disk", "sold"}
    assert "for the machines java-1, which" in for_all["disk"]


def test_a_kill_loses_no_answered_batch_and_marks_the_outage(site: Site) -> None:
    node, collector = site
    body = spans_of("busy", *(span(at_ms=now_ms() - 50) for _ in range(512)))
    url, headers = f"http://127.0.0.1:{collector.port}", {"content-type": "application/x-protobuf"}
    node.http.post(f"{url}/v1/traces", content=body, headers=headers).raise_for_status()
    collector.kill()
    collector.start()
    node.collectors(1)
    shown = run_forked("telemetry", "services", "-s", node.node.address)
    assert "it was down for up to" in shown.stderr
    wait_until(lambda: node.edges().get(("", "busy")) == 512, node.edges)
