"""`spring.config.import=ssgovern:` in real applications, at nodes with only their HTTP ports."""

from __future__ import annotations

import asyncio
import json
import os
import re
import secrets
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import pytest
from harness.programs import ISOLATED
from harness.spring_programs import (
    START_S,
    Program,
    SpringSite,
    needs_spring,
    routes_of,
    spring_site,
)
from installers.spring import RELEASES
from support.certificates import Papers
from support.clusters import Cluster, is_whole, until_status
from support.forked import run_forked
from support.hosts import Hosts
from support.ports import free_port
from support.processes import NodeProcess
from support.proxies import get
from support.roles import granted_token, token_with
from support.waiting import wait_until

import ssgovern
from ssgovern import limits

pytestmark = [needs_spring, pytest.mark.timeout(1200)]

_SECRET, _ROTATED = "hunter2-of-cart", "hunter3-of-cart"
_SHOW_ALL = (
    "management.endpoints.web.exposure.include=*",
    "management.endpoint.env.show-values=always",
    "management.endpoint.configprops.show-values=always",
)
each_release = pytest.mark.parametrize("release", RELEASES)


class Shop:
    """A namespace of its own for the service `cart`."""

    def __init__(self, spring: SpringSite) -> None:
        self.spring = spring
        self.namespace = f"shop-{secrets.token_hex(4)}"
        self.env = spring.site.env | {"SS_GOVERN_NAMESPACE": self.namespace}
        self.folder = spring.site.path / self.namespace
        self.folder.mkdir()

    def run(self, words: str, typed: str = "", code: int = 0) -> str:
        done = run_forked(*words.split(), typed=typed, env=self.env)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def publish(self, name: str, text: str, options: str = "--wait 120", code: int = 0) -> str:
        return self.run(f"config publish - --as {name} {options}", text, code)

    def grant(self, options: str) -> None:
        self.spring.token = granted_token(self.env, "cart", *options.split(), "--replace")

    def launch(
        self, release: str, imports: str, *settings: str, main: str = "Configured"
    ) -> Program:
        """Only the file of the profile `prod` names the namespace."""
        (self.folder / "application.properties").write_text(
            f"spring.config.import={imports}\ncart.local=own file\ncart.title=own file\n"
        )
        (self.folder / "application-prod.properties").write_text(
            f"ssgovern.namespace={self.namespace}\n"
        )
        return self.spring.probe(
            *(release, main, "spring.application.name=cart", "spring.profiles.active=prod"),
            f"spring.config.location=file:{self.folder}/",
            f"ssgovern.cache-dir={self.folder}/cache",
            *settings,
            having="actuator",
        )

    def start(
        self, release: str, imports: str, *settings: str, main: str = "Configured"
    ) -> Program:
        program = self.launch(release, imports, *settings, main=main)

        def is_over() -> bool:
            return f"Started {main}" in program.said() or program.process.poll() is not None

        wait_until(is_over, program.said, START_S)
        assert program.process.poll() is None, program.said()
        return program

    def fails(self, release: str, imports: str, *settings: str, main: str = "Configured") -> str:
        program = self.launch(release, imports, *settings, main=main)
        assert program.process.wait(START_S) == 1, program.said()
        return program.said()

    def cached(self) -> str:
        return "".join(path.read_text() for path in self.folder.glob("cache/*/*"))


def beans(program: Program) -> Any:
    status, text = get(program.port, "/beans")
    assert status == 200, program.said()
    return json.loads(text)


def until_titled(program: Program, title: str) -> None:
    wait_until(lambda: beans(program)["title"] == title, program.said, START_S)


def property_of(program: Program, name: str) -> str:
    return get(program.port, f"/property?name={name}")[1]


@pytest.fixture(scope="module")
def spring() -> Iterator[SpringSite]:
    with spring_site() as found:
        found.site.node.kill()
        made = found.site.run(f"access init --data-dir {found.site.node.data_dir} --json")
        found.site.env["SS_GOVERN_TOKEN"] = json.loads(made)["token"]
        found.site.run(f"config new-key {found.site.path}/keys")
        found.restart_node("--config-keys-file", f"{found.site.path}/keys")
        yield found


