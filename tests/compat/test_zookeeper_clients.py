"""Dubbo 2.7, Dubbo 3 and Spring Cloud Zookeeper on the ZooKeeper port of a cluster."""

from __future__ import annotations

import asyncio
import os
import re
import secrets
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
from harness.pages import INSTALLED
from harness.programs import ISOLATED, START_S_MAX, Program, is_listening, until_all
from installers.zookeeper import BUILT
from support.clusters import Cluster, is_whole, until_status
from support.forked import run_forked
from support.roles import granted_token, token_with
from support.waiting import wait_until

from ssgovern import blocking

pytestmark = pytest.mark.skipif(
    not (ISOLATED and (BUILT / "spring/target").exists()),
    reason="needs Java and a network namespace",
)
PORTS = {1: 2181, 2: 2182, 3: 2183}
FIRST = "127.0.0.1:2181"
ZOOKEEPER = f"zookeeper://{FIRST}?backup=127.0.0.1:2182"
NACOS = "nacos://127.0.0.1:8848"
JAVA = (
    "exec java -Xmx160m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xverify:none "
    "--add-opens java.base/java.lang=ALL-UNNAMED --add-opens java.base/java.math=ALL-UNNAMED "
    "-cp 'target/classes:target/dependency/*'"
)


@dataclass
class Site:
    """Three nodes, and their Java clients."""

    cluster: Cluster
    registry: blocking.Registry
    home: Path
    programs: list[Program]

    def start(self, build: str, name: str, arguments: str) -> Program:
        log = INSTALLED / "logs" / "zookeeper" / f"{name}.log"
        log.parent.mkdir(parents=True, exist_ok=True)
        command = f"{JAVA} -Duser.home={self.home / name} {arguments}"
        self.programs.append(Program(command, BUILT / build, {"PATH": os.environ["PATH"]}, log))
        return self.programs[-1]

    def provider(self, build: str, version: str, port: int, url: str, options: str = "") -> Program:
        arguments = f"{options} Echo provider echo {version} {port} '{url}'"
        return self.start(build, f"provider-{port}", arguments)

    def consumer(self, build: str, version: str, name: str, url: str, options: str = "") -> Program:
        return self.start(build, name, f"{options} Echo consumer {name} {version} 0 '{url}'")


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    cluster = Cluster(tmp_path, 3, 0, "--cluster-secret", secrets.token_hex(32))
    for number, node in cluster.nodes.items():
        node.arguments += ("--zookeeper-port", str(PORTS[number]))
    cluster.nodes[3].arguments += ("--nacos-port", "8848")

    async def until_whole() -> None:
        async with cluster.connect() as registry:
            await until_status(registry, is_whole(3))

    cluster.start()
    programs: list[Program] = []
    try:
        asyncio.run(until_whole())
        wait_until(lambda: all(map(is_listening, PORTS.values())))
        with blocking.connect(f"127.0.0.1:{cluster.nodes[3].port}") as registry:
            yield Site(cluster, registry, tmp_path, programs)
    finally:
        for program in programs:
            program.kill()
        cluster.kill()


def reach(consumers: list[Program], wanted: str) -> None:
    views = {consumer.log.name: partial(consumer.last, "reached") for consumer in consumers}
    until_all(views, wanted, START_S_MAX)


def test_dubbo_finds_interfaces_across_versions_ports_and_a_killed_node(site: Site) -> None:
    """Every consumer calls every provider, and no call fails when a node is killed."""
    by_interface = "-Ddubbo.application.register-mode=interface"
    old = site.provider("dubbo2", "1.0", 20881, ZOOKEEPER)
    site.provider("dubbo3", "1.0", 20882, NACOS, by_interface)
    consumers = [
        site.consumer("dubbo2", "1.0", "old-consumer", ZOOKEEPER),
        site.consumer("dubbo3", "1.0", "new-consumer", ZOOKEEPER),
        site.consumer("dubbo3", "1.0", "nacos-consumer", NACOS),
    ]
    reach(consumers, "20881 20882")
    listed = partial(site.registry.get, "providers:Echo___Ping:1.0:")
    before = [(instance.id, instance.revision) for instance in listed()]
    seen = [len(program.printed("reached")) for program in consumers]

    # Clients choose a node at random; the third serves Nacos and is not among their addresses.
    session = "Session establishment complete on server"
    port = int(re.findall(rf"{session} \S+:(\d+),", old.log.read_text())[0])
    sessions = old.log.read_text().count(session)
    site.cluster.nodes[port - 2180].kill()
    wait_until(lambda: old.log.read_text().count(session) > sessions, seconds=60)
    lease_over = time.monotonic() + 45
    wait_until(lambda: time.monotonic() > lease_over, seconds=60)
    assert [(instance.id, instance.revision) for instance in listed()] == before
    for consumer, start in zip(consumers, seen, strict=True):
        assert set(consumer.printed("reached")[start:]) == {"20881 20882"}

    old.kill()
    reach(consumers, "20882")


