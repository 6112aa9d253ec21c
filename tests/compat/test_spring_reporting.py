"""The starter alone shows a service: calls, traces, logs and samples."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import httpx
import pytest
from harness.scripted_service import ScriptedService, scripted_service
from harness.spring_programs import (
    Program,
    SpringSite,
    needs_spring,
    route_to_stock,
    routes_of,
    spring_site,
)
from installers.spring import RELEASES
from installers.stock import BUILT as STOCK
from installers.telemetry import is_installed
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.proxies import get
from support.telemetry import CollectorProcess, now_ms, span, spans_of
from support.waiting import wait_until

from ssgovern.sdk.telemetry.collectors import PROTOBUF

pytestmark = [needs_spring, pytest.mark.timeout(1200)]

_SETTINGS = "spring.application.version=v7", "ssgovern.report.interval=1s"
_TRACE, _SENDER = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
_GATEWAYS = [*((release, "Edge") for release in RELEASES), ("boot3", "MvcEdge")]
_SHOWN_S = 60


class Watched:
    """A node with a collector, and the service `flaky`."""

    def __init__(
        self, spring: SpringSite, flaky: ScriptedService, collector: CollectorProcess
    ) -> None:
        self.spring, self.flaky, self.collector = spring, flaky, collector
        self.http = httpx.Client(timeout=60, trust_env=False)

    def start(self, name: str, release: str, *settings: str, **options: Any) -> Program:
        sources = "probe.Reported" + ",probe.Rest" * (release != "boot2")
        given = f"spring.application.name={name}", f"spring.main.sources={sources}", *settings
        return self.spring.probe(release, "Clients", *_SETTINGS, *given, **options).registered()

    def ask(self, kind: str, **query: object) -> Any:
        url = f"http://127.0.0.1:{self.spring.http_port}/api/v1/telemetry/{kind}"
        asked = {name: str(value) for name, value in query.items()}
        return self.http.get(url, params=asked).json()

    def counts(self, by: str = "route", **query: object) -> dict[str, tuple[int, int]]:
        """Return the calls and the errors of each group."""
        groups = self.ask("breakdown", by=by, **query).get("groups", [])
        return {group["name"]: (group["calls"], group["errors"]) for group in groups}

    def call(self, program: Program, path: str, **headers: str) -> int:
        self.flaky.received.clear()
        url, sent = f"http://127.0.0.1:{program.port}{path}", headers.items()
        named = {name.replace("_", "-"): value for name, value in sent}
        return self.http.get(url, headers=named).status_code


def becomes(read: Callable[[], object], expected: object) -> None:
    """Wait for a query's result. Pause between queries, which are not cheap for the collector."""

    def is_reached() -> bool:
        time.sleep(0.5)
        return read() == expected

    wait_until(is_reached, lambda: f"{read()} != {expected}", _SHOWN_S)


@pytest.fixture(scope="module")
def running() -> Iterator[Watched]:
    with (
        spring_site("--nacos-port", str(nacos_port())) as spring,
        scripted_service(spring) as flaky,
    ):
        site = spring.site
        collector = CollectorProcess(site.path / "t", site.node.address, log=site.path / "t.log")
        collector.start()
        try:
            with (found := Watched(spring, flaky, collector)).http:
                yield found
        finally:
            collector.kill()


@pytest.fixture
def watched(running: Watched) -> Iterator[Watched]:
    with running.spring.programs_of_a_test():
        yield running


def calls_are_counted(watched: Watched, name: str, app: Program, release: str) -> None:
    clients = ["feign", "template", "web", *(["rest"] * (release != "boot2"))]
    for client in clients:
        assert watched.call(app, f"/flaky/{client}/200", ssg_caller="web") == 200
        assert watched.call(app, f"/flaky/{client}/500", service_lane="gray") == 500
    for number in range(20):
        assert watched.call(app, f"/sell/item/name-{number}") == 200
    assert watched.call(app, "/boom") == 500
    assert watched.call(app, "/wp-admin") == 404
    assert watched.call(app, "/actuator/health") == 200
    made = len(clients)
    routes = {"GET /flaky/{client}/{script}": (2 * made, made), "GET /sell/item/{name}": (20, 0)}
    routes |= {"GET /boom": (1, 1), "GET {other}": (1, 0)}
    becomes(lambda: watched.counts(service=name), routes)
    assert watched.counts("service", service=name, caller="web") == {name: (made, 0)}
    assert watched.counts("lane", service=name)["gray"] == (made, made)
    assert [*watched.counts("version", service=name)] == ["v7"]
    assert [*watched.counts("instance", service=name)] == [f"127.0.0.1:{app.port}"]
    assert watched.counts("service", caller=name) == {"flaky": (2 * made, made), "cache": (20, 0)}


