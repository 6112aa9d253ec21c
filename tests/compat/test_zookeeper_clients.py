"""Dubbo 2.7, Dubbo 3 and Spring Cloud Zookeeper on the ZooKeeper port of a cluster."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
from clusters import Cluster, is_whole, until_status
from install_zookeeper import BUILT
from pages import INSTALLED
from programs import ISOLATED, START_S_MAX, Program, is_listening, until_all
from waiting import wait_until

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
    # Children of a background job would inherit that it ignores Ctrl-C.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    cluster = Cluster(tmp_path, 3)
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
    views = {each.log.name: partial(each.last, "reached") for each in consumers}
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
    before = [(each.id, each.revision) for each in listed()]
    seen = [len(each.printed("reached")) for each in consumers]

    # Clients choose a node at random; the third serves Nacos and is not among their addresses.
    session = "Session establishment complete on server"
    port = int(re.findall(rf"{session} \S+:(\d+),", old.log.read_text())[0])
    sessions = old.log.read_text().count(session)
    site.cluster.nodes[port - 2180].kill()
    wait_until(lambda: old.log.read_text().count(session) > sessions, seconds=60)
    lease_over = time.monotonic() + 45
    wait_until(lambda: time.monotonic() > lease_over, seconds=60)
    assert [(each.id, each.revision) for each in listed()] == before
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
    site.registry.configuration.delete(item)
    reach([consumer], "20883 20884")
    first.interrupt()
    reach([consumer], "20884")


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
    assert [each.port for each in site.registry.get("shop")] == [8041]
    site.registry.register("orders", host="10.0.0.7", port=80)
    until_all({"shop": partial(shop.last, "orders")}, "[http://10.0.0.7:80]")
    publish("shop/greeting", "again")
    until_all({"shop": partial(shop.last, "greeting")}, "again")
    shop.interrupt()
    wait_until(lambda: not site.registry.get("shop"))
