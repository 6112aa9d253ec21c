"""Two sites in network namespaces, each with its own CA, tokens and keys, and real links.

The west is machine 1 and holds the callers. The east is machine 2.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import signal
import ssl
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, closing, suppress
from pathlib import Path
from typing import Any

import dns.asyncresolver
import dns.exception
import httpx
import pytest
from support.certificates import Papers, node_certificate
from support.forked import run_forked
from support.hosts import Hosts
from support.processes import NodeProcess
from support.waiting import now

import ssgovern
from ssgovern.bridges.sites.status import linked_sites
from ssgovern.errors import NotFoundError
from ssgovern.sdk.client.admin.access import AccessAdministration

pytestmark = pytest.mark.slow

WEST, EAST = "10.99.0.1", "10.99.0.2"
PROGRAM = """
import asyncio, sys, ssgovern
async def main(name, node, ca, token):
    def answer(reader, writer):
        writer.write(name.encode())
        writer.close()
    await asyncio.start_server(answer, node.split(":")[0], 8080)
    async with ssgovern.connect(node, tls=ca, token=token, timeout=90) as registry:
        await registry.register("pay", port=8080)
        await asyncio.Event().wait()
asyncio.run(main(*sys.argv[1:]))
"""
RULES = "kind: alarm\nservice: pay\nrules: [{name: few, when: {metric: instances, below: 1}}]"
ITEMS = ["config-read", "config-read-secret"]


class LinkedCluster:
    """One site: a node, its program `pay`, and its links."""

    def __init__(self, name: str, hosts: Hosts, number: int, root: Path, stack: ExitStack) -> None:
        self.name, self.root, self._stack = name, root / name, stack
        self.launcher, self.host = hosts.launcher(number), hosts.address(number)
        papers = Papers(self.root, name)
        papers.replace(node_certificate(name, (self.host, "127.0.0.1")))
        self.ca, keys, data = str(papers.ca), str(self.root / "keys"), self.root / "data"
        self.admin = json.loads(run_forked("access", "init", "-d", str(data), "--json").stdout)
        assert run_forked("config", "new-key", keys).returncode == 0
        self.node = NodeProcess(
            data,
            *papers.arguments(),
            *("--config-keys-file", keys, "--checks-allowed-networks", "10.99.0.0/24"),
            *("--dns-port", "8600", "--dns-anonymous-roles", "reader"),
            *("--eureka-port", "8761", "--eureka-host", self.host),
            *("--eureka-anonymous-roles", "registrar"),
            host=self.host,
            launcher=self.launcher,
        )
        self.node.start()
        stack.callback(self.node.kill)
        self.log = self.root / "links.log"
        self.log.touch()

    def connect(self) -> ssgovern.Registry:
        return ssgovern.connect(
            self.node.address, tls=self.ca, token=self.admin["token"], timeout=90
        )

    async def issue_tokens(self) -> None:
        """Write the token of this site's links, and the read-only one for the other site."""
        async with self.connect() as registry:
            await registry.wait_connected()
            access = AccessAdministration(registry)
            names = ("default/pay", "shop/*", "default/cart")
            # `carts` is the `vipAddress` of `cart`.
            copied = [*names, "default/carts", "ssg-sites/*"]
            own = [("default", pattern, ["read", "register", "write"]) for pattern in copied]
            items = ("default/pay.yaml", "default/@pay/*", "shop/*", "mapping/*")
            own += [("default", item, ["config-publish", *ITEMS]) for item in items]
            await access.set_role("link", own)
            grants = [("default", name, ["read"]) for name in names]
            await access.set_role(
                "export", [*grants, *(("default", item, ITEMS) for item in items)]
            )
            for role in ("link", "export"):
                (self.root / role).write_text((await access.create_token(roles=[role])).token)

    def _start(self, *arguments: str) -> subprocess.Popen[bytes]:
        with self.log.open("ab") as log:
            process = subprocess.Popen(
                [*self.launcher, sys.executable, *arguments], stdout=log, stderr=log
            )
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        return process

    def program(self) -> subprocess.Popen[bytes]:
        return self._start(
            "-c", PROGRAM, self.name, self.node.address, self.ca, self.admin["token"]
        )

    def link(self, name: str, other: LinkedCluster) -> subprocess.Popen[bytes]:
        return self._start(
            *("-m", "ssgovern.cli.main", "sites", "link", f"{other.name}={other.node.address}"),
            *("-s", self.node.address, "--tls-ca", self.ca, "--name", name, "--config", "*"),
            *("--token-file", str(self.root / "link"), "--timeout", "5"),
            *("--site-token-file", f"{other.name}={other.root / 'export'}"),
            *("--site-tls-ca", f"{other.name}={other.ca}"),
            *("--interval", "0.3", "--probe", "1", "--failback", "1", "--ttl", "10"),
        )