def the_failure_has_its_trace_and_exception(watched: Watched, name: str) -> None:
    def lines() -> list[dict[str, Any]]:
        found: list[dict[str, Any]] = watched.ask("logs", service=name, limit=1000)["logs"]
        return found

    [line] = [record for record in lines() if "no price" in str(record)]
    assert line["attributes"]["exception.type"] == "java.lang.ArithmeticException"
    assert "at probe.Reported.boom" in line["attributes"]["exception.stacktrace"]
    [span] = watched.ask(f"traces/{line['trace_id']}")["spans"]
    assert (span["name"], span["failed"]) == ("GET /boom", True)
    bodies = [record["body"] for record in lines()]
    assert "few left of name-19 书" in bodies
    assert "selling" not in bodies


def the_trace_is_passed_on(watched: Watched, app: Program, path: str) -> None:
    parent = f"00-{_TRACE}-{_SENDER}-01"
    assert watched.call(app, path, traceparent=parent, tracestate="a=b") == 200
    sent = watched.flaky.received[-1].headers
    [(_, trace, span, flags)] = [value.split("-") for value in sent.get_all("traceparent", [])]
    assert (trace, flags, sent["tracestate"]) == (_TRACE, "01", "a=b")

    def grandparent() -> str | None:
        spans = watched.ask(f"traces/{_TRACE}").get("spans", [])
        parents = {member["span_id"]: member["parent_id"] for member in spans}
        return parents.get(parents.get(span, ""))

    becomes(grandparent, _SENDER)


def sold(watched: Watched, name: str) -> list[float]:
    metrics = watched.ask("app-metrics", service=name, name="shop.sold")["metrics"]
    return [round(line["total"]["count"]) for metric in metrics for line in metric["lines"]]


@pytest.mark.parametrize(
    ("release", "logging"), [("boot2", ""), ("boot3", "log4j2"), ("boot4", "")]
)
def test_a_servlet_application_is_shown(watched: Watched, release: str, logging: str) -> None:
    """Its counts equal its requests, and its failure, meters, JVM and machine arrive."""
    name = f"shop-{release}"
    app = watched.start(name, release, having=f"actuator {logging}")
    calls_are_counted(watched, name, app, release)
    the_failure_has_its_trace_and_exception(watched, name)
    the_trace_is_passed_on(watched, app, "/flaky/feign/200")
    becomes(lambda: sold(watched, name), [20])
    listed = {metric["name"] for metric in watched.ask("app-metrics", service=name)["metrics"]}
    assert "shop.packing" in listed
    assert not [metric for metric in listed if metric.startswith(("http.", "jvm.", "tomcat."))]
    [runtime] = watched.ask("runtimes", service=name)["runtimes"]
    for sample in ("jvm.memory.used_after_last_gc", "jvm.gc.duration.sum", "jvm.thread.count"):
        assert sample in json.dumps(runtime)
    for sample in ("system.cpu.utilization", "system.filesystem.utilization", "system.network.io"):
        assert sample in json.dumps(watched.ask("machines"))

    clients = ["feign", "template", "web"]
    address = f"127.0.0.1:{watched.flaky.ports[0]}"
    closed_port = free_port()
    for client in clients:
        assert watched.call(app, f"/fixed/{client}/{watched.flaky.ports[0]}") == 200
        assert watched.call(app, f"/fixed/{client}/{closed_port}") == 500
    assert watched.call(app, "/sell/item/last") == 200
    # What is left of the last interval arrives while the application stops.
    app.stop()
    counts = watched.counts("service", caller=name)
    assert (counts[address], counts[f"127.0.0.1:{closed_port}"]) == ((3, 0), (3, 3))
    assert app.said().count("A RestTemplate streams its uploads") == (release == "boot2")
    assert sold(watched, name) == [21]


