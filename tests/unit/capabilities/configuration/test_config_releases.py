"""Releases: publishing several items atomically, tested through the SDK and a node."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from support.nodes import config_of, run_world, serving
from support.waiting import until

import ssgovern
from ssgovern.errors import NotFoundError, RevisionConflictError
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration import limits
from ssgovern.sdk.configuration.release_publisher import ReleasePublisher, ToRelease
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern_sim.world.runtime import SimRuntime

NAMES = ("shop/a.json", "shop/b.json", "shop/c.json")


def connect(runtime: SimRuntime, port: int) -> ssgovern.Registry:
    return ssgovern.connect(f"127.0.0.1:{port}", runtime=runtime)


def numbered(number: int) -> dict[str, str | bytes | None]:
    return {name: f'{{"{name[5]}": {number}}}' for name in NAMES}


def test_programs_see_all_of_a_release_or_none() -> None:
    """Every change that a subscriber sees has all items from the same release."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
            connect(runtime, stage.ready.port) as other,
        ):
            configuration = registry.configuration
            released = await configuration.release("first", numbered(1), comment="begin")
            assert [
                (member.item, member.version, member.before) for member in released.members
            ] == [(name, 1, 0) for name in NAMES]
            layers = await other.config_layers(NAMES)
            prefix = await other.config_prefix("shop/")
            seen: list[dict[str, int]] = []
            layers.on_change(lambda _old, new: seen.append(new))
            prefix.on_change(lambda change: seen.append(merged(change.changed)))
            for number in range(2, 6):
                await configuration.release(f"number {number}".replace(" ", "-"), numbered(number))
            await until(lambda: len(seen) == 8, 3.0)
            assert seen == [dict.fromkeys("abc", number) for number in (2, 2, 3, 3, 4, 4, 5, 5)]
            [newest, *_] = await configuration.history(NAMES[0])
            assert newest.release is not None
            assert newest.release.name == "number-5"
            assert await configuration.released("first") == released
            with pytest.raises(RevisionConflictError, match="there is a release first already"):
                await configuration.release("first", numbered(9))

    run_world(0, life)


def merged(values: Any) -> dict[str, int]:
    return {name: number for value in values.values() for name, number in value.items()}


def test_one_condition_that_does_not_hold_refuses_all() -> None:
    """One failed condition rejects the whole release and leaves no item or name locked."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            configuration = registry.configuration
            await configuration.publish(NAMES[0], "{}")
            conditions = {NAMES[0]: 1, NAMES[1]: 7}
            with pytest.raises(RevisionConflictError, match="version 7 was expected"):
                await configuration.release("one", numbered(1), if_versions=conditions)
            assert [item.name for item in await configuration.items()] == [NAMES[0]]
            began = asyncio.get_running_loop().time()
            assert (await configuration.publish(NAMES[0], "[]")).version == 2
            conditions = {NAMES[0]: 2, NAMES[1]: 0}
            await configuration.release("one", numbered(1), if_versions=conditions)
            assert asyncio.get_running_loop().time() - began < 0.5

    run_world(0, life)


def test_a_release_is_rolled_back_as_one() -> None:
    """A rollback undoes all changes of a release, but fails if the items changed since."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            configuration = registry.configuration
            await configuration.publish(NAMES[0], "[0]")
            await configuration.publish(NAMES[1], "[1]")
            await configuration.release("one", {NAMES[0]: None, NAMES[1]: "[2]", NAMES[2]: "[3]"})
            assert [item.name for item in await configuration.items()] == [*NAMES[1:]]
            back = await configuration.roll_back("one")
            assert back.name == "one-rolled-back"
            assert [item.name for item in await configuration.items()] == [*NAMES[:2]]
            assert (await configuration.get(NAMES[0])).text == "[0]"
            assert (await configuration.get(NAMES[1])).text == "[1]"
            with pytest.raises(RevisionConflictError):
                await configuration.roll_back("one", "again")
            with pytest.raises(NotFoundError):
                await configuration.roll_back("none")

    run_world(0, life)


