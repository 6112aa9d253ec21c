"""Real clusters with full disks, power cuts, paused nodes and a lost majority.

`CLUSTER_FAULTS=all` repeats the tests for the other node roles. `PAUSE_S` sets the length of a
pause, and `POWER_CUTS` the number of power cuts.
"""

from __future__ import annotations

import asyncio
import os
import re
import signal
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.clusters import Cluster, Load, has_rejoined, is_whole, until_status
from support.disks import LoopDisk, SmallDisk
from support.processes import NodeProcess

import ssgovern
from ssgovern.errors import DeadlineExceededError, SsGovernError
from ssgovern.model import Instance
from ssgovern.sdk.client.values import ClusterStatus

ALL = os.environ.get("CLUSTER_FAULTS", "") == "all"
PAUSE_S = float(os.environ.get("PAUSE_S", "6"))
POWER_CUTS = int(os.environ.get("POWER_CUTS", "1"))
WHY_NOT = "has not heard from the controller|Connection refused|nobody serves the shard"
"""The errors for shards whose primary survived, and for the other shards."""
FILLING = 1500
"""Enough 4 kB instances to exceed a log's preallocated space."""

pytestmark = pytest.mark.timeout(240 + 60 * POWER_CUTS + 2 * PAUSE_S)


def live(status: ClusterStatus) -> list[int]:
    return [node.node_id for node in status.nodes if node.live]


def more_if_asked(*roles: str) -> pytest.MarkDecorator:
    """Always test the first role; test the others only with `CLUSTER_FAULTS=all`."""
    return pytest.mark.parametrize("role", roles if ALL else roles[:1])


# --- full disks ------------------------------------------------------------------------------


@pytest.fixture
def small(tmp_path: Path) -> Iterator[dict[int, SmallDisk]]:
    disks = {number: SmallDisk(tmp_path / f"disk-{number}", "24M") for number in (1, 2, 3)}
    with ExitStack() as stack:
        for disk in disks.values():
            if reason := disk.mount():
                pytest.skip(f"may not mount a small disk: {reason}")
            stack.callback(disk.remove)
        yield disks


async def fill_the_logs(registry: ssgovern.Registry) -> None:
    """Write more than fits in a log's preallocated space."""
    filling = {"filling": "x" * 4000}
    for start in range(0, FILLING, 50):
        wanted = [
            (f"filling-{number % 40}", Instance(f"f{number}", "h", 1, metadata=filling))
            for number in range(start, start + 50)
        ]
        for outcome in await registry.register_all(wanted):
            if isinstance(outcome, SsGovernError):
                raise outcome


@more_if_asked("other", "controller")
@pytest.mark.stage("privileged")
def test_a_node_with_a_full_disk_steps_aside(
    small: dict[int, SmallDisk], tmp_path: Path, role: str
) -> None:
    """A node with a full disk leaves the in-sync sets until it has space; writes continue."""
    segments = ("--storage-segment-bytes", str(1 << 20))

    def place(number: int, _data_dir: Path) -> NodeProcess:
        return NodeProcess(small[number].place / "node", log=tmp_path / f"node-{number}.log")

    cluster = Cluster(tmp_path, 3, 0, *segments, place=place)
    cluster.start()

    async def program() -> None:
        load = Load()
        async with cluster.connect() as registry:
            before = await until_status(registry, is_whole(3))
            victim = before.controller_id
            if role == "other":
                victim = next(number for number in (1, 2, 3) if number != victim)
            async with load.on(registry):
                small[victim].fill()
                await fill_the_logs(registry)
                await until_status(registry, lambda status: status.shards_below_copies > 0)
                await load.more(300)
                small[victim].empty()
                await until_status(registry, is_whole(3))
        print(f"{load.acknowledged} writes, longest gap {load.longest_gap_s:.2f} s")

    try:
        asyncio.run(program())
    finally:
        cluster.kill()


# --- paused nodes ----------------------------------------------------------------------------


@more_if_asked("controller", "other")
def test_a_node_recovers_from_a_long_pause(three: Cluster, role: str) -> None:
    """A node resumes from a long pause without raising the term, and gets back in sync."""

    async def program() -> None:
        load = Load()
        async with three.connect() as registry:
            before = await until_status(registry, is_whole(3))
            victim = before.controller_id
            if role == "other":
                victim = next(number for number in (1, 2, 3) if number != victim)
            async with load.on(registry):
                three.nodes[victim].send(signal.SIGSTOP)
                # A fixed sleep: this is the pause itself, so there is no condition to wait for.
                await asyncio.sleep(PAUSE_S)
                async with ssgovern.connect(three.except_for(victim), timeout=30.0) as elsewhere:
                    status = await until_status(elsewhere, lambda status: len(live(status)) == 2)
                await load.more(200)
                three.nodes[victim].send(signal.SIGCONT)
                after = await until_status(registry, has_rejoined(victim, before))
            assert after.term == status.term, "who wakes up asks for no election"
        print(f"{load.acknowledged} writes, longest gap {load.longest_gap_s:.2f} s")

    asyncio.run(program())


