"""SkyWalking's agents, with TLS and a token: a call passes through Node.js, Python and Java."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from harness.programs import START_S_MAX, Program, is_listening
from installers.telemetry import SENDERS, TOOLS, is_installed
from support.certificates import Papers
from support.forked import run_forked
from support.ports import free_port
from support.telemetry import Watched
from support.waiting import wait_until

import ssgovern
from ssgovern.sdk.client.admin.access import AccessAdministration

pytestmark = pytest.mark.skipif(
    not all(is_installed(f"skywalking-{language}") for language in ("java", "node", "python")),
    reason="a sender is not installed",
)

PROGRAMS = SENDERS / "skywalking"
_JAVA_SETTINGS = """
agent.service_name=${SW_AGENT_NAME}
agent.authentication=${SW_AGENT_AUTHENTICATION}
agent.instance_properties_json=${SW_INSTANCE_PROPERTIES_JSON}
collector.backend_service=${SW_AGENT_COLLECTOR_BACKEND_SERVICES}
collector.heartbeat_period=1
collector.get_profile_task_interval=1
collector.get_agent_dynamic_config_interval=1
meter.report_interval=1
logging.level=INFO
logging.output=CONSOLE
"""


class Shop(NamedTuple):
    node: Watched
    place: Path
    ports: dict[str, int]


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory, web_port: int) -> Iterator[Shop]:
    """Start web, orders and pay with agents. `stock` has none, and is only registered."""
    place: Path = tmp_path_factory.mktemp("skywalking")
    ports = {name: free_port() for name in ("web", "orders", "pay", "agents")}
    papers = Papers(place / "tls")
    tls = papers.dialler().trust("127.0.0.1", 0).context
    founded = run_forked("access", "init", "-d", str(place / "data"), "--json")
    admin = json.loads(founded.stdout)["token"]
    with ExitStack() as stack:
        node = Watched(
            stack,
            place,
            *("--telemetry-start", "auto", "--telemetry-free-bytes", "0"),
            *("--telemetry-http-port", "0", "--telemetry-grpc-port", "0"),
            *("--telemetry-skywalking-port", str(ports["agents"]), *papers.arguments()),
            verify=tls,
        )
        node.headers = {"authorization": f"Bearer {admin}"}
        node.collectors(1)

        async def set_up() -> str:
            async with ssgovern.connect(node.node.address, tls=tls, token=admin) as registry:
                register = partial(registry.register, host="127.0.0.1", ephemeral=False)
                await register("stock", port=web_port)
                await register("web", port=ports["web"], version="w1")
                made = await AccessAdministration(registry).create_token(roles=["telemetry-writer"])
                return made.token

        token = asyncio.run(set_up())

        def start(name: str, command: str, **more: str) -> None:
            env = {
                "PATH": f"{TOOLS}/skywalking-python/bin:{os.environ['PATH']}",
                "SW_AGENT_NAME": name,
                "SW_AGENT_COLLECTOR_BACKEND_SERVICES": f"localhost:{ports['agents']}",
                "SW_AGENT_AUTHENTICATION": token,
                "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH": str(papers.ca),
                **more,
            }
            stack.callback(Program(command, place, env, place / f"{name}.log").kill)

        for folder in ("config", "ca", "plugins", "activations"):
            (place / folder).mkdir()
        (place / "config/agent.config").write_text(_JAVA_SETTINGS)
        shutil.copy(papers.ca, place / "ca/ca.crt")
        shutil.copy(next((TOOLS / "skywalking-java").glob("*.jar")), place / "agent.jar")
        start(
            "pay",
            f"javac -J-XX:TieredStopAtLevel=1 -proc:none -cp agent.jar -d . '{PROGRAMS}/Pay.java'"
            " && java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx128m -javaagent:agent.jar"
            # The agent's Byte Buddy knows no Java after 21.
            " -Dorg.apache.skywalking.apm.dependencies.net.bytebuddy.experimental=true"
            f" -Dpassword=hidden Pay {ports['pay']}",
            SW_INSTANCE_PROPERTIES_JSON='{"service.version": "p1", "jvm.cpu.count": "2"}',
        )
        start(
            "orders",
            f"sw-python run python '{PROGRAMS}/orders.py'"
            f" {ports['orders']} {web_port} {ports['pay']}",
            SW_AGENT_FORCE_TLS="true",
            SW_AGENT_INSTANCE_PROPERTIES_JSON='{"service.version": "o1"}',
            SW_AGENT_METER_REPORTER_PERIOD="1",
        )
        start(
            "web",
            f"node '{PROGRAMS}/web.js' {ports['web']} {ports['orders']}",
            NODE_PATH=str(TOOLS / "skywalking-node/node_modules"),
            SW_AGENT_SECURE="true",
        )
        for name in ("web", "orders", "pay"):
            said = (place / f"{name}.log").read_text
            wait_until(partial(is_listening, ports[name]), said, START_S_MAX)
        # Java's agent discards segments until it has connected, and may send its properties late.
        wait_until(lambda: "jvm.cpu.count" in str(node.get("runtimes")), said, START_S_MAX)
        url = f"http://127.0.0.1:{ports['web']}/orders"
        statuses = [node.http.get(f"{url}/{number}").status_code for number in (1, 2, 3, 404, 500)]
        assert statuses == [200, 200, 200, 404, 500]
        edges = {("", "web"): 5, ("web", "orders"): 5, ("orders", "stock"): 4, ("orders", "pay"): 4}
        wait_until(lambda: node.edges() == edges, node.edges, 60)
        yield Shop(node, place, ports)


def test_calls_count_by_route_and_version_and_a_404_is_no_failure(shop: Shop) -> None:
    """Each service has one failed call and one route, and its own version, not the agent's."""

    def served() -> dict[str, tuple[int, int]]:
        return {
            service["service"]: (service["calls"], service["errors"])
            for service in shop.node.get("services")["services"]
        }

    expected = {"web": (5, 1), "orders": (5, 1), "pay": (4, 1), "stock": (4, 0)}
    wait_until(lambda: served() == expected, served, 60)

    def names(by: str) -> list[str]:
        found = (
            shop.node.get(f"breakdown?service={service}&by={by}")
            for service in ("web", "orders", "pay")
        )
        return [group["name"] for answer in found for group in answer["groups"]]

    assert names("route") == ["GET /orders/{id}", "GET /orders/{id}", "GET /pay/{order}"]
    assert names("version") == ["w1", "o1", "p1"]


