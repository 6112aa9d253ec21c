"""Every HTTP client of Spring under the starter, with Boot 2, 3 and 4, and with nodes that fail."""

from __future__ import annotations

import asyncio
import itertools
import json
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.spring_programs import (
    START_S,
    SpringSite,
    needs_spring,
    route_to_stock,
    routes_of,
    spring_site,
)
from installers.spring import RELEASES
from support.certificates import Papers
from support.clusters import Cluster, is_whole, until_status
from support.forked import run_forked
from support.ingresses import CLAIMS, INGRESSES, ingress
from support.ports import free_port
from support.processes import NodeProcess
from support.proxies import Traffic, get
from support.roles import documented_grants, token_with
from support.waiting import wait_until

import ssgovern

pytestmark = [needs_spring, pytest.mark.timeout(900)]

_CLIENTS = ("template", "rest", "web", "feign", "async", "pool", "callable")
_LANE = "{kind: lane, name: gray, enter: [{at: [clients, edge], match: {headers: {x-user: qa}}}]}"
_SWITCH = "{kind: switch, service: stock, rules: [{name: s, answer: {status: 200, body: closed}}]}"
_BASE, _GRAY = (200, "stock-base[]"), (200, "stock-gray[gray]")


@pytest.fixture(scope="module")
def running() -> Iterator[SpringSite]:
    with spring_site() as spring:
        spring.site.apply(_LANE, _SWITCH, options="")
        spring.python("stock")
        yield spring


@pytest.fixture
def spring(running: SpringSite) -> Iterator[SpringSite]:
    with running.programs_of_a_test():
        yield running


def obeys_the_switch(spring: SpringSite, port: int, *paths: str) -> None:
    """The very first call after `--wait` obeys."""
    for is_on, expected in (("true", (200, "closed")), ("false", _BASE)):
        spring.site.apply(_SWITCH.replace("name: s", f"name: s, on: {is_on}"))
        assert [get(port, path) for path in paths] == [expected] * len(paths)


@pytest.mark.parametrize("release", RELEASES)
def test_each_client_obeys_lanes_and_switches(spring: SpringSite, release: str) -> None:
    """A lane that a request enters or brings picks the instance, and travels on in headers."""
    port = spring.probe(release, "Clients").registered().port
    paths = [f"/{client}/stock" for client in _CLIENTS if (client, release) != ("rest", "boot2")]
    for path in paths * 4:
        assert get(port, path, **{"x-user": "qa"}) == _GRAY, path
        assert get(port, path) == _BASE, path
        assert get(port, path, baggage="ssg.lane=gray") == _GRAY, path
    assert get(port, "/discovery/stock")[1] in ("[clients, stock] 2", "[stock, clients] 2")
    assert get(port, "/template/absent")[0] == 500
    assert get(port, "/template/STOCK", **{"x-user": "qa"}) == _GRAY
    obeys_the_switch(spring, port, *paths)


@pytest.mark.parametrize(
    ("release", "main"),
    [*((release, "Edge") for release in RELEASES), ("boot3", "MvcEdge"), ("boot4", "MvcEdge")],
)
def test_spring_cloud_gateway_assigns_lanes(spring: SpringSite, release: str, main: str) -> None:
    """At the edge, rules put a request into a lane, and its own claim does not."""
    settings = ("spring.application.name=edge",)
    # A route for all paths would also forward the Web MVC server's error page.
    paths = f"{routes_of(release, main)}[0].predicates[0]=Path=/,/no"
    edge = spring.probe(release, main, *route_to_stock(release, main), paths, *settings)
    port = edge.registered().port
    for _ in range(8):
        assert get(port, **{"x-user": "qa"}) == _GRAY
        assert get(port, baggage="ssg.lane=gray", **{"service-lane": "gray"}) == _BASE
    obeys_the_switch(spring, port, "/")
    route = "{kind: route, service: stock, rules: [{match: {path: /no}, to: {version: v9}, %s}]}"
    spring.site.apply(route % "otherwise: fail")
    assert get(port, "/no")[0] >= 500
    spring.site.apply(route % "otherwise: any")
    assert get(port, "/no") == _BASE