def test_dubbo_finds_applications_and_obeys_a_rule(site: Site) -> None:
    """Mappings, remote metadata and a switch work through ZooKeeper's paths."""
    options = "-Ddubbo.application.register-mode=instance"
    remote = f"{options} -Ddubbo.application.metadata-type=remote"
    only = "-Ddubbo.application.service-discovery.migration=FORCE_APPLICATION"
    first = site.provider("dubbo3", "2.0", 20883, ZOOKEEPER, remote)
    consumer = site.consumer("dubbo3", "2.0", "app-consumer", ZOOKEEPER, only)
    reach([consumer], "20883")
    site.provider("dubbo3", "2.0", 20884, ZOOKEEPER, options)
    reach([consumer], "20883 20884")

    item = "@echo/ssg-rules.switch.yaml"
    rule = "{name: rush, on: true, match: {caller: app-*}}"
    site.registry.configuration.publish(item, f"{{kind: switch, service: echo, rules: [{rule}]}}")
    reach([consumer], "failed")
    site.registry.configuration.delete(item, accept=["switch-off"])
    reach([consumer], "20883 20884")
    first.interrupt()
    reach([consumer], "20884")


def test_dubbo_works_with_its_least_rights(site: Site) -> None:
    """`access grant` covers interfaces, applications, remote metadata and rules."""
    admin = {**os.environ, "SS_GOVERN_SERVER": ",".join(site.cluster.addresses)}
    admin["SS_GOVERN_TOKEN"] = token_with(admin, "admin")

    def url_of(name: str, *needs: str) -> str:
        token = granted_token(admin, name, "--uses=dubbo-zookeeper", *needs)
        return ZOOKEEPER.replace("//", f"//any:{token}@")

    url, calls = url_of("shop-echo", "--provides=Echo*"), ("--calls=shop-echo", "--consumes=Echo*")
    remote = "-Ddubbo.application.metadata-type=remote"
    only = "-Ddubbo.application.service-discovery.migration=FORCE_APPLICATION"
    site.start("dubbo3", "team-provider", f"{remote} Echo provider shop-echo 6.0 20890 '{url}'")
    consumers = [
        site.consumer("dubbo3", "6.0", "shop-new", url_of("shop-new", *calls), only),
        site.consumer("dubbo2", "6.0", "shop-old", url_of("shop-old", *calls)),
    ]
    reach(consumers, "20890")
    switch = "{kind: switch, service: shop-echo, rules: [{name: rush, on: true}]}"
    assert run_forked("rules", "apply", "-", typed=switch, env=admin).returncode == 0
    reach(consumers, "failed")
    assert not [
        program.log.name for program in site.programs if "NoAuth" in program.log.read_text()
    ]


def test_dubbo_2_obeys_a_route_without_a_mapping(site: Site) -> None:
    """Providers that register only their interface get the rules of their application."""
    for port, version in ((20885, "v1"), (20886, "v2")):
        labels = f"-Ddubbo.labels=application.version={version}"
        site.provider("dubbo2", "3.0", port, ZOOKEEPER, labels)
    consumer = site.consumer("dubbo2", "3.0", "routed-consumer", ZOOKEEPER)
    reach([consumer], "20885 20886")
    route = "{kind: route, service: echo, rules: [{to: {version: v2}}]}"
    site.registry.configuration.publish("@echo/ssg-rules.route.yaml", route)
    reach([consumer], "20886")
    site.registry.configuration.delete("@echo/ssg-rules.route.yaml")
    reach([consumer], "20885 20886")


def test_dubbo_finds_applications_across_ports_and_beside_dubbo_2(site: Site) -> None:
    """Dubbo 3 calls an application on both ports, and Dubbo 2.7 leaves its mapping alone."""
    # Without this id, Dubbo 2.7.23 registers no revision, also with ZooKeeper.
    by_application = f"{ZOOKEEPER}&registry-type=service&id=default"
    site.start("dubbo2", "old-app", f"Echo provider old 4.0 20887 '{by_application}'")
    wait_until(lambda: bool(site.registry.get("old")), seconds=START_S_MAX)
    reach([site.consumer("dubbo2", "4.0", "old-app-consumer", by_application)], "20887")

    options = "-Ddubbo.application.register-mode=instance"
    only = "-Ddubbo.application.service-discovery.migration=FORCE_APPLICATION"
    site.provider("dubbo3", "5.0", 20888, ZOOKEEPER, options)
    site.provider("dubbo3", "5.0", 20889, NACOS, options)
    # On the Nacos port, Dubbo ignores a nested interface's mapping if it appears later.
    wait_until(lambda: len(site.registry.get("echo")) == 2, seconds=START_S_MAX)
    urls = {"zookeeper-app-consumer": ZOOKEEPER, "nacos-app-consumer": NACOS}
    reach([site.consumer("dubbo3", "5.0", *entry, only) for entry in urls.items()], "20888 20889")
    assert site.registry.configuration.get("Echo___Ping", group="mapping").content == b"echo"


def test_spring_registers_discovers_and_refreshes(site: Site) -> None:
    """Spring is an ordinary instance, and follows the SDK's instances and items."""
    publish = partial(site.registry.configuration.publish, group="zookeeper-config")
    publish("shop/greeting", "hello")
    shop = site.start(
        "spring",
        "shop",
        "probe.Shop --spring.application.name=shop --server.port=8041 "
        f"--spring.config.import=zookeeper:{FIRST} --spring.cloud.zookeeper.connect-string={FIRST}",
    )
    until_all({"shop": partial(shop.last, "greeting")}, "hello", START_S_MAX)
    assert [instance.port for instance in site.registry.get("shop")] == [8041]
    site.registry.register("orders", host="10.0.0.7", port=80)
    until_all({"shop": partial(shop.last, "orders")}, "[http://10.0.0.7:80]")
    publish("shop/greeting", "again")
    until_all({"shop": partial(shop.last, "greeting")}, "again")
    shop.interrupt()
    wait_until(lambda: not site.registry.get("shop"))
