"""Spring's servers and clients obey limits and breakers."""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import aiohttp
import httpx
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from harness.balancer import balancing
from harness.scripted_service import ScriptedService, scripted_service
from harness.spring_programs import (
    START_S,
    Program,
    SpringSite,
    needs_spring,
    route_to_stock,
    routes_of,
    spring_site,
)
from installers.spring import RELEASES
from installers.stock import BUILT as STOCK
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.proxies import get
from support.waiting import wait_until

pytestmark = [needs_spring, pytest.mark.timeout(1200)]

_BREAKER = "level: service, open-when: {in-a-row: 2}, open-for: 1h, longest: 1h"
_TEAPOT = "answer: {status: 418, body: teapot}"
_FACTORIES = {"boot2": "HttpComponents", "boot3": "Reactor", "boot4": "Simple Jdk Reactor"}
"""The starter's FactoryTimeoutsTest has the other request factories."""
_GATEWAYS = [
    *((release, "Edge") for release in RELEASES),
    ("boot3", "MvcEdge"),
    ("boot4", "MvcEdge"),
]


class Stage:
    """A node, the service `flaky`, and the rules of one test."""

    def __init__(self, spring: SpringSite, flaky: ScriptedService) -> None:
        self.spring, self.flaky = spring, flaky
        self.titles: set[str] = set()

    def publish(self, title: str, *rules: str) -> None:
        """Replace a document, and wait until the programs obey it."""
        service, kind = title.split(".")
        listed = ", ".join(f"{{{rule}}}" for rule in rules)
        self.spring.site.apply(f"{{kind: {kind}, service: {service}, rules: [{listed}]}}")
        self.titles.add(title)

    def clear(self) -> None:
        while self.titles:
            self.spring.site.run(f"rules delete {self.titles.pop()} --wait --accept switch-off")

    def statuses(self, service: str) -> str:
        """Return the statuses of a service's rules, with the cause of each shortfall."""
        found = json.loads(self.spring.site.run(f"rules followers {service} --json"))["statuses"]
        words = (
            w for rule in found for w in (rule["status"], *(s["cause"] for s in rule["shortfalls"]))
        )
        return " ".join(dict.fromkeys(words))

    def has_status(self, service: str, expected: str) -> None:
        wait_until(lambda: self.statuses(service) == expected, lambda: self.statuses(service), 60)

    def call(self, program: Program, path: str) -> tuple[int, str, int]:
        """Return a response's status and text, and the number of requests that `flaky` got."""
        self.flaky.received.clear()
        return *get(program.port, path), len(self.flaky.received)


@pytest.fixture(scope="module")
def running() -> Iterator[Stage]:
    with (
        spring_site("--nacos-port", str(nacos_port())) as spring,
        scripted_service(spring) as flaky,
    ):
        yield Stage(spring, flaky)


@pytest.fixture
def stage(running: Stage) -> Iterator[Stage]:
    with running.spring.programs_of_a_test():
        yield running
    running.clear()


def clients_share_a_limit(stage: Stage, program: Program, clients: list[str]) -> None:
    stage.publish("flaky.limit", f"at: caller, rate: {len(clients)}/d")
    for client in clients:
        assert stage.call(program, f"/tried/{client}/200") == (200, "200", 1), client
    for client in clients:
        _, text, received = stage.call(program, f"/tried/{client}/200")
        assert ("429 " in text, received) == (True, 0), text
    stage.has_status("flaky", "enforced")


def clients_share_a_breaker(stage: Stage, program: Program, clients: list[str]) -> None:
    """Regression: a breaker was called enforced while every call of WebClient passed it."""
    for opening in clients:
        stage.publish("flaky.breaker", f"name: {opening}, {_BREAKER}")
        for _ in range(2):
            assert stage.call(program, f"/tried/{opening}/500")[2] == 1, opening
        for client in clients:
            _, text, received = stage.call(program, f"/tried/{client}/200")
            assert ("ServiceUnavailable" in text, received) == (True, 0), text
        # Successes keep the failures from ejecting an instance.
        stage.clear()
        for _ in range(8):
            assert stage.call(program, f"/tried/{opening}/200")[1] == "200"
    stage.publish("flaky.breaker", f"{_BREAKER}, fallback: probed")
    for _ in range(2):
        stage.call(program, "/tried/web/500")
    for client in clients:
        assert stage.call(program, f"/tried/{client}/200") == (200, '"fallback"', 0), client
    stage.has_status("flaky", "enforced")
    stage.publish("flaky.breaker", f"{_BREAKER}, fallback: absent")
    stage.has_status("flaky", "partly-enforced no-fallback-bean")