@pytest.mark.parametrize(
    ("release", "main", "strategy"),
    [
        ("boot2", "Clients", "none"),
        ("boot3", "Clients", "native"),
        ("boot4", "Clients", "framework"),
        ("boot3", "Edge", "framework"),
    ],
)
def test_only_members_keep_their_lane_behind_an_ingress(
    spring: SpringSite, release: str, main: str, strategy: str, tmp_path: Path
) -> None:
    """That also holds if Spring or Tomcat consumes the proxy's headers."""
    service, path = f"behind-{release}-{main.lower()}", "/feign/stock"
    settings = [f"spring.application.name={service}", f"server.forward-headers-strategy={strategy}"]
    if main == "Edge":
        settings, path = [*settings, *route_to_stock(release, main)], "/"
    port = spring.probe(release, main, *settings).registered().port
    assert get(port, path, **CLAIMS) == (_BASE if main == "Edge" else _GRAY)
    # Tomcat replaces the header by the user's address, so here the user needs a public one.
    user = {"x-forwarded-for": "203.0.113.9"} if strategy == "native" else {}
    for name in list(INGRESSES)[:-1]:
        with ingress(name, port, tmp_path) as outside:
            assert get(outside, path, **CLAIMS, **user) == _BASE, name
    with (
        ssgovern.blocking.connect(spring.site.node.address) as registry,
        ssgovern.httpx.blocking_client(registry, timeout=60) as member,
        ssgovern.lane("gray"),
    ):
        answer = member.get(f"http://{service}{path}", headers={"x-forwarded-for": "203.0.113.9"})
    assert (answer.status_code, answer.text) == _GRAY


@pytest.mark.parametrize("release", ["boot2", "boot3"])
def test_it_outlives_nodes_with_tls_a_token_and_a_namespace(tmp_path: Path, release: str) -> None:
    """No call fails while each node dies in turn and then all do, and rules arrive meanwhile."""
    made = json.loads(run_forked("access", "init", "--cluster", "--json").stdout)
    certificates, ports = Papers(tmp_path / "tls"), {n: free_port() for n in (1, 2, 3)}
    secured = ("--access-admin-token-hash", made["admin_token_hash"], *certificates.arguments())
    cluster = Cluster(tmp_path, 3, 0, *secured, "--cluster-secret", secrets.token_hex(32))
    for number, node in cluster.nodes.items():
        node.arguments += ("--http-port", str(ports[number]))

    async def until_whole() -> None:
        async with cluster.connect(tls=str(certificates.ca), token=made["token"]) as registry:
            await until_status(registry, is_whole(3), START_S)

    def switch(*, on: bool) -> None:
        rule = _SWITCH.replace("name: s", f"name: s, on: {str(on).lower()}")
        command = ("rules", "apply", "-", "--accept", "switch-off")
        wait_until(lambda: not run_forked(*command, typed=rule, env=env).returncode, str, START_S)
        expected = (200, "closed") if on else _BASE
        wait_until(lambda: get(caller.port, "/template/stock") == expected, caller.said, START_S)

    def restart(*nodes: NodeProcess) -> None:
        for process in nodes:
            process.start()
        asyncio.run(until_whole())

    with spring_site() as spring:
        spring.site.node.kill()
        env = spring.site.env
        env |= {"SS_GOVERN_SERVER": ",".join(cluster.addresses), "SS_GOVERN_NAMESPACE": "prod"}
        env |= {"SS_GOVERN_TOKEN": made["token"], "SS_GOVERN_TLS_CA": str(certificates.ca)}
        try:
            restart(*cluster.nodes.values())
            token_with(env, "admin")
            least = "prod default/clients register", "prod default/stock read"
            token = token_with(env, "clients", *least)
            cluster.kill()
            tls = f"tls-ca={certificates.ca}" if release == "boot2" else "ssl-bundle=nodes"
            caller = spring.probe(
                *(release, "Clients", "ssgovern.namespace=prod", f"ssgovern.{tls}"),
                f"ssgovern.server={','.join(f'127.0.0.1:{port}' for port in ports.values())}",
                f"spring.ssl.bundle.pem.nodes.truststore.certificate=file:{certificates.ca}",
                f"ssgovern.token={token}",
            )
            restart(*cluster.nodes.values())
            spring.python("stock")
            caller.registered()
            with Traffic(caller.port, "/template/stock") as traffic:
                for number, node in cluster.nodes.items():
                    node.kill()
                    switch(on=number != 2)
                    restart(node)
                switch(on=False)
                cluster.kill()
                wait_until(lambda: "cannot follow" in caller.said(), caller.said, START_S)
                traffic.goes_on()
                restart(*cluster.nodes.values())
                switch(on=True)
            wait_until(lambda: bool(spring.instances("clients")), caller.said, START_S)
            assert token not in caller.said()
        finally:
            cluster.kill()


