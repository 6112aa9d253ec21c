"""Monitoring a real cluster through its session and event lists and through Prometheus."""

from __future__ import annotations

import asyncio
import http.client
import json
import re
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from support.clusters import Cluster, is_whole, until_status
from support.ports import free_port
from support.receivers import recording
from support.telemetry import Watched as WatchedNode
from support.telemetry import calls, now_ms, post_report, report
from support.waiting import wait_until

from ssgovern import EventKind, Instance, Registry
from ssgovern.model import ServiceKey

ROOT = Path(__file__).parents[3]
RULES = ROOT / "deploy/prometheus/ss-govern.rules.yml"
EXAMPLE = ROOT / "deploy/prometheus/prometheus.example.yml"
SERVICES = ROOT / "deploy/prometheus/services.example.yml"
SECONDS_MAX = 60.0


KILLED = 3
"""The node that the tests kill."""


class Watched(Cluster):
    """Three candidates, each with its HTTP port."""

    def __init__(self, root: Path) -> None:
        super().__init__(root, 3)
        self.killed = False
        self.http = {number: free_port() for number in self.nodes}
        for number, node in self.nodes.items():
            node.arguments += ("--http-port", str(self.http[number]))

    def kill_one(self) -> None:
        """Kill a node, unless it was killed before."""
        if not self.killed:
            self.nodes[KILLED].kill(signal.SIGKILL)
            self.killed = True


# --- Prometheus ---------------------------------------------------------------------------


def prometheus_is_here() -> bool:
    return shutil.which("prometheus") is not None and shutil.which("promtool") is not None


@contextmanager
def prometheus(root: Path, targets: list[str]) -> Iterator[Callable[[str], Any]]:
    """Run Prometheus with the shipped configuration, sped up; yield a query function."""
    rules = re.sub(r"for: \d+[smh]", "for: 1s", RULES.read_text("utf-8"))
    assert rules.count("for: 1s") > 10, "the rules are written otherwise than this knows"
    (root / RULES.name).write_text(rules)
    config = EXAMPLE.read_text("utf-8")
    listed = "".join(f"          - {target}\n" for target in targets)
    for before, after in (
        ("scrape_interval: 5s", "scrape_interval: 500ms\n    scrape_timeout: 500ms"),
        ("          - 127.0.0.1:7421\n", listed),
        ("scrape_configs:", "global:\n  evaluation_interval: 500ms\n\nscrape_configs:"),
    ):
        assert before in config, f"{EXAMPLE.name} is written otherwise than this knows: {before}"
        config = config.replace(before, after)
    with configured_prometheus(root, config) as ask:
        yield ask


@contextmanager
def configured_prometheus(root: Path, config: str) -> Iterator[Callable[[str], Any]]:
    """Run Prometheus with any configuration; yield a query function."""
    (root / "prometheus.yml").write_text(config)
    check = ["promtool", "check", "config", str(root / "prometheus.yml")]
    done = subprocess.run(check, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    port = free_port()
    with (root / "prometheus.log").open("wb") as log:
        process = subprocess.Popen(
            [
                *("prometheus", f"--config.file={root / 'prometheus.yml'}"),
                *(f"--storage.tsdb.path={root / 'tsdb'}", "--log.level=warn"),
                f"--web.listen-address=127.0.0.1:{port}",
            ],
            stdout=log,
            stderr=log,
        )

        def ask(path: str) -> Any:
            with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=10)) as connection:
                connection.request("GET", f"/api/v1/{path}")
                response = connection.getresponse()
                body = response.read()
            if response.status == 503:
                raise ConnectionError("it is starting")
            assert response.status == 200, body
            return json.loads(body)["data"]

        try:
            yield ask
        except AssertionError:
            print((root / "prometheus.log").read_text())
            raise
        finally:
            process.kill()
            process.wait(10)


# --- one cluster, watched by one Prometheus, through the death of a node --------------------


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Watched]:
    one = Watched(tmp_path_factory.mktemp("watched"))
    one.start()
    yield one
    one.kill()


@pytest.fixture(scope="module")
def ask(
    cluster: Watched, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Callable[[str], Any]]:
    if not prometheus_is_here():
        pytest.skip("Prometheus is not installed")
    targets = [target_of(cluster, number) for number in cluster.nodes]
    with prometheus(tmp_path_factory.mktemp("prometheus"), targets) as api:
        yield api


def target_of(cluster: Watched, number: int) -> str:
    return f"127.0.0.1:{cluster.http[number]}"


def states(ask: Callable[[str], Any]) -> dict[str, str]:
    found = ask("targets?state=active")["activeTargets"]
    return {target["labels"]["instance"]: target["health"] for target in found}


def firing(ask: Callable[[str], Any]) -> set[tuple[str, str]]:
    return {
        (alert["labels"]["alertname"], alert["labels"].get("instance", ""))
        for alert in ask("alerts")["alerts"]
        if alert["state"] == "firing"
    }


def value(ask: Callable[[str], Any], query: str) -> float:
    found = ask(f"query?query={quote(query)}")["result"]
    return float(found[0]["value"][1]) if found else -1.0


def test_prometheus_sees_every_node(cluster: Watched, ask: Callable[[str], Any]) -> None:
    """With the shipped configuration, all targets are up, all rules evaluate and none fires."""
    wait_until(lambda: value(ask, "sum(ssgovern_ready)") == 3, lambda: states(ask))
    assert set(states(ask).values()) == {"up"}
    wait_until(lambda: value(ask, "count(ssgovern_shard_epoch)") == 256, lambda: states(ask))
    wait_until(lambda: not firing(ask), lambda: firing(ask))
    expected = RULES.read_text("utf-8").count("- alert:")
    wait_until(lambda: len(evaluated(ask)) == expected, lambda: evaluated(ask))