@pytest.fixture
def shop(spring: SpringSite) -> Iterator[Shop]:
    with spring.programs_of_a_test():
        yield Shop(spring)


@each_release
def test_items_reach_the_beans_in_order(shop: Shop, release: str) -> None:
    """Profiles, shared and optional items, trials and releases work with the least rights."""
    shop.publish("common.yaml", "cart: {shared: common, both: common}", "-g team")
    shop.publish("cart.yaml", "cart: {title: basket, both: cart, profile: cart}", "")
    shop.publish("cart-prod.yaml", "cart: {profile: prod}", "")
    shop.grant("--uses config --profiles prod --reads team/common.yaml")
    imports = "ssgovern:common.yaml?group=team,ssgovern:cart.yaml,optional:ssgovern:cart.properties"
    identity = "ssgovern.zone=east", "ssgovern.metadata.lane=gray"
    program = shop.start(release, imports, *identity, *_SHOW_ALL).registered()
    found = [
        property_of(program, f"cart.{name}") for name in ("local", "shared", "both", "profile")
    ]
    assert found == ["own file", "common", "cart", "prod"]
    assert beans(program)["title"] == "basket"

    text = "{cart: {title: trolley}, pool: {size: 7}, logging.level.probe.quiet: debug}"
    assert "1 program has it" in shop.publish("cart.yaml", text)
    assert beans(program).items() >= {"title": "trolley", "size": 7, "debug": True}.items()
    assert property_of(program, "cart.both") == "common"
    assert re.search(r"cart \(Spring, .*\b2\b", shop.run("config followers cart.yaml"))

    shop.publish("cart.properties", "cart.title=购物车")
    assert beans(program)["title"] == "购物车"
    shop.run("config delete cart.properties")
    until_titled(program, "trolley")

    documents = "{cart.title: all, pool.size: 7}\n---\n" + "\n---\n".join(
        f"{{spring.config.activate.on-profile: {profile}, cart.title: for {profile}}}"
        for profile in ("prod", "test")
    )
    assert "on-profile" not in shop.publish("cart.yaml", documents)
    assert beans(program).items() >= {"title": "for prod", "debug": False}.items()

    for audience, is_in in (
        ("--to-zone west", False),
        ("--to-zone east", True),
        ("--to-label lane=blue", False),
        ("--to-label lane=gray", True),
        ("--to 127.0.0.1", True),
        ("--to cart", True),
    ):
        trial = "{cart.title: trial, pool.size: 7}"
        shop.publish("cart.yaml", trial, f"{audience} --wait 120", code=int(not is_in))
        assert beans(program)["title"] == ("trial" if is_in else "for prod"), audience
        shop.run("config abandon cart.yaml")
        until_titled(program, "for prod")

    # Neither item of the release can be bound without the other.
    (first := shop.folder / "cart.yaml").write_text("{pool.size: '${two}', one: released}")
    (second := shop.folder / "cart-prod.yaml").write_text("{cart.title: '${one}', two: 2}")
    shop.run(f"config release both {first} {second}")
    until_titled(program, "released")
    assert beans(program)["size"] == 2
    assert "rejected" not in program.said()

    assert post(program, "/actuator/refresh") == []
    assert beans(program)["title"] == "released"
    program.stop()
    assert "cart (Spring" not in shop.run("config followers cart.yaml")


def post(program: Program, path: str) -> Any:
    url = f"http://127.0.0.1:{program.port}{path}"
    return httpx.post(url, trust_env=False, timeout=START_S).raise_for_status().json()