def a_cancelled_call_frees_its_place(stage: Stage, program: Program) -> None:
    stage.publish("flaky.limit", "at: caller, concurrency: 1")
    assert stage.call(program, "/impatient/hang") == (200, "cancelled", 1)
    assert stage.call(program, "/tried/feign/200") == (200, "200", 1)


def factories_time_out(stage: Stage, program: Program, clients: list[str]) -> None:
    """Regression: with the JDK's client, the timeout also cut a body that was arriving."""
    stage.publish("flaky.call", "match: {path: [/hang, /drip]}, timeout: 1s", "attempt-timeout: 3s")
    for client in clients:
        assert stage.call(program, f"/tried/{client}/drip") == (200, "." * 20, 1), client
        assert stage.call(program, f"/tried/{client}/hang-200") == (200, "200", 2), client
        _, text, received = stage.call(program, f"/tried/{client}/hang")
        assert ("ResourceAccessException" in text, received) == (True, 1), text
        for _ in range(8):
            assert stage.call(program, f"/tried/{client}/200")[1] == "200"
    stage.has_status("flaky", "enforced")


def requests_are_limited(stage: Stage, program: Program) -> None:
    """An asynchronous request holds its place, and a health check needs none."""
    stage.publish("clients.limit", f"concurrency: 1, {_TEAPOT}")
    stage.publish("flaky.call", "retry: {attempts: 1}")
    with ThreadPoolExecutor(1) as pool:
        stage.flaky.received.clear()
        hanging = pool.submit(get, program.port, "/impatient/hang")
        wait_until(lambda: stage.flaky.received)
        assert get(program.port, "/") == (418, "teapot") or hanging.done()
    wait_until(lambda: get(program.port, "/") == (200, "clients"), program.said)
    stage.publish("clients.limit", "rate: 1/d")
    assert get(program.port, "/") == (200, "clients")
    refused = httpx.get(f"http://127.0.0.1:{program.port}/", trust_env=False)
    assert (refused.status_code, refused.headers["retry-after"].isdecimal()) == (429, True)
    assert get(program.port, "/actuator/health")[0] == 200
    stage.has_status("clients", "enforced")


@pytest.mark.parametrize("release", RELEASES)
def test_a_servlet_application_obeys(stage: Stage, release: str) -> None:
    """All its clients count together, and a client that passes the guard lowers the status."""
    program = stage.spring.probe(release, "Clients", having="actuator").registered()
    clients = ["feign", "web", "template", *["rest"] * (release != "boot2")]
    assert get(program.port, "/tried/feign/200") == (200, "200")
    clients_share_a_limit(stage, program, clients)
    stage.clear()
    clients_share_a_breaker(stage, program, clients)
    stage.clear()
    a_cancelled_call_frees_its_place(stage, program)
    stage.clear()
    factories = [f"template-{part}" for part in _FACTORIES[release].split()]
    factories_time_out(stage, program, [*clients[3:], *factories])
    stage.clear()
    requests_are_limited(stage, program)
    stage.clear()
    stage.publish("flaky.breaker", _BREAKER)
    assert get(program.port, "/discovery/flaky")[0] == 200
    stage.has_status("flaky", "enforced")
    assert " ERROR " not in program.said()


def test_a_setting_that_would_ignore_rules_stops_the_start(stage: Stage) -> None:
    """The application names the upgrade step, and never registers."""
    program = stage.spring.probe("boot3", "Clients", "ssgovern.mode=basic")
    assert program.process.wait(START_S) != 0
    assert "Run `ss-govern doctor` while the old version runs" in program.said()
    assert ": registered " not in program.said()


