"""The steps of the upgrade guide, on a serving cluster of the previous release."""

from __future__ import annotations

import asyncio
import json
import os
import re
import secrets
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Container, Iterator
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest
from harness.pages import ROOT
from harness.spring_programs import START_S, needs_spring
from installers.spring import ARCHIVES, BUILT
from support.admissions import unadmitted
from support.archives import PREVIOUS_SOURCE, extract
from support.callees import HttpCallee
from support.certificates import HERE, Papers, ca, now
from support.clusters import Cluster, Load, has_rejoined, is_whole, until_status
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.proxies import Traffic, get
from support.roles import documented_grants
from support.waiting import wait_until

import ssgovern
from ssgovern.server.node.tls.certificates import issue

RULES = """
{kind: entry, service: gateway, rules: [{match: {path: /*}, forward: orders}]}
---
{kind: call, service: orders, rules: [{timeout: 45s}]}
"""
WORKER = """
import sys, ssgovern
with ssgovern.blocking.connect(timeout=100) as registry:
    registry.register("orders", host="127.0.0.1", port=int(sys.argv[1]))
    stock = registry.resource("stock")
    stock.do(lambda step: "reserved")
    stock.undo(lambda step: None)
    print("ready", flush=True)
    sys.stdin.read()
"""
STOCK = """
import os, sys, time, ssgovern, uvicorn
from starlette.responses import PlainTextResponse
port, ca = int(sys.argv[1]), os.environ["SS_GOVERN_TLS_CA"]
# The test judges each call that would have failed with the default of 5 s.
http = ssgovern.httpx.client(timeout=60)

async def answer(scope, receive, send):
    if scope["type"] == "http":
        if scope["path"] == "/cart":
            began_s = time.time()
            text = (await http.get("http://cart/")).raise_for_status().text
            if time.time() - began_s > 5:
                print("slow call at", began_s, flush=True)
        else:
            text = level.value
        await PlainTextResponse(text)(scope, receive, send)

with ssgovern.blocking.connect(tls=ca) as registry:
    level = registry.config("stock.txt", str)
    app = ssgovern.asgi.govern(answer, service="stock", host="127.0.0.1", port=port, tls=ca)
    uvicorn.run(app, port=port, log_level="warning")
"""
COMMAND = (sys.executable, "-m", "ssgovern.cli.main")


