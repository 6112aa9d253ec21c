"""A cluster started from the Kubernetes manifests grows, shrinks and survives pod replacement."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.forked import run_forked
from support.hosts import Hosts
from support.pods import NAMESPACE, Pods, generated_secrets, manifests
from support.waiting import wait_until

pytestmark = pytest.mark.timeout(900)

WAIT_S = 180.0
POD = [f"ss-govern-{number}" for number in range(4)]
COLLECTOR = "ss-govern-collector-0"


@pytest.fixture
def pods(tmp_path: Path) -> Iterator[Pods]:
    done = run_forked("cluster", "init", f"--kubernetes={NAMESPACE}", cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    secrets = generated_secrets(tmp_path / "cluster/kubernetes")
    hosts = Hosts(5)
    try:
        if reason := hosts.build():
            pytest.skip(f"may not make a network: {reason}")
        made = Pods(tmp_path, hosts, manifests(), [*POD, COLLECTOR], secrets)
        yield made
        made.kill()
    finally:
        hosts.remove()


def until_well(pods: Pods, nodes: dict[int, str]) -> None:
    """Wait until the cluster is healthy and has exactly these node ids."""

    def is_well() -> bool:
        found = json.loads(pods.exec(POD[0], "ss-govern", "cluster", "status", "--json"))
        names = {node["node_id"]: node["name"] for node in found["nodes"]}
        return found["health"] == "good" and names == nodes

    # Cheaper than asking a node that is not there yet.
    wait_until(lambda: all(map(pods.is_ready, nodes.values())), pods.logs, WAIT_S)
    wait_until(is_well, pods.logs, WAIT_S)


@pytest.mark.stage("privileged")
def test_a_cluster_of_pods(pods: Pods) -> None:
    """Three pods form a cluster, a fourth joins, a replaced pod rejoins, and a pod can leave."""
    three = {number + 1: f"ss-govern-{number}" for number in range(3)}
    pods.start(*POD[:3], COLLECTOR)
    until_well(pods, three)
    wait_until(lambda: pods.is_ready(COLLECTOR), pods.logs, WAIT_S)
    status = ("ss-govern", "telemetry", "status")
    wait_until(lambda: COLLECTOR in pods.exec(POD[0], *status), pods.logs, WAIT_S)
    assert pods.stop(COLLECTOR) == 0

    pods.start(POD[3])
    until_well(pods, {**three, 4: "ss-govern-3"})
    for name in (POD[1], POD[3]):
        assert pods.stop(name) == 0
        pods.start(name)
    until_well(pods, {**three, 4: "ss-govern-3"})

    pods.exec(POD[0], "ss-govern", "cluster", "leave", "ss-govern-3", "--wait")
    assert pods.containers[POD[3]].ended() == 0
    until_well(pods, three)

    # A candidate that lost its volume is a new node, which replaces the old one.
    pods.stop(POD[1])
    pods.lose_volume(POD[1])
    pods.start(POD[1])
    pods.exec(POD[0], "ss-govern", "cluster", "leave", "2", "--wait")
    wait_until(lambda: pods.is_ready(POD[1]), pods.logs, WAIT_S)
    pods.exec(POD[0], "ss-govern", "cluster", "candidates", "add", "ss-govern-1")
    until_well(pods, {1: "ss-govern-0", 3: "ss-govern-2", 5: "ss-govern-1"})
    # The other nodes' configuration still names the old node.
    for name in POD[:2]:
        assert pods.stop(name) == 0
        pods.containers[name].log.unlink()
        pods.start(name)
    until_well(pods, {1: "ss-govern-0", 3: "ss-govern-2", 5: "ss-govern-1"})
    for name in POD[:2]:
        assert "correct the address" not in pods.containers[name].log.read_text()
