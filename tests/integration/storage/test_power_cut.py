"""A realistic power cut: the file system of a node under load is shut down abruptly.

ext4 on a loop device can be shut down without a flush (EXT4_IOC_SHUTDOWN). Unsynced data and
directory entries are lost, as in a power failure. Skipped without permission to mount.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.disks import LoopDisk
from support.processes import NodeProcess

import ssgovern
from ssgovern.errors import SsGovernError

ROUNDS = int(os.environ.get("POWER_CUTS", "3"))
WRITERS = 16


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[LoopDisk]:
    one = LoopDisk(tmp_path / "disk")
    try:
        if reason := one.format():
            pytest.skip(f"may not make a disk: {reason}")
        yield one
    finally:
        one.remove()


async def write(
    registry: ssgovern.Registry,
    name: str,
    disk: LoopDisk,
    present: dict[str, None],
    absent: dict[str, None],
) -> None:
    """Register and deregister until the power cut, and record acknowledged writes.

    Acknowledgements after the cut are ignored, since a node without power would send none. This
    node keeps running, and a sync in flight during the ext4 shutdown may report success (the
    conversion of reserved extents is dropped without an error).
    """
    number = 0
    while disk.is_on:
        number += 1
        instance_id = f"{name}-{number}"
        one = await registry.register(
            "orders", host="h", port=1, instance_id=instance_id, ephemeral=False, timeout=1.0
        )
        if not disk.is_on:
            return
        if number % 3:
            present[instance_id] = None
        else:
            await one.deregister(timeout=1.0)
            if disk.is_on:
                absent[instance_id] = None


@pytest.mark.timeout(60 + 30 * ROUNDS)
@pytest.mark.stage("privileged")
def test_acknowledged_writes_survive_a_power_cut(disk: LoopDisk) -> None:
    """After a power cut a node starts unaided, and no acknowledged write is undone."""
    small = ("--storage-segment-bytes", str(1 << 20))
    small += ("--storage-wal-bytes-before-snapshot", str(1 << 20))
    rng = random.Random(5)
    present: dict[str, None] = {}
    absent: dict[str, None] = {}

    async def one_round(number: int, node: NodeProcess) -> None:
        async with ssgovern.connect(node.address, timeout=30.0) as registry:
            await registry.get("orders")
            until = len(present) + rng.randrange(50, 1500)
            writers = [
                asyncio.create_task(write(registry, f"r{number}w{w}", disk, present, absent))
                for w in range(WRITERS)
            ]
            async with asyncio.timeout(60):
                while len(present) < until:
                    await asyncio.sleep(0.001)
            disk.cut()
            for writer in writers:
                # The writer was rejected, lost its connection, or noticed the power cut.
                with contextlib.suppress(SsGovernError):
                    await writer
            node.kill()
            disk.power_on()
            node.start()
            there = {instance.id for instance in await registry.get("orders", timeout=60.0)}
        lost = [name for name in present if name not in there]
        back = [name for name in absent if name in there]
        assert not lost, f"{len(lost)} of {len(present)} lost: {lost[:5]}"
        assert not back, f"{len(back)} came back: {back[:5]}"

    node = NodeProcess(disk.mounted / "node", *small)
    node.start()
    try:
        for number in range(ROUNDS):
            asyncio.run(one_round(number, node))
    finally:
        node.kill()
    print(f"{ROUNDS} power cuts, {len(present) + len(absent)} acknowledged, all as promised")
