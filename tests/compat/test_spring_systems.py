"""What Spring Cloud Alibaba systems bring along, on Boot 2 and 3, with the role `registrar`."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import httpx
import pytest
from harness.spring_programs import (
    START_S,
    Program,
    SpringSite,
    needs_spring,
    route_to_stock,
    spring_site,
)
from installers.spring import BUILT, JAVA_8, ROOT, STARTER_ON_BOOT_2
from support.ports import free_port
from support.proxies import Traffic, get
from support.roles import token_with
from support.waiting import wait_until

pytestmark = [needs_spring, pytest.mark.timeout(1200)]

both = pytest.mark.parametrize("release", ["boot2", "boot3"])

_STARTER = "ss-govern-spring-boot-starter"
_IN_GRAY = {"baggage": "ssg.lane=gray"}
_BASE, _GRAY = (200, "stock-base[]"), (200, "stock-gray[gray]")
_FEIGN = {"boot2": "feign", "boot3": "spring.cloud.openfeign"}


@pytest.fixture(scope="module")
def running() -> Iterator[SpringSite]:
    with spring_site() as spring:
        spring.site.node.kill()
        made = spring.site.run(f"access init --data-dir {spring.site.path / 'node'} --json")
        spring.site.env["SS_GOVERN_TOKEN"] = json.loads(made)["token"]
        spring.restart_node("--nacos-port", str(free_port()))
        spring.token = token_with(spring.site.env, "registrar")
        # A retry would hide a lost call.
        spring.site.apply("{kind: call, service: '*', rules: [{retry: {attempts: 1}}]}", options="")
        spring.python("stock")
        yield spring


@pytest.fixture
def spring(running: SpringSite) -> Iterator[SpringSite]:
    with running.programs_of_a_test():
        yield running


def hop(spring: SpringSite, service: str, **env: str) -> Program:
    """Start one more instance in Python."""
    script, port = Path(__file__).parent / "spring/hop.py", free_port()
    started = spring.start(port, sys.executable, script, service, port, "", **env)
    wait_until(
        lambda: port in [instance["port"] for instance in spring.instances(service)],
        started.said,
        START_S,
    )
    return started


@pytest.mark.skipif(not JAVA_8.exists(), reason="Java 8 is not installed")
def test_the_starters_own_tests_pass_on_java_8() -> None:
    """The classes that were compiled against Boot 3 pass the vectors and the rest on Boot 2.7."""
    maven = ["mvn", "-q", "-B", "-f", str(ROOT / "java")]
    subprocess.run([*maven, "test-compile"], check=True)
    older = *STARTER_ON_BOOT_2, f"-Djvm={JAVA_8}"
    subprocess.run([*maven, *older, "surefire:test"], check=True)


def test_the_jar_neither_uses_nor_replaces_the_applications_jackson() -> None:
    """Its own copy has another package name, and applications inherit no dependency for it."""
    [path] = (BUILT / "boot3/target/dependency").glob("ss-govern-*.jar")
    with zipfile.ZipFile(path) as jar:
        classes = {name: jar.read(name) for name in jar.namelist() if name.endswith(".class")}
        pom = jar.read(f"META-INF/maven/io.ssgovern/{_STARTER}/pom.xml").decode()
        assert b"Jackson" in jar.read("META-INF/NOTICE")
    assert all(name.startswith("io/ssgovern/") for name in classes)
    assert [name for name, code in classes.items() if b"com/fasterxml" in code] == []
    # The starter recognises the exceptions of the application's Jackson by their names.
    assert b"com.fasterxml.jackson: " in classes["io/ssgovern/spring/servers/FailureOrigins.class"]
    dependencies = re.findall("(?s)<dependency>.*?</dependency>", pom)
    [inherited] = [
        dependency for dependency in dependencies if not re.search("<scope>|<optional>", dependency)
    ]
    assert "spring-cloud-starter-loadbalancer" in inherited


@both
def test_a_rolling_restart_loses_no_call(spring: SpringSite, release: str) -> None:
    """Nor does taking an instance out through Actuator, as a preStop hook does."""
    exposed = "management.endpoints.web.exposure.include=*"
    first = spring.probe(release, "Clients", exposed, having="actuator")
    second = spring.probe(release, "Clients")
    caller = spring.probe(release, "Clients", "spring.application.name=caller")
    for program in (first, second, caller):
        assert "ERROR" not in program.registered().said()
    assert get(first.port, "/self/x") == (200, f"http://127.0.0.1:{first.port}")
    url = f"http://127.0.0.1:{first.port}/actuator/serviceregistry"
    with ExitStack() as stack:
        paths = [f"/{client}/clients" for client in ("template", "web")]
        loads = [stack.enter_context(Traffic(caller.port, path)) for path in paths]
        for status, count in (("DOWN", 1), ("UP", 2)):
            httpx.post(url, json={"status": status}, timeout=START_S).raise_for_status()
            assert len(spring.instances("clients")) == count
        stopped = second.stop()
        assert "drained: 1 callers have confirmed" in stopped
        assert "Graceful shutdown complete" in stopped
        for load in loads:
            load.goes_on()


def test_a_token_that_cannot_register_stops_the_start(spring: SpringSite) -> None:
    """The message names the missing right."""
    token = token_with(spring.site.env, "reader")
    started = spring.probe("boot2", "Clients", f"ssgovern.token={token}")
    assert started.process.wait(START_S) != 0
    assert re.search("rejects this instance.*'register'", started.said())


@both
def test_a_killed_instance_costs_few_calls(spring: SpringSite, release: str) -> None:
    """Each client fails at most on its open connection and on a refused one, without retries."""
    caller = spring.probe(release, "Clients")
    edge = spring.probe(release, "Edge", *route_to_stock(release))
    calls = [
        (caller.registered().port, f"/{client}/stock") for client in ("template", "web", "feign")
    ]
    for port, path in [*calls, (edge.registered().port, "/")]:
        victim = hop(spring, "victim")
        # Without a lease it stays listed, so only the caller can leave it out.
        url = f"http://127.0.0.1:{spring.http_port}/api/v1/namespaces/default/services/default"
        url += "/stock/instances/victim"
        admin = {"authorization": f"Bearer {spring.site.env['SS_GOVERN_TOKEN']}"}
        listed = {"host": "127.0.0.1", "port": victim.port, "ephemeral": False}
        httpx.put(url, json=listed, headers=admin, timeout=START_S).raise_for_status()
        wait_until(lambda: "victim" in get(port, path)[1], caller.said, START_S)  # noqa: B023
        victim.process.kill()
        victim.process.wait()
        failed = sum(get(port, path) != _BASE for _ in range(60))
        httpx.delete(url, headers=admin, timeout=START_S).raise_for_status()
        assert 1 <= failed <= 2, path


@both
def test_static_instances_and_unusual_statuses(spring: SpringSite, release: str) -> None:
    """A static instance receives calls with their lane, and a status of 299 fails no client."""
    static = "spring.cloud.discovery.client.simple.instances.legacy[0].uri"
    uri = f"http://127.0.0.1:{hop(spring, 'unusual', STATUS='299').port}"
    port = spring.probe(release, "Clients", f"{static}={uri}").registered().port
    # Spring 5's balanced RestTemplate fails on such a status, also without the starter.
    for client in ("web",) if release == "boot2" else ("template", "web"):
        assert get(port, f"/{client}/legacy", **_IN_GRAY) == (200, "unusual-base[gray]")


@both
@pytest.mark.parametrize("wrapper", ["resilience4j", "sentinel"])
def test_the_lane_survives_wrappers(spring: SpringSite, release: str, wrapper: str) -> None:
    """Feign's calls keep their lane in a circuit breaker, whose threads keep none."""
    on = f"{_FEIGN[release]}.circuitbreaker" if wrapper == "resilience4j" else "feign.sentinel"
    caller = spring.probe(
        release, "Clients", f"{on}.enabled=true", having=f"{wrapper} actuator"
    ).registered()
    for headers, expected in [(_IN_GRAY, _GRAY), ({}, _BASE)] * 8:
        # Resilience4j ends a call after a second, which a first call can take.
        answers = (get(caller.port, "/feign/stock", **headers) for _ in range(60))
        assert next(answer for answer in answers if answer[0] == 200) == expected


