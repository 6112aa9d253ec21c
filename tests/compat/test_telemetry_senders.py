"""Unmodified senders: a call passes through Envoy and services in Node.js, Go and Java."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from itertools import pairwise
from pathlib import Path
from string import Template
from typing import Any

import pytest
from harness.programs import START_S_MAX, Program, is_listening
from installers.telemetry import SENDERS, TOOLS, is_installed
from support.ports import free_port
from support.telemetry import Watched
from support.waiting import wait_until

from ssgovern.gateway.envoy.binary import find_envoy

pytestmark = pytest.mark.skipif(
    not all(map(is_installed, ("node", "go", "java"))), reason="a sender is not installed"
)

TRACE_ID = "0af7651916cd43dd8448eb211c80319c"
CALLS = 10
CHAIN = ["gateway", "web", "cart", "orders"]
_OPENTELEMETRY = {
    "OTEL_BSP_SCHEDULE_DELAY": "200",
    "OTEL_BLRP_SCHEDULE_DELAY": "200",
    "OTEL_METRIC_EXPORT_INTERVAL": "1000",
    "OTEL_METRIC_EXPORT_TIMEOUT": "1000",
    "OTEL_LOGS_EXPORTER": "otlp",
    "OTEL_METRICS_EXPORTER": "otlp",
    # Detectors that ask a name server or a cloud's metadata service stay off.
    "OTEL_NODE_RESOURCE_DETECTORS": "env,host,process",
    "OTEL_JAVA_DISABLED_RESOURCE_PROVIDERS": (
        "io.opentelemetry.instrumentation.resources.HostResourceProvider"
    ),
}


@pytest.fixture(
    scope="module",
    params=[("http/json", "grpc", "false"), ("grpc", "http/protobuf", "true")],
    ids="-".join,
)
def watched(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Watched]:
    """Make the calls, with each SDK's protocol, and with one or two spans in Envoy."""
    by_node, by_others, spawn = request.param
    place: Path = tmp_path_factory.mktemp("senders")
    ports = {name: free_port() for name in (*CHAIN, "collector", "http")}
    with ExitStack() as stack:
        node = Watched(
            stack,
            place,
            *("--telemetry-start", "auto", "--telemetry-free-bytes", "0"),
            *("--telemetry-http-port", str(ports["http"])),
            *("--telemetry-grpc-port", str(ports["collector"])),
        )
        node.collectors(1)

        def start(name: str, protocol: str, command: str) -> None:
            port = ports["collector" if protocol == "grpc" else "http"]
            env = {
                "PATH": os.environ["PATH"],
                "NODE_PATH": str(TOOLS / "node/node_modules"),
                "OTEL_SERVICE_NAME": name,
                "OTEL_EXPORTER_OTLP_PROTOCOL": protocol,
                "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{port}",
                **_OPENTELEMETRY,
            }
            program = Program(command, place, env, place / f"{name}.log")
            stack.callback(program.kill)
            wait_until(partial(is_listening, ports[name]), program.log.read_text, START_S_MAX)

        template = Template((SENDERS / "envoy.yaml").read_text())
        (place / "envoy.yaml").write_text(template.substitute(ports, spawn=spawn))
        java = f"java -XX:TieredStopAtLevel=1 '-javaagent:{TOOLS}/java/opentelemetry-javaagent.jar'"
        compile_ = f"javac -d . '{SENDERS}/Orders.java'"
        start("orders", by_others, f"{compile_} && {java} Orders {ports['orders']}")
        build = ["go", "build", "-o", place / "cart", SENDERS / "cart.go"]
        subprocess.run(build, cwd=TOOLS / "go", check=True)
        start("cart", by_others, f"./cart {ports['cart']} {ports['orders']}")
        start("web", by_node, f"node '{SENDERS}/web.js' {ports['web']} {ports['cart']}")
        envoy = f"'{find_envoy().path}' -c envoy.yaml --concurrency 1 --disable-hot-restart"
        start("gateway", "grpc", envoy)
        url = f"http://127.0.0.1:{ports['gateway']}/orders"
        for number in range(CALLS - 1):
            assert node.http.get(f"{url}/{number}").status_code == 200
        parent = {"traceparent": f"00-{TRACE_ID}-b7ad6b7169203331-01"}
        assert node.http.get(f"{url}/bad", headers=parent).status_code == 500
        yield node


def test_services_and_edges_appear(watched: Watched) -> None:
    """Each hop is one edge between services' names, with every call and the one error."""
    hops = list(pairwise(["", *CHAIN]))
    wait_until(lambda: watched.edges() == dict.fromkeys(hops, CALLS), watched.edges, 20)
    wait_until(
        lambda: all(service["calls"] == CALLS for service in watched.get("services")["services"])
    )
    graph = watched.get("topology")
    assert [edge["errors"] for edge in graph["edges"]] == [1] * len(CHAIN)
    served = {
        service["service"]: (service["calls"], service["errors"]) for service in graph["services"]
    }
    assert served == dict.fromkeys(CHAIN, (CALLS, 1))

    def routes() -> list[str]:
        found = (watched.get(f"breakdown?service={service}") for service in ("cart", "orders"))
        return [group["name"] for answer in found for group in answer["groups"]]

    wait_until(lambda: routes() == ["GET /orders/{id}", "GET /orders"], routes, 20)


def test_a_trace_crosses_all_programs_with_their_logs(watched: Watched) -> None:
    """The failed call is one chain of failed spans, with a log line of each program."""

    def trace() -> Any:
        return watched.get(f"traces/{TRACE_ID}")

    def has(part: str) -> bool:
        return len({span["service"] for span in trace().get(part, ())}) == len(CHAIN)

    wait_until(lambda: has("spans") and has("logs"), trace, 20)
    children = {span["parent_id"]: span for span in trace()["spans"]}
    chain = [children.pop("b7ad6b7169203331")]
    while children:
        chain.append(children.pop(chain[-1]["span_id"]))
    servers = [span["service"] for span in chain if span["kind"] == "server"]
    assert servers == CHAIN
    assert all(span["failed"] for span in chain)
    assert {(log["service"], log["level"], log["body"]) for log in trace()["logs"]} == {
        ("gateway", "info", "/orders/bad 500"),
        ("web", "info", "got /orders/bad"),
        ("cart", "warning", "passing on bad"),
        ("orders", "error", "no such order"),
    }


def test_runtimes_are_sampled_and_nothing_is_lost(watched: Watched) -> None:
    """The samples of Go and the JVM are kept, and only metrics of other kinds are left out."""

    def runtimes() -> Any:
        return watched.get("runtimes")["runtimes"]

    names = "jvm.memory.used", "go.memory.used", "go.goroutine.count"
    wait_until(lambda: all(name in str(runtimes()) for name in names), runtimes, 20)
    assert [runtime["service"] for runtime in runtimes()] == ["cart", "orders"]
    [collector] = watched.collectors(1)
    assert {(loss["what"], loss["why"]) for loss in collector["losses"]} <= {("metrics", "ignored")}