@pytest.mark.parametrize(("release", "main"), _GATEWAYS)
def test_a_gateway_obeys(stage: Stage, release: str, main: str) -> None:
    """It limits its requests and its routes, and a queued request holds up no other."""
    own, route = main.lower(), route_to_stock(release, main, "flaky")
    stage.spring.site.env["JAVA_TOOL_OPTIONS"] = "-Dreactor.netty.ioWorkerCount=1"
    header = f"{routes_of(release, main)}[0].filters[0]=AddResponseHeader=x-route,1"
    program = stage.spring.probe(release, main, *route, header)
    del stage.spring.site.env["JAVA_TOOL_OPTIONS"]
    assert stage.call(program.registered(), "/200") == (200, "200", 1)
    for title, at in (f"{own}.limit", "callee"), ("flaky.limit", "gateway"):
        stage.publish(title, f"at: {at}, by: ip, match: {{ip: 127.0.0.0/8}}, rate: 1/d, {_TEAPOT}")
        assert stage.call(program, "/200") == (200, "200", 1)
        assert stage.call(program, "/200") == (418, "teapot", 0)
        stage.has_status(title.partition(".")[0], "enforced")
        stage.publish(title, f"at: {at}, match: {{path: /201}}, rate: 1/m, wait: 1m")
        assert stage.call(program, "/201") == (201, "201", 1)
        with ThreadPoolExecutor(1) as pool:
            queued = pool.submit(httpx.get, f"http://127.0.0.1:{program.port}/201", timeout=3)
            while not queued.done():
                assert stage.call(program, "/200") == (200, "200", 1)
            assert isinstance(queued.exception(), httpx.ReadTimeout)
        stage.clear()
    stage.publish("flaky.breaker", _BREAKER)
    assert [stage.call(program, "/500")[::2] for _ in "abc"] == [(500, 1), (500, 1), (503, 0)]
    # Regression: this was an error, with Spring's error page. A CircuitBreaker filter that all
    # routes shared counted these errors, and then stopped the routes to healthy services.
    assert stage.call(program, "/200") == (503, "", 0)
    stage.publish("flaky.breaker", f"{_BREAKER}, fallback: probed")
    assert stage.call(program, "/200") == (200, '"fallback"', 0)
    stage.has_status("flaky", "enforced")
    stage.publish("flaky.breaker", "level: service, open-when: {in-a-row: 2}, open-for: 1s")
    wait_until(lambda: stage.call(program, "/200") == (200, "200", 1), program.said)


def test_only_the_start_of_a_websocket_is_a_call(stage: Stage) -> None:
    """A session holds no place, and no time-out cuts it, but a rate limits the handshakes."""
    spring, port = stage.spring, free_port()
    url = f"http://127.0.0.1:{spring.http_port}/api/v1/namespaces/default/services/default"
    listed = {"host": "127.0.0.1", "port": port, "ephemeral": False}
    httpx.put(f"{url}/chat/instances/a", json=listed, timeout=START_S).raise_for_status()
    stage.publish("chat.limit", "at: caller, concurrency: 1", "at: caller, rate: 2/d")
    stage.publish("chat.call", "timeout: 10ms")
    edge = spring.probe("boot3", "Edge", *route_to_stock("boot3", service="chat"))

    async def echo(request: web.Request) -> web.WebSocketResponse:
        await (socket := web.WebSocketResponse()).prepare(request)
        async for message in socket:
            await socket.send_str(message.data)
        return socket

    async def talk(address: str) -> None:
        (application := web.Application()).router.add_get("/", echo)
        async with TestServer(application, port=port), aiohttp.ClientSession() as http:
            async with http.ws_connect(address) as first, http.ws_connect(address) as second:
                for response in (first, second, first):
                    await response.send_str("hello")
                    assert await response.receive_str() == "hello"
            with pytest.raises(aiohttp.WSServerHandshakeError, match="429"):
                await http.ws_connect(address)

    asyncio.run(talk(f"ws://127.0.0.1:{edge.registered().port}/"))


