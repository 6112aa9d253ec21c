"""Configuration items from publisher to subscriber, through the SDK and a node."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import pytest
from support.nodes import config_of, run_world, serving
from support.waiting import until

import ssgovern
from ssgovern import limits
from ssgovern.errors import (
    ErrorCode,
    InvalidArgumentError,
    NotFoundError,
    OverloadedError,
    RevisionConflictError,
    SsGovernError,
)
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration import limits as config_limits
from ssgovern.sdk.configuration.audience import AudienceIdentity, is_in
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import configuration_pb2
from ssgovern_sim.world import streams
from ssgovern_sim.world.runtime import SimRuntime


@dataclass(frozen=True)
class Settings:
    pool_size: int
    name: str = "orders"


def connect(runtime: SimRuntime, port: int, **options: str) -> ssgovern.Registry:
    return ssgovern.connect(f"127.0.0.1:{port}", runtime=runtime, **options)  # type: ignore[arg-type]


def test_a_program_runs_with_what_is_published() -> None:
    """A subscriber gets typed values and ignores invalid ones; history lists every version."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            configuration = registry.configuration
            first = await configuration.publish("orders.toml", "pool-size = 3", comment="begin")
            settings = await registry.config("orders.toml", Settings)
            assert settings.value == Settings(3)
            heard: list[tuple[Settings, Settings]] = []
            settings.on_change(lambda old, new: heard.append((old, new)))

            await configuration.publish("orders.toml", "pool-size = 4", if_version=first.version)
            assert await settings.changed() == Settings(4)
            await asyncio.sleep(0)
            assert heard == [(Settings(3), Settings(4))]
            with pytest.raises(RevisionConflictError):
                await configuration.publish("orders.toml", "", if_version=1)

            await configuration.publish("orders.toml", "pool-size = 'many'")
            await until(lambda: bool(settings.fault), 1.0)
            assert settings.fault == (
                "version 3 does not fit: pool_size: a whole number is needed, not 'many'"
            )
            assert settings.value == Settings(4)

            await configuration.restore("orders.toml", 1)
            assert await settings.changed() == Settings(3)
            assert not settings.fault
            await configuration.delete("orders.toml")
            await until(lambda: bool(settings.fault), 1.0)
            assert settings.value == Settings(3)

            told = await configuration.history("orders.toml")
            assert [(version.version, version.comment, version.restores) for version in told] == [
                (5, "", 0),
                (4, "", 1),
                (3, "", 0),
                (2, "", 0),
                (1, "begin", 0),
            ]
            assert (await configuration.get("orders.toml", 2)).text == "pool-size = 4"
            with pytest.raises(NotFoundError, match="was deleted"):
                await configuration.get("orders.toml")
            with pytest.raises(NotFoundError):
                await registry.config("orders.toml", Settings)
            assert (await registry.config("orders.toml", Settings, default=Settings(1))).value == (
                Settings(1)
            )

    run_world(0, life)


def test_delivery_to_subscribers_is_tracked() -> None:
    """The node reports an item's subscribers and whether they applied the latest version."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
            connect(runtime, stage.ready.port, client_name="shop") as shop,
        ):
            configuration = registry.configuration
            await configuration.publish("a.txt", "1")
            assert (await configuration.wait_applied("a.txt", timeout=3.0)).subscribers == 0
            await shop.config("a.txt", str)
            await configuration.publish("a.txt", "2")
            delivery = await configuration.wait_applied("a.txt", timeout=3.0)
            assert (delivery.complete, delivery.subscribers) == (True, 1)
            found = await configuration.followers("a.txt")
            [follower] = found.subscribers
            assert follower.client_name == "shop"
            assert follower.position == found.position

    run_world(0, life)


def test_some_programs_try_a_version_first() -> None:
    """A trial reaches only its audience; promotion reaches the rest without notifying twice."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
            connect(runtime, stage.ready.port, client_name="shop", zone="z1") as shop,
        ):
            configuration = registry.configuration
            await configuration.publish("a.txt", "1")
            other = await registry.config("a.txt", str)
            mine = await shop.config("a.txt", str, labels={"lane": "gray"})
            for audience in (
                ssgovern.Audience(names=("shop",)),
                ssgovern.Audience(zones=("z1", "z2")),
                ssgovern.Audience(labels={"lane": "gray"}),
            ):
                await configuration.publish("a.txt", "2", audience=audience)
                assert await mine.changed() == "2"
                assert other.value == "1"
                await configuration.abandon("a.txt")
                assert await mine.changed() == "1"
            await configuration.publish("a.txt", "3", audience=ssgovern.Audience(names=("shop",)))
            assert await mine.changed() == "3"
            heard: list[str] = []
            mine.on_change(lambda _old, new: heard.append(new))
            await configuration.promote("a.txt")
            assert await other.changed() == "3"
            assert (mine.value, heard) == ("3", [])
            with pytest.raises(NotFoundError, match="is on trial"):
                await configuration.promote("a.txt")

    run_world(0, life)


