"""Clients that ask their first address every time, while that node is cut off or alone (ADR 96)."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import dns.resolver
import httpx
import pytest
from faults.eight_faults import enter_network
from harness.pages import ROOT
from harness.programs import ISOLATED, START_S_MAX, Program, is_listening
from installers.spring_config import BUILT
from support.clusters import Cluster, is_whole
from support.processes import NodeProcess
from support.waiting import wait_until

from ssgovern import blocking
from ssgovern.server.service.access import new_token

pytestmark = [
    pytest.mark.skipif(
        not (ISOLATED and BUILT.exists() and shutil.which("dig") and shutil.which("dnsmasq")),
        reason="needs Java, dig, dnsmasq and a network namespace",
    ),
    pytest.mark.timeout(900),
]
_NODES = [f"10.99.0.{number}" for number in (1, 2, 3)]
_ADMIN = new_token(lambda count: b"\x07" * count)


class Site:
    """Three nodes, of which the first gets the faults, and a machine for the clients."""

    def __init__(self, home: Path, stack: ExitStack, *flags: str) -> None:
        self.home, self.stack, self.hosts = home, stack, enter_network(stack, 4, 4)
        flags += (f"--access-admin-token-hash={_ADMIN.id}:{_ADMIN.hash.hex()}",)
        flags += (f"--cluster-secret={os.urandom(32).hex()}", "--dns-anonymous-roles=reader")
        flags += ("--trusted-network",)
        for name, port in (("dns", 53), ("spring-config", 8888)):
            flags += (f"--{name}-host=0.0.0.0", f"--{name}-port={port}")
        self.cluster = Cluster(home, 3, 0, *flags, place=self._place)
        stack.callback(self.cluster.kill)
        self.cluster.start()
        self.registry = stack.enter_context(
            blocking.connect(self.cluster.except_for(1), timeout=START_S_MAX, token=_ADMIN.text)
        )
        wait_until(lambda: is_whole(3)(self.registry.cluster_status()), seconds=START_S_MAX)
        self.change("10.0.0.1")
        (home / "resolv.conf").write_text("".join(f"nameserver {address}\n" for address in _NODES))
        for node in _NODES:
            self.until_resolved(f"dig +short orders.ssg @{node}", "10.0.0.1")

    def _place(self, number: int, data_dir: Path) -> NodeProcess:
        launcher = self.hosts.launcher(number)
        return NodeProcess(data_dir, host=_NODES[number - 1], port=7420, launcher=launcher)

    def change(self, host: str) -> None:
        self.registry.register("orders", instance_id="only", host=host, port=80)
        self.registry.configuration.publish("orders.yml", f"shop.title: {host}")

    def cut_off(self) -> None:
        self.hosts.cut([1], [2, 3])
        self.change("10.0.0.2")

    def resolved(self, command: str) -> str:
        script = f"mount --bind {self.home}/resolv.conf /etc/resolv.conf && {command}"
        done = subprocess.run(
            ["unshare", "-m", "sh", "-c", script], capture_output=True, check=False
        )
        return "".join(re.findall(r"^10\.0\.0\.\d", done.stdout.decode(), re.MULTILINE)[:1])

    def until_resolved(self, command: str, wanted: str) -> None:
        wait_until(lambda: self.resolved(command) == wanted, lambda: command)

    def start(self, name: str, command: str) -> Program:
        env, log = {"PATH": os.environ["PATH"]}, self.home / f"{name}.log"
        program = Program(f"exec {command}", self.home, env, log)
        self.stack.callback(program.kill)
        return program

    def application(self, release: str, port: int, *, has_starter: bool) -> Callable[[], str]:
        """Start a Config client with the manual's addresses; return a reader of its value."""
        page = (ROOT / "docs/en/migrate/spring-config.md").read_text()
        [settings] = re.findall("```properties\n(.*?)```", page, re.DOTALL)
        (self.home / "application.properties").write_text(
            f"{settings.replace('//node', '//10.99.0.')}spring.application.name=orders\n"
            f"spring.cloud.config.password={_ADMIN.text}\nssgovern.register=false\n"
            "spring.cloud.inetutils.ignored-interfaces=.*\n"
        )
        jars = [
            file
            for file in (BUILT / release / "lib").iterdir()
            if "starter-bootstrap" not in file.name
        ]
        jars += (ROOT / "java/target").glob("ss-govern-*.jar") if has_starter else []
        path = ":".join(map(str, [BUILT / release / "classes", *sorted(jars)]))
        java = "java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
        program = self.start(str(port), f"{java} -cp {path} probe.Settings --server.port={port}")
        wait_until(lambda: is_listening(port) or not program.is_running, seconds=START_S_MAX)
        return lambda: httpx.get(f"http://127.0.0.1:{port}/title", trust_env=False, timeout=60).text


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as found:
        yield found


