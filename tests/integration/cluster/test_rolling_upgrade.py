"""A rolling upgrade from the previous release, under load."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.archives import PREVIOUS_SOURCE, extract
from support.clusters import Cluster, Load, has_rejoined, is_whole, until_status
from support.forked import run_forked
from support.waiting import until

import ssgovern
from ssgovern.runtime.tasks import cancelled

RULE = b"{kind: call, service: veteran, rules: [{timeout: 1234ms}]}"


@pytest.mark.timeout(300)
def test_a_cluster_upgrades_from_the_previous_release(tmp_path: Path) -> None:
    """No instance, version or rule is lost, and an old client stays registered."""
    extract(PREVIOUS_SOURCE, tmp_path / "old")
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
            assert [instance.healthy for instance in await registry.get("veteran")] == [True]
        shown = await asyncio.to_thread(run_forked, "rules", "show", "veteran.call", env=env)
        assert "1234ms" in shown.stdout, shown.stderr

    cluster.start()
    with subprocess.Popen([*old_command, "register", "veteran", "--port", "1"], env=env) as client:
        try:
            asyncio.run(program())
        finally:
            client.kill()
            cluster.kill()
