"""The last good lists on disk, for a client that starts while no node answers."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from stage import Stage, connect, ids, instance, key, shape
from support.waiting import until

from ssgovern import ServiceKey
from ssgovern.errors import UnavailableError
from ssgovern.model import LogPosition, Pattern
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.subscriptions.cache import Cache, CachedList, encode_list, parse_list
from ssgovern.sdk.client.subscriptions.view import ServiceView
from ssgovern.wire.codec import instance_to_wire
from ssgovern_sim.world.runtime import SimRuntime

ORDERS = key("orders")


def two_lives(
    between: Callable[[Stage, SimRuntime], None], *, subscribe_to: str = "orders"
) -> list[Any]:
    """Fill a cache, apply a change, restart without a node and return the observations."""
    stage = Stage()
    for number in (1, 2):
        stage.node.put(ORDERS, instance(number))
    found: list[Any] = []

    async def program(runtime: SimRuntime) -> None:
        async with (
            connect(runtime, cache_dir="/cache") as registry,
            registry.subscribe("orders") as orders,
        ):
            stage.at_node(stage.node.put, ORDERS, instance(3))
            await anext(orders)
        stage.process.kill()
        between(stage, runtime)
        async with connect(runtime, cache_dir="/cache") as registry:
            started = asyncio.get_running_loop().time()
            try:
                async with registry.subscribe(subscribe_to, timeout=5.0) as orders:
                    found.append(ids(orders.instances))
                    found.append(orders.is_current)
                    assert orders.stale_since is not None
                    assert orders.choose().id in found[0]
                    stage.process.start()
                    stage.node.take(ORDERS, "i2")
                    found.append(shape(await anext(orders)))
                    await until(lambda: orders.is_current)
            except UnavailableError as error:
                found.append(error)
            found.append(timedelta(seconds=asyncio.get_running_loop().time() - started))

    stage.play(program)
    return found


def test_without_a_node_the_last_lists_are_served_from_disk() -> None:
    """With no node reachable, a client starts from its cached list, marked stale, and catches
    up."""
    listed, current, change, _ = two_lives(lambda stage, runtime: None)
    assert listed == ["i1", "i2", "i3"]
    assert current is False
    assert change == ([], [], ["i2"])


def test_a_service_that_is_not_on_disk_is_unavailable_rather_than_empty() -> None:
    """With no node and no cached list, subscribing times out instead of returning an empty list."""
    error, took = two_lives(lambda stage, runtime: None, subscribe_to="others")
    assert isinstance(error, UnavailableError)
    assert timedelta(seconds=5) <= took < timedelta(seconds=5.2)


def damage(stage: Stage, runtime: SimRuntime) -> None:
    disk = runtime.process.machine.disk("/cache")
    for name in disk.names():
        disk.flip_bit(name, disk.size(name) // 2, 3)


def cut_short(stage: Stage, runtime: SimRuntime) -> None:
    disk = runtime.process.machine.disk("/cache")
    for name in disk.names():
        disk.truncate(name, 10)


@pytest.mark.parametrize("between", [damage, cut_short])
def test_damaged_lists_are_ignored(
    between: Callable[[Stage, SimRuntime], None], caplog: pytest.LogCaptureFixture
) -> None:
    """A corrupt cached list is ignored with a warning."""
    with caplog.at_level(logging.WARNING, "ssgovern.client"):
        error, _ = two_lives(between)
    assert isinstance(error, UnavailableError)
    assert "ignored" in caplog.text


def test_a_full_disk_only_causes_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    """A full disk causes one warning and does not affect the client otherwise."""
    stage = Stage()
    stage.node.put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        runtime.process.machine.disk("/cache").capacity_bytes = 10
        async with (
            connect(runtime, cache_dir="/cache") as registry,
            registry.subscribe("orders") as orders,
        ):
            for number in range(2, 6):
                stage.at_node(stage.node.put, ORDERS, instance(number))
                await anext(orders)
                await asyncio.sleep(2)
            assert len(orders.instances) == 5

    with caplog.at_level(logging.WARNING, "ssgovern.client"):
        stage.play(program)
    assert caplog.text.count("cannot be kept") == 1


def test_the_last_change_is_kept_once_there_is_space_again() -> None:
    """Once there is disk space, pending lists and prefixes are written without a further change."""
    stage = Stage()
    stage.node.put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        disk = runtime.process.machine.disk("/cache")
        room = disk.capacity_bytes
        async with (
            connect(runtime, cache_dir="/cache") as registry,
            registry.subscribe_prefix("o") as many,
        ):
            await asyncio.sleep(3.0)
            disk.capacity_bytes = 10
            stage.at_node(stage.node.put, ORDERS, instance(2))
            await anext(many)
            await asyncio.sleep(3.0)
            disk.capacity_bytes = room
            await asyncio.sleep(3.0)
            [name] = [name for name in disk.names() if name.endswith(".list")]
            assert ids(parse_list(disk.read(name)).documents) == ["i1", "i2"]

    stage.play(program)


def test_a_prefix_is_not_served_from_a_partial_cache() -> None:
    """A prefix is served from the cache only if the prefix itself was subscribed to before."""
    stage = Stage()
    others = key("others")
    for service in (ORDERS, others):
        stage.node.put(service, instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with (
            connect(runtime, cache_dir="/cache") as registry,
            registry.subscribe("orders"),
        ):
            pass
        stage.process.kill()
        async with connect(runtime, cache_dir="/cache") as registry:
            with pytest.raises(UnavailableError):
                await registry.subscribe_prefix("o", timeout=3.0).open()
        stage.process.start()
        async with (
            connect(runtime, cache_dir="/cache") as registry,
            registry.subscribe_prefix("o"),
        ):
            pass
        stage.process.kill()
        async with (
            connect(runtime, cache_dir="/cache") as registry,
            registry.subscribe_prefix("o", timeout=3.0) as many,
        ):
            assert many.services == ("orders", "others")
            assert not many.is_current

    stage.play(program)


def test_a_busy_service_is_written_once_a_second() -> None:
    """Changes in quick succession cost one write per interval."""
    stage = Stage()
    stage.node.put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        disk = runtime.process.machine.disk("/cache")
        async with (
            connect(runtime, cache_dir="/cache") as registry,
            registry.subscribe("orders"),
        ):
            await asyncio.sleep(2)
            kept: dict[bytes, None] = {}
            for number in range(1000):
                stage.at_node(stage.node.put, ORDERS, instance(1, weight=float(number)))
                await asyncio.sleep(0.01)
                for name in disk.names():
                    if name.endswith(".list"):
                        kept[disk.read(name)] = None
            assert 9 <= len(kept) <= 13

    stage.play(program)


def test_a_busy_service_is_written_once_a_second_also_if_that_takes_long() -> None:
    """Changes made during a slow cache write wait for the next interval."""
    stage = Stage()
    stage.node.put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        machine = runtime.process.machine
        machine.disk_timing = replace(machine.disk_timing, write=(0.02, 0.02))
        disk = machine.disk("/cache")
        async with (
            connect(runtime, cache_dir="/cache") as registry,
            registry.subscribe("orders"),
        ):
            kept: dict[bytes, None] = {}
            for number in range(1000):
                stage.at_node(stage.node.put, ORDERS, instance(1, weight=float(number)))
                await asyncio.sleep(0.01)
                kept.update({disk.read(name): None for name in disk.names() if name[-1] == "t"})
            assert 8 <= len(kept) <= 13

    stage.play(program)


def test_a_long_list_is_kept_without_holding_up_the_loop() -> None:
    """A list of thousands is encoded in slices, between which the caller's tasks run."""
    stage = Stage()
    for number in range(3000):
        stage.node.services.setdefault(ORDERS, {})[f"i{number}"] = instance_to_wire(
            instance(1, id=f"i{number}")
        )
    stage.node.revision = 1

    async def program(runtime: SimRuntime) -> None:
        async with (
            connect(runtime, cache_dir="lists") as registry,
            registry.subscribe("orders"),
        ):
            cache = registry._watches.cache
            assert cache is not None
            turns = 0
            while cache._dirty:
                await asyncio.sleep(0)
            while not cache._sizes:
                turns += 1
                await asyncio.sleep(0)
            assert turns >= 3000 // 256
        stage.process.kill()
        async with (
            connect(runtime, cache_dir="lists") as registry,
            registry.subscribe("orders") as kept,
        ):
            assert len(kept.instances) == 3000

    stage.play(program)