class System:
    """Three nodes with a collector and the Nacos port, a gateway and a program, all old."""

    def __init__(self, root: Path, stack: ExitStack) -> None:
        self.root, self._stack = root, stack
        extract(PREVIOUS_SOURCE, root / "old")
        self.cluster = Cluster(root, 3)
        self.nacos = {number: nacos_port() for number in self.cluster.nodes}
        for number, node in self.cluster.nodes.items():
            node.launcher = ("env", f"PYTHONPATH={self._installation(f'node-{number}')}")
            node.arguments += ("--nacos-port", str(self.nacos[number]))
        self.cluster.nodes[1].arguments += (
            *("--telemetry-start", "always", "--telemetry-free-bytes", "0"),
            *("--telemetry-http-port", str(free_port()), "--telemetry-grpc-port", "0"),
        )
        self.env = {
            **os.environ,
            "SS_GOVERN_SERVER": ",".join(self.cluster.addresses),
            "SS_GOVERN_TIMEOUT": "100",
            "SS_GOVERN_REPORT": "on",
            # pytest's directories are too long for Envoy's sockets.
            "SS_GOVERN_STATE_DIR": stack.enter_context(tempfile.TemporaryDirectory()),
        }
        stack.callback(self.cluster.kill)

    def _installation(self, machine: str) -> Path:
        link = self.root / f"{machine}.src"
        if not link.exists():
            link.symlink_to(self.root / "old/src")
        return link

    def _env_of(self, machine: str) -> dict[str, str]:
        return self.env | {"PYTHONPATH": str(self._installation(machine))}

    def install(self, machine: str) -> None:
        """Replace a machine's code under its running processes, as pip does."""
        link = self._installation(machine)
        link.unlink()
        link.symlink_to(ROOT / "src")

    def start(self, machine: str, *command: str, **env: str) -> subprocess.Popen[bytes]:
        """Start a process, whose output goes to `MACHINE.log`."""
        env = self._env_of(machine) | env
        with (self.root / f"{machine}.log").open("wb") as log:
            process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=log, stderr=log, env=env
            )
        self._stack.enter_context(process)
        self._stack.callback(process.terminate)
        return process

    def until_said(self, machine: str, text: str, times: int = 1) -> None:
        said = (self.root / f"{machine}.log").read_text
        wait_until(lambda: said().count(text) >= times, said, START_S)

    def run(self, words: str, typed: str = "", codes: Container[int] = (0,)) -> str:
        """Run a command on the operator's machine, and return its output."""
        done = subprocess.run(
            [*COMMAND, *shlex.split(words)],
            input=typed,
            capture_output=True,
            text=True,
            cwd=self.root,
            env=self._env_of("operator"),
            check=False,
        )
        assert done.returncode in codes, done.stdout + done.stderr
        return done.stdout

    def versions(self) -> set[str]:
        status = json.loads(self.run("cluster status --json", codes=(0, 1)))
        return {node["version"] for node in status["nodes"]}

    def calls_counted(self) -> int:
        """Return the calls from the gateway that the collector has stored; 0 while it starts."""
        printed = self.run("telemetry topology --json", codes=(0, 3))
        edges = json.loads(printed)["edges"] if printed else ()
        return sum(edge["calls"] for edge in edges if edge["caller"] == "gateway")

    def ask_nacos(self, number: int, method: str, path: str, **parameters: str) -> httpx.Response:
        """Send a request to a node's Nacos port, once that is open."""
        url, answers = f"http://127.0.0.1:{self.nacos[number]}/nacos/v1/{path}", []

        def answered() -> bool:
            with suppress(httpx.ConnectError):
                answers.append(httpx.request(method, url, params=parameters, trust_env=False))
            return bool(answers) and answers[-1].status_code == 200

        wait_until(answered, lambda: [response.text for response in answers[-1:]])
        return answers[-1]

    def through_nacos(self, number: int, port: int) -> list[int]:
        """Register an instance through a node's Nacos port, and return all that it lists."""
        instance: dict[str, Any] = {"ip": "127.0.0.1", "port": port, "ephemeral": "false"}
        self.ask_nacos(number, "POST", "ns/instance", serviceName="legacy", **instance)
        listed = json.loads(self.run("get legacy --json"))["instances"]
        return sorted(listed_instance["port"] for listed_instance in listed)


@pytest.fixture
def system(tmp_path: Path) -> Iterator[System]:
    with ExitStack() as stack:
        yield System(tmp_path, stack)


async def _upgrade_nodes(system: System, traffic: Traffic) -> None:
    load, registered = Load(), []
    async with system.cluster.connect(namespace="default") as registry, load.on(registry):
        status = await until_status(registry, is_whole(3))
        controller = status.controller_id
        for number in sorted(
            system.cluster.nodes, key=lambda node_number: node_number == controller
        ):
            node = system.cluster.nodes[number]
            system.install(f"node-{number}")
            assert await asyncio.to_thread(node.kill, signal.SIGTERM) == 0, node.said()
            await load.more(50)
            node.start()
            status = await until_status(registry, has_rejoined(number, status), 120)
            saga = await registry.saga(f"after-{number}", [("stock", {})], timeout=100)
            assert saga.state == "committed"
            # Each port writes to primaries of both versions.
            for port_of in system.cluster.nodes:
                registered.append(port := 1000 * number + port_of)
                listed = await asyncio.to_thread(system.through_nacos, port_of, port)
                assert listed == sorted(registered)
            await asyncio.to_thread(traffic.goes_on)
        assert (await registry.configuration.get("orders.json")).content == b"7"


async def _formed(system: System) -> None:
    async with system.cluster.connect(namespace="default") as registry:
        await until_status(registry, is_whole(3), 120)
        await registry.configuration.publish("orders.json", "7")