def test_later_layers_override_earlier_ones() -> None:
    """Layers are merged key by key, and `explain` names the source of a value."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            publish = registry.configuration.publish
            await publish("common.yaml", "pool: {size: 3, wait: 1}\nhosts: [a, b]")
            layers = await registry.config_layers(["common.yaml", "orders.yaml"])
            assert layers.value == {"pool": {"size": 3, "wait": 1}, "hosts": ["a", "b"]}
            await publish("orders.yaml", "pool: {size: 5}\nhosts: [c]")
            assert await layers.changed() == {"pool": {"size": 5, "wait": 1}, "hosts": ["c"]}
            assert layers.explain("pool.size") == ("orders.yaml", 1)
            assert layers.explain("pool.wait") == ("common.yaml", 1)
            with pytest.raises(NotFoundError):
                layers.explain("pool.none")
            await publish("orders.yaml", "- no names")
            await until(lambda: bool(layers.fault), 1.0)
            assert layers.value["hosts"] == ["c"]

    run_world(0, life)


def test_layers_cannot_form_a_cycle() -> None:
    """A layer that contains itself is refused, and one that is named twice is merged once.

    Layers are a list in the program and do not include each other, so no other cycle exists.
    """

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            publish = registry.configuration.publish
            await publish("a.yaml", "pool: {size: 3}")
            await publish("b.yaml", "pool: {size: 5, wait: 1}")
            layers = await registry.config_layers(["a.yaml", "b.yaml", "a.yaml"])
            assert layers.value == {"pool": {"size": 3, "wait": 1}}
            with pytest.raises(InvalidArgumentError, match="alias"):
                await publish("b.yaml", "pool: &pool {inner: *pool}")

    run_world(0, life)


def test_all_items_of_a_prefix_are_one_mapping() -> None:
    """A prefix reports added, changed and removed items; an invalid one keeps its last value."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            configuration = registry.configuration
            long = "a = 1 #" + "x" * config_limits.CONFIG_PUSH_BYTES_MAX
            for name, text in (("shop/a.toml", "a = 1"), ("shop/b.toml", long), ("x.toml", "")):
                await configuration.publish(name, text)
            shop = await registry.config_prefix("shop/", dict[str, int])
            first = shop.values
            assert first == {"shop/a.toml": {"a": 1}, "shop/b.toml": {"a": 1}}
            heard: list[ssgovern.ConfigChange[dict[str, int]]] = []
            shop.on_change(heard.append)

            await configuration.publish("shop/c.toml", "c = 3")
            assert (await shop.changed())["shop/c.toml"] == {"c": 3}
            await configuration.publish("shop/b.toml", long.replace("1", "2"))
            assert (await shop.changed())["shop/b.toml"] == {"a": 2}
            await configuration.delete("shop/a.toml")
            assert [*await shop.changed()] == ["shop/b.toml", "shop/c.toml"]
            await asyncio.sleep(0)
            assert heard == [
                ssgovern.ConfigChange({"shop/c.toml": {"c": 3}}, {}, {}),
                ssgovern.ConfigChange({}, {"shop/b.toml": {"a": 2}}, {}),
                ssgovern.ConfigChange({}, {}, {"shop/a.toml": {"a": 1}}),
            ]
            assert [*first] == ["shop/a.toml", "shop/b.toml"]

            await configuration.publish("shop/c.toml", "c = 'x'")
            await until(lambda: bool(shop.faults), 1.0)
            assert shop.faults == {
                "shop/c.toml": "version 2 does not fit: c: a whole number is needed, not 'x'"
            }
            assert (shop.values["shop/c.toml"], shop.versions["shop/c.toml"].version) == (
                {"c": 3},
                1,
            )
            assert (await registry.config_prefix("none/")).values == {}

    run_world(0, life)


def test_a_growing_percentage_keeps_its_members() -> None:
    """A larger percentage includes the smaller one's programs, and the choice varies by item."""
    programs = [AudienceIdentity(f"shop-{number}", (), "", {}) for number in range(1000)]

    def chosen(percent: int, item: str = "a") -> set[str]:
        audience = ssgovern.Audience(percent=percent)
        return {identity.key for identity in programs if is_in(audience, identity, item)}

    assert 60 < len(chosen(10)) < 140
    assert chosen(10) < chosen(50) < chosen(100)
    assert len(chosen(100)) == 1000
    assert chosen(10) != chosen(10, "b")