def evaluated(ask: Callable[[str], Any]) -> list[str]:
    """Return the rules that were evaluated; none of them may have failed."""
    rules = [rule for group in ask("rules")["groups"] for rule in group["rules"]]
    failed = [(rule["name"], rule["lastError"]) for rule in rules if rule["health"] == "err"]
    assert not failed, failed
    return [rule["name"] for rule in rules if rule["health"] == "ok"]


def test_sessions_and_events_are_those_of_the_whole_cluster(cluster: Watched) -> None:
    """Each session and event of the cluster is listed once, including a killed node's events."""

    async def main() -> None:
        async with cluster.connect(client_name="watcher") as watcher:
            await until_status(watcher, is_whole(3))
            async with cluster.connect(client_name="shop") as shop:
                names = [f"orders-{number}" for number in range(20)]
                instance = Instance(id="", host="10.0.0.1", port=1)
                await shop.register_all([(name, instance) for name in names])
                [session] = (await watcher.sessions(client_name="shop")).sessions
                assert (session.session_id, session.instances) == (shop.session_id, 20)
                assert [node.node_id for node in session.nodes] == [1, 2, 3]

                found = await watcher.events(cluster=True, limit=500)
                registered = [
                    event.key for event in found.events if event.kind is EventKind.REGISTERED
                ]
                assert sorted(key.service for key in registered if key) == sorted(names)
                reasons = [event.reason for event in found.events if event.is_cluster]
                assert any(reason.startswith("founded cluster") for reason in reasons)
                assert all(event.time_ms for event in found.events)

                name = next(n for n in names if primary_of(watcher, n) == KILLED)
                async with watcher.follow_events(cluster=True) as feed:
                    await shop.update(name, "10.0.0.1:1", weight=8)
                    cluster.kill_one()
                    await shop.update(name, "10.0.0.1:1", weight=7)
                    told = []
                    async with asyncio.timeout(SECONDS_MAX):
                        while len([event for event in told if event.kind is EventKind.UPDATED]) < 2:
                            told.append(await anext(feed))
        weights = [c.after for event in told for c in event.changes]
        assert weights == ["8", "7"]
        assert any(event.reason.startswith(f"fenced node {KILLED} ") for event in told)

    asyncio.run(main())


def primary_of(registry: Registry, service: str) -> int:
    return registry._session.primary_of(ServiceKey("test", "default", service))


def test_a_killed_node_raises_its_alert(cluster: Watched, ask: Callable[[str], Any]) -> None:
    """A killed node raises alerts for itself and for missing copies, and its shards fail over."""
    cluster.kill_one()
    target = target_of(cluster, KILLED)
    wait_until(lambda: ("SsGovernNodeDown", target) in firing(ask), lambda: firing(ask))
    assert states(ask)[target] == "down"
    wait_until(lambda: ("SsGovernShardsBelowCopies", "") in firing(ask), lambda: firing(ask))
    wait_until(lambda: value(ask, "count(ssgovern_shard_epoch)") == 256, lambda: states(ask))


def test_prometheus_discovers_instances_and_scrapes_their_calls(tmp_path: Path) -> None:
    """With the shipped configuration, instances become targets and reported calls become series."""
    if not prometheus_is_here():
        pytest.skip("Prometheus is not installed")
    with ExitStack() as stack:
        receiver = stack.enter_context(recording())
        node = WatchedNode(
            stack,
            tmp_path,
            *("--telemetry-start", "auto", "--telemetry-free-bytes", "0"),
            *("--telemetry-http-port", "0", "--telemetry-grpc-port", "0"),
            *("--telemetry-forward-url", receiver.url),
        )
        [collector] = node.collectors(1)
        address = node.url.split("/")[2]
        # The node's own port stands in for a service's, because it serves /metrics.
        metadata = {"metrics": "true", "metrics_port": address.partition(":")[2]}
        instance = {"host": "127.0.0.1", "port": free_port(), "version": "v2", "metadata": metadata}
        url = f"http://{address}/api/v1/namespaces/default/services/default/orders/instances/a"
        node.http.put(url, json={**instance, "ephemeral": False}).raise_for_status()
        body = report(
            "web",
            calls=[calls("orders", [0.01] * 9 + [0.3], now_ms())],
            logs=[{"time_us": now_ms() * 1000, "body": "onward"}],
        )
        assert post_report(node.http, f"http://{collector['http_address']}", body) == 200
        config = SERVICES.read_text("utf-8").replace("127.0.0.1:7421", address)
        config = f"global:\n  scrape_interval: 2s\n{config}"
        ask = stack.enter_context(configured_prometheus(tmp_path, config))
        for query, wanted in {
            'up{service="orders",version="v2"}': 1,
            'ssgovern_client_calls_total{service="web",callee="orders"}': 10,
            "histogram_quantile(1, ssgovern_client_call_seconds_bucket)": 0.5,
            "ssgovern_collector_healthy": 1,
        }.items():
            wait_until(lambda: value(ask, query) == wanted, lambda: (query, states(ask)))  # noqa: B023
        wait_until(lambda: any(b"onward" in message.body for message in receiver.received))
