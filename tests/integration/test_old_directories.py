"""Data directories of released versions still open; `scripts/keep_format.py` packs them."""

from __future__ import annotations

import asyncio
import tarfile
from pathlib import Path

import pytest
from clusters import Cluster
from processes import NodeProcess

import ssgovern

FORMATS = Path(__file__).resolve().parent.parent / "formats"
PORTS = (17690, 17692, 17694)
VERSIONS = sorted(path.name for path in FORMATS.iterdir())


def unpack(version: str, name: str, target: Path) -> None:
    with tarfile.open(FORMATS / version / f"{name}.tar.xz") as archive:
        archive.extractall(target, filter="data")


async def check_content(registry: ssgovern.Registry, version: str) -> None:
    """Check that all data is present and writable."""
    async with registry:
        if version != "1":
            # The first release had no configuration.
            assert (await registry.config("orders.json", int)).value == 2
            assert len(await registry.configuration.history("orders.json")) == 2
        found = {each.id: each for each in await registry.get("orders")}
        assert sorted(found) == ["a", "b"]
        assert {each.weight for each in found.values()} == {50.0}
        assert dict(found["a"].metadata) == {"lane": "gray"}
        assert (found["a"].enabled, found["b"].enabled) == (True, False)
        [leased] = await registry.get("billing")
        assert leased.lease_ms == 3_600_000
        await registry.update("orders", "a", weight=5.0, any_owner=True)
        await registry.register("orders", port=9000, host="10.0.0.9", instance_id="new")
        found = {each.id: each for each in await registry.get("orders")}
        assert sorted(found) == ["a", "b", "new"]
        assert found["a"].weight == 5.0


@pytest.mark.parametrize("version", VERSIONS)
def test_one_node_opens_what_an_older_version_wrote(version: str, tmp_path: Path) -> None:
    """An old directory keeps its instances, operator overrides, leases and access rules."""
    unpack(version, "alone", tmp_path)
    node = NodeProcess(tmp_path / "node-1")
    node.start()
    try:
        token = (tmp_path / "token").read_text()
        registry = ssgovern.connect(node.address, token=token, timeout=60.0)
        asyncio.run(check_content(registry, version))
    finally:
        node.kill()


@pytest.mark.parametrize("version", VERSIONS)
def test_a_cluster_opens_what_an_older_version_wrote(version: str, tmp_path: Path) -> None:
    """Three nodes start from an older version's directories, at their original addresses."""
    unpack(version, "three", tmp_path)
    cluster = Cluster(
        tmp_path, 3, place=lambda number, data: NodeProcess(data, port=PORTS[number - 1])
    )
    cluster.start()
    try:
        addresses = cluster.addresses
        asyncio.run(check_content(ssgovern.connect(addresses, timeout=60.0), version))
    finally:
        cluster.kill()
