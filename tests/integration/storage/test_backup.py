"""The backup, restore and repair commands, on the data directories of real nodes."""

from __future__ import annotations

import asyncio
import json
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from support.clusters import Cluster, Load, has_rejoined, is_whole, until_status
from support.forked import run_forked
from support.processes import NodeProcess
from support.waiting import until

import ssgovern
from ssgovern.sdk.client.values import ClusterStatus

PATIENCE = ("--session-ttl-ms", "3600000", "--session-close-grace-ms", "3600000")


def command(*arguments: object, code: int = 0) -> str:
    """Run a command of ss-govern; return what it printed."""
    done = run_forked(*map(str, arguments))
    assert done.returncode == code, f"{arguments}: {done.returncode} {done.stdout}{done.stderr}"
    return done.stdout + done.stderr


async def commanded(*arguments: object, code: int = 0) -> str:
    """Run a command without blocking the loop."""
    return await asyncio.to_thread(lambda: command(*arguments, code=code))


@pytest.fixture
def nodes() -> Iterator[list[NodeProcess]]:
    started: list[NodeProcess] = []
    yield started
    for node in started:
        node.kill(signal.SIGKILL)


async def listed(registry: ssgovern.Registry) -> dict[str, set[str]]:
    """Return the ids of all instances of the load, by service."""
    found: dict[str, set[str]] = {}
    for number in range(12):
        found[f"orders-{number}"] = {
            instance.id for instance in await registry.get(f"orders-{number}")
        }
    return found


def running(
    data_dir: Path, nodes: list[NodeProcess], *arguments: str, port: int = 0
) -> NodeProcess:
    node = NodeProcess(data_dir, *arguments, port=port)
    nodes.append(node)
    node.start()
    return node


def connect(node: NodeProcess) -> ssgovern.Registry:
    return ssgovern.connect(node.address, namespace="test", timeout=60.0)


@pytest.mark.timeout(240)
def test_writes_acknowledged_before_a_backup_are_restored(
    three: Cluster, nodes: list[NodeProcess], tmp_path: Path
) -> None:
    """A backup under load has every instance present throughout, and none removed before it."""
    file, restored = tmp_path / "b.ssgb", tmp_path / "restored"
    before: dict[tuple[str, str], Any] = {}
    gone: list[tuple[str, str]] = []
    still: list[tuple[str, str]] = []

    async def take() -> None:
        load = Load()
        async with three.connect() as registry:
            await until_status(registry, is_whole(3))
            for number in range(100):
                service, name = f"orders-{number % 12}", f"kept-{number}"
                kept = await registry.register(service, host="h", port=1, instance_id=name)
                load.present[service, name] = kept
            async with load.on(registry):
                await load.more(200)
                before.update(load.present)
                gone.extend(load.absent)
                servers = ",".join(three.addresses)
                # The remaining output is for humans, such as a notice of a lost connection.
                document, *_ = (
                    await commanded("backup", file, "-s", servers, "--json")
                ).splitlines()
                said = json.loads(document)
                still.extend(place for place in before if place in load.present)
                await load.more(50)
            assert len(said["shards"]) == 256
            assert [node["id"] for node in said["cluster"]["nodes"]] == [1, 2, 3]
            assert await registry.cluster_status()

    async def compare() -> None:
        node = running(restored, nodes, *PATIENCE)
        async with connect(node) as registry:
            found = await listed(registry)
        missing = [place for place in still if place[1] not in found[place[0]]]
        back = [place for place in gone if place[1] in found[place[0]]]
        assert not missing
        assert not back
        assert len(still) >= 100

    asyncio.run(take())
    assert "verified" in command("backup", file, "--verify")
    assert "already exists" in command("backup", file, "-s", three.addresses[0], code=2)
    assert "256 of 256" in command("restore", file, "--data-dir", restored)
    assert "not empty" in command("restore", file, "--data-dir", restored, code=2)
    asyncio.run(compare())


@pytest.mark.timeout(180)
def test_cluster_settings_return_with_the_cluster(three: Cluster, tmp_path: Path) -> None:
    """Both kinds of backup hold the settings, and the restored node founds with them."""
    flags = "--copies 2 --min-in-sync 1 --moves-max 5 --fence-after-ms 9000 --lost-after-ms 70000"
    again = Cluster(tmp_path / "again", 3)

    async def settings_of(cluster: Cluster, *changes: str) -> object:
        async with cluster.connect() as registry:
            await until_status(registry, is_whole(3))
            await commanded("cluster", "settings", "-s", cluster.addresses[0], *changes)
            await until_status(registry, lambda status: status.moves_max == 5)
        shown = await commanded("cluster", "settings", "-s", cluster.addresses[0], "--json")
        return json.loads(shown)

    before = asyncio.run(settings_of(three, *flags.split()))
    summary = command("backup", tmp_path / "online.ssgb", "-s", three.addresses[0])
    assert flags in summary
    assert "the cluster secret" in summary
    three.kill()
    directories = [f"--data-dir={node.data_dir}" for node in three.nodes.values()]
    assert flags in command("backup", tmp_path / "offline.ssgb", *directories)
    said = command("restore", tmp_path / "offline.ssgb", "--data-dir", again.nodes[1].data_dir)
    assert "server --config FILE" in said
    try:
        again.start()
        assert asyncio.run(settings_of(again)) == before
    finally:
        again.kill()