# --- power cuts ------------------------------------------------------------------------------


@pytest.fixture
def powered(tmp_path: Path) -> Iterator[dict[int, LoopDisk]]:
    disks = {number: LoopDisk(tmp_path / f"disk-{number}") for number in (1, 2, 3)}
    with ExitStack() as stack:
        for disk in disks.values():
            stack.callback(disk.remove)
            if reason := disk.format():
                pytest.skip(f"may not make a disk: {reason}")
        yield disks


@pytest.mark.parametrize("nodes", [(1,), (1, 2, 3)], ids=["one", "all"])
@pytest.mark.stage("privileged")
def test_acknowledged_writes_survive_a_power_cut(
    powered: dict[int, LoopDisk], tmp_path: Path, nodes: tuple[int, ...]
) -> None:
    """After a power cut the cluster recovers by itself with all acknowledged writes."""

    def place(number: int, _data_dir: Path) -> NodeProcess:
        return NodeProcess(powered[number].mounted / "node", log=tmp_path / f"node-{number}.log")

    cluster = Cluster(tmp_path, 3, place=place)
    cluster.start()

    async def program() -> None:
        load = Load()
        async with cluster.connect() as registry:
            status = await until_status(registry, is_whole(3))
            async with load.on(registry):
                for _ in range(POWER_CUTS):
                    await load.more(300)
                    # Unlike in a real power cut, these nodes keep running briefly and may
                    # acknowledge a sync that ext4 dropped during its shutdown.
                    load.counts = len(nodes) == 1
                    for number in nodes:
                        powered[number].cut()
                    for number in nodes:
                        cluster.nodes[number].kill()
                    for number in nodes:
                        powered[number].power_on()
                        cluster.nodes[number].start()
                    for number in nodes:
                        await until_status(registry, has_rejoined(number, status))
                    status = await until_status(registry, is_whole(3))
                    load.counts = True
                    await load.more(100)
        print(
            f"{POWER_CUTS} power cuts, {len(load.present) + len(load.absent)} acknowledged, "
            f"longest gap {load.longest_gap_s:.2f} s"
        )

    try:
        asyncio.run(program())
    finally:
        cluster.kill()


# --- lost majority ---------------------------------------------------------------------------


async def refusal(registry: ssgovern.Registry, service: str) -> str:
    """Return why a write is refused."""
    for _ in range(3):
        with pytest.raises(SsGovernError) as refused:
            await registry.register(service, host="h", port=99, timeout=1.0)
        # A request still in flight at its deadline has no more specific error.
        if not isinstance(refused.value, DeadlineExceededError):
            break
    return str(refused.value)


def test_a_majority_is_lost(three: Cluster) -> None:
    """Without a majority, reads work and writes fail with a reason until a second node returns."""

    async def program() -> None:
        async with three.connect() as registry:
            status = await until_status(registry, is_whole(3))
            for number in range(40):
                await registry.register(f"kept-{number % 8}", host="h", port=1 + number)
            async with registry.subscribe("kept-0") as kept:
                assert len(kept.instances) == 5
                async with ssgovern.connect(
                    three.nodes[3].address, namespace="test", timeout=5.0
                ) as alone:
                    # Replicas learn of a commit slightly later.
                    for number in range(8):
                        while len(await alone.get(f"kept-{number}", stale_ok=True)) < 5:
                            await asyncio.sleep(0.01)
                    for number in (1, 2):
                        three.nodes[number].kill(signal.SIGKILL)
                    # As soon as its last lease has run out.
                    await until_status(alone, lambda status: not status.controller_heard)
                    for number in range(4):
                        there = await alone.get(f"kept-{number}", stale_ok=True, timeout=20.0)
                        assert len(there) == 5
                        assert re.search(WHY_NOT, await refusal(alone, f"kept-{number}"))
                    assert len(kept.instances) == 5

                    three.nodes[2].start()
                    await alone.register("kept-0", host="h", port=99, timeout=60.0)
                three.nodes[1].start()
                await until_status(registry, has_rejoined(1, status))
                assert len(await registry.get("kept-1")) == 5

    asyncio.run(program())
