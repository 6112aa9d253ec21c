"""A rolling upgrade from the first release, under load."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import pytest
from archives import extract
from clusters import Cluster, Load, is_whole, until_status

import ssgovern
from ssgovern.errors import UnsupportedTypeError

FIRST = Path(__file__).resolve().parent.parent / "formats" / "1" / "source.tar.xz"
CHECKS = [ssgovern.HealthCheck.ttl(60)]


@pytest.mark.timeout(240)
def test_a_cluster_upgrades_from_the_first_release(tmp_path: Path) -> None:
    """An upgrade loses no write or call; new features are rejected until all nodes are new."""
    extract(FIRST, tmp_path / "first")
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
            await until_status(registry, is_whole(3))
            async with load.on(registry):
                for node in cluster.nodes.values():
                    with pytest.raises(UnsupportedTypeError):
                        await registry.configuration.publish("orders.json", "0")
                    with pytest.raises(UnsupportedTypeError, match="supports checks"):
                        await registry.register("checked", port=1, checks=CHECKS)
                    # In a thread, so that the load and its heartbeats go on while the node stops.
                    assert await asyncio.to_thread(node.kill, signal.SIGTERM) == 0
                    await load.more(100)
                    node.launcher = ()
                    node.start()
                    await until_status(registry, is_whole(3))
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