@pytest.mark.timeout(900)
def test_a_serving_system_upgrades_without_a_loss(system: System) -> None:
    """No request at the gateway fails, and writes, rules, counts and an old program survive."""
    system.cluster.start()
    asyncio.run(_formed(system))
    port = free_port()
    with ExitStack() as stack:
        callee = HttpCallee("orders", 200)
        stack.callback(callee.stop)
        worker = system.start("program", sys.executable, "-c", WORKER, str(callee.port))
        system.run("rules apply -", RULES)
        system.until_said("program", "ready")
        gateway = system.start("gateway", *COMMAND, "gateway", f"--port={port}", "--grace=1")
        system.until_said("gateway", "serves")
        with Traffic(port) as traffic:
            wait_until(system.calls_counted, seconds=120)
            counted = system.calls_counted()
            system.run("backup before.ssgb")
            asyncio.run(_upgrade_nodes(system, traffic))
            system.install("gateway")
            gateway.send_signal(signal.SIGUSR2)
            system.until_said("gateway", "serves", times=2)
            traffic.goes_on()

    system.install("operator")
    assert worker.poll() is None
    nodes = json.loads(system.run("cluster status --json"))["nodes"]
    assert {node["version"] for node in nodes} == {ssgovern.__version__}
    assert "45s" in system.run("rules show orders.call")
    wait_until(lambda: system.calls_counted() > counted)
    system.run("backup before.ssgb --verify")
    system.run("doctor")


class Shop:
    """An older secured system. A request passes Envoy, Python, Spring and Python again."""

    def __init__(self, system: System, version: str) -> None:
        self.system, self.version, self.port = system, version, free_port()
        self.started_s: list[float] = []
        """When each JVM has registered."""
        made = json.loads(system.run("access init --cluster --json"))
        papers, secret = Papers(system.root / "tls"), secrets.token_hex(32)
        # `doctor` reports a certificate that expires soon.
        papers.replace(issue(ca(), "node", HERE, now(), server=True, days=90))
        self._ca, self._token = str(papers.ca), made["token"]
        self._http = {number: free_port() for number in system.cluster.nodes}
        for number, node in system.cluster.nodes.items():
            node.arguments += (
                *("--http-port", str(self._http[number]), "--cluster-secret", secret),
                *("--access-admin-token-hash", made["admin_token_hash"], *papers.arguments()),
            )
        system.env |= {"SS_GOVERN_TOKEN": self._token, "SS_GOVERN_TLS_CA": self._ca}
        system.cluster.start()
        asyncio.run(self._until_whole())
        system.run("access tokens create --role admin")
        self.tokens = {
            name: system.run(f"access grant {name} --uses config --calls {callee}").strip()
            for name, callee in (("cart", "stock"), ("stock", "cart"))
        }
        grants = documented_grants("guides/gateway/operating", "gateway")
        system.run("access roles set gateway " + " ".join(f"--grant '{grant}'" for grant in grants))
        created = system.run("access tokens create --role gateway --json")
        self.tokens["gateway"] = json.loads(created)["token"]

    def connect(self) -> ssgovern.Registry:
        return self.system.cluster.connect(namespace="default", tls=self._ca, token=self._token)

    async def _until_whole(self) -> None:
        async with self.connect() as registry:
            await until_status(registry, is_whole(3), START_S)

    def start_programs(self, name: str) -> list[subprocess.Popen[bytes]]:
        """Start an instance of each service, and wait until both serve."""
        system, token, port = self.system, self.tokens["cart"], free_port()
        python = sys.executable, "-c", STOCK, str(port)
        stock = system.start(f"stock-{name}", *python, SS_GOVERN_TOKEN=self.tokens["stock"])
        wait_until(lambda: f":{port}" in system.run("get stock", codes=range(5)), seconds=START_S)
        http = ",".join(f"127.0.0.1:{http_port}" for http_port in self._http.values())
        cart = system.start(
            f"cart-{name}",
            *("java", "-XX:TieredStopAtLevel=1", f"-Duser.home={system.root / name}"),
            *("-jar", str(BUILT / self.version / "examples/spring/target/cart.jar")),
            *(f"--server.port={free_port()}", f"--ssgovern.server={http}"),
            f"--ssgovern.tls-ca={self._ca}",
            SS_GOVERN_TOKEN=token,
        )
        system.until_said(f"cart-{name}", ": registered ")
        self.started_s.append(time.time())
        return [cart, stock]

    async def publish(self, word: str) -> None:
        """Put a word into both programs' configuration."""
        async with self.connect() as registry:
            await registry.configuration.publish("cart.properties", f"cart.title={word}")
            await registry.configuration.publish("stock.txt", word)

    def follows(self, word: str) -> None:
        """Wait until new configuration and new rules have reached every client."""

        def until_answered(path: str, text: str) -> None:
            ask = partial(get, self.port, path)
            wait_until(lambda: ask() == (200, text), ask, 120)

        def switch(*paths: str) -> None:
            answer = {"status": 200, "body": "closed"}
            rules = [
                {"name": f"s{n}", "on": True, "match": {"path": path}, "answer": answer}
                for n, path in enumerate(paths)
            ]
            document = {"kind": "switch", "service": "stock", "rules": rules}
            self.system.run("rules apply -", json.dumps(document))

        switch("/", f"/{word}")
        asyncio.run(self.publish(word))
        until_answered(f"/{word}", "closed")
        until_answered("/cart", f"{word}-v1 closed")
        # New nodes refuse a file that ends a switch, and the old command cannot accept that.
        self.system.run("switch stock s1 off")
        switch("/none")
        until_answered("/cart", f"{word}-v1 {word}")


