"""The command line against real clusters, in real processes."""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from support.clusters import Cluster
from support.forked import run_forked
from support.ports import free_port
from support.processes import NodeProcess

TIMEOUT_S = 180.0


@pytest.mark.parametrize("nodes", [2, 3, 4] if os.environ.get("CLUSTER_FAULTS") else [3])
def test_the_demonstration_of_a_cluster_loses_nothing(nodes: int, tmp_path: Path) -> None:
    """The cluster demo kills a primary, verifies that nothing is lost, and cleans up."""
    done = run_forked(
        "demo",
        "--nodes",
        str(nodes),
        "--exit",
        "-d",
        str(tmp_path / "demo"),
        "-p",
        str(free_port(10 * nodes - 1)),
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "another node took over" in done.stdout
    assert "Nothing was lost: 4 instances as before" in done.stdout
    assert done.stderr == ""


def status_when(address: str, holds: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
    """Poll the status until it meets a condition."""
    until = time.monotonic() + TIMEOUT_S / 2
    while True:
        asked = run_forked("cluster", "status", "--json", "--server", address, "--timeout", "30")
        found = json.loads(asked.stdout) if asked.returncode == 0 else {}
        if found and holds(found):
            return dict(found)
        assert time.monotonic() < until, asked.stdout + asked.stderr
        # Each poll starts an interpreter; without a pause they would occupy a core.
        time.sleep(0.5)


def is_good(nodes: int) -> Callable[[dict[str, Any]], bool]:
    return lambda found: found["health"] == "good" and len(found["nodes"]) == nodes


@pytest.mark.timeout(240)
def test_a_dead_candidate_is_replaced_as_the_guide_says(three: Cluster, tmp_path: Path) -> None:
    """Joining, `candidates add`, `candidates remove` and `leave` replace a dead candidate."""
    ask = three.nodes[1].address
    status_when(ask, is_good(3))
    three.nodes[3].kill(signal.SIGKILL)
    status_when(ask, lambda found: found["health"] == "degraded" and found["controller_id"] != 3)

    file, port = tmp_path / "4.toml", free_port()
    written = run_forked(
        *("cluster", "join", "--to", ask, "--port", str(port), "-d", str(tmp_path / "node-4")),
        *("--write", str(file)),
    )
    assert written.stdout == f"{file} is for node 4: ss-govern server --config {file}\n"
    four = NodeProcess(tmp_path / "node-4", "--config", str(file))
    four.port, four.address = port, f"127.0.0.1:{port}"
    three.nodes[4] = four
    four.start()
    status_when(ask, lambda found: any(node["node_id"] == 4 for node in found["nodes"]))

    for *said, answer in (
        ("candidates", "add", "4", "Node 4 is a candidate now."),
        ("candidates", "remove", "n3", "Node 3 is no longer a candidate."),
        ("leave", "n3", "Node 3 (n3) was asked to leave."),
    ):
        done = run_forked("cluster", *said, "--server", ask, "--timeout", "30")
        assert done.stdout == f"{answer}\n", done.stderr
    found = status_when(ask, is_good(3))
    assert found["candidates"] == [1, 2, 4]
    assert found["node_id_next"] == 5