def test_subscribers_receive_large_items() -> None:
    """Subscribers receive items up to the size limit, and larger items are rejected."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            text = "x" * config_limits.CONFIG_CONTENT_BYTES_MAX
            await registry.configuration.publish("long.txt", text)
            config = await registry.config("long.txt", str)
            assert config.value == text
            await registry.configuration.publish("long.txt", text[1:])
            assert await config.changed() == text[1:]
            with pytest.raises(SsGovernError, match="at most 524288 are allowed") as caught:
                await registry.configuration.publish("long.txt", text + "x")
            assert caught.value.code is ErrorCode.LIMIT_EXCEEDED

    run_world(0, life)


def test_concurrent_large_reads_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Large reads beyond the concurrency limit are rejected until a slot is free."""
    monkeypatch.setattr(limits, "LONG_READERS_MAX", 1)
    # Shrink the socket buffers, or they would absorb the whole reply.
    monkeypatch.setattr(streams, "SEND_BUFFER_BYTES", 1 << 16)
    monkeypatch.setattr(streams, "RECEIVE_BUFFER_BYTES", 1 << 16)

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            await registry.configuration.publish("long.txt", "x" * 520_000)
            slow = await stage.client("slow")
            slow.stop_reading()
            item = configuration_pb2.ReadConfigRequest(
                item=key_to_wire(ServiceKey("default", "default", "long.txt"))
            )
            request = request_to("config", "read", item).SerializeToString()
            await slow.send(encode_frame(Kind.REQUEST, MessageType.CAPABILITY, 1, request))
            await asyncio.sleep(0.1)
            with pytest.raises(OverloadedError, match="try again"):
                await registry.configuration.get("long.txt", timeout=1.0)
            slow.close()
            assert len((await registry.configuration.get("long.txt")).text) == 520_000

    run_world(0, life)


def test_items_persist_on_client_and_node() -> None:
    """Items load from the client's cache when no node is up, and survive a node restart."""
    texts = {"a.txt": "short", "b.txt": "x" * 100_000}
    port = 0

    async def first(runtime: SimRuntime) -> None:
        nonlocal port
        async with (
            serving(config_of("/data"), runtime) as stage,
            connect(runtime, stage.ready.port, cache_dir="/kept") as registry,
        ):
            port = stage.ready.port
            for name, text in texts.items():
                await registry.configuration.publish(name, text)
                assert (await registry.config(name, str)).value == text

    async def alone(runtime: SimRuntime) -> None:
        async with connect(runtime, port, cache_dir="/kept") as registry:
            for name, text in texts.items():
                assert (await registry.config(name, str)).value == text

    async def again(runtime: SimRuntime) -> None:
        async with (
            serving(config_of("/data"), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            found = await registry.configuration.items()
            assert [(item.name, item.version.size_bytes) for item in found] == [
                ("a.txt", 5),
                ("b.txt", 100_000),
            ]
            assert await registry.configuration.items("b") == found[1:]
            assert await registry.services() == []

    run_world(0, first, alone, again)


def test_the_node_rejects_malformed_content() -> None:
    """The node rejects malformed content of any length, with the location of the error."""

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            connect(runtime, stage.ready.port) as registry,
        ):
            publish = registry.configuration.publish
            for line in (1, 50_001):
                text = "# x\n" * (line - 1) + "a: b: c\n"
                with pytest.raises(
                    InvalidArgumentError, match=rf"line {line}, column 5: .*: a: b: c$"
                ):
                    await publish("a.yaml", text)
            with pytest.raises(InvalidArgumentError, match="looks like GBK"):
                await publish("a.properties", "名称=订单".encode("gbk"))
            assert (await publish("a.txt", b"\xff\x00")).version == 1
            async with asyncio.TaskGroup() as tasks:
                long = tasks.create_task(publish("a.yaml", "- x\n" * 50_000))
                short = tasks.create_task(publish("b.yaml", "- x\n"))
            assert (long.result().version, short.result().version) == (1, 1)

    run_world(0, life)


def test_a_node_stops_while_it_reads_a_text() -> None:
    """A publish fails with an error if the node stops while validating it."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            registry = connect(runtime, stage.ready.port)
            await registry.open()
            publish = registry.configuration.publish
            asked = asyncio.create_task(publish("a.yaml", "- x\n" * 50_000, timeout=0.5))
            while not len(stage.node.server.offloader.worker_queue):
                await asyncio.sleep(0.0001)
        with pytest.raises(SsGovernError):
            await asked
        await registry.close()

    run_world(0, life)
