"""A cluster started from the Kubernetes manifests grows, shrinks and survives pod replacement."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from hosts import Hosts
from pods import Pods
from waiting import wait_until

pytestmark = pytest.mark.timeout(900)

WAIT_S = 180.0


@pytest.fixture
def pods(tmp_path: Path) -> Iterator[Pods]:
    shared = tmp_path / "shared"
    command = [sys.executable, "-m", "ssgovern.cli.main", "access", "init", "--cluster"]
    subprocess.run([*command, "--write", str(shared)], check=True, stdout=subprocess.DEVNULL)
    hosts = Hosts(5)
    try:
        if reason := hosts.build():
            pytest.skip(f"may not make a network: {reason}")
        made = Pods(tmp_path, hosts, shared)
        yield made
        made.kill()
    finally:
        hosts.remove()


def until_well(pods: Pods, nodes: dict[int, str]) -> None:
    """Wait until the cluster is healthy and has exactly these node ids."""

    def logs() -> str:
        return "\n".join(pods.log(number).read_text()[-2000:] for number in range(len(nodes)))

    def is_well() -> bool:
        found = json.loads(pods.exec(0, "ss-govern", "cluster", "status", "--json"))
        names = {each["node_id"]: each["name"] for each in found["nodes"]}
        return found["health"] == "good" and names == nodes

    # Cheaper than asking a node that is not there yet.
    wait_until(lambda: all(pods.is_ready(number) for number in range(len(nodes))), logs, WAIT_S)
    wait_until(is_well, logs, WAIT_S)


def test_a_cluster_of_pods(pods: Pods) -> None:
    """Three pods form a cluster, a fourth joins, a replaced pod rejoins, and a pod can leave."""
    three = {number + 1: f"ss-govern-{number}" for number in range(3)}
    pods.start(0, 1, 2)
    until_well(pods, three)

    pods.start(3)
    until_well(pods, {**three, 4: "ss-govern-3"})
    for ordinal in (1, 3):
        assert pods.stop(ordinal) == 0
        pods.start(ordinal)
    until_well(pods, {**three, 4: "ss-govern-3"})

    pods.exec(0, "ss-govern", "cluster", "leave", "ss-govern-3", "--wait")
    assert pods.ended(3) == 0
    until_well(pods, three)

    # A candidate that lost its volume is a new node, which replaces the old one.
    pods.stop(1)
    pods.lose_volume(1)
    pods.start(1)
    pods.exec(0, "ss-govern", "cluster", "leave", "2", "--wait")
    wait_until(lambda: pods.is_ready(1), pods.log(1).read_text, WAIT_S)
    pods.exec(0, "ss-govern", "cluster", "candidates", "add", "ss-govern-1")
    until_well(pods, {1: "ss-govern-0", 3: "ss-govern-2", 5: "ss-govern-1"})
    # The other nodes' configuration still names the old node.
    for ordinal in (0, 1):
        assert pods.stop(ordinal) == 0
        pods.start(ordinal)
    until_well(pods, {1: "ss-govern-0", 3: "ss-govern-2", 5: "ss-govern-1"})
