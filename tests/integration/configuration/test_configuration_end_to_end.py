"""Configuration in clusters of real processes: killed under a load, backed up and restored."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import pytest
from integration.storage.test_backup import commanded
from support.clusters import Cluster, has_rejoined, is_whole, until_status
from support.processes import NodeProcess

import ssgovern
from ssgovern.errors import InvalidArgumentError

NAME = "orders.json"


class Publishing:
    """Publishes consecutive numbers, each conditional on the previous version."""

    def __init__(self, registry: ssgovern.Registry) -> None:
        self._configuration = registry.configuration
        self.published: list[str] = []

    async def more(self, count: int) -> None:
        for _ in range(count):
            text = str(len(self.published) + 1)
            version = await self._configuration.publish(NAME, text, if_version=len(self.published))
            self.published.append(text)
            assert version.version == len(self.published)


@pytest.mark.timeout(240)
def test_killed_nodes_lose_no_version_and_no_follower(three: Cluster) -> None:
    """Killing any node leaves no gap in the versions, and subscribers keep receiving them."""

    async def program() -> None:
        async with three.connect() as registry, three.connect() as other:
            status = await until_status(registry, is_whole(3))
            publishing = Publishing(registry)
            await publishing.more(5)
            followed = await other.config(NAME, int)
            for node_id, node in three.nodes.items():
                node.kill(signal.SIGKILL)
                await publishing.more(20)
                node.start()
                status = await until_status(registry, has_rejoined(node_id, status))
            async with asyncio.timeout(10.0):
                while followed.value != len(publishing.published):
                    await followed.changed()
            told = await other.configuration.history(NAME)
            assert [version.version for version in told] == list(range(65, 0, -1))
            texts = [
                (await other.configuration.get(NAME, version.version)).text for version in told
            ]
            assert texts[::-1] == publishing.published

    asyncio.run(program())


@pytest.mark.timeout(240)
def test_killed_nodes_tear_no_release(three: Cluster) -> None:
    """Whichever node is killed, a program sees each release atomically and gets the last one."""
    names = [f"shop/{letter}.json" for letter in "abcdefgh"]

    async def program() -> None:
        async with three.connect() as registry, three.connect() as other:
            status = await until_status(registry, is_whole(3))
            release = registry.configuration.release
            await release("0", dict.fromkeys(names, "0"))
            followed = await other.config_prefix("shop/", int)
            seen: list[set[int]] = [{*followed.values.values()}]
            followed.on_change(lambda _change: seen.append({*followed.values.values()}))
            number = 0
            for node_id, node in three.nodes.items():
                node.kill(signal.SIGKILL)
                for _ in range(5):
                    number += 1
                    await release(str(number), dict.fromkeys(names, str(number)))
                node.start()
                status = await until_status(registry, has_rejoined(node_id, status))
            async with asyncio.timeout(10.0):
                while followed.values != dict.fromkeys(names, number):
                    await followed.changed()
            assert [versions for versions in seen if len(versions) != 1] == []
            assert len(seen) > 5

    asyncio.run(program())


@pytest.mark.timeout(120)
@pytest.mark.stage("smoke")
def test_a_backup_includes_configuration_history(tmp_path: Path) -> None:
    """Restored configuration keeps its history and continues from its last version."""
    node = NodeProcess(tmp_path / "node")
    restored = NodeProcess(tmp_path / "restored")
    file = tmp_path / "all.ssgb"

    async def program() -> None:
        async with ssgovern.connect(node.address, timeout=60.0) as registry:
            await registry.configuration.publish(NAME, "1")
            await registry.configuration.publish(NAME, "2")
            await commanded("backup", "--server", node.address, file)
        await commanded("restore", file, "--data-dir", restored.data_dir)
        restored.start()
        async with ssgovern.connect(restored.address, timeout=60.0) as registry:
            assert (await registry.config(NAME, int)).value == 2
            assert len(await registry.configuration.history(NAME)) == 2
            assert (await registry.configuration.restore(NAME, 1)).version == 3

    node.start()
    try:
        asyncio.run(program())
    finally:
        node.kill()
        restored.kill()


@pytest.mark.timeout(120)
def test_a_group_schema_is_enforced_on_every_node(tmp_path: Path) -> None:
    """A group's schema is enforced even by nodes that must fetch it from another node."""
    cluster = Cluster(tmp_path, 1, 2, "--cluster-copies", "1")
    cluster.start()

    async def program() -> None:
        async with cluster.connect() as registry:
            await until_status(registry, is_whole(3))
            publish = registry.configuration.publish
            await publish(".schema.json", '{"required": ["pool"]}')
            for number in range(12):
                await publish(f"{number}.yaml", "pool: 1")
                with pytest.raises(InvalidArgumentError, match="'pool' is a required property"):
                    await publish(f"{number}.yaml", "pol: 1")

    try:
        asyncio.run(program())
    finally:
        cluster.kill()