@pytest.mark.parametrize("release", ["boot2", "boot4"])  # One for each API of validation.
def test_a_bad_version_changes_no_bean(shop: Shop, release: str) -> None:
    """The publisher learns the reason, and what only a restart can apply."""
    shop.publish("cart.yaml", "{cart.title: basket, pool.size: 3}", "")
    shop.grant("--uses config")
    program = shop.start(release, "ssgovern:cart.yaml").registered()
    before = beans(program)
    for bad, reason in {
        "pool.size: many": "pool.size is no valid int",
        "pool.size: 0": "pool.size violates Range",
        "cart.limit: high": "${cart.limit} of the bean title is no valid int",
        "logging.level.probe: loud": "logging.level.probe is no valid LogLevel",
        "spring.profiles.active: test": "sets spring.profiles.active",
    }.items():
        text = f"{{cart.title: trolley, pool.url: new, {bad}}}"
        assert reason in shop.publish("cart.yaml", text, "--wait 30", code=1)
        assert beans(program) == before
    said = shop.publish("cart.yaml", "{cart.title: broken, pool.url: new}", "--wait 30", code=1)
    assert "its refresh failed" in said
    assert beans(program).items() >= {"title": "basket", "size": 3, "url": ""}.items()
    assert "broken" not in shop.cached()

    said = shop.publish("cart.yaml", "{cart: {title: trolley, fixed: new}}")
    assert "restart to apply ${cart.fixed} of the bean configured" in said
    assert beans(program).items() >= {"title": "trolley", "size": 1}.items()
    of_library = "spring.task.execution.pool.core-size"
    said = shop.publish("cart.yaml", f"{{{of_library}: 3}}")
    assert f"may need a restart to apply {of_library}" in said
    followed = "{cart.title: bag, pool.size: 4, logging.level.probe: info}"
    assert "restart" not in shop.publish("cart.yaml", followed)


def test_a_publisher_waits_for_a_slow_refresh(shop: Shop) -> None:
    """Even if the refresh outlasts the time for which a node remembers a silent program."""
    shop.publish("cart.yaml", "cart.title: basket", "")
    shop.grant("--uses config")
    program = shop.start("boot3", "ssgovern:cart.yaml").registered()
    (gate := shop.folder / "gate").touch()
    wait = f"--wait {1.5 * limits.HTTP_FOLLOWED_MS / 1000}"
    assert "Not every program" in shop.publish("cart.yaml", f"cart.title: {gate}", wait, code=1)
    gate.unlink()
    assert "1 program has it" in shop.publish("cart.yaml", f"cart.title: {gate}")
    assert beans(program)["title"] == str(gate)


def test_a_gateway_keeps_its_routes_if_the_new_ones_are_bad(shop: Shop) -> None:
    """The gateway itself would only log that, and fail at its next start."""

    def routes(filter_: str) -> str:
        route = {"uri": "no://op", "predicates": ["Path=/shop"], "filters": [filter_]}
        return json.dumps({routes_of("boot3"): [route]})

    shop.publish("cart.yaml", routes("SetStatus=201"), "")
    shop.grant("--uses config")
    program = shop.start("boot3", "ssgovern:cart.yaml", main="Edge").registered()
    assert "restart" not in shop.publish("cart.yaml", routes("SetStatus=202"))
    assert get(program.port, "/shop")[0] == 202
    assert "cannot build the routes" in shop.publish("cart.yaml", routes("Nothing=1"), code=1)
    assert get(program.port, "/shop")[0] == 202


@each_release
def test_a_gateway_rejects_a_json_item_with_a_broken_route(shop: Shop, release: str) -> None:
    """Regression: it confirmed the item, and had no routes after its next start."""

    def routes(predicate: str, status: int) -> str:
        route = {"id": "shop", "uri": "no://op", "predicates": [f"{predicate}=/shop"]}
        return json.dumps([route | {"filters": [f"SetStatus={status}"]}])

    imports = "ssgovern:routes.json?as=text"
    shop.publish("routes.json", routes("Path", 201), "")
    shop.grant("--uses config --reads routes.json")
    program = shop.start(release, imports, main="ItemEdge").registered()
    assert get(program.port, "/shop")[0] == 201
    shop.publish("routes.json", routes("Path", 202))
    assert get(program.port, "/shop")[0] == 202
    assert "cannot build the routes" in shop.publish("routes.json", routes("Paht", 203), code=1)
    assert get(program.port, "/shop")[0] == 202
    assert "cannot build the routes" in shop.fails(release, imports, main="ItemEdge")


