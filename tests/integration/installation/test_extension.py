"""A third-party package adds a full capability, as described in docs/en/operate/extensions.md."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest
from support.clusters import Cluster, until_open
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

EXAMPLE = Path(__file__).parents[3] / "examples" / "notes"

FOLLOWING = """
import asyncio, sys
import ssgovern
from ssgovern_notes.client import Notes

async def main():
    async with ssgovern.connect(sys.argv[1], timeout=30) as registry:
        notes = Notes(registry)
        async for note in notes.follow("orders"):
            print(note and note.text, flush=True)
            if note is None:
                await notes.write("orders", "call ann first")
            else:
                return

asyncio.run(main())
"""


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The directory in which the example is installed."""
    return install(EXAMPLE, tmp_path_factory.mktemp("site"))


def install(package: Path, target: Path) -> str:
    """Install a package in a directory that only some processes import from."""
    subprocess.run(
        [
            *(sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"),
            *("--no-index", "--no-deps", "--no-build-isolation"),
            *("--target", str(target), str(package)),
        ],
        check=True,
    )
    return str(target)


def run(installed: str, *command: str, code: int = 0) -> str:
    """Run a program with the package installed; return its output."""
    done = subprocess.run(
        [sys.executable, *command],
        env={**os.environ, "PYTHONPATH": installed},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == code, done.stdout
    return done.stdout


def command(installed: str, *arguments: str, code: int = 0) -> str:
    """Run `ss-govern`."""
    return run(installed, "-m", "ssgovern.cli.main", *arguments, code=code)


@pytest.mark.timeout(400)
def test_a_package_brings_a_capability(installed: str, tmp_path: Path) -> None:
    """A package adds a command, SDK calls and HTTP routes, and its data survives a kill."""
    http = free_port()
    node = NodeProcess(tmp_path / "node", "--http-port", str(http))
    node.launcher = ("env", f"PYTHONPATH={installed}")
    node.start()
    try:
        assert "Read and write notes on services." in command(installed, "--help")
        server = ("--server", node.address, "--timeout", "30")
        assert run(installed, "-c", FOLLOWING, node.address).endswith("None\ncall ann first\n")
        assert "call ann first" in command(installed, "note", "orders", *server)
        assert "notes-write" in command(installed, "access", "roles", "list", *server)
        node.kill(signal.SIGKILL)
        node.start()
        asyncio.run(until_open(node.port))
        assert "call ann first" in command(installed, "note", "orders", *server)
        told = f"http://127.0.0.1:{http}/api/v1/namespaces/default/services/default/orders/note"
        with urllib.request.urlopen(told, timeout=30) as answer:
            assert json.load(answer)["text"] == "call ann first"
        assert "no note on billing" in command(installed, "note", "billing", *server, code=1)

        # Without the package the log cannot be interpreted, but it is preserved.
        node.kill(signal.SIGTERM)
        node.launcher = ()
        node.start()
        assert node.ended() != 0
        assert "'notes' here, which is not installed" in node.said()
        node.launcher = ("env", f"PYTHONPATH={installed}")
        node.start()
        asyncio.run(until_open(node.port))
        assert "call ann first" in command(installed, "note", "orders", *server)
    finally:
        node.kill()


@pytest.mark.timeout(400)
def test_a_cluster_uses_it_once_every_node_has_it(installed: str, tmp_path: Path) -> None:
    """A capability is rejected until every node has it, then works without another restart."""
    cluster = Cluster(tmp_path, 3)
    nodes = list(cluster.nodes.values())
    for node in nodes[:2]:
        node.launcher = ("env", f"PYTHONPATH={installed}")
    cluster.start()
    try:
        server = ("--server", nodes[0].address, "--timeout", "30")
        said = command(installed, "note", "orders", "hello", *server, code=1)
        assert "not every node of the cluster has 'notes' yet" in said
        assert nodes[2].kill(signal.SIGTERM) == 0
        nodes[2].launcher = nodes[0].launcher
        nodes[2].start()

        def is_written() -> bool:
            try:
                return "hello" in command(installed, "note", "orders", "hello", *server)
            except AssertionError:
                return False

        wait_until(is_written)
        for node in nodes:
            there = ("--server", node.address, "--timeout", "30")
            assert "hello" in command(installed, "note", "orders", *there)
    finally:
        cluster.kill()