@pytest.mark.parametrize(("release", "main"), _GATEWAYS)
def test_a_gateway_is_shown(watched: Watched, release: str, main: str) -> None:
    """Regression: calls that hung until their user left were counted as successes."""
    name, fixed = f"{release}-{main.lower()}", f"{routes_of(release, main)}[1]"
    address = f"127.0.0.1:{watched.flaky.ports[0]}"
    settings = [
        *route_to_stock(release, main, "flaky"),
        f"{routes_of(release, main)}[0].predicates[0]=Path=/api/**",
        *(f"{fixed}.id=fixed", f"{fixed}.uri=http://{address}"),
        *(f"{fixed}.predicates[0]=Path=/fixed/**", f"spring.application.name={name}"),
    ]
    edge = watched.spring.probe(release, main, *_SETTINGS, *settings).registered()
    the_trace_is_passed_on(watched, edge, "/api/ann/200")
    statuses = [watched.call(edge, path) for path in ("/api/bob/500", "/fixed/200", "/nothing")]
    assert statuses == [500, 200, 404]
    routes = {"GET /api/**": (2, 1), "GET /fixed/**": (1, 0), "GET {other}": (1, 0)}
    becomes(lambda: watched.counts(service=name), routes)
    assert watched.counts("service", caller=name) == {"flaky": (2, 1), address: (1, 0)}
    if main == "Edge":
        for _ in range(12):
            with suppress(httpx.ReadTimeout):
                httpx.get(f"http://127.0.0.1:{edge.port}/api/hang", timeout=1.2, trust_env=False)
        becomes(lambda: watched.counts(service=name)["GET /api/**"][0], 14)
        # Three impatient users are excused for each instance.
        assert watched.counts(service=name)["GET /api/**"][1] == 1 + 12 - 3
        assert watched.counts("service", caller=name)["flaky"][1] >= 1 + 12 - 6
        # Netty may cancel an exchange whose user has the whole response, and closes at once.
        for _ in range(300):
            assert watched.call(edge, "/fixed/200", connection="close") == 200
        fixed_calls = partial(watched.counts, "status", service=name, route="/fixed/**")
        becomes(fixed_calls, {"2xx": (301, 0)})


def test_rules_settings_and_a_killed_collector(watched: Watched) -> None:
    """Rules show their counts, and an outage loses no call.

    Regression: the central settings did not hold for the requests of the first second.
    """
    site = watched.spring.site
    site.apply("{kind: limit, service: till, rules: [{name: few, rate: 3/d}]}", options="")
    (item := site.path / "report.properties").write_text("log-level=info\n")
    site.run(f"config publish {item} --as @till/ssg-report.properties")
    app = watched.start("till", "boot3")
    assert get(app.port, "/sell/item/a")[0] == 200
    becomes(lambda: "selling" in str(watched.ask("logs", service="till")), expected=True)
    watched.collector.kill()
    assert [get(app.port, "/sell/item/b")[0] for _ in range(4)] == [200, 200, 429, 429]
    watched.collector.start()
    becomes(lambda: watched.counts("service", service="till"), {"till": (5, 0)})
    [counted] = watched.ask("rules", service="till")["counts"]
    passed, refused = (sum(point[at] for point in counted["points"]) for at in (1, 2))
    assert (counted["rule"], passed, refused) == ("till.limit#few", 3, 2)
    # Without Actuator, the class Metrics has no registry of its own.
    becomes(lambda: sold(watched, "till"), [3])


def test_asynchronous_requests_and_a_reloaded_log(watched: Watched) -> None:
    """A Callable counts once and frees its place, and lines arrive after Logback's reset."""
    watched.spring.site.apply(
        "{kind: limit, service: later, rules: [{concurrency: 2}]}", options=""
    )
    app = watched.start("later", "boot3")
    assert {watched.call(app, "/later/200") for _ in range(20)} == {200}
    assert watched.call(app, "/later/500") == 500
    becomes(lambda: watched.counts(service="later"), {"GET /later/{script}": (21, 1)})
    assert watched.call(app, "/reload-log") == 200

    def arrives() -> bool:
        assert watched.call(app, "/sell/item/reloaded") == 200
        return "few left of reloaded" in str(watched.ask("logs", service="later"))

    becomes(arrives, expected=True)


@pytest.mark.skipif(
    not ((STOCK / "chain").exists() and "COMPAT_ISOLATED" in os.environ),
    reason="Dubbo needs a network namespace",
)
def test_dubbo_is_counted_and_traced(watched: Watched) -> None:
    """One trace leads through HTTP, Dubbo and Feign, and each hop counts once."""
    nacos = f"127.0.0.1:{watched.spring.site.node.arguments[-1]}"
    program = watched.spring.spring(
        ["-cp", f"{STOCK}/chain/classes:{STOCK}/chain/lib/*", "com.shop.Chain"],
        *(*_SETTINGS, "spring.application.name=stock", "seata.enabled=false"),
        *("spring.cloud.nacos.config.enabled=false", "spring.cloud.sentinel.enabled=false"),
        f"dubbo.registry.address=nacos://{nacos}?register-mode=instance",
        *(f"dubbo.protocol.port={free_port()}", "dubbo.application.qos-enable=false"),
        NAME="base",
    ).registered()
    wait_until(lambda: get(program.port, "/dubbo")[0] == 200, program.said, _SHOWN_S)
    trace = _TRACE[::-1]
    assert watched.call(program, "/dubbo", traceparent=f"00-{trace}-{_SENDER}-01") == 200
    becomes(lambda: len(watched.ask(f"traces/{trace}").get("spans", [])), 5)
    spans, parent, names = watched.ask(f"traces/{trace}")["spans"], _SENDER, []
    while children := [recorded for recorded in spans if recorded["parent_id"] == parent]:
        parent = children[0]["span_id"]
        names += (child["name"] for child in children)
    assert names == ["GET /dubbo", *["/com.shop.Relay/pass"] * 2, *["GET /hop"] * 2]
    expected = {"/com.shop.Relay/pass": (2, 0), "GET /hop": (2, 0)}
    becomes(lambda: watched.counts(service="stock", caller="stock"), expected)