class Story:
    """The steps of the test. Each leaves both sites working, with calls in the west."""

    def __init__(self, hosts: Hosts, west: LinkedCluster, east: LinkedCluster) -> None:
        self.hosts, self.west, self.east = hosts, west, east
        self.resolver = dns.asyncresolver.Resolver(configure=False)
        self.resolver.nameservers, self.resolver.port = ["127.0.0.1"], 8600

    async def run(self) -> None:
        for cluster in (self.west, self.east):
            await cluster.issue_tokens()
        self.east.node.kill(signal.SIGTERM)
        shutil.copytree(self.east.node.data_dir, self.east.root / "empty")
        self.east.node.start()
        async with AsyncExitStack() as stack:
            self.here = await stack.enter_async_context(self.west.connect())
            self.there = await stack.enter_async_context(self.east.connect())
            self.pay = await stack.enter_async_context(self.here.subscribe("pay"))
            await self.there.wait_connected()
            self.local, self.remote = self.west.program(), self.east.program()
            self.links = [self.west.link(name, self.east) for name in "ab"]
            self.east.link("c", self.west)
            for step in (
                self.calls_stay_local,
                self.other_protocols_and_groups,
                self.rejected_copy,
                self.configuration,
                self.dead_service,
                self.cut_link,
                self.emptied_source,
                self.killed_links,
            ):
                began_s = now()
                await step()
                print(f"{step.__name__}: {now() - began_s:.1f} s")
        assert "Traceback" not in self.said()

    def said(self) -> str:
        return self.west.log.read_text() + self.east.log.read_text()

    async def until(self, read: Callable[[], Awaitable[object]], expected: object) -> None:
        ends_s = now() + 120
        while (found := await read()) != expected:
            assert now() < ends_s, f"{found!r} is not {expected!r}\n{self.said()}"
            await asyncio.sleep(0.05)

    async def until_said(self, text: str, since: int = 0) -> None:
        async def has_said() -> bool:
            return text in self.west.log.read_text()[since:]

        await self.until(has_said, expected=True)

    async def states(self, registry: ssgovern.Registry | None = None) -> dict[str, str]:
        found = await (registry or self.here).get("pay")
        words = {(True, True): "on", (False, True): "standby"}
        return {
            instance.host: words.get((instance.enabled, instance.healthy), "unhealthy")
            for instance in found
        }

    async def answers(self) -> set[bytes]:
        """Call `pay` as the SDK chooses; return the sites that answer."""
        found = set()
        for _ in range(10):
            try:
                chosen = self.pay.choose()
                reader, writer = await asyncio.open_connection(chosen.host, chosen.port)
                with closing(writer):
                    found.add(await reader.read())
            except ssgovern.SsGovernError, OSError:
                return {b"failed"}
        return found

    async def resolved(self) -> set[str]:
        with suppress(dns.exception.DNSException):
            return {str(record) for record in await self.resolver.resolve("pay.ssg.", "A")}
        return set()

    async def content(self, name: str, group: str = "default") -> str | None:
        with suppress(NotFoundError):
            return (await self.here.configuration.get(name, group=group)).text
        return None

    async def calls_stay_local(self) -> None:
        await self.until(self.states, {WEST: "on", EAST: "standby"})
        await self.until(lambda: self.states(self.there), {EAST: "on", WEST: "standby"})
        await self.until(self.answers, {b"west"})
        await self.until(self.resolved, {WEST})

    async def other_protocols_and_groups(self) -> None:
        """A service that runs only in the east is enabled, with its protocol's own fields."""
        info = {
            "instanceId": "c",
            "hostName": "cart.east",
            "ipAddr": EAST,
            "app": "CART",
            "status": "UP",
            "port": {"$": 8080, "@enabled": "true"},
            "vipAddress": "carts",
            "dataCenterInfo": {"name": "MyOwn"},
        }
        trust = ssl.create_default_context(cafile=self.west.ca)
        trust.load_verify_locations(self.east.ca)
        headers = {"accept": "application/json"}
        async with httpx.AsyncClient(
            verify=trust, trust_env=False, headers=headers, timeout=60
        ) as http:
            url = "https://{}:8761/eureka/apps/CART"
            (await http.post(url.format(EAST), json={"instance": info})).raise_for_status()

            async def seen() -> list[tuple[str, ...]]:
                answer = await http.get(url.format(WEST))
                found = answer.json()["application"]["instance"] if answer.is_success else []
                return [
                    (instance["status"], instance["hostName"], instance["vipAddress"])
                    for instance in found
                ]

            await self.until(seen, [("UP", "cart.east", "carts")])
            (await http.delete(url.format(EAST) + "/c")).raise_for_status()
            await self.until(seen, [])
        hidden = await self.there.register("private", host=EAST, port=8080)
        twins = [
            await registry.register("stock", group="shop", host=EAST, port=8080)
            for registry in (self.there, self.here)
        ]
        await self.until_said(f"both sites have shop@@stock {EAST}:8080")
        await twins[1].deregister()

        async def stock() -> list[tuple[Any, ...]]:
            found = await self.here.get("stock", group="shop")
            return [(instance.available, instance.metadata.get("site")) for instance in found]

        await self.until(stock, [(True, "east")])
        assert not await self.here.get("private")
        for registration in (hidden, twins[0]):
            await registration.deregister()

    async def rejected_copy(self) -> None:
        """A copy that the nodes may not probe is a problem for as long as its original exists."""

        async def names_the_setting() -> list[bool]:
            [site] = await linked_sites(self.here)
            return ["allowed_networks" in link.problems for link in site.links]

        far = await self.there.register("far", group="shop", host="10.99.1.1", port=8080)
        await self.until(names_the_setting, [True, True])
        await far.deregister()
        await self.until(names_the_setting, [False, False])

    async def configuration(self) -> None:
        """Items travel from their home only, although both directions copy everything."""
        home, away = self.there.configuration, self.here.configuration
        await home.publish("pay.yaml", "pool: 1")
        await home.publish("db.yaml", "password: x", group="shop", secret=True)
        await home.publish("@pay/ssg-rules.alarm.yaml", RULES)
        await home.publish("a.Pay", "east-app", group="mapping")
        await self.until(lambda: self.content("pay.yaml"), "pool: 1")
        await self.until(lambda: self.content("db.yaml", "shop"), "password: x")
        await self.until(lambda: self.content("@pay/ssg-rules.alarm.yaml"), RULES)
        await self.until(lambda: self.content("a.Pay", "mapping"), "east-app")
        assert (await away.get("db.yaml", group="shop")).secret

        await away.publish("a.Pay", "east-app,west-app", group="mapping")
        await away.publish("pay.yaml", "pool: 9")
        await home.publish("pay.yaml", "pool: 2")
        await self.until_said("config default/pay.yaml differs from site/east")

        async def mapping_at_home() -> str:
            return (await home.get("a.Pay", group="mapping")).text

        await self.until(mapping_at_home, "east-app,west-app")
        assert await self.content("pay.yaml") == "pool: 9"
        await away.publish("pay.yaml", "pool: 2")
        await self.until_said("equal on both sides")
        await home.publish("pay.yaml", "pool: 3")
        await self.until(lambda: self.content("pay.yaml"), "pool: 3")
        assert len(await home.history("pay.yaml")) == 3
        await away.delete("a.Pay", group="mapping")
        await self.until(lambda: self.content("a.Pay", "mapping"), "east-app,west-app")
        assert "password" not in self.said()

    async def fail_over_and_back(self) -> None:
        self.local.kill()
        began_s = now()
        await self.until(self.answers, {b"east"})
        print(f"the SDK failed over after {now() - began_s:.1f} s")
        await self.until(self.resolved, {EAST})
        print(f"DNS failed over after {now() - began_s:.1f} s")
        self.local = self.west.program()
        await self.until(self.states, {WEST: "on", EAST: "standby"})
        await self.until(self.answers, {b"west"})
        await self.until(self.resolved, {WEST})

    async def dead_service(self) -> None:
        await self.fail_over_and_back()
        await self.calls_stay_local()

    async def cut_link(self) -> None:
        """Nothing is removed, the copy turns unhealthy, and both links report the cause."""

        async def complaints() -> list[bool]:
            [site] = await linked_sites(self.here)
            return ["cannot read east" in link.problems for link in site.links]

        self.hosts.cut([1], [2])
        await self.until(self.states, {WEST: "on", EAST: "unhealthy"})
        await self.until(complaints, [True, True])
        [before] = await linked_sites(self.here)

        async def only_reports_advance() -> bool:
            [site] = await linked_sites(self.here)
            assert site.links[0].in_step_ms == before.links[0].in_step_ms
            return site.links[0].reported_ms > before.links[0].reported_ms

        await self.until(only_reports_advance, expected=True)
        assert await self.answers() == {b"west"}
        self.hosts.heal()
        await self.until(complaints, [False, False])
        await self.calls_stay_local()

    async def emptied_source(self) -> None:
        """Failover needs no registry in the east, and an empty one removes nothing."""
        since = len(self.west.log.read_text())
        self.east.node.kill()
        await self.fail_over_and_back()
        for _ in self.links:
            await self.until_said("cannot read east", since)
            since = self.west.log.read_text().index("cannot read east", since) + 1
        self.remote.send_signal(signal.SIGSTOP)
        shutil.rmtree(self.east.node.data_dir)
        shutil.copytree(self.east.root / "empty", self.east.node.data_dir)
        self.east.node.start()
        await self.until_said("east may have lost data", since)
        await self.until_said("config default/pay.yaml is gone from site/east", since)
        assert EAST in await self.states()
        assert await self.content("pay.yaml") == "pool: 3"
        self.remote.send_signal(signal.SIGCONT)
        await self.calls_stay_local()

    async def killed_links(self) -> None:
        """One link is enough. Without any, the copies expire and the reports stay."""
        self.links[0].kill()
        await self.fail_over_and_back()
        self.links[1].kill()
        await self.until(self.states, {WEST: "on"})
        [site] = await linked_sites(self.here)
        assert [link.link for link in site.links] == ["a", "b"]


@pytest.fixture
def hosts() -> Iterator[Hosts]:
    two = Hosts(2)
    try:
        if reason := two.build():
            pytest.skip(f"may not make a network: {reason}")
        yield two
    finally:
        two.remove()


@pytest.mark.timeout(600)
@pytest.mark.stage("privileged")
def test_two_sites_through_every_kind_of_failure(hosts: Hosts, tmp_path: Path) -> None:
    """Calls stay in the west unless `pay` is dead there, whatever happens to links and the east."""
    with ExitStack() as stack:
        west = LinkedCluster("west", hosts, 1, tmp_path, stack)
        east = LinkedCluster("east", hosts, 2, tmp_path, stack)
        with hosts.on(1):
            asyncio.run(Story(hosts, west, east).run())