@both
def test_a_route_for_a_deleted_balancer_fails(spring: SpringSite, release: str) -> None:
    """Regression: Spring answered such a route with an empty 200, and called nobody."""
    route = [setting.replace("lb://", "grayLb://") for setting in route_to_stock(release)]
    gateway = spring.probe(release, "Edge", *route).registered()
    assert get(gateway.port, "/anything")[0] == 503
    assert "no filter handles grayLb://; write its uri as lb://stock" in gateway.said()


@both
def test_spring_boot_admin_finds_later_services(spring: SpringSite, release: str) -> None:
    """It reaches Actuator on the management port, and forgets an instance that has stopped."""
    admin = spring.probe(release, "Admin", having="admin actuator").registered()

    def statuses() -> dict[str, str]:
        listed = json.loads(get(admin.port, "/applications", accept="application/json")[1])
        return {rule["name"]: rule["status"] for rule in listed}

    wait_until(lambda: "stock" in statuses(), admin.said, START_S)
    management = f"management.server.port={free_port()}", "management.server.address=127.0.0.1"
    later = spring.probe(release, "Clients", *management, having="actuator").registered()
    wait_until(lambda: statuses().get("clients") == "UP", admin.said, START_S)
    later.stop()
    wait_until(lambda: "clients" not in statuses(), admin.said, START_S)


