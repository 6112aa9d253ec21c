"""A complete node across restarts, on a simulated machine."""

from __future__ import annotations

import asyncio

import pytest
from support.builders import BILLING
from support.nodes import RefusedError, config_of, run_world, serving

from ssgovern.errors import ErrorCode, UnauthenticatedError, UnavailableError
from ssgovern.model import SHARDS
from ssgovern.server.node.config.load import load_config
from ssgovern.server.node.node import Node, NodeReady
from ssgovern.server.node.shards.recovery import StartProgress
from ssgovern.wire.frames import MessageType
from ssgovern_sim.world.disk import UNLIMITED
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

DATA = "/data"


def test_acknowledged_writes_survive_a_clean_stop() -> None:
    """Acknowledged writes and sessions survive a clean restart."""

    async def first(runtime: SimRuntime) -> None:
        async with serving(config_of(DATA), runtime) as stage:
            client = await stage.client("a")
            await client.register("one", "two")
            await client.register("three", key=BILLING)
            assert (await client.deregister("two")).removed

    async def second(runtime: SimRuntime) -> None:
        async with serving(config_of(DATA), runtime) as stage:
            # Only the epoch starts of empty shards remain to be replayed.
            assert stage.ready.entries_replayed < SHARDS
            client = await stage.connect("a")
            assert (await client.hello()).resumed
            assert await client.ids() == ["one"]
            assert await client.ids(BILLING) == ["three"]

    run_world(0, first, second)


@pytest.mark.parametrize("seed", range(5))
def test_acknowledged_writes_survive_a_power_cut(seed: int) -> None:
    """Every acknowledged write survives a power cut."""
    acknowledged: list[str] = []

    async def load(runtime: SimRuntime) -> None:
        async with serving(config_of(DATA), runtime) as stage:
            client = await stage.client("a")
            for n in range(1000):
                await client.register(f"i{n}")
                acknowledged.append(f"i{n}")

    async def look(runtime: SimRuntime) -> None:
        async with serving(config_of(DATA), runtime) as stage:
            client = await stage.client("b")
            found = await client.ids()
            assert set(acknowledged) <= set(found)
            assert len(found) <= len(acknowledged) + 1

    with World(seed) as world:
        first = world.process("first", load, machine="host")
        first.start()
        world.run_until(lambda: len(acknowledged) == 50 + seed, 100.0)
        first.kill(power=True)
        world.process("second", look, machine="host").start()
        assert world.run_until(lambda: bool(world.exits), 200.0)
        if (cause := world.exits[0].cause) is not None:
            raise cause


@pytest.mark.parametrize("seed", range(2))
def test_an_epoch_is_never_used_twice(seed: int) -> None:
    """Epochs increase across power cuts, even with a sync interval that can lose writes."""
    epochs: list[int] = []
    config = config_of(DATA, durability="interval(60000ms)")

    async def live(runtime: SimRuntime) -> None:
        async with serving(config, runtime) as stage:
            client = await stage.client("a")
            epochs.append((await client.register("one")).results[0].epoch)
            await asyncio.sleep(1000.0)

    with World(seed) as world:
        for number in range(3):
            process = world.process(f"life{number}", live, machine="host")
            process.start()
            assert world.run_until(lambda number=number: len(epochs) > number, world.now + 100.0)
            process.kill(power=True)
    assert epochs == sorted(set(epochs))


def test_a_full_disk_does_not_keep_a_node_from_stopping() -> None:
    """A node with no space for snapshots stops cleanly and loses no acknowledged write."""

    async def first(runtime: SimRuntime) -> None:
        async with serving(config_of(DATA), runtime) as stage:
            client = await stage.client("a")
            await client.register("one")
            runtime.process.machine.disk(f"{DATA}/snapshots").capacity_bytes = 0

    async def second(runtime: SimRuntime) -> None:
        runtime.process.machine.disk(f"{DATA}/snapshots").capacity_bytes = UNLIMITED
        async with serving(config_of(DATA), runtime) as stage:
            client = await stage.client("b")
            assert await client.ids() == ["one"]

    run_world(0, first, second)


@pytest.mark.parametrize("durability", ["sync", "interval(1000ms)"])
def test_a_node_starts_on_a_full_disk(durability: str) -> None:
    """A node started on a full disk serves reads, and rejects writes until space is freed."""
    config = config_of(DATA, durability=durability)
    epochs: list[int] = []

    def fill(runtime: SimRuntime, room_bytes: int) -> None:
        for disk in runtime.process.machine.disks.values():
            disk.capacity_bytes = disk.used_bytes + room_bytes

    async def first(runtime: SimRuntime) -> None:
        async with serving(config, runtime) as stage:
            answer = await (await stage.client("a")).register("one")
            epochs.append(answer.results[0].epoch)

    async def full(runtime: SimRuntime) -> None:
        fill(runtime, 0)
        async with serving(config, runtime) as stage:
            client = await stage.client("a")
            assert await client.ids() == ["one"]
            # Enough space for one write, but not for the records that must precede it.
            fill(runtime, 2000)
            await asyncio.sleep(1.0)
            for request in (client.register("two"), client.ask(MessageType.GOODBYE)):
                with pytest.raises(RefusedError) as refused:
                    await request
                assert refused.value.code == ErrorCode.DISK_FULL
            assert "no space" in stage.node.status().writes_refused

    async def relieved(runtime: SimRuntime) -> None:
        fill(runtime, 0)
        async with serving(config, runtime) as stage:
            client = await stage.client("a")
            assert await client.ids() == ["one"]
            fill(runtime, UNLIMITED)
            await asyncio.sleep(1.0)
            assert not stage.node.status().writes_refused
            answer = await client.register("two")
            epochs.append(answer.results[0].epoch)
            assert await client.ids() == ["one", "two"]

    run_world(0, first, full, full, relieved)
    assert epochs[0] < epochs[1]