def test_stub_resolvers_get_the_newest_answer_that_exists(tmp_path: Path, stack: ExitStack) -> None:
    """Glibc and dnspython leave a silent node, and get its copy when no other node runs."""
    site = Site(tmp_path, stack, "--dns-silent-when-cut-off")
    commands = "getent ahostsv4 orders.ssg.", "dig +short orders.ssg"
    resolver = dns.resolver.Resolver(str(tmp_path / "resolv.conf"))

    def answers() -> set[str]:
        return {str(resolver.resolve("orders.ssg.")[0]), site.resolved(commands[0])}

    site.cut_off()
    site.until_resolved(commands[0], "10.0.0.2")
    assert b"EDE: 3 (Stale Answer)" in subprocess.check_output(
        ["dig", "orders.ssg", f"@{_NODES[0]}"]
    )
    assert answers() == {"10.0.0.2"}

    # The first node cannot notice this, so only a resolver's return shows it.
    for number in (2, 3):
        site.cluster.nodes[number].kill()
    assert [site.resolved(command) for command in commands] == ["10.0.0.1"] * 2

    # Its peers now refuse connections, so it answers the first query of a new address.
    site.hosts.heal()
    with site.hosts.on(2):
        site.until_resolved(f"{commands[1]} +tries=1 +time=1", "10.0.0.1")
        assert answers() == {"10.0.0.1"}


def test_dnsmasq_prefers_a_fit_node_by_default(tmp_path: Path, stack: ExitStack) -> None:
    """It asks all servers from time to time, and keeps the one that answers first."""
    site = Site(tmp_path, stack)
    servers = " ".join(f"--server=/ssg/{node}" for node in _NODES)
    site.start("dnsmasq", f"dnsmasq -d --conf-file=/dev/null --no-resolv --cache-size=0 {servers}")
    wait_until(lambda: is_listening(53))

    def answers() -> set[str]:
        return {str(dns.resolver.resolve_at("127.0.0.1", "orders.ssg.")[0]) for _ in range(2_000)}

    site.cut_off()
    wait_until(lambda: dns.resolver.resolve_at(_NODES[0], "orders.ssg.").response.time > 0.09)
    answers()
    assert answers() == {"10.0.0.2"}
    for number in (2, 3):
        site.cluster.nodes[number].kill()
    assert site.resolved("dig +short +tries=1 orders.ssg") == "10.0.0.1"


def test_a_config_client_gets_the_newest_values_that_exist(
    tmp_path: Path, stack: ExitStack
) -> None:
    """It starts and refreshes at a fit node, or else starts with a warning in its log."""
    site = Site(tmp_path, stack)
    running = site.application("boot3", 8001, has_starter=True)
    assert running() == "10.0.0.1"
    site.cut_off()
    wait_until(lambda: running() == "10.0.0.2")
    assert site.application("boot2", 8002, has_starter=False)() == "10.0.0.2"
    for number in (2, 3):
        site.cluster.nodes[number].kill()
    assert site.application("boot4", 8003, has_starter=False)() == "10.0.0.1"
    assert "POSSIBLY OUTDATED" in (tmp_path / "8003.log").read_text()