@pytest.mark.parametrize("bridge", ["otel", "brave"])
def test_micrometers_trace_is_continued(watched: Watched, bridge: str) -> None:
    """A call counts once and a failure has its spans, whether or not the library exports them."""
    name, url = f"traced-{bridge}", f"http://127.0.0.1:{watched.collector.port}/v1/traces"
    settings = ["management.tracing.sampling.probability=1"]
    settings += [f"management.otlp.tracing.endpoint={url}"] * (bridge == "otel")
    app = watched.start(name, "boot3", *settings, having=f"actuator tracing {bridge}")
    assert watched.call(app, "/flaky/template/500") == 500
    [header] = watched.flaky.received[-1].headers.get_all("traceparent", [])
    trace = header.split("-")[1]
    assert watched.call(app, "/sell/item/a") == 200
    app.stop()
    routes = {"GET /flaky/{client}/{script}": (1, 1), "GET /sell/item/{name}": (1, 0)}
    assert watched.counts(service=name) == routes
    found = watched.ask(f"traces/{trace}")
    assert [recorded["kind"] for recorded in found["spans"]].count("server") == 1
    assert [log["level"] for log in found["logs"]] == ["error"]


@pytest.mark.skipif(not is_installed("java"), reason="OpenTelemetry's agent is not installed")
@pytest.mark.parametrize("share", ["1", "0.01"])
def test_beside_the_agent_everything_counts_once(watched: Watched, share: str) -> None:
    """The agent's sampling changes no count, a failure keeps its span, and the JVM has one row."""
    name = f"agent-{share.replace('.', '')}"
    env = watched.spring.site.env
    env |= {"OTEL_TRACES_SAMPLER": "parentbased_traceidratio", "OTEL_TRACES_SAMPLER_ARG": share}
    env["OTEL_METRIC_EXPORT_INTERVAL"] = "2000"
    app = watched.start(name, "boot3", having="actuator", traced_to=watched.collector.port)
    calls_are_counted(watched, name, app, "boot3")
    counted = watched.counts(service=name), watched.counts("service", caller=name)
    app.stop()
    # The collector answers the agent's last batch from its journal, and shows it seconds later.
    traces = partial(watched.ask, "traces", service=name, route="/boom", failed=True)
    becomes(lambda: len(traces()["traces"]), 1)
    lines = partial(watched.ask, "logs", service=name, limit=1000)
    becomes(lambda: [log["body"] for log in lines()["logs"]].count("few left of name-19 书"), 1)
    assert (watched.counts(service=name), watched.counts("service", caller=name)) == counted
    runtimes = watched.ask("runtimes", service=name)["runtimes"]
    assert [runtime["instance"] for runtime in runtimes] == [f"127.0.0.1:{app.port}"]


@pytest.mark.skipif(not is_installed("java"), reason="OpenTelemetry's agent is not installed")
def test_beside_the_agent_an_idle_application_makes_no_calls(watched: Watched) -> None:
    """The agent traces the starter's reports and meters before anything has marked its spans."""
    env = watched.spring.site.env
    env |= {"OTEL_TRACES_SAMPLER": "always_on", "OTEL_METRICS_EXPORTER": "none"}
    try:
        app = watched.start("idle", "boot3", having="actuator", traced_to=watched.collector.port)
    finally:
        del env["OTEL_METRICS_EXPORTER"]
    becomes(lambda: bool(watched.ask("app-metrics", service="idle")["metrics"]), True)
    app.stop()
    # The collector stores requests in their order, so this span follows the agent's last batch.
    url, last = f"http://127.0.0.1:{watched.collector.port}/v1/traces", span(at_ms=now_ms())
    watched.http.post(url, content=spans_of("last", last), headers={"content-type": PROTOBUF})
    becomes(lambda: len(watched.ask("traces", service="last")["traces"]), 1)
    assert watched.counts("service", caller="idle") == {}
    assert watched.ask("traces", service="idle")["traces"] == []