def test_a_program_that_begins_later_misses_nothing() -> None:
    """A subscriber that starts after a release which deleted an item gets the current values."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
            connect(runtime, stage.ready.port) as other,
        ):
            configuration = registry.configuration
            await configuration.release("one", numbered(1))
            await configuration.release("two", {NAMES[0]: "[2]", NAMES[1]: None})
            prefix = await other.config_prefix("shop/")
            assert prefix.values == {NAMES[0]: [2], NAMES[2]: {"c": 1}}
            layers = await other.config_layers(NAMES[1:])
            assert layers.value == {"c": 1}

    run_world(0, life)


class Dying(ReleasePublisher):
    """A publisher that dies before a step."""

    dies_before = "decide_release"

    async def _send(self, step: str, key: ServiceKey, request: Any) -> pb.ReleaseConfigResponse:
        if step == self.dies_before:
            await asyncio.Event().wait()
        return await super()._send(step, key, request)


async def half_release(registry: ssgovern.Registry, dies_before: str) -> None:
    wanted = {name: ToRelease(pb.ConfigVersion(type="json", content=b"[9]")) for name in NAMES}
    client = registry.capability("config")
    dying = Dying(client, client.key("one"), wanted, "")
    dying.dies_before = dies_before
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.5):
            await dying.publish(None)


def test_a_publisher_that_dies_before_the_decision_leaves_nothing() -> None:
    """An abandoned, undecided release blocks its items until it expires, and changes nothing."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            loop = asyncio.get_running_loop()
            configuration = registry.configuration
            await configuration.publish(NAMES[0], "[1]")
            prefix = await registry.config_prefix("shop/")
            await half_release(registry, "decide_release")
            assert (await configuration.get(NAMES[0])).text == "[1]"
            with pytest.raises(NotFoundError):
                await configuration.get(NAMES[1])
            began = loop.time()
            assert (await configuration.publish(NAMES[0], "[2]", timeout=20.0)).version == 2
            waited_ms = (loop.time() - began) * 1000
            assert limits.CONFIG_RELEASE_MS - 1000 < waited_ms < limits.CONFIG_RELEASE_MS + 5000
            await until(lambda: prefix.values == {NAMES[0]: [2]}, 1.0)
            assert (await configuration.release("one", numbered(1))).name == "one"

    run_world(0, life)


class Delayed(ReleasePublisher):
    """A publisher whose first attempt waits for a shard until the nodes have abandoned it."""

    delay_s = 2 * limits.CONFIG_RELEASE_MS / 1000

    async def _send(self, step: str, key: ServiceKey, request: Any) -> pb.ReleaseConfigResponse:
        if step == "prepare_release" and key.service == NAMES[-1]:
            await asyncio.sleep(self.delay_s)
            self.delay_s = 0
        return await super()._send(step, key, request)


def test_a_release_outlasts_a_shard_that_is_away_for_less_than_its_timeout() -> None:
    """The publisher begins again, as it must while a restored cluster copies its shards."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            wanted = {
                name: ToRelease(pb.ConfigVersion(type="json", content=b"[9]")) for name in NAMES
            }
            client = registry.capability("config")
            await Delayed(client, client.key("one"), wanted, "").publish(60.0)
            items = [await registry.configuration.get(name) for name in NAMES]
            assert {(version.version, version.text) for version in items} == {(1, "[9]")}

    run_world(0, life)


def test_a_publisher_that_dies_after_the_decision_has_published() -> None:
    """Nodes complete a decided release whose publisher died."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            layers = await registry.config_layers(NAMES)
            assert layers.value == {}
            prefix = await registry.config_prefix("shop/")
            await half_release(registry, "settle_release")
            assert prefix.values == {}
            assert await prefix.changed() == {name: [9] for name in NAMES}
            assert (await registry.configuration.released("one")).name == "one"

    run_world(0, life)


def test_a_decided_release_survives_a_restart() -> None:
    """A release that was decided but not settled is completed after a restart."""

    async def first(runtime: SimRuntime) -> None:
        async with (
            serving(config_of("/data"), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            await half_release(registry, "settle_release")

    async def again(runtime: SimRuntime) -> None:
        async with (
            serving(config_of("/data"), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            prefix = await registry.config_prefix("shop/")
            while prefix.values != {name: [9] for name in NAMES}:
                await prefix.changed()

    run_world(0, first, again)


def test_invalid_releases_are_rejected() -> None:
    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            release = registry.configuration.release
            with pytest.raises(ssgovern.InvalidArgumentError, match="at least one item"):
                await release("one", {})
            with pytest.raises(ssgovern.InvalidArgumentError, match="x is not released"):
                await release("one", {"a": "1"}, if_versions={"x": 1})
            with pytest.raises(ssgovern.LimitExceededError, match="at most 100"):
                await release("one", {f"a{number}": "1" for number in range(101)})
            with pytest.raises(NotFoundError, match="there is no a"):
                await release("one", {"a": None, "b": "1"})
            assert await registry.configuration.items() == []

    run_world(0, life)