@each_release
def test_no_secret_shows(shop: Shop, release: str) -> None:
    """Not in the log, the cache or Actuator: neither when it is used, nor when it is rejected."""
    shop.publish("cart.yaml", "pool.url: db://cart:${pool.phrase}@host", "")
    shop.publish("cart.secrets.yaml", f"pool.phrase: {_SECRET}", "--secret")
    imports = "ssgovern:cart.yaml,ssgovern:cart.secrets.yaml"
    shop.grant("--uses config")
    assert "config-read-secret" in shop.fails(release, imports)
    shop.grant("--uses config,secrets")
    program = shop.start(release, imports, *_SHOW_ALL, "logging.level.org.springframework=debug")
    shown = [shop.publish("cart.secrets.yaml", f"pool.phrase: {_ROTATED}")]
    assert beans(program)["url"] == f"db://cart:{_ROTATED}@host"
    for name in ("env", "env/pool.url", "env/pool.phrase", "configprops", "beans", "health"):
        status, text = get(program.port, f"/actuator/{name}")
        assert status == 200, name
        shown.append(text)
    assert "own file" in shown[1], "other values are shown"
    log = program.said()
    # Spring's debug log has the body of this test's own request.
    shown += [line for line in log.splitlines() if "Writing [" not in line]
    for bad in ("pool.size", "cart.limit"):
        shown.append(shop.publish("cart.secrets.yaml", f"{bad}: {_SECRET}", "--wait 30", code=1))
        shown.append(failure := shop.fails(release, imports))
        assert bad in failure
    shown += program.stop()[len(log) :], shop.cached(), shop.run("config followers cart.yaml")
    assert "pool.url" in shop.cached()
    hidden = _SECRET, _ROTATED
    lines = "\n".join(shown).splitlines()
    assert not [line for line in lines if any(secret in line for secret in hidden)]
    assert shop.spring.token not in shown[1]
    audit = shop.run("audit --limit 500").splitlines()
    assert [line for line in audit if shop.spring.token.split("_")[1] in line and "secret" in line]


def test_a_start_names_what_is_missing(shop: Shop) -> None:
    """An item that exists is never left out because of a missing right."""
    shop.grant("--uses config")
    said = shop.fails("boot3", "ssgovern:cart.yaml")
    assert f"{shop.namespace}: ssgovern:cart.yaml does not exist" in said
    assert "Action:" in said
    assert "config-read" in shop.fails("boot3", "optional:ssgovern:other.yaml")
    for name in ("cart.yaml", "cart-prod.yaml"):
        shop.publish(name, "cart.title: basket", "")
    assert "cart-prod.yaml cannot be read" in shop.fails("boot3", "ssgovern:cart.yaml")


def test_it_works_beside_a_bootstrap_context(shop: Shop) -> None:
    """Applications from Nacos often have one. An import in its file would be lost, and fails."""
    shop.publish("cart.yaml", "cart.title: basket", "")
    shop.grant("--uses config")
    settings = "boot2", "ssgovern:cart.yaml", "spring.cloud.bootstrap.enabled=true", *_SHOW_ALL
    program = shop.start(*settings).registered()
    shop.publish("cart.yaml", "cart.title: trolley")
    post(program, "/actuator/refresh")
    assert beans(program)["title"] == "trolley"
    (shop.folder / "bootstrap.properties").write_text("spring.config.import=ssgovern:cart.yaml")
    assert "from the bootstrap file" in shop.fails(*settings)


