"""Subscribers, interfaces and the list of changes, with Dubbo and Spring Cloud Alibaba."""

from __future__ import annotations

import json
import os
import re
import secrets
import signal
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import pytest
from harness.balancer import balancing
from harness.pages import INSTALLED
from harness.programs import HAS_JAVA, ISOLATED, START_S_MAX, Program, is_listening
from installers.zookeeper import BUILT
from support.clusters import Cluster
from support.forked import run_forked
from support.waiting import wait_until
from test_zookeeper_clients import JAVA

pytestmark = [
    pytest.mark.skipif(
        not (ISOLATED and HAS_JAVA and (BUILT / "dubbo3/target").exists()),
        reason="needs Java and a network namespace",
    ),
    pytest.mark.timeout(900),
]
BALANCED = "nacos://127.0.0.1:8848"


@dataclass
class Site:
    """Three nodes. A balancer leads to the first, and the third has the console."""

    cluster: Cluster
    home: Path
    programs: list[Program]

    def java(self, name: str, host: str, arguments: str) -> Program:
        """Start a JVM that believes to be on its own machine."""
        log = INSTALLED / "logs" / "who-uses" / f"{name}.log"
        log.parent.mkdir(parents=True, exist_ok=True)
        own = f"-Duser.home={self.home / name} -Dcom.alibaba.nacos.client.local.ip={host}"
        env = {"PATH": os.environ["PATH"], "DUBBO_IP_TO_REGISTRY": host}
        self.programs.append(Program(f"{JAVA} {own} {arguments}", BUILT / "dubbo3", env, log))
        return self.programs[-1]

    def ask(self, *words: str) -> Any:
        env = {**os.environ, "SS_GOVERN_SERVER": ",".join(self.cluster.addresses)}
        return json.loads(run_forked(*words, "--json", env=env).stdout)

    def page(self, path: str) -> str:
        """Return a page's text."""
        page = httpx.get(f"http://127.0.0.1:7431{path}", trust_env=False, timeout=60).text
        return " ".join(re.sub("<[^>]+>", " ", page).split())

    def changes(self, service: str) -> list[str]:
        found = self.ask("changes")["changes"]
        return [use["kind"] for use in found if use["service"] == service][::-1]


def _until(read: Callable[[], object], wanted: object) -> None:
    wait_until(lambda: read() == wanted, read, seconds=START_S_MAX)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    cluster = Cluster(tmp_path, 3, 0, "--cluster-secret", secrets.token_hex(32))
    for number, node in cluster.nodes.items():
        node.arguments += ("--nacos-port", f"88{number}8", "--zookeeper-port", f"218{number}")
    cluster.nodes[3].arguments += ("--http-port", "7431")
    cluster.start()
    site = Site(cluster, tmp_path, [])
    try:
        wait_until(lambda: all(map(is_listening, (8818, 8828, 2183))))
        with balancing(8848, [8818]), balancing(9848, [9818]):
            try:
                yield site
            finally:
                for program in site.programs:
                    program.kill()
    finally:
        cluster.kill()


def test_dubbo_shows_its_interfaces_and_their_consumers(site: Site) -> None:
    """Both ways to register, and both ports; a killed provider differs from a stopped one."""
    only_application = "-Ddubbo.application.register-mode=instance"
    both = site.java("echo", "10.1.0.1", f"Echo provider echo 1.0 20881 {BALANCED}")
    alone = site.java(
        "echo2", "10.1.0.2", f"{only_application} Echo provider echo2 2.0 20882 {BALANCED}"
    )
    site.java("web", "10.1.0.3", "Echo consumer web 1.0 0 nacos://127.0.0.1:8828")
    site.java("cart", "10.1.0.4", "Echo consumer cart 2.0 0 zookeeper://127.0.0.1:2183")
    for name, row in (
        ("echo", "Echo$Ping 1.0 port echo 10.1.0.1:20881 web 10.1.0.3"),
        ("echo2", "Echo$Ping 2.0 port echo2 10.1.0.2:20882 cart 10.1.0.4"),
    ):
        path = f"/services/default/default/{name}"
        wait_until(lambda: row in site.page(path), lambda: site.page(path), seconds=START_S_MAX)  # noqa: B023
    assert "Echo$Ping echo2" in site.page("/search?q=echo$pi")
    listed = site.ask("subscribers", "providers:Echo___Ping:1.0:")["subscribers"]
    assert ("web", "10.1.0.3") in {
        (subscriber["client"].split()[0], subscriber["address"]) for subscriber in listed
    }
    assert not any("node" in client["client"] for client in listed)

    both.kill()
    alone.send(signal.SIGTERM)
    _until(lambda: (site.changes("echo"), site.changes("echo2")), (["crash"], ["stop"]))
    assert "configuration" not in {change["kind"] for change in site.ask("changes")["changes"]}


def test_a_spring_application_is_named_behind_a_balancer_and_returns(site: Site) -> None:
    """It states no name. After a pause that costs it its connection, it is not deployed again."""
    item = {"dataId": "orders.properties", "group": "DEFAULT_GROUP", "content": "greeting=hi"}
    httpx.post("http://127.0.0.1:8818/nacos/v1/cs/configs", data=item, trust_env=False, timeout=60)
    jar = INSTALLED / "java/nacos/target/nacos.jar"
    orders = site.java(
        "orders", "10.1.0.5", f"-jar {jar} --spring.cloud.nacos.discovery.ip=10.1.0.5"
    )

    def uses() -> list[tuple[str, ...]]:
        rows = site.ask("uses", "10.1.0.5")["uses"]
        return [(row["application"], row["use"], row["name"]) for row in rows]

    wanted = ("registers", "orders"), ("subscribes", "orders"), ("listens", "orders.properties")
    _until(uses, [("orders", *use) for use in wanted])
    for words in (("subscribers", "orders"), ("config", "followers", "orders.properties")):
        [row] = site.ask(*words)["subscribers"]
        assert (row["client"], row["address"]) == ("orders (Nacos)", "10.1.0.5")

    orders.send(signal.SIGSTOP)
    _until(lambda: site.changes("orders"), ["crash"])
    orders.send(signal.SIGCONT)
    _until(lambda: site.changes("orders"), ["deployment", "crash", "return"])
    orders.send(signal.SIGTERM)
    _until(lambda: site.changes("orders"), ["crash", "return", "stop"])