@pytest.mark.timeout(240)
def test_clients_resynchronize_after_a_restore(nodes: list[NodeProcess], tmp_path: Path) -> None:
    """After a restore, a client refreshes its list and re-registers without a failed call."""
    file, old, new = tmp_path / "b.ssgb", tmp_path / "old", tmp_path / "new"

    async def program() -> None:
        node = running(old, nodes)
        async with connect(node) as registry, connect(node) as other:
            await other.register(
                "orders", host="10.0.0.9", port=9, instance_id="c", ephemeral=False
            )
            await registry.register("orders", host="10.0.0.1", port=1, instance_id="a")
            async with registry.subscribe("orders") as orders:
                await until(lambda: ids(orders) == ["a", "c"], 60)
                await commanded("backup", file, "-s", node.address)
                # The following writes are not in the backup.
                await registry.register("orders", host="10.0.0.1", port=2, instance_id="b")
                await other.deregister("orders", "c")
                await until(lambda: ids(orders) == ["a", "b"], 60)
                node.kill(signal.SIGKILL)
                await commanded("restore", file, "--data-dir", new)
                running(new, nodes, port=node.port)
                await until(lambda: ids(orders) == ["a", "b", "c"], 60)
                found = sorted(instance.id for instance in await registry.get("orders"))
                assert found == ["a", "b", "c"]

    asyncio.run(program())


def ids(subscription: Any) -> list[str]:
    return sorted(instance.id for instance in subscription.instances)


