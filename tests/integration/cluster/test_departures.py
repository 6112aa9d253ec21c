"""What an operator sees of a node that has left the cluster, or that the controller rejects."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from support.archives import PREVIOUS_SOURCE, extract
from support.clusters import Cluster, is_whole, until_status
from support.forked import run_forked
from support.ports import free_port
from support.waiting import wait_until

from ssgovern import blocking
from ssgovern.errors import PermissionDeniedError
from ssgovern.sdk.telemetry.collectors import COLLECTORS
from ssgovern.wire.pb import telemetry_pb2

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path, 3)
    yield cluster
    cluster.kill()


def until_whole(cluster: Cluster) -> None:
    async def wait() -> None:
        async with cluster.connect() as registry:
            await until_status(registry, is_whole(len(cluster.nodes)))

    asyncio.run(wait())


def run(cluster: Cluster, *words: str) -> str:
    done = run_forked(*words, "--server", cluster.nodes[1].address, "--timeout", "60")
    return done.stdout + done.stderr


def test_the_collector_of_a_node_that_has_left_is_removed_for_good(cluster: Cluster) -> None:
    """It leaves the list and `doctor`, is not admitted again, and cannot stay registered."""
    leaving = cluster.add(4)
    leaving.arguments += ("--telemetry-start", "always", "--telemetry-http-port", str(free_port()))
    leaving.arguments += ("--telemetry-grpc-port", str(free_port()))
    cluster.start()
    until_whole(cluster)
    addresses = cluster.except_for(4)
    with blocking.connect(addresses, namespace=COLLECTORS.namespace, timeout=60) as registry:

        def listed() -> list[str]:
            return sorted(instance.id for instance in registry.get(COLLECTORS.service))

        wait_until(lambda: listed() == ["node-4"], leaving.said, seconds=120)
        run(cluster, "cluster", "leave", "4", "--wait")
        assert "node-4" not in run(cluster, "doctor")
        wait_until(lambda: not listed(), listed)

        # A collector that was admitted just before its node left registers afterwards.
        for collector_id in ("node-4", "node-4.2", "node-3"):
            registry.register(COLLECTORS.service, port=1, instance_id=collector_id, ephemeral=False)
        wait_until(lambda: listed() == ["node-3"], listed)

    async def ask_admission() -> None:
        request = telemetry_pb2.AdmitCollectorRequest(id="node-4", host="127.0.0.1", port=1)
        async with cluster.connect() as registry:
            telemetry = registry.capability("telemetry")
            await telemetry.ask(
                "admit", request, telemetry_pb2.AdmitCollectorResponse, repeatable=True
            )

    with pytest.raises(PermissionDeniedError, match="node 4 has left the cluster"):
        asyncio.run(ask_admission())


def test_a_node_that_is_too_old_is_named_with_the_remedy(cluster: Cluster, tmp_path: Path) -> None:
    """`cluster status`, `doctor` and the console give the reason, until the node is upgraded."""
    extract(PREVIOUS_SOURCE, tmp_path)
    http_port = free_port()
    cluster.nodes[1].arguments += ("--http-port", str(http_port))
    cluster.start()
    until_whole(cluster)
    old = cluster.nodes[3]
    old.kill(signal.SIGTERM)
    old.launcher = "env", f"PYTHONPATH={tmp_path / 'src'}"
    old.start()
    reason = "node 3 is rejected because it is too old"
    remedy = "install the release that the other nodes run on node 3"

    def console(language: str) -> str:
        headers = {"accept-language": language}
        url = f"http://127.0.0.1:{http_port}/"
        return httpx.get(url, headers=headers, follow_redirects=True, timeout=30).text

    wait_until(lambda: reason in run(cluster, "cluster", "status"), old.said)
    wait_until(lambda: reason in console("en"), lambda: console("en"))
    for shown in (run(cluster, "cluster", "status"), run(cluster, "doctor"), console("en")):
        sentences = " ".join(shown.split()).lower()
        assert reason in sentences
        assert remedy in sentences
        assert "start it, or read its log" not in sentences
    assert "节点 3 被拒绝加入：版本过旧" in console("zh")
    assert "[rejected-node]" not in run(cluster, "doctor"), "one fault gives one finding"

    old.kill(signal.SIGTERM)
    old.launcher = ()
    old.start()
    until_whole(cluster)
    assert "rejected" not in run(cluster, "cluster", "status")
