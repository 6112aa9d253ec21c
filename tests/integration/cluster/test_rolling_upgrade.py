"""Rolling upgrades from earlier releases, under load."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.archives import extract
from support.clusters import Cluster, Load, has_rejoined, is_whole, until_status
from support.forked import run_forked
from support.waiting import until

import ssgovern
from ssgovern.errors import UnsupportedTypeError
from ssgovern.runtime.tasks import cancelled

FORMATS = Path(__file__).resolve().parents[2] / "formats"
RULE = b"{kind: call, service: veteran, rules: [{timeout: 1234ms}]}"
CHECKS = [ssgovern.HealthCheck.ttl(60)]


@pytest.mark.timeout(240)
def test_a_cluster_upgrades_from_the_first_release(tmp_path: Path) -> None:
    """An upgrade loses no write or call; new features are rejected until all nodes are new."""
    extract(FORMATS / "1" / "source.tar.xz", tmp_path / "first")
    cluster = Cluster(tmp_path, 3)
    for node in cluster.nodes.values():
        # The first release rejects the settings with which all tests keep telemetry off.
        node.launcher = (
            "env",
            *("-u", "SS_GOVERN_TELEMETRY_START", "-u", "SS_GOVERN_REPORT"),
            f"PYTHONPATH={tmp_path / 'first' / 'src'}",
        )

    async def program() -> None:
        load = Load()
        async with cluster.connect() as registry:
            status = await until_status(registry, is_whole(3))
            async with load.on(registry):
                for node_id, node in cluster.nodes.items():
                    with pytest.raises(UnsupportedTypeError):
                        await registry.configuration.publish("orders.json", "0")
                    with pytest.raises(UnsupportedTypeError, match="supports checks"):
                        await registry.register("checked", port=1, checks=CHECKS)
                    # In a thread, so that the load and its heartbeats go on while the node stops.
                    assert await asyncio.to_thread(node.kill, signal.SIGTERM) == 0
                    await load.more(100)
                    node.launcher = ()
                    node.start()
                    status = await until_status(registry, has_rejoined(node_id, status))
                await publish(registry)
                checked = await registry.register("checked", port=1, checks=CHECKS)
                assert (await checked.report_check()).healthy
                await load.more(100)
        print(f"{load.acknowledged} writes, longest gap {load.longest_gap_s:.2f} s")

    cluster.start()
    try:
        asyncio.run(program())
    finally:
        cluster.kill()


@pytest.mark.timeout(300)
def test_a_cluster_upgrades_from_the_release_with_telemetry(tmp_path: Path) -> None:
    """From 7efdc27b no instance, version or rule is lost, and its client stays registered."""
    extract(FORMATS / "3" / "source.tar.xz", tmp_path / "old")
    old = {"PYTHONPATH": str(tmp_path / "old" / "src"), "SS_GOVERN_TIMEOUT": "60"}
    cluster = Cluster(tmp_path, 3)
    for node in cluster.nodes.values():
        node.launcher = ("env", f"PYTHONPATH={old['PYTHONPATH']}")
    old_command = [sys.executable, "-m", "ssgovern.cli.main"]
    env = {**os.environ, **old, "SS_GOVERN_SERVER": ",".join(cluster.addresses)}
    env["SS_GOVERN_NAMESPACE"] = "test"
    published: list[int] = []

    async def keep_publishing(registry: ssgovern.Registry) -> None:
        while True:
            version = await registry.configuration.publish("count.json", str(len(published)))
            published.append(version.version)
            await asyncio.sleep(0.1)

    async def upgrade(registry: ssgovern.Registry, load: Load) -> None:
        status = await until_status(registry, is_whole(3))
        for node_id, node in cluster.nodes.items():
            with pytest.raises(UnsupportedTypeError):
                await registry.saga("early", [("stock", {})], wait=0)
            assert await asyncio.to_thread(node.kill, signal.SIGTERM) == 0
            await load.more(100)
            node.launcher = ()
            node.start()
            status = await until_status(registry, has_rejoined(node_id, status))

    async def program() -> None:
        load = Load()
        async with cluster.connect() as registry, registry.subscribe("veteran") as veteran:
            await until_status(registry, is_whole(3))
            await until(lambda: bool(veteran.instances))
            apply = [*old_command, "rules", "apply", "-"]
            await asyncio.to_thread(subprocess.run, apply, input=RULE, env=env, check=True)
            async with load.on(registry):
                publishing = asyncio.create_task(keep_publishing(registry))
                await upgrade(registry, load)
                assert not publishing.done(), publishing.exception()
                await cancelled(publishing)
            assert published == list(range(1, len(published) + 1))
            kept = await registry.configuration.get("count.json")
            assert kept.version - published[-1] in (0, 1), "only the cancelled one is unknown"
            assert [each.healthy for each in await registry.get("veteran")] == [True]
        shown = await asyncio.to_thread(run_forked, "rules", "show", "veteran.call", env=env)
        assert "1234ms" in shown.stdout, shown.stderr

    cluster.start()
    with subprocess.Popen([*old_command, "register", "veteran", "--port", "1"], env=env) as client:
        try:
            asyncio.run(program())
        finally:
            client.kill()
            cluster.kill()


async def publish(registry: ssgovern.Registry) -> None:
    """Publish as soon as the cluster has noticed that all its nodes are new."""
    async with asyncio.timeout(30.0):
        while True:
            try:
                version = await registry.configuration.publish("orders.json", "1")
            except UnsupportedTypeError:
                await asyncio.sleep(0.1)
            else:
                break
    assert version.version == 1
    assert (await registry.config("orders.json", int)).value == 1
