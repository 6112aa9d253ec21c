"""Each program loads only its own code, as the modules of its real process show."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.ports import free_port
from support.processes import NodeProcess
from support.proxies import Site, running_site
from support.waiting import wait_until

import ssgovern

AT_EXIT = """
import atexit, os, pathlib, sys
def write():
    pathlib.Path(__file__).with_name(f"{os.getpid()}.modules").write_text(" ".join(sys.modules))
atexit.register(write)
"""
OF_A_NODE = (
    *("ssgovern.core.raft", "ssgovern.core.storage", "ssgovern.server.node.node"),
    *("ssgovern.server.node.candidate", "ssgovern.server.node.shards"),
)
Loaded = Callable[[str], list[str]]


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with running_site() as running:
        yield running


@pytest.fixture
def loaded(tmp_path: Path) -> Loaded:
    """Return the modules of the process that had `tmp_path` on its path, and loaded a module."""
    (tmp_path / "sitecustomize.py").write_text(AT_EXIT)

    def of_process_with(module: str) -> list[str]:
        lists = (path.read_text().split() for path in tmp_path.glob("*.modules"))
        (found,) = (modules for modules in lists if module in modules)
        return found

    return of_process_with


def telemetry_ports(prefix: str) -> list[str]:
    return [f"--{prefix}{protocol}-port={free_port()}" for protocol in ("http", "grpc")]


@pytest.mark.parametrize("program", ["collector", "gateway"])
def test_a_command_loads_no_raft_and_no_shard_driver(
    program: str, site: Site, loaded: Loaded, tmp_path: Path
) -> None:
    arguments, ready = {
        "collector": (["telemetry", f"--dir={tmp_path / 'data'}", *telemetry_ports("")], "ready"),
        "gateway": (["gateway", f"--port={free_port()}", "--concurrency=1"], "serves"),
    }[program]
    command = [sys.executable, "-u", "-m", "ssgovern.cli.main", *arguments]
    env, said = {**site.env, "PYTHONPATH": str(tmp_path)}, tmp_path / "said"
    with said.open("w") as log, subprocess.Popen(command, env=env, stdout=log, stderr=log) as child:
        try:
            wait_until(lambda: ready in said.read_text(), said.read_text)
        finally:
            child.terminate()
    assert [
        module for module in loaded(f"ssgovern.{program}") if module.startswith(OF_A_NODE)
    ] == []


def test_nor_does_the_collector_that_a_node_starts(loaded: Loaded, tmp_path: Path) -> None:
    launcher = ("env", f"PYTHONPATH={tmp_path}", "SS_GOVERN_TELEMETRY_START=always")
    node = NodeProcess(tmp_path / "node", *telemetry_ports("telemetry-"), launcher=launcher)
    node.start()
    try:
        wait_until(lambda: "collecting" in node.said(), node.said)
    finally:
        node.kill(signal.SIGTERM)
    assert [
        module for module in loaded("ssgovern.collector.process") if module.startswith(OF_A_NODE)
    ] == []
    assert "ssgovern.server.node.shards.host" in loaded("ssgovern.server.node.node")


def test_a_governed_program_loads_only_the_sdk_and_the_foundations(site: Site) -> None:
    program = """
import sys, ssgovern
for name in (*ssgovern.__all__, *ssgovern._MODULES):
    getattr(ssgovern, name)
with ssgovern.blocking.connect() as registry, ssgovern.guard("block", registry=registry):
    registry.services()
print(*{name.split(".")[1] for name in sys.modules if name.startswith("ssgovern.")})
"""
    folders = subprocess.check_output([sys.executable, "-c", program], env=site.env, text=True)
    servers = {"server", "core", "collector", "gateway", "capabilities", "protocols", "bridges"}
    assert "sdk" in folders.split()
    assert not {*servers, "cli"} & set(folders.split())


@pytest.mark.parametrize(
    ("words", "printed", "own_modules_max"),
    [
        ("config get a.yaml", "a: 1", 150),
        ("config list", "a.yaml", 155),
        ("config publish a.yaml", "a.yaml", 160),
        ("get orders", "10.0.0.1", 140),
        ("services", "orders", 140),
        ("status", "version", 140),
        ("rules list", "orders", 180),
        ("doctor", " found", 265),
    ],
)
def test_an_everyday_command_loads_little(
    words: str, printed: str, own_modules_max: int, site: Site, loaded: Loaded, tmp_path: Path
) -> None:
    """It also works with lazy imports, which a forked command of other tests never meets."""
    (tmp_path / "a.yaml").write_text("a: 1")
    site.run(f"config publish {tmp_path / 'a.yaml'}")
    site.apply("kind: call\nservice: orders\nrules:\n- {name: main, timeout: 2s}", options="")
    command = [sys.executable, "-m", "ssgovern.cli.main", *words.split()]
    env = {**site.env, "PYTHONPATH": str(tmp_path)}
    with ssgovern.blocking.connect(site.node.address) as registry:
        registry.register("orders", host="10.0.0.1", port=80)
        done = subprocess.run(
            command, env=env, cwd=tmp_path, capture_output=True, text=True, check=False
        )
    assert done.returncode == 0 or words == "doctor", "on a busy machine, doctor finds stalls"
    assert printed in done.stdout + done.stderr
    modules = loaded("ssgovern.cli.app")
    assert sum(name.startswith("ssgovern.") for name in modules) <= own_modules_max
    assert not {"jinja2", "uvicorn", "httpx", "sqlite3", "grpc"} & set(modules)


def test_an_http_client_loads_no_parser_of_configuration(
    site: Site, loaded: Loaded, tmp_path: Path
) -> None:
    program = "import ssgovern; ssgovern.httpx.client()"
    env = {**site.env, "PYTHONPATH": str(tmp_path)}
    subprocess.run([sys.executable, "-c", program], env=env, check=True)
    modules = loaded("ssgovern.httpx")
    assert sum(name.startswith("ssgovern.") for name in modules) <= 260
    assert not {"yaml", "tomllib", "xml", "difflib"} & set(modules)
