"""The steps of the upgrade guide, on a serving cluster of 0.4.1.dev0, 0.5.0 and 0.6.0."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Container, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import httpx
import pytest
from pages import ROOT
from support.archives import extract
from support.callees import HttpCallee
from support.clusters import Cluster, Load, has_rejoined, is_whole, until_status
from support.nacos_clients import nacos_port
from support.ports import free_port
from support.proxies import Traffic
from support.waiting import wait_until

import ssgovern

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
COMMAND = (sys.executable, "-m", "ssgovern.cli.main")


class System:
    """Three nodes with a collector and the Nacos port, a gateway and a program, all old."""

    def __init__(self, root: Path, stack: ExitStack, release: str) -> None:
        self.root, self._stack = root, stack
        extract(ROOT / "tests/formats" / release / "source.tar.xz", root / "old")
        self.cluster = Cluster(root, 3)
        self.nacos = {number: nacos_port() for number in self.cluster.nodes}
        for number, node in self.cluster.nodes.items():
            node.launcher = ("env", f"PYTHONPATH={self._installation(f'node-{number}')}")
            node.arguments += ("--nacos-port", str(self.nacos[number]))
        self.cluster.nodes[1].arguments += (
            *("--telemetry-start", "always", "--telemetry-free-bytes", "0"),
            *("--telemetry-http-port", str(free_port()), "--telemetry-grpc-port", "0"),
        )
        self._env = {
            **os.environ,
            "SS_GOVERN_SERVER": ",".join(self.cluster.addresses),
            "SS_GOVERN_TIMEOUT": "100",
            "SS_GOVERN_REPORT": "on",
            # pytest's directories are too long for Envoy's sockets.
            "SS_GOVERN_STATE_DIR": stack.enter_context(tempfile.TemporaryDirectory()),
        }
        stack.callback(self.cluster.kill)
        self.cluster.start()

    def _installation(self, machine: str) -> Path:
        link = self.root / f"{machine}.src"
        if not link.exists():
            link.symlink_to(self.root / "old/src")
        return link

    def _env_of(self, machine: str) -> dict[str, str]:
        return self._env | {"PYTHONPATH": str(self._installation(machine))}

    def install(self, machine: str) -> None:
        """Replace a machine's code under its running processes, as pip does."""
        link = self._installation(machine)
        link.unlink()
        link.symlink_to(ROOT / "src")

    def start(self, machine: str, *command: str) -> subprocess.Popen[bytes]:
        """Start a process, whose output goes to `MACHINE.log`."""
        with (self.root / f"{machine}.log").open("wb") as log:
            process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=log, stderr=log, env=self._env_of(machine)
            )
        self._stack.enter_context(process)
        self._stack.callback(process.terminate)
        return process

    def until_said(self, machine: str, text: str, times: int = 1) -> None:
        said = (self.root / f"{machine}.log").read_text
        wait_until(lambda: said().count(text) >= times, said, seconds=120)

    def run(self, words: str, typed: str = "", codes: Container[int] = (0,)) -> str:
        """Run a command on the operator's machine, and return its output."""
        done = subprocess.run(
            [*COMMAND, *words.split()],
            input=typed,
            capture_output=True,
            text=True,
            cwd=self.root,
            env=self._env_of("operator"),
            check=False,
        )
        assert done.returncode in codes, done.stdout + done.stderr
        return done.stdout

    def calls_counted(self) -> int:
        """Return the calls from the gateway that the collector has stored; 0 while it starts."""
        printed = self.run("telemetry topology --json", codes=(0, 3))
        edges = json.loads(printed)["edges"] if printed else ()
        return sum(each["calls"] for each in edges if each["caller"] == "gateway")

    def ask_nacos(self, number: int, method: str, path: str, **parameters: str) -> httpx.Response:
        """Send a request to a node's Nacos port, once that is open."""
        url, answers = f"http://127.0.0.1:{self.nacos[number]}/nacos/v1/{path}", []

        def answered() -> bool:
            with suppress(httpx.ConnectError):
                answers.append(httpx.request(method, url, params=parameters, trust_env=False))
            return bool(answers) and answers[-1].status_code == 200

        wait_until(answered, lambda: [each.text for each in answers[-1:]])
        return answers[-1]

    def through_nacos(self, number: int, port: int) -> list[int]:
        """Register an instance through a node's Nacos port, and return all that it lists."""
        instance: dict[str, Any] = {"ip": "127.0.0.1", "port": port, "ephemeral": "false"}
        self.ask_nacos(number, "POST", "ns/instance", serviceName="legacy", **instance)
        listed = json.loads(self.run("get legacy --json"))["instances"]
        return sorted(each["port"] for each in listed)


@pytest.fixture(params=["7", "7-0.5.0", "7-0.6.0"])
def system(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[System]:
    with ExitStack() as stack:
        yield System(tmp_path, stack, request.param)


async def _upgrade_nodes(system: System, traffic: Traffic) -> None:
    load, registered = Load(), []
    async with system.cluster.connect(namespace="default") as registry, load.on(registry):
        status = await until_status(registry, is_whole(3))
        controller = status.controller_id
        for number in sorted(system.cluster.nodes, key=lambda each: each == controller):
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
    assert "gateway (gateway)" in system.run("sessions --json"), "0.4 had another name"
    nodes = json.loads(system.run("cluster status --json"))["nodes"]
    assert {each["version"] for each in nodes} == {ssgovern.__version__}
    assert "45s" in system.run("rules show orders.call")
    wait_until(lambda: system.calls_counted() > counted)
    system.run("backup before.ssgb --verify")
    system.run("doctor")