@both
def test_the_starter_connects_sentinel_in_the_old_group(spring: SpringSite, release: str) -> None:
    """Sentinel has no data source of its own, and receives a limit of the program's Nacos group."""
    grants = "default shop/* register,read", "default SENTINEL_GROUP/clients-* config-read"
    settings = (
        "spring.cloud.nacos.discovery.group=shop",
        f"ssgovern.token={token_with(spring.site.env, 'shop', *grants)}",
        f"ssgovern.nacos-port={spring.site.node.arguments[-1]}",
    )
    limit = "{kind: limit, service: clients, rules: [{match: {rpc: a.B/c}, rate: 77/s}]}"
    spring.site.apply(limit, options="-g shop")
    try:
        app = spring.probe(release, "Clients", *settings, having="sentinel").registered()
        assert "group shop" in app.said()
        wait_until(lambda: "resource=a.B/c" in get(app.port, "/sentinel")[1], app.said, START_S)
        assert "Sentinel gets no rules" not in app.said()
    finally:
        spring.site.run("rules delete clients.limit -g shop")


@both
def test_sentinels_gateway_rules(spring: SpringSite, release: str) -> None:
    """A gateway with Sentinel's adapter obeys limits on paths, on keys and on a route."""
    settings = [*route_to_stock(release), "spring.cloud.sentinel.eager=true"]
    # The starter would take these rules from Sentinel.
    stock = f"http://127.0.0.1:{spring.instances('stock')[0]['port']}"
    settings += [
        "ssgovern.enabled=false",
        f"spring.cloud.discovery.client.simple.instances.stock[0].uri={stock}",
    ]
    token = token_with(spring.site.env, "sentinel", "default SENTINEL_GROUP/* config-read")
    for kind in ("gw-flow", "gw-api-group"):
        nacos_port = spring.site.node.arguments[-1]
        source = {"server-addr": f"127.0.0.1:{nacos_port}", "group-id": "SENTINEL_GROUP"}
        source |= {"data-id": f"edge-{kind}", "rule-type": kind}
        source |= {"username": "edge", "password": token}
        prefix = f"spring.cloud.sentinel.datasource.{kind}.nacos"
        settings += [f"{prefix}.{name}={value}" for name, value in source.items()]
    edge = spring.probe(release, "Edge", *settings, having="sentinel")
    wait_until(lambda: "Started Edge" in edge.said(), edge.said, START_S)

    def statuses(path: str, **headers: str) -> list[int]:
        return [get(edge.port, path, **headers)[0] for _ in range(4)]

    spring.site.apply(
        "{kind: limit, service: edge, rules: [{match: {path: /closed}, concurrency: 0},"
        " {match: {path: ['/orders/{id}', '/订单/*']}, rate: 2/h},"
        " {match: {path: /search}, by: 'header:x-user', rate: 1/h, burst: 3},"
        " {match: {path: /one}, concurrency: 1}]}",
        "{kind: limit, service: stock, rules: [{at: gateway, match: {query: {v: old}}, rate: 2/h},"
        " {at: caller, match: {caller: other}, concurrency: 0}]}",
        options="",
    )
    try:
        wait_until(lambda: statuses("/closed") == [429] * 4, edge.said, START_S)
        assert statuses("/orders/1/items") == statuses("/one") == statuses("/?v=new") == [200] * 4
        assert statuses("/订单/a") == statuses("/?v=old") == [200, 200, 429, 429]
        assert statuses("/orders/1") == [429] * 4
        for user in "ab":
            assert statuses("/search", **{"x-user": user}) == [200, 200, 200, 429]
    finally:
        for service in ("edge", "stock"):
            spring.site.run(f"rules delete {service}.limit")
    wait_until(lambda: statuses("/closed") == [200] * 4, edge.said, START_S)


@both
def test_it_starts_while_the_node_is_away(release: str) -> None:
    """A second process calls the instances, and obeys the rules, that the first one has cached."""
    with spring_site() as spring:
        lane = "{kind: lane, name: gray, enter: [{at: clients, match: {headers: {x-user: qa}}}]}"
        spring.site.apply(lane, options="")
        spring.python("stock")
        # The test suite turns the cache off, but users do not.
        del spring.site.env["SS_GOVERN_CACHE_DIR"]
        first = spring.probe(release, "Clients").registered()
        assert get(first.port, "/feign/stock") == _BASE
        spring.site.node.kill()
        first.stop()
        second = spring.probe(release, "Clients")
        wait_until(lambda: "cannot register" in second.said(), second.said, START_S)
        assert get(second.port, "/feign/stock", **{"x-user": "qa"}) == _GRAY
        spring.restart_node()
        second.registered()
