"""A small company switches between three real Nacos servers on MariaDB and three nodes.

`SIZE=0.05` sizes the company. All logs are in pytest's temporary folder.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from faults.stock_watch import repeat
from harness.programs import Program
from leaving.lists import BalancedCompany, ListWatch, Service, run_in_background
from servers.real_nacos import RealNacos, real_cluster
from support.forked import ForkedCommand
from support.leaving_nacos import NewCluster, new_cluster
from support.nacos_clients import nacos_port
from support.nacos_moves import NacosUser
from support.planted import found_in
from support.ports import free_port
from support.waiting import wait_until

from benchmarks.company.plan import Company
from ssgovern.bridges.migrate.nacos.members import responsible_member

pytestmark = pytest.mark.timeout(3600)

_LIKE_3_2 = {"nacos.core.api.compatibility.client.enabled": "false"}
_FAILING_S = 200
"""Longer than the four holds for which an ordinary switch keeps a copy."""


class ClusterSite:
    """The servers, the balancer, the company and the bridge."""

    def __init__(
        self, servers: list[RealNacos], ours: NewCluster, root: Path, stack: ExitStack
    ) -> None:
        self.servers, self.root, self.stack = servers, root, stack
        self.ours, self.is_v3, self._port = ours, servers[0].major > 2, nacos_port()
        self.url = ",".join(server.url for server in servers).replace("//", "//nacos:nacos@", 1)
        key = {"SS_GOVERN_MIGRATE_TOKEN_KEY": servers[0].token_key}
        self.until(lambda: ours.run("migrate", "import-users", self.url, **key).returncode)
        self._start_balancer()

        company, self._running = Company(float(os.environ.get("SIZE", "0.02"))), {}
        for program in company.programs:
            # Nobody creates the company's other namespaces.
            namespace = program.service.namespace.replace("default", "public")
            service = Service(namespace, "DEFAULT_GROUP", program.service.name)
            for name in () if service in self._running else program.items:
                group = dict.fromkeys(("group", "groupName"), service.group)
                self.user(0, program.service.namespace.removeprefix("default")).publish(
                    name, "a: 1", **group
                )
            self._running.setdefault(service, set()).add(f"{program.host}:8080")
        token, spawn = servers[0].http.headers["accessToken"], run_in_background(stack)
        playing = BalancedCompany(
            company,
            {company_service.team: token for company_service in company.services},
            self._port,
        )
        self.fleet = playing.fleet
        spawn(playing.run())
        with ExitStack() as retrying:
            # A Nacos that has just started sometimes never serves some of its first clients.
            repeat(retrying, lambda: self.switch("nacos", cut="nacos"), 40)
            self.until(lambda: len(self.fleet.unserved))

        log = stack.enter_context((root / "bridge.log").open("ab"))
        self.bridge = ForkedCommand(
            ["migrate", "bridge", self.url], stdout=log, stderr=log, env=os.environ | ours.operator
        )
        stack.callback(self.bridge.kill)
        self.watch = ListWatch("127.0.0.1", token, self._running, ours.ports[2])
        self.watch.running = self._running
        spawn(self.watch.run())
        self.until(lambda: self.watch.missing() or "current:" not in self.doctor())
        self.watch.left.clear()

    def user(self, number: int, namespace: str = "planted") -> NacosUser:
        return NacosUser(self.servers[number].http, namespace, is_v3=self.is_v3)

    def doctor(self) -> str:
        return " ".join(self.ours.run("doctor").stdout.split())

    def until(self, lacking: Callable[[], object]) -> None:
        wait_until(lambda: time.sleep(2) or not lacking(), lacking, 240)

    def _start_balancer(self) -> None:
        self._admin_port, self._entries = free_port(), {}
        for number, server in enumerate(self.servers):
            self._entries |= {
                f"nacos-{number}": server.port,
                f"node-{number}": self.ours.ports[number],
            }
        lines = [
            *("global", "maxconn 2000", f"stats socket 127.0.0.1:{self._admin_port} level admin"),
            *("listen all", "mode tcp", f"bind 127.0.0.1:{self._port + 1000}"),
            *(f"timeout {phase} 5m" for phase in ("connect", "client", "server")),
            *(f"server {name} 127.0.0.1:{port + 1000}" for name, port in self._entries.items()),
        ]
        (self.root / "haproxy.cfg").write_text("\n".join([*lines, ""]))
        program = Program(
            "exec haproxy -f haproxy.cfg", self.root, os.environ, self.root / "haproxy.log"
        )
        self.stack.callback(program.kill)
        self.until(lambda: self.switch("nacos", cut="node"))

    def switch(self, side: str, *, cut: str) -> None:
        """Give one side all the weight, and close the connections of some entries."""
        commands = [f"set weight all/{entry} {int(side in entry)}" for entry in self._entries]
        commands += [
            f"shutdown sessions server all/{entry}" for entry in self._entries if cut in entry
        ]
        with socket.create_connection(("127.0.0.1", self._admin_port)) as admin:
            admin.sendall(f"{';'.join(commands)}\n".encode())
            assert not b"".join(iter(lambda: admin.recv(999), b"")).strip()

    def missing(self) -> list[int]:
        """Count the running instances that each server of Nacos omits, and then our node."""
        path = "/v3/client/ns/instance/list" if self.is_v3 else "/v1/ns/instance/list"

        def listed(server: RealNacos, service: Service) -> set[str]:
            query = {"namespaceId": service.namespace, "serviceName": service.name}
            answer = server.http.get(path, params=query).raise_for_status().json()
            hosts = answer["data" if self.is_v3 else "hosts"]
            return {
                f"{host['ip']}:{host['port']}"
                for host in hosts
                if host["healthy"] and host["enabled"]
            }

        running = self._running.items()
        counts = [
            sum(len(all_ - listed(server, name)) for name, all_ in running)
            for server in self.servers
        ]
        return [*counts, len(self.watch.missing())]

    def throttle(self) -> None:
        """Let Nacos run for 1 % of the time, as a CPU limit does."""
        for number, seconds in ((signal.SIGSTOP, 0.495), (signal.SIGCONT, 0.005)):
            for server in self.servers:
                server.program.send(number)
            time.sleep(seconds)

    def differences(self) -> set[tuple[str, str]]:
        done = self.ours.run("migrate", "check", self.url, "--compare", "--json", "--settle", "0")
        assert done.stdout, done.stderr
        return found_in(json.loads(done.stdout), "difference", "unchecked")


@pytest.fixture(params=[2, 3])
def site(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[ClusterSite]:
    if not shutil.which("haproxy"):
        pytest.skip("needs Java, Go, haproxy and nft")
    monkeypatch.setenv("SS_GOVERN_TELEMETRY_START", "never")
    with ExitStack() as stack:
        servers = stack.enter_context(real_cluster(tmp_path / "nacos", request.param, _LIKE_3_2))
        ours = stack.enter_context(new_cluster(tmp_path / "ours", 3))
        yield ClusterSite(servers, ours, tmp_path, stack)


def _plant_at_last_server(site: ClusterSite) -> set[tuple[str, str]]:
    """Let one server differ in five ways, by writes that it does not share with the others."""
    last, members = site.servers[2], sorted(f"127.0.0.1:{server.port}" for server in site.servers)
    owners = {
        index: responsible_member(f"127.0.0.1:{index}", members) for index in range(8000, 8030)
    }
    ports = [
        number for number, owner in owners.items() if owner == f"127.0.0.1:{site.servers[0].port}"
    ]
    names = dict(zip(("lost", "weight", "traffic", "extra"), ports, strict=False))

    def register() -> None:
        for name in ("lost", "weight", "traffic"):
            site.user(0).instance("POST", name, names[name])

    register()
    repeat(site.stack, register, 90)
    site.user(0).publish("cached", "new")
    site.until(lambda: (site.root / "bridge.log").read_text().count("planted/SHOP") < 4)
    # Nacos would repair some of the differences within 5 s, so they are planted again and again.
    path = "/v3/admin/ns/instance" if site.is_v3 else "/v2/ns/instance"

    def plant() -> None:
        for name, port in names.items():
            query = {"namespaceId": "planted", "groupName": "SHOP", "serviceName": name}
            query |= {"ip": "127.0.0.1", "port": port, "ephemeral": True}
            query |= {"weight": 1 + (name == "weight"), "enabled": name != "traffic"}
            last.http.request(
                "DELETE" if name == "lost" else "POST", path, params=query
            ).raise_for_status()

    [cache] = last.home.glob("data/tenant-config-data/planted/SHOP/cached")
    cache.write_text("old")
    with ExitStack() as planting:
        repeat(planting, plant, 0.1)
        time.sleep(3)
        # If the bridge reads that server, it is the other two that differ from our side.
        return {(re.sub(r"-(old|ours)$", "", code), name) for code, name in site.differences()}


def test_a_company_switches_with_a_cluster(site: ClusterSite, measured: list[str]) -> None:
    """Every server lists every instance, our lists lose none, and the check asks every server."""

    def record(text: str) -> None:
        measured.append(f"Nacos {site.servers[0].major}, load {os.getloadavg()[0]:.0f}: {text}")
        print(time.strftime("%T"), measured[-1], flush=True)

    def switch(name: str, side: str, cut: str) -> None:
        site.switch(side, cut=cut)
        time.sleep(60)
        record(f"missing a minute after {name}: {site.missing()}; left us: {len(site.watch.left)}")
        site.until(lambda: sum(site.missing()) + len(site.fleet.unserved))

    switch("the switch", "node", "nacos")
    switch("a third has gone back", "nacos", "node-0")
    switch("the rest has gone back", "nacos", "node")
    switch("the second switch", "node", "nacos")
    with ExitStack() as limit:
        repeat(limit, site.throttle, 0)
        site.switch("nacos", cut="node")
        time.sleep(_FAILING_S)
        unserved, left = len(site.fleet.unserved), len(site.watch.left)
        record(f"failing switch back: {unserved} connections unserved, {left} instances left us")
        advice = site.doctor()
        site.switch("node", cut="nacos")
        site.until(lambda: len(site.fleet.unserved))
    time.sleep(60)
    record(f"missing a minute after switching forward and lifting the limit: {site.missing()}")
    site.until(lambda: sum(site.missing()) or site.differences())
    left = len(site.watch.left)
    record(f"instances that have ever left our lists: {left}")
    assert "switch the balancer forward" not in site.doctor()

    # This test's own requests are those of a client that polls.
    refused = site.ours.run(
        "migrate", "finish", site.url, "--dry-run", "--access-log", str(site.root / "nacos")
    )
    planted = {
        *(("instance-only", "lost"), ("instance-only", "extra"), ("item-cache", "cached")),
        *(("instance-weight", "weight"), ("instance-traffic", "traffic")),
    }
    missed = planted - _plant_at_last_server(site)
    record(f"differences at one server that the check missed: {len(missed)} of {len(planted)}")
    assert (left, missed) == (0, set())
    assert "switch the balancer forward" in advice
    assert "Nacos still has clients (127.0.0.1)" in refused.stderr, refused