def damage(data_dir: Path, log: str = "wal", at: int = 0) -> None:
    """Flip a bit in a log, by default in the middle of the written data."""
    path = max((data_dir / log).iterdir())
    content = bytearray(path.read_bytes())
    written = len(content.rstrip(b"\0"))
    content[at or written // 2] ^= 4
    path.write_bytes(content)


@pytest.mark.timeout(240)
def test_a_damaged_node_repairs_and_is_back_in_sync(three: Cluster) -> None:
    """A damaged node refuses to start, suggests a repair, and then recovers all its data."""

    async def program() -> None:
        load = Load()
        async with three.connect() as registry:
            await until_status(registry, is_whole(3))
            async with load.on(registry):
                await load.more(300)
                victim = three.nodes[2]
                victim.kill(signal.SIGKILL)
                damage(victim.data_dir)
                victim.start()
                assert victim.ended() == 1
                assert "ss-govern fsck" in victim.said()
                said = await commanded("fsck", "-d", victim.data_dir, code=1)
                assert "may have lost entries" in said
                said = await commanded("fsck", "-d", victim.data_dir, "--repair")
                assert "fetches" in said
                assert list(victim.data_dir.glob("set-aside-*/wal.*"))
                victim.start()
                await load.more(100)
                await until_status(registry, is_whole(3))
                assert not (victim.data_dir / "damaged.json").exists()
            # The repaired copy must be complete without the other nodes.
            three.nodes[1].kill(signal.SIGKILL)
            await load.check(registry)

    asyncio.run(program())


@pytest.mark.timeout(240)
def test_a_single_node_asks_before_it_loses_anything(
    nodes: list[NodeProcess], tmp_path: Path
) -> None:
    """Repairing a single node requires accepting data loss; its clients then re-register."""
    data_dir = tmp_path / "data"

    async def program() -> None:
        node = running(data_dir, nodes)
        async with connect(node) as registry:
            for number in range(20):
                await registry.register("orders", host="10.0.0.1", port=1 + number)
            node.kill(signal.SIGKILL)
            damage(data_dir)
            assert "--accept-loss" in await commanded("fsck", "-d", data_dir, code=1)
            assert "--accept-loss" in await commanded("fsck", "-d", data_dir, "--repair", code=2)
            await commanded("fsck", "-d", data_dir, "--repair", "--accept-loss")
            assert "Nothing is damaged" in await commanded("fsck", "-d", data_dir)
            node.start()

            async with asyncio.timeout(60):
                while len(await registry.get("orders")) != 20:
                    await asyncio.sleep(0.05)

    asyncio.run(program())


@pytest.mark.timeout(240)
def test_a_candidate_that_lost_its_votes_must_be_added_again(
    three: Cluster,
) -> None:
    """A candidate that lost its votes serves shards but does not vote until it is re-added."""

    async def program() -> None:
        load = Load()
        async with three.connect() as registry:
            status = await until_status(registry, is_whole(3))
            async with load.on(registry):
                victim = three.nodes[2]
                victim.kill(signal.SIGKILL)
                damage(victim.data_dir, "metadata", at=200)
                victim.start()
                assert victim.ended() == 1
                said = await commanded("fsck", "-d", victim.data_dir, "--repair")
                assert "To let it vote again, remove and re-add it" in said
                for _ in range(2):
                    victim.start()
                    status = await until_status(registry, has_rejoined(2, status))
                    assert (victim.data_dir / "damaged.json").exists()
                    victim.kill(signal.SIGKILL)
                victim.start()
                status = await until_status(registry, has_rejoined(2, status))
                assert status.controller_id != 2, "it leads without its votes"
                await registry.cluster_candidates(remove=2)
                await registry.cluster_candidates(add=2)
                await until_status(registry, lambda status: sorted(status.candidates) == [1, 2, 3])
                await load.more(50)

    asyncio.run(program())


@pytest.mark.timeout(600)
def test_the_procedures_end_with_three_copies_of_every_write(
    three: Cluster, tmp_path: Path
) -> None:
    """The manual's order: a lost majority, then no candidate left, then the restore."""
    load = Load()

    async def operate(cluster: Cluster, *arguments: object) -> None:
        await commanded("cluster", *arguments, "-s", ",".join(cluster.addresses), "--timeout", 60)

    async def check(cluster: Cluster) -> None:
        async with cluster.connect() as registry:
            await until_status(registry, serves_with(3), 120)
            status = await until_status(registry, lambda status: len(status.candidates) == 3)
            assert (status.copies, status.min_in_sync, len(status.nodes)) == (3, 2, 3)
            await load.check(registry)
            await registry.register("later", host="10.0.0.1", port=1)

    async def lose_a_majority() -> None:
        one, two, survivor = three.nodes.pop(1), three.nodes.pop(2), three.nodes[3]
        one.kill(signal.SIGKILL)
        survivor.kill(signal.SIGKILL)
        answered = await commanded("cluster", "recover", "-d", survivor.data_dir, code=2)
        assert "node 2 answers" in answered
        two.kill(signal.SIGKILL)
        await commanded("cluster", "recover", "-d", survivor.data_dir, "--yes")
        survivor.start()
        for number in (4, 5):
            three.add(number).start()
        async with three.connect() as registry:
            await until_status(registry, lambda status: len(status.nodes) == 5)
        await operate(three, "leave", 1, 2, "--wait")
        for number in (4, 5):
            await operate(three, "candidates", "add", number)
        await check(three)

    async def rebuild() -> None:
        three.kill()
        again = Cluster(tmp_path / "again", 3)
        await commanded(
            "backup",
            tmp_path / "left.ssgb",
            "-d",
            three.nodes[4].data_dir,
            "--accept=missing-shards",
            "--accept=no-users",
        )
        await commanded(
            "restore", tmp_path / "left.ssgb", "--revive-credentials", "-d", again.nodes[1].data_dir
        )
        try:
            again.start()
            await check(again)
        finally:
            again.kill()

    async def program() -> None:
        async with three.connect() as registry:
            await until_status(registry, is_whole(3))
            for number in range(120):
                service, name = f"orders-{number % 12}", f"kept-{number}"
                load.present[service, name] = await registry.register(
                    service, host="h", port=1, instance_id=name, ephemeral=False
                )
        # No client is left that could register a lost instance again.
        await lose_a_majority()
        await rebuild()

    asyncio.run(program())


@pytest.mark.timeout(300)
def test_a_lost_majority_of_candidates_is_recovered(three: Cluster, tmp_path: Path) -> None:
    """After recovery one candidate is the sole voter, the other follows, and no data is lost."""

    async def program() -> None:
        load = Load()
        async with three.connect() as registry:
            await until_status(registry, is_whole(3))
            async with load.on(registry):
                await load.more(100)
            one, two, survivor = three.nodes[1], three.nodes[2], three.nodes[3]
            one.kill(signal.SIGKILL)
            survivor.kill(signal.SIGKILL)
            two.kill(signal.SIGKILL)
            one.data_dir.rename(tmp_path / "burnt")
            del three.nodes[1]
            await commanded("cluster", "recover", "-d", survivor.data_dir, "--yes")
            await commanded("cluster", "rejoin", "-d", two.data_dir)
            survivor.start()
            two.start()
            await until_status(registry, serves_with(2))
            status = await registry.cluster_status()
            assert status.candidates == (3,)
            await load.check(registry)
            for number in range(20):
                await registry.register("later", host="10.0.0.1", port=1 + number)
            await registry.cluster_candidates(add=2)
            await registry.cluster_leave(1)
            three.add(4).start()
            await until_status(registry, is_whole(3))
            await load.check(registry)
            assert len(await registry.get("later")) == 20

    asyncio.run(program())


def serves_with(nodes: int) -> Callable[[ClusterStatus], bool]:
    """Return whether this many nodes are up, and each shard has a primary and as many copies."""

    def holds(status: ClusterStatus) -> bool:
        live = [node for node in status.nodes if node.live]
        return (
            status.controller_heard
            and len(live) == nodes
            and not status.shards_unavailable
            and all(node.in_sync == status.shards_total for node in live)
        )

    return holds
