"""A real node with a full disk, and a real node that is paused."""

from __future__ import annotations

import asyncio
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.disks import SmallDisk
from support.nodes import Raw
from support.processes import NodeProcess

import ssgovern
from ssgovern.errors import DiskFullError


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A file system of 3 MiB."""
    place = tmp_path / "disk"
    place.mkdir()
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=3M", "tmpfs", str(place)],
        capture_output=True,
        check=False,
    )
    if mounted.returncode != 0:
        pytest.skip(f"may not mount a small disk: {mounted.stderr.decode().strip()}")
    yield place
    subprocess.run(["umount", "--lazy", str(place)], check=True)


async def fill(registry: ssgovern.Registry, held: list[str]) -> None:
    """Register large instances for ever; note which were acknowledged."""
    while True:
        one = await registry.register(
            "orders",
            host="h",
            port=1 + len(held),
            metadata={"filling": "x" * 4000},
            timeout=3.0 if held else 30.0,
        )
        held.append(one.instance.id)


@pytest.mark.stage("privileged")
def test_a_full_disk_refuses_writes_and_loses_nothing(small_disk: Path) -> None:
    """Writes are refused and reads answered while the disk is full; then both work again."""
    node = NodeProcess(small_disk / "node")
    node.start()

    async def program() -> None:
        async with ssgovern.connect(node.address, timeout=30.0) as registry:
            held: list[str] = []
            with pytest.raises(DiskFullError):
                await fill(registry, held)
            assert len(held) > 100
            assert "no space" in (await registry.status()).writes_refused
            assert sorted(held) == [instance.id for instance in await registry.get("orders")]

            subprocess.run(["mount", "-o", "remount,size=32M", str(small_disk)], check=True)
            one = await registry.register("orders", host="h", port=60_000, timeout=30.0)
            assert not (await registry.status()).writes_refused
            held.append(one.instance.id)

            node.kill(signal.SIGKILL)
            node.start()
            assert {*held} <= {
                instance.id for instance in await registry.get("orders", timeout=30.0)
            }

    try:
        asyncio.run(program())
    finally:
        node.kill()


@pytest.mark.stage("privileged")
def test_a_node_that_is_killed_on_a_full_disk_starts_there(small_disk: Path) -> None:
    """A node starts on a full disk, serves reads, and accepts writes once there is space."""
    node = NodeProcess(small_disk / "node")
    node.start()

    async def program() -> None:
        async with ssgovern.connect(node.address, timeout=30.0) as registry:
            held: list[str] = []
            with pytest.raises(DiskFullError):
                await fill(registry, held)
            for _ in range(2):
                node.kill(signal.SIGKILL)
                SmallDisk(small_disk, "3M").fill()
                node.start()
                found = await registry.get("orders", timeout=30.0)
                assert sorted(held) == [instance.id for instance in found]
                with pytest.raises(DiskFullError):
                    await registry.register("orders", host="h", port=60_000, timeout=1.0)
                assert "no space" in (await registry.status()).writes_refused

            subprocess.run(["mount", "-o", "remount,size=32M", str(small_disk)], check=True)
            async with asyncio.timeout(30.0):
                while (await registry.status()).writes_refused:
                    await asyncio.sleep(0.05)
            one = await registry.register("orders", host="h", port=60_000, timeout=30.0)
            assert {*held, one.instance.id} == {
                instance.id for instance in await registry.get("orders")
            }

    try:
        asyncio.run(program())
    finally:
        node.kill()


def test_a_paused_node_expires_no_session(tmp_path: Path) -> None:
    """Pausing a node for longer than a session's TTL does not expire the session."""
    node = NodeProcess(
        tmp_path / "node", "--session-ttl-ms", "1000", "--session-heartbeat-interval-ms", "250"
    )
    node.start()

    async def program() -> None:
        async with (
            ssgovern.connect(node.address, timeout=30.0) as registry,
            ssgovern.connect(node.address, timeout=30.0) as watcher,
        ):
            await registry.register("orders", host="h", port=1)
            async with watcher.subscribe("orders") as orders:
                assert len(orders.instances) == 1
                node.send(signal.SIGSTOP)
                # A fixed sleep: this is the pause itself, so there is no condition to wait for.
                await asyncio.sleep(2.5)
                node.send(signal.SIGCONT)
                assert len(await watcher.get("orders")) == 1
                assert (await watcher.status()).expirations == 0
                assert len(orders.instances) == 1

    try:
        asyncio.run(program())
    finally:
        node.kill()


def test_more_clients_than_a_shell_allows_files(tmp_path: Path) -> None:
    """A node serves more connections than the limit of open files that it was started with."""
    few_files = ("sh", "-c", 'ulimit -Sn 100 && exec "$@"', "sh")
    node = NodeProcess(tmp_path / "node", launcher=few_files)
    node.start()

    async def program() -> None:
        async with ssgovern.connect(node.address, timeout=30.0) as registry:
            await registry.status()
        clients = [
            Raw(*await asyncio.open_connection(node.host, node.port), f"client-{number}")
            for number in range(150)
        ]
        for client in clients:
            await client.hello()
        for client in clients:
            client.close()

    try:
        asyncio.run(program())
    finally:
        assert node.kill(signal.SIGTERM) == 0