def test_a_kept_list_reads_as_it_was_written() -> None:
    """A cached list round-trips, and any truncation or changed byte is detected."""
    kept = CachedList(
        ServiceKey("n", "g", "s"),
        b"c" * 16,
        LogPosition(3, 99),
        (instance(1, metadata={"lane": "gray"}), instance(2, healthy=False)),
        1_700_000_000_000,
    )
    content = encode_list(kept)
    assert parse_list(content) == kept
    for at in range(len(content)):
        with pytest.raises(ValueError, match=r"."):
            parse_list(content[:at])
        with pytest.raises(ValueError, match=r"."):
            parse_list(content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :])


def test_clients_share_a_cache_directory(tmp_path: Path) -> None:
    """Of the clients sharing a cache directory, one writes and all can start from its lists."""

    async def body() -> None:
        runtime = RealRuntime()

        async def opened(**options: bool) -> Cache:
            cache = Cache(runtime.open_disk(str(tmp_path), **options), runtime, **options)
            await cache.open()
            return cache

        first = await opened()
        with pytest.raises(BlockingIOError):
            await opened()
        second = await opened(read_only=True)
        assert second.load(ORDERS) is None
        view = ServiceView(ORDERS)
        view.on_snapshot(LogPosition(1, 5), [instance(1)])
        every = Pattern("test", "default", "")
        for cache in (first, second):
            cache.mark(view, b"c" * 16)
            cache.mark_all(every)
            cache.stop()
            await cache.run(lambda: runtime.open_disk(str(tmp_path)))
        for cache in (await opened(), await opened(read_only=True)):
            kept = cache.load(ORDERS)
            assert kept is not None
            assert (ids(kept.documents), kept.position) == (["i1"], LogPosition(1, 5))
            assert [cached_list.key for cached_list in cache.load_matching(every)] == [ORDERS]
            assert cache.has_all(every)
            cache.stop()
            await cache.run(lambda: runtime.open_disk(str(tmp_path)))

    asyncio.run(body())