def test_the_failed_trace_is_one_tree_with_its_exceptions_and_log_lines(shop: Shop) -> None:
    """Spans of three agents join, and the trace holds no argument of the JVM."""
    wait_until(lambda: shop.node.get("traces?failed=true&service=web")["traces"], seconds=60)
    [hit] = shop.node.get("traces?failed=true&service=web")["traces"]

    def trace() -> Any:
        return shop.node.get(f"traces/{hit['trace_id']}")

    wait_until(lambda: len(trace()["spans"]) == 6 and len(trace()["logs"]) >= 2, trace, 60)
    spans = {span["span_id"]: span for span in trace()["spans"]}
    [paying] = [span for span in spans.values() if span["service"] == "pay"]
    chain = [paying]
    while chain[-1]["parent_id"]:
        chain.append(spans[chain[-1]["parent_id"]])
    assert [span["service"] for span in chain] == ["pay", "orders", "orders", "web", "web"]
    assert all(span["failed"] for span in chain)
    assert paying["message"] == "card declined"
    assert "HTTPError" in chain[2]["events"][0]["attributes"]["exception.stacktrace"]
    lines = {(log["service"], log["level"]): log["span_id"] for log in trace()["logs"]}
    assert lines == {("pay", "error"): paying["span_id"], ("orders", "error"): chain[2]["span_id"]}
    assert "hidden" not in str(trace())


def test_the_jvms_memory_threads_and_collections_are_sampled(shop: Shop) -> None:
    """The samples have OpenTelemetry's names, from which the pages compute their charts."""

    def runtimes() -> Any:
        return shop.node.get("runtimes")["runtimes"]

    names = "jvm.memory.used", "jvm.memory.type=heap", "jvm.thread.count", "jvm.gc.duration.sum"
    wait_until(lambda: all(name in str(runtimes()) for name in names), runtimes, 60)
    assert {runtime["service"] for runtime in runtimes()} == {"pay"}


def test_a_trace_is_found_by_the_id_that_java_prints(shop: Shop) -> None:
    """An id of three parts leads to the trace and to its log lines."""
    printed = shop.node.http.get(f"http://127.0.0.1:{shop.ports['pay']}/pay/500").headers["trace"]
    assert printed.count(".") == 2
    trace = partial(shop.node.get, f"traces/{printed}")
    wait_until(lambda: trace().get("spans") and trace()["logs"], trace, 60)
    [line] = shop.node.get(f"logs?trace_id={printed.removeprefix('TID:')}")["logs"]
    assert line["body"] == "ERROR card declined"


def test_the_agents_logs_stay_quiet_and_only_meters_are_lost(shop: Shop) -> None:
    """Calls for profiling, configuration, events and meters cause no warning in any agent."""
    # Python's agent warns of each library that is not installed.
    warning = r"(?m)^(?:WARN|ERROR) |skywalking \[.*\[(?:WARNING|ERROR)\] (?!Plugin )|Failed to"
    for name in ("web", "orders", "pay"):
        said = (shop.place / f"{name}.log").read_text()
        assert not re.search(warning, said), said
    [collector] = shop.node.collectors(1)
    assert {(loss["what"], loss["why"]) for loss in collector["losses"]} == {("samples", "ignored")}