def test_variables_connect_it_and_its_token_file_can_be_replaced() -> None:
    """It stays registered, and keeps its share of a limit, after the first token is revoked."""
    with spring_site() as spring:
        site, papers = spring.site, Papers(spring.site.path / "tls")
        site.node.kill()
        made = run_forked("access", "init", "--json", "-d", str(site.node.data_dir))
        site.env["SS_GOVERN_TOKEN"] = admin = json.loads(made.stdout)["token"]
        site.env["SS_GOVERN_TLS_CA"] = str(papers.ca)
        spring.restart_node(*papers.arguments())
        first = token_with(site.env, "leaf", "default default/clients register")
        (file := site.path / "token").write_text(first)
        site.env |= {"SS_GOVERN_TOKEN": "", "SS_GOVERN_TOKEN_FILE": str(file)}
        program = spring.probe("boot2", "Clients", "ssgovern.ttl=3s")
        site.env |= {"SS_GOVERN_TOKEN": admin, "SS_GOVERN_TOKEN_FILE": ""}
        program.registered()
        file.write_text(token_with(site.env, "leaf"))
        wait_until(lambda: "using the new token" in program.said(), program.said, START_S)
        site.run(f"access tokens revoke {first} --yes")
        limit = "{kind: limit, service: clients, rules: [{%s}]}"
        site.apply(limit % "concurrency: 0", options="")
        wait_until(lambda: get(program.port)[0] == 429, program.said, START_S)
        site.apply(limit % "rate: 1/d, shared: true, alone: closed, by: path", options="")
        paths = (f"/{number}" for number in itertools.count())
        wait_until(lambda: get(program.port, next(paths))[0] == 404, program.said, START_S)
        assert len(spring.instances("clients")) == 1
        assert "rejects this instance" not in program.said()
        assert first not in program.said()


def test_a_shared_limit_outlives_each_node(tmp_path: Path) -> None:
    """Two JVMs count together again after the death of their node, or of the primary."""
    cluster, ports = Cluster(tmp_path, 3, 0), {n: free_port() for n in (1, 2, 3)}
    for number, node in cluster.nodes.items():
        node.arguments += ("--http-port", str(ports[number]))
    users = map(str, itertools.count())

    async def until_whole() -> None:
        async with cluster.connect() as registry:
            await until_status(registry, is_whole(3), START_S)

    def count_together() -> bool:
        user = {"x-user": next(users)}
        return [get(program.port, **user)[0] for program in programs] == [200, 429]

    with spring_site() as spring:
        spring.site.node.kill()
        spring.site.env["SS_GOVERN_SERVER"] = ",".join(cluster.addresses)
        servers = f"ssgovern.server={','.join(f'127.0.0.1:{port}' for port in ports.values())}"
        try:
            for node in cluster.nodes.values():
                node.start()
            asyncio.run(until_whole())
            rule = "{rate: 1/d, shared: true, by: 'header:x-user'}"
            spring.site.apply(f"{{kind: limit, service: clients, rules: [{rule}]}}", options="")
            programs = [spring.probe("boot2", "Clients", servers) for _ in "12"]
            for program in programs:
                program.registered()
            for node in cluster.nodes.values():
                node.kill()
                wait_until(count_together, programs[0].said, START_S)
                node.start()
                asyncio.run(until_whole())
        finally:
            cluster.kill()


def test_a_restart_loses_no_call_with_only_the_right_to_register() -> None:
    """The starter follows its own rules and drains itself, although it may read no service."""
    with spring_site() as spring:
        site = spring.site
        site.node.kill()
        made = run_forked("access", "init", "--json", "-d", str(site.node.data_dir))
        site.env["SS_GOVERN_TOKEN"] = json.loads(made.stdout)["token"]
        spring.restart_node()
        token = token_with(site.env, "leaf", "default default/clients register")
        old, new = (spring.probe("boot3", "Clients", f"ssgovern.token={token}") for _ in "12")
        # A retry would hide a call that reached a stopped instance.
        once = "{kind: call, service: clients, rules: [{retry: {attempts: 1}}]}"
        site.apply("{kind: entry, service: gateway, rules: [{forward: clients}]}", once)
        role = token_with(
            site.env, "gateway", *documented_grants("guides/gateway/operating", "gateway")
        )
        for program in (old, new):
            program.registered()
        site.start("gateway", "--port", port := free_port(), "--token", role).says("serves")
        with Traffic(port, "/discovery/none") as traffic:
            said = old.stop()
            traffic.goes_on()
        assert "drained: 1 callers have confirmed" in said
        assert "cannot follow services" not in said
        assert len(spring.instances("clients")) == 1
