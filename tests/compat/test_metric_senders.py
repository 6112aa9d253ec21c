"""Applications' own metrics from real processes: Micrometer, and a rollout judged by a counter."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from installers.telemetry import SENDERS, TOOLS, is_installed
from support.forked import run_forked
from support.ports import free_port
from support.telemetry import Watched
from support.waiting import wait_until

ALARM = """\
kind: alarm
service: shop
rules:
- name: orders
  when: {metric: counter, name: orders.placed, stat: per-call, below: 20%, on: version, over: 20s}
  for: 20s
"""


class Place:
    """A node with a collector, and the programs that send to it."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self._stack, self.folder, port = stack, folder, free_port()
        self.otlp = f"http://127.0.0.1:{port}"
        self.watched = Watched(
            stack,
            folder,
            *("--telemetry-start", "auto", "--telemetry-free-bytes", "0"),
            *("--telemetry-http-port", str(port), "--telemetry-grpc-port", "0"),
        )
        self.watched.collectors(1)
        self.env = {**os.environ, "SS_GOVERN_SERVER": self.watched.node.address}
        self.env |= {"SS_GOVERN_REPORT": "on", "SS_GOVERN_TIMEOUT": "60"}

    def start(self, *command: str, **env: str) -> subprocess.Popen[bytes]:
        started = subprocess.Popen(command, env=self.env | env, stdin=subprocess.PIPE, bufsize=0)
        self._stack.enter_context(started)
        self._stack.callback(started.kill)
        return started

    def run(self, *arguments: str, typed: str = "") -> str:
        done = run_forked(*arguments, typed=typed, env=self.env)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def totals(self, service: str) -> dict[str, Any]:
        found = self.watched.get(f"app-metrics?service={service}")["metrics"]
        return {metric["name"]: metric["lines"][0]["total"] for metric in found}


def until(condition: Callable[[], object], said: Callable[[], str]) -> None:
    def slowly() -> bool:
        time.sleep(0.5)
        return bool(condition())

    wait_until(slowly, said, seconds=300)


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Place]:
    with ExitStack() as stack:
        yield Place(stack, tmp_path_factory.mktemp("metrics"))


@pytest.mark.skipif(not is_installed("micrometer"), reason="Micrometer is not installed")
@pytest.mark.parametrize("temporality", ["cumulative", "delta"])
def test_micrometers_registry(place: Place, temporality: str) -> None:
    """Its counters, gauges and three forms of timers have the figures that were recorded."""
    java = place.start(
        *("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx384m"),
        *("-cp", f"{TOOLS}/micrometer/*", str(SENDERS / "Meters.java")),
        *(f"{place.otlp}/v1/metrics", temporality, temporality),
    )
    totals: dict[str, Any] = {}

    def has_counted(count: int, *names: str) -> bool:
        totals.update(place.totals(temporality))
        return all(totals.get(name, {}).get("count") == pytest.approx(count) for name in names)

    until(lambda: has_counted(0, "checkout.plain"), totals.__repr__)
    assert java.stdin is not None
    java.stdin.write(b"\n")
    timers = ("checkout.plain", "checkout.buckets", "checkout.summary")
    until(lambda: has_counted(300, "orders.placed", *timers), totals.__repr__)
    assert [totals[timer]["mean"] for timer in timers] == pytest.approx([50.5] * 3)
    assert totals["queue.depth"]["max"] == 7
    shown = place.run("telemetry", "metrics", temporality, "checkout.buckets", "--json")
    [metric] = json.loads(shown)["metrics"]
    assert metric["lines"][0]["total"]["p95"] == pytest.approx(95, rel=0.1)
    table = place.run("telemetry", "metrics", temporality, "orders.placed", "--by", "payment")
    assert [line.split()[:2] for line in table.splitlines()[1:]] == [
        ["card", "200"],
        ["cash", "100"],
    ]
    assert not place.watched.get("status")["collectors"][0]["losses"]
    java.kill()


@pytest.mark.timeout(900)
def test_a_release_that_stops_counting_orders_is_rolled_back(place: Place) -> None:
    """v2 answers every call with 200, and never sends the counter. v1 raises no alarm."""

    def serve(version: str) -> None:
        place.start(
            *(sys.executable, str(SENDERS / "shop.py"), version),
            OTEL_EXPORTER_OTLP_ENDPOINT=place.otlp,
            OTEL_METRIC_EXPORT_INTERVAL="5000",
            OTEL_RESOURCE_ATTRIBUTES=f"service.name=shop,service.version={version}",
        )

    def status() -> str:
        return run_forked("rollout", "status", "shop", env=place.env).stdout

    def causes() -> list[str]:
        url = place.watched.url.replace("telemetry/", "namespaces/default/services/default/shop")
        events = place.watched.http.get(f"{url}/rollout").json()["events"]
        return [event["cause"] for event in events if event["cause"]]

    serve("v1")
    place.start(sys.executable, str(SENDERS / "shop.py"), "customer")
    place.run("rules", "apply", "-", typed=ALARM)
    until(lambda: place.watched.edges() and place.totals("shop"), place.watched.node.said)
    assert "orders.placed  counter" in place.run("telemetry", "metrics", "shop")
    place.run("rollout", "start", "shop", "--to", "v2", "--steps", "25%", "--fail-on", "orders")
    serve("v2")
    until(lambda: "alarm" in causes(), status)
    assert "the alarm orders fired" in status()
    events = json.loads(place.run("alarms", "history", "--json"))["events"]
    assert [(event["change"], event["subject"], event["value"]) for event in events] == [
        ("firing", "v2", 0)
    ]
    by_version = place.watched.get("breakdown?service=shop&by=version")["groups"]
    # Calls that the customer made before v1 had registered have failed, and have no version.
    assert {row["name"]: row["errors"] for row in by_version if row["name"]} == {"v1": 0, "v2": 0}
    alarm = place.watched.url.replace("api/v1/", "") + "alarm?service=shop&name=orders&subject=v2"
    assert "<h2>orders.placed" in place.watched.http.get(alarm).text
