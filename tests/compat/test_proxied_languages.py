"""Programs in Java and Go, which know nothing of ss-govern, under `run --proxy` and `run --xds`."""

from __future__ import annotations

import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest
from google.protobuf.wrappers_pb2 import StringValue
from installers.telemetry import SENDERS, TOOLS, is_installed
from support.ports import free_port
from support.proxies import Command, Site, get, running_site

import ssgovern.blocking

_JAVA = ("java", "-XX:TieredStopAtLevel=1")
_LANE = "{kind: lane, name: gray, enter: [{at: gateway, match: {headers: {x-tenant: acme}}}]}"
_SPLIT = "[{{to: {{version: v1}}, weight: {}}}, {{to: {{version: v2}}, weight: {}}}]"


def needs(*tools: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(not all(map(is_installed, tools)), reason="a sender is not installed")


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with running_site() as running:
        running.env |= {
            f"OTEL_{signal}_EXPORTER": "none" for signal in ("TRACES", "METRICS", "LOGS")
        }
        running.env["OTEL_JAVA_ENABLED_RESOURCE_PROVIDERS"] = "none"
        yield running


def built(site: Site, source: str, tools: str) -> tuple[object, ...]:
    """Compile a program, and return its command."""
    name = Path(source).stem
    if source.endswith(".go"):
        build = ["go", "build", "-o", site.path / name, SENDERS / source]
        subprocess.run(build, cwd=TOOLS / tools, check=True)
        return (site.path / name,)
    libraries = f"{site.path}:{TOOLS}/{'java-xds' if tools == 'java' else tools}/*"
    subprocess.run(["javac", "-cp", libraries, "-d", site.path, SENDERS / source], check=True)
    agent = [f"-javaagent:{TOOLS}/java/opentelemetry-javaagent.jar"] * (tools == "java")
    return (*_JAVA, *agent, "-cp", libraries, name)


def run(site: Site, service: str, port: int, options: str, *command: object) -> Command:
    return site.start("run", service, "--port", port, *options.split(), "--", *command)


@needs("go", "java", "java-xds")
def test_one_lane_travels_through_the_gateway_java_go_and_python(site: Site) -> None:
    """The gateway puts a tenant into the lane, and OpenTelemetry carries it from hop to hop."""
    java, go = built(site, "Hop.java", "java"), built(site, "hop.go", "go")
    python = (sys.executable, "-m", "http.server", "-b", "127.0.0.1", "-d")
    site.apply(_LANE, "{kind: entry, service: gateway, rules: [{forward: web}]}", options="")
    for version, lane in (("base", ""), ("gray", "-m lane=gray")):
        (folder := site.path / version).mkdir()
        (folder / "index.html").write_text(version)
        web, cart, orders = (free_port() for _ in range(3))
        for command in (
            run(site, "web", web, f"--proxy {lane}", *java, web, version, "http://cart/"),
            run(site, "cart", cart, f"--proxy {lane}", *go, cart, version, "http://orders/"),
            run(site, "orders", orders, lane, *python, folder, orders),
        ):
            command.says("takes calls")
    site.start("gateway", "--port", port := free_port(), "--concurrency", 1).says("serves")
    for _ in range(5):
        assert get(port, **{"x-tenant": "acme"}) == (200, "gray gray gray")
        assert get(port, baggage="ssg.lane=gray") == (200, "base base base")


@needs("apache")
def test_apache_httpclient_calls_a_service(site: Site) -> None:
    """`useSystemProperties()` is enough, though version 5.4 asks for an upgrade to TLS."""
    (folder := site.path / "prices").mkdir()
    (folder / "index.html").write_text("17")
    prices, shop = free_port(), free_port()
    python = (sys.executable, "-m", "http.server", "-b", "127.0.0.1", "-d", folder, prices)
    run(site, "prices", prices, "", *python).says("takes calls")
    apache = built(site, "Apache.java", "apache")
    caller = run(site, "shop", shop, "--proxy", *apache, shop, "http://prices/").says("takes calls")
    assert get(shop) == (200, "17"), caller.said()
    caller.end()


@pytest.fixture
def stock(site: Site) -> Iterator[None]:
    """A gRPC service whose two instances answer with their versions."""
    with ExitStack() as stack:
        registry = stack.enter_context(ssgovern.blocking.connect(site.node.address))
        for version in ("v1", "v2"):
            answer = StringValue(value=version).SerializeToString()
            method = grpc.unary_unary_rpc_method_handler(lambda *_, answer=answer: answer)
            handler = grpc.method_handlers_generic_handler("shop.Stock", {"Get": method})
            server = grpc.server(stack.enter_context(ThreadPoolExecutor(1)), [handler])
            port = server.add_insecure_port("127.0.0.1:0")
            server.start()
            stack.callback(server.stop, None)
            registry.register("stock", host="127.0.0.1", port=port, version=version)
        yield


@needs("go-xds", "java-xds")
@pytest.mark.usefixtures("stock")
@pytest.mark.parametrize(("source", "tools"), [("dial.go", "go-xds"), ("Dial.java", "java-xds")])
def test_grpc_follows_a_split(site: Site, source: str, tools: str) -> None:
    """The library obeys a split, and each later one."""
    port = free_port()
    caller = run(site, tools, port, "--xds", *built(site, source, tools), port, "xds:///stock")
    caller.says("takes calls")
    assert get(port)[0] == 200, caller.said()
    for weights, least, most in (((1, 0), 0, 0), ((3, 1), 20, 80), ((0, 1), 200, 200)):
        rule = f"{{split: {_SPLIT.format(*weights)}}}"
        site.apply(f"{{kind: route, service: stock, rules: [{rule}]}}")
        # Java acknowledges a change shortly before it obeys it.
        answers = [Counter(get(port) for _ in range(count)) for count in (50, 200)][-1]
        assert {status for status, _ in answers} == {200}, answers
        assert least <= answers[200, "v2"] <= most, answers
    caller.end()