def test_java_and_python_share_a_limit(stage: Stage) -> None:
    """Instances in both languages use one counter, and each holds a share of a high rate."""
    spring, port = stage.spring, free_port()
    java = spring.probe("boot2", "Clients")
    spring.start(port, sys.executable, Path(__file__).parent / "spring/hop.py", "clients", port, "")
    ports = java.registered().port, port
    wait_until(lambda: len(spring.instances("clients")) == 2, java.said, START_S)

    def passes(at: int, user: str) -> bool:
        return get(at, "/", **{"x-user": user})[0] == 200

    def refuses_a_second_call(first: int, second: int, user: str) -> bool:
        return passes(first, user) and not passes(second, user)

    stage.publish("clients.limit", "rate: 1/d, shared: true, by: 'header:x-user'")
    users = (f"user-{index}" for index in range(10_000))
    # On a busy machine, an instance may decide alone because the primary's answer is late.
    for pair in (ports, ports[::-1]):
        wait_until(lambda: refuses_a_second_call(*pair, next(users)), java.said, 60)  # noqa: B023
    stage.has_status("clients", "enforced")

    def holders() -> str:
        for number in ports:
            passes(number, "")
        metrics = get(spring.http_port, "/metrics")[1].splitlines()
        return next(
            metric for metric in metrics if metric.startswith("ssgovern_quota_shares")
        ).split()[-1]

    stage.publish("clients.limit", "rate: 100/s, shared: true, alone: closed")
    wait_until(lambda: float(holders()) == 2, holders, 60)
    spring.site.node.kill()
    try:
        wait_until(lambda: not passes(java.port, ""), java.said, 60)
    finally:
        spring.restart_node(*spring.site.node.arguments[2:])
    wait_until(lambda: all(passes(java.port, "") for _ in range(20)), java.said, 60)


def has_in_sentinel(program: Program, *expected: str) -> None:
    def resources() -> list[str]:
        rules = get(program.port, "/sentinel")[1].split("resource=")[1:]
        return sorted(rule.partition(",")[0] for rule in rules)

    wait_until(lambda: resources() == sorted(expected), lambda: str(resources()), 60)


@pytest.mark.parametrize("release", ["boot2", "boot3"])
def test_a_rule_moves_from_sentinel_to_the_starter(stage: Stage, release: str) -> None:
    """An instance applies a rule once, and a name that only code guards stays in Sentinel."""
    nacos = f"ssgovern.nacos-port={stage.spring.site.node.arguments[-1]}"
    common = nacos, "spring.cloud.sentinel.transport.dashboard="
    stage.publish("clients.limit", "match: {path: /callable/flaky}, concurrency: 0")
    stage.publish("flaky.limit", "at: caller, rate: 77/s")
    stage.publish("redis.limit", "at: caller, rate: 88/s")
    program = stage.spring.probe(
        release, "Clients", *common, having="actuator sentinel resilience4j"
    )
    has_in_sentinel(program.registered(), "flaky", "redis")
    assert get(program.port, "/tried/web/200") == (200, "200")
    has_in_sentinel(program, "redis")

    stage.publish("clients.limit", "match: {path: /breakers}, concurrency: 0")
    assert get(program.port, "/breakers") == (429, "")
    has_in_sentinel(program, "redis")
    stage.clear()
    assert "Resilience4J" in get(program.port, "/breakers")[1]
    assert "apply twice" not in program.said()


def test_a_deleted_rule_does_not_return_to_sentinel(stage: Stage) -> None:
    """Regression: Sentinel applied a deleted limit until its own data source had the deletion."""
    stage.publish("clients.limit", "match: {path: /breakers}, concurrency: 0")
    stage.publish("redis.limit", "at: caller, rate: 88/s")
    nacos, port = int(stage.spring.site.node.arguments[-1]), nacos_port()
    settings = f"ssgovern.nacos-port={port}", "spring.cloud.sentinel.transport.dashboard="
    with balancing(port, [nacos]), balancing(port + 1000, [nacos + 1000]) as paused:
        program = stage.spring.probe("boot3", "Clients", *settings, having="sentinel").registered()
        has_in_sentinel(program, "redis")
        assert get(program.port, "/breakers") == (429, "")

        paused.set()
        stage.clear()
        # The starter updates Sentinel in another thread, and no event shows that it has not.
        time.sleep(1)
        assert get(program.port, "/breakers")[0] == 200
        has_in_sentinel(program, "redis")
        paused.clear()
        has_in_sentinel(program)