@each_release
def test_it_outlives_nodes_with_tls(tmp_path: Path, release: str) -> None:
    """Changes arrive while each node is killed or paused. Without nodes, the cache is enough."""
    made = json.loads(run_forked("access", "init", "--cluster", "--json").stdout)
    papers, ports = Papers(tmp_path / "tls"), {n: free_port() for n in (1, 2, 3)}
    secured = ("--access-admin-token-hash", made["admin_token_hash"], *papers.arguments())
    assert not run_forked("config", "new-key", f"{tmp_path}/keys").returncode
    secured += ("--config-keys-file", f"{tmp_path}/keys")
    cluster = Cluster(tmp_path, 3, 0, *secured, "--cluster-secret", secrets.token_hex(32))
    for number, node in cluster.nodes.items():
        node.arguments += ("--http-port", str(ports[number]))
    settings = (
        f"ssgovern.tls-ca={papers.ca}" if release == "boot2" else "ssgovern.ssl-bundle=nodes",
        f"spring.ssl.bundle.pem.nodes.truststore.certificate=file:{papers.ca}",
        f"ssgovern.server={','.join(f'127.0.0.1:{port}' for port in ports.values())}",
    )

    async def until_whole() -> None:
        async with cluster.connect(tls=str(papers.ca), token=made["token"]) as registry:
            await until_status(registry, is_whole(3), START_S)

    def change(program: Program, title: str, *without: int) -> None:
        env = shop.env | {"SS_GOVERN_SERVER": ",".join(cluster.except_for(*without))}
        words, text = ("config", "publish", "-", "--as", "cart.yaml"), f"cart.title: {title}"
        wait_until(lambda: not run_forked(*words, typed=text, env=env).returncode, str, START_S)
        until_titled(program, title)

    with spring_site() as spring:
        spring.site.node.kill()
        shop = Shop(spring)
        shop.env |= {"SS_GOVERN_SERVER": ",".join(cluster.addresses)}
        shop.env |= {"SS_GOVERN_TOKEN": made["token"], "SS_GOVERN_TLS_CA": str(papers.ca)}
        try:
            cluster.start()
            asyncio.run(until_whole())
            token_with(shop.env, "admin")
            shop.publish("cart.yaml", "cart.title: first", "")
            shop.publish("cart.secrets.yaml", f"pool.phrase: {_SECRET}", "--secret")
            shop.grant("--uses config,secrets")
            with_secret = "ssgovern:cart.yaml,ssgovern:cart.secrets.yaml"
            shop.start(release, with_secret, *settings).registered().stop()
            program = shop.start(release, "ssgovern:cart.yaml", *settings)
            for number, node in cluster.nodes.items():
                node.kill()
                change(program, f"without {number}", number)
                node.start()
                asyncio.run(until_whole())
            for number, node in cluster.nodes.items():
                node.send(signal.SIGSTOP)
                change(program, f"paused {number}", number)
                node.send(signal.SIGCONT)
                asyncio.run(until_whole())
            wait_until(lambda: "paused 3" in shop.cached(), program.said, START_S)
            cluster.kill()
            program.stop()
            assert "is secret, and so is never cached" in shop.fails(
                release, with_secret, *settings
            )
            program = shop.start(release, "ssgovern:cart.yaml", *settings)
            assert beans(program)["title"] == "paused 3"
            cluster.start()
            change(program, "back")
        finally:
            cluster.kill()


def test_it_leaves_a_node_that_is_cut_off(tmp_path: Path) -> None:
    """The node still answers the application, but no longer learns of changes."""
    if ISOLATED and not os.access("/run", os.W_OK):
        # `ip netns` writes there; the mount is private to `make compat`.
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
    hosts, nodes, client = Hosts(4), (1, 2, 3), 4

    def place(number: int, data_dir: Path) -> NodeProcess:
        host, launcher = hosts.address(number), hosts.launcher(number)
        return NodeProcess(data_dir, host=host, port=7420, launcher=launcher)

    async def publish(title: str, *without: int) -> None:
        async with ssgovern.connect(
            cluster.except_for(*without), namespace=shop.namespace, timeout=START_S, cache_dir=None
        ) as registry:
            if not without:
                await until_status(registry, is_whole(3), START_S)
            await registry.configuration.publish("cart.yaml", f"cart.title: {title}")

    with ExitStack() as stack:
        stack.callback(hosts.remove)
        if reason := hosts.build():
            pytest.skip(f"may not make a network: {reason}")
        trusted = "--listen-insecure", "--cluster-secret", secrets.token_hex(32)
        http = "--http-host", "0.0.0.0", "--http-port", "7421"
        cluster = Cluster(tmp_path, 3, 0, *trusted, *http, place=place)
        shop = Shop(stack.enter_context(spring_site()))
        stack.callback(cluster.kill)
        cluster.start()
        stack.enter_context(hosts.on(client))
        asyncio.run(publish("first"))
        servers = f"ssgovern.server={','.join(map(hosts.address, nodes))}"
        program = shop.start("boot3", "ssgovern:cart.yaml", servers)
        for number in nodes:
            hosts.cut([number], set(nodes) - {number})
            asyncio.run(publish(f"without {number}", number))
            until_titled(program, f"without {number}")
            hosts.heal()
            asyncio.run(publish("whole"))
            until_titled(program, "whole")