async def _upgrade_nodes_with_kills(shop: Shop) -> None:
    load, nodes = Load(), shop.system.cluster.nodes
    async with shop.connect() as registry, load.on(registry, writers=2):

        async def restart(number: int, how: signal.Signals) -> None:
            before = await until_status(registry, is_whole(3), 120)
            await asyncio.to_thread(nodes[number].kill, how)
            await load.more(50)
            if how == signal.SIGKILL:
                versions = await asyncio.to_thread(shop.system.versions)
                assert versions >= {shop.version, ssgovern.__version__}
                await asyncio.to_thread(shop.follows, f"without-{number}")
            nodes[number].start()
            await until_status(registry, has_rejoined(number, before), 120)

        controller = (await registry.cluster_status()).controller_id
        first, second, last = sorted(nodes, key=lambda node: node == controller)
        # After each kill, the majority consists of an old node and a new one.
        for upgraded, killed in ((first, last), (second, first), (last, None)):
            shop.system.install(f"node-{upgraded}")
            await restart(upgraded, signal.SIGTERM)
            if killed:
                await restart(killed, signal.SIGKILL)


@needs_spring
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("version", ARCHIVES)
def test_a_secured_system_upgrades_while_nodes_are_killed(tmp_path: Path, version: str) -> None:
    """No request or write is lost, and the old programs follow changes, start and drain."""
    with ExitStack() as stack:
        system = System(tmp_path, stack)
        shop = Shop(system, version)
        asyncio.run(shop.publish("before"))
        system.run("rules apply -", "{kind: entry, service: gateway, rules: [{forward: stock}]}")
        programs = shop.start_programs("early")
        command = *COMMAND, "gateway", f"--port={shop.port}"
        gateway = system.start("gateway", *command, SS_GOVERN_TOKEN=shop.tokens["gateway"])
        system.until_said("gateway", "serves")
        with Traffic(shop.port, "/cart") as traffic:
            system.run("backup before.ssgb")
            asyncio.run(_upgrade_nodes_with_kills(shop))
            system.install("operator")
            shop.follows("nodes")
            system.install("gateway")
            gateway.send_signal(signal.SIGUSR2)
            system.until_said("gateway", "serves", times=2)
            counted = system.calls_counted()
            shop.start_programs("late")
            for process in programs:
                assert process.poll() is None
                process.terminate()
                process.wait(START_S)
            system.until_said("cart-early", "callers have confirmed")
            shop.follows("after")
            traffic.goes_on()
            wait_until(lambda: system.calls_counted() > counted > 0, seconds=120)

        said = "".join(path.read_text() for path in tmp_path.glob("stock-*.log"))
        slow_s = map(float, re.findall(r"slow call at (\S+)", said))
        assert not unadmitted(
            "spring", "upgrade", {"slow_calls": slow_s}, {"start": shop.started_s}
        )
        assert system.versions() == {ssgovern.__version__}
        system.run("backup before.ssgb --verify")
        system.run("doctor")