def test_a_rule_for_sentinel_outlasts_a_change_of_its_id(stage: Stage) -> None:
    """A limit that takes the place of one of the starter's is not held back for ever."""
    of_rpc = "match: {rpc: a.B/c}, rate: 77/s"
    stage.publish("clients.limit", "match: {path: /breakers}, concurrency: 0", of_rpc)
    nacos, port = stage.spring.site.node.arguments[-1], free_port()
    settings = f"ssgovern.nacos-port={nacos}", "spring.cloud.sentinel.transport.dashboard="
    with balancing(port, [stage.spring.http_port]) as paused:
        server = f"ssgovern.server=127.0.0.1:{port}"
        program = stage.spring.probe("boot3", "Clients", server, *settings, having="sentinel")
        has_in_sentinel(program.registered(), "a.B/c")

        paused.set()
        stage.spring.site.apply(
            f"{{kind: limit, service: clients, rules: [{{{of_rpc}}}]}}", options=""
        )
        has_in_sentinel(program)
        paused.clear()
        has_in_sentinel(program, "a.B/c")


def test_a_data_source_from_code_is_reported(stage: Stage) -> None:
    """The starter cannot take its rules out of such a source, and says so."""
    nacos = f"ssgovern.nacos-port={stage.spring.site.node.arguments[-1]}"
    settings = nacos, "spring.cloud.sentinel.transport.dashboard=", "probe.own-source=true"
    program = stage.spring.probe("boot3", "Clients", *settings, having="sentinel").registered()
    wait_until(lambda: "FlowRuleManager has a data source" in program.said(), program.said)


@pytest.mark.skipif(
    not ((STOCK / "chain").exists() and "COMPAT_ISOLATED" in os.environ),
    reason="Dubbo needs a network namespace",
)
@pytest.mark.parametrize("protocol", ["dubbo", "tri"])
def test_dubbo_obeys(stage: Stage, protocol: str) -> None:
    """A provider applies its limits, and a consumer those of callers, and breakers."""
    nacos = f"127.0.0.1:{stage.spring.site.node.arguments[-1]}"

    def start(name: str) -> Program:
        return stage.spring.spring(
            ["-cp", f"{STOCK}/chain/classes:{STOCK}/chain/lib/*", "com.shop.Chain"],
            *("spring.application.name=stock", "seata.enabled=false"),
            *("spring.cloud.nacos.config.enabled=false", "spring.cloud.sentinel.enabled=false"),
            *("server.error.include-message=always", "dubbo.application.qos-enable=false"),
            f"dubbo.registry.address=nacos://{nacos}?register-mode=instance",
            *(f"dubbo.protocol.name={protocol}", f"dubbo.protocol.port={free_port()}"),
            NAME=name,
        ).registered()

    def says(expected: str) -> None:
        def said() -> str:
            return get(program.port, "/dubbo")[1]

        wait_until(lambda: expected in said(), said, 90)

    program, passed = start("base"), "base[] base[] base[]"
    says(passed)
    for at in ("callee", "caller"):
        rule = f"name: {at}, at: {at}, match: {{rpc: com.shop.Relay/pass}}"
        stage.publish("stock.limit", f"{rule}, concurrency: 0")
        assert f"stock.limit#{at} is reached" in get(program.port, "/dubbo")[1]
        stage.publish("stock.limit", f"{rule}, concurrency: 1, wait: 9s")
        assert {get(program.port, "/dubbo") for _ in range(5)} == {(200, passed)}
        stage.has_status("stock", "enforced")
    stage.clear()
    program.stop()
    stage.publish("stock.breaker", _BREAKER)
    program = start("broken")
    says("this version fails every Dubbo call")
    says("stock.breaker#1 is open")