def test_the_log_is_compacted_before_a_small_disk_fills() -> None:
    """Repeated updates of one instance never fill a small disk."""

    async def life(runtime: SimRuntime) -> None:
        runtime.process.machine.disk(f"{DATA}/wal").capacity_bytes = 12 << 20
        async with serving(config_of(DATA), runtime) as stage:
            client = await stage.client("a")
            for _ in range(1500):
                answer = await client.register("one", metadata={f"k{k}": "x" * 4000 for k in "abc"})
                assert not answer.results[0].HasField("error")
                await asyncio.sleep(0.01)

    run_world(0, life)


def test_a_node_may_be_stopped_while_it_removes_old_log() -> None:
    """Stopping a node while it deletes a WAL segment loses no data."""
    config = config_of(
        DATA, storage={"segment_bytes": 1 << 20, "wal_bytes_before_snapshot": 1 << 20}
    )

    async def first(runtime: SimRuntime) -> None:
        log = runtime.process.machine.disk(f"{DATA}/wal")
        async with serving(config, runtime) as stage:
            client = await stage.client("a")
            for n in range(100):
                await client.register(f"i{n}", metadata={f"k{k}": "x" * 3000 for k in range(5)})
            oldest = log.names()[0]
            while oldest in log.names():
                await asyncio.sleep(0.0001)

    async def second(runtime: SimRuntime) -> None:
        async with serving(config, runtime) as stage:
            assert len(await (await stage.client("b")).ids()) == 100

    run_world(0, first, second)


def test_a_fault_while_a_node_stops_is_not_written_into_snapshots() -> None:
    """An internal error during shutdown skips the snapshots, as memory may be inconsistent."""

    async def first(runtime: SimRuntime) -> None:
        loop = asyncio.get_running_loop()
        ready: asyncio.Future[NodeReady] = loop.create_future()
        node = Node(config_of(DATA), runtime, on_ready=ready.set_result)
        task = loop.create_task(node.run())
        await ready

        def fail() -> None:
            raise AssertionError("a fault of ours")

        node.stop()
        await asyncio.sleep(0)
        loop.call_soon(fail)
        with pytest.raises(BaseExceptionGroup) as caught:
            await task
        assert caught.group_contains(AssertionError, match="a fault of ours")
        assert not runtime.process.machine.disk(f"{DATA}/snapshots").names()

    run_world(0, first)


def test_a_node_can_stop_during_recovery() -> None:
    """A stop request interrupts recovery, and no data is lost."""
    read: list[StartProgress] = []
    ready: list[NodeReady] = []

    async def first(runtime: SimRuntime) -> None:
        async with serving(config_of(DATA), runtime) as stage:
            await (await stage.client("a")).register("one")

    async def second(runtime: SimRuntime) -> None:
        def on_progress(progress: StartProgress) -> None:
            read.append(progress)
            node.stop()

        node = Node(config_of(DATA), runtime, on_progress=on_progress, on_ready=ready.append)
        await node.run()

    async def third(runtime: SimRuntime) -> None:
        async with serving(config_of(DATA), runtime) as stage:
            assert await (await stage.client("b")).ids() == ["one"]

    run_world(0, first, second, third)
    assert (len(read), ready) == (1, [])


@pytest.mark.parametrize("is_clustered", [False, True])
def test_a_node_calls_no_token_unknown_before_it_has_loaded_them(is_clustered: bool) -> None:
    """The HTTP port is open during recovery, and a client gives up when its token is rejected."""
    refusals: list[type] = []
    member = {
        "node.id": "1",
        "cluster.candidates": "1@127.0.0.1:7420",
        "cluster.secret": "KqWm3-zR8vLp0-Xc7Tn2-Hd5Yb9",
    }
    settings = {"data_dir": DATA, "http.port": "0", **(member if is_clustered else {})}

    async def first(runtime: SimRuntime) -> None:
        async with serving(config_of(DATA), runtime) as stage:
            await (await stage.client("a")).register("one")

    async def second(runtime: SimRuntime) -> None:
        def on_progress(_: StartProgress) -> None:
            refusals.append(type(node.access.refusal("unknown")))
            node.stop()

        node = Node(load_config(None, {}, settings), runtime, on_progress=on_progress)
        refusals.append(type(node.access.refusal("unknown")))
        await node.run()

    run_world(0, first, second)
    # A single node has loaded its tokens before it reads its log.
    assert refusals == [
        UnavailableError,
        UnavailableError if is_clustered else UnauthenticatedError,
    ]
