"""Configuration has separate rights, enforced on every access path."""

from __future__ import annotations

import asyncio
import gc
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from support.native_access import command, new_token, set_up
from support.nodes import RefusedError, Stage, config_of, run_world, serving

import ssgovern
from ssgovern.errors import PermissionDeniedError
from ssgovern.model import ServiceKey, shard_of
from ssgovern.wire.capability import request_to
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import access_pb2, configuration_pb2, native_pb2
from ssgovern_sim.world.runtime import SimRuntime


@asynccontextmanager
async def client(runtime: SimRuntime, stage: Stage, token: str) -> AsyncIterator[ssgovern.Registry]:
    address = f"127.0.0.1:{stage.ready.port}"
    async with ssgovern.connect(address, runtime=runtime, token=token, namespace="prod") as found:
        yield found


def test_service_and_configuration_rights_are_separate() -> None:
    """Service rights grant no access to configuration, and vice versa."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, admin = await set_up(stage)
            async with client(runtime, stage, admin) as registry:
                version = await registry.configuration.publish("a.txt", "secret")
                assert version.author == f"token {admin.split('_')[1]}"
            async with client(runtime, stage, await new_token(raw, "operator")) as registry:
                configuration = registry.configuration
                for asked in (
                    configuration.get("a.txt"),
                    configuration.history("a.txt"),
                    configuration.items(),
                    configuration.publish("a.txt", "mine"),
                    configuration.delete("a.txt"),
                    configuration.followers("a.txt"),
                    registry.config("a.txt", str),
                ):
                    with pytest.raises(PermissionDeniedError, match="config-"):
                        await asked
            async with client(runtime, stage, await new_token(raw, "config-reader")) as registry:
                assert (await registry.config("a.txt", str)).value == "secret"
                with pytest.raises(PermissionDeniedError, match="config-publish"):
                    await registry.configuration.publish("a.txt", "mine")
                with pytest.raises(PermissionDeniedError, match="'read'"):
                    await registry.get("orders")

    run_world(0, life)


def test_items_read_as_topics_require_the_same_right() -> None:
    """Accessing items through the service requests still requires the configuration right."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, _ = await set_up(stage)
            token = await new_token(raw, "operator")
            strange = await stage.connect("strange")
            await strange.hello(token=token)
            topic = key_to_wire(ServiceKey("prod", "config@@default", "a.txt"))
            pattern = native_pb2.Pattern(namespace="prod", group="config@@default")
            listing = native_pb2.ListServicesRequest(namespace="prod", group="config@@default")
            for type_, request in (
                (MessageType.GET, native_pb2.GetRequest(service=topic)),
                (MessageType.SUBSCRIBE, native_pb2.SubscribeRequest(service=topic)),
                (MessageType.SUBSCRIBE, native_pb2.SubscribeRequest(pattern=pattern)),
                (MessageType.LIST_SERVICES, listing),
                (MessageType.CHANGES, native_pb2.ChangesRequest(pattern=pattern)),
            ):
                with pytest.raises(Exception, match="config-read"):
                    await strange.ask(type_, request)
            registering = native_pb2.RegisterRequest()
            registering.registrations.add(service=topic).instance.host = "a"
            with pytest.raises(Exception, match="'@@' is not allowed"):
                await strange.ask(MessageType.REGISTER, registering)

    run_world(0, life)


def test_a_role_for_some_items_sees_no_others() -> None:
    """A scoped role cannot read or list other items, and updates stop when the right is revoked."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, admin = await set_up(stage)
            grant = access_pb2.AccessGrant(
                namespace="prod", service="default/shop-*", actions=["config-read"]
            )
            await command(raw, role=access_pb2.AccessRole(name="shop", grants=[grant]))
            token = await new_token(raw, "shop")
            async with (
                client(runtime, stage, admin) as owner,
                client(runtime, stage, token) as registry,
            ):
                for name in ("cart.txt", "shop-a.txt", "shop-b.txt"):
                    await owner.configuration.publish(name, "1")
                found = await registry.configuration.items()
                assert [item.name for item in found] == ["shop-a.txt", "shop-b.txt"]
                with pytest.raises(PermissionDeniedError):
                    await registry.config("cart.txt", str)
                config = await registry.config("shop-a.txt", str)
                assert [*(await registry.config_prefix("", str)).values] == [
                    "shop-a.txt",
                    "shop-b.txt",
                ]
                await command(raw, revoke_token=token.split("_")[1])
                await asyncio.sleep(2.0)
                await owner.configuration.publish("shop-a.txt", "2")
                await asyncio.sleep(2.0)
                assert config.value == "1"

    run_world(0, life)


def test_the_audit_says_what_changed() -> None:
    """Every kind of version change is audited with a diff against the previously served version."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            _, admin = await set_up(stage)
            async with client(runtime, stage, admin) as registry:
                configuration = registry.configuration
                await configuration.publish("a.txt", "1")
                await configuration.publish("a.txt", "2", audience=ssgovern.Audience(percent=10))
                await configuration.promote("a.txt")
                await configuration.restore("a.txt", 1)
                await configuration.delete("a.txt")
            page = stage.node.audit.page(native_pb2.AuditRequest(limit=5))
            told = [
                (
                    entry.action,
                    *((field.name, field.before, field.after) for field in entry.changes),
                )
                for entry in reversed(page.entries)
            ]
            assert told == [
                ("publish_config", ("version", "", "1"), ("line 1", "", "1")),
                ("publish_config", ("version", "1", "2"), ("line 1", "1", "2")),
                ("publish_config", ("version", "1", "3"), ("line 1", "1", "2")),
                ("publish_config", ("version", "3", "4"), ("line 1", "2", "1")),
                ("delete_config", ("version", "4", "5"), ("line 1", "1", "")),
            ]

    run_world(0, life)


def test_a_backup_of_configuration_needs_the_right_to_read_it() -> None:
    """Backing up a configuration shard requires `config-read`."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, admin = await set_up(stage)
            shard = shard_of("prod", "config@@default", "a.txt")
            async with (
                client(runtime, stage, admin) as owner,
                client(runtime, stage, await new_token(raw, "reader")) as reader,
            ):
                assert [piece async for piece in reader.read_shard(shard)]
                await owner.configuration.publish("a.txt", "internal")
                assert [piece async for piece in owner.read_shard(shard)]
                with pytest.raises(PermissionDeniedError, match="config-read"):
                    await anext(reader.read_shard(shard))

    run_world(0, life)


def test_a_denied_listing_leaves_no_prefix_in_memory() -> None:
    """The check of rights reads a prefix of any size, so the node must not keep it."""
    prefix_chars, count = 100_000, 200

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            raw, _ = await set_up(stage)
            operator = await stage.connect("operator")
            await operator.hello(token=await new_token(raw, "operator"))
            tracemalloc.start()
            try:
                for number in range(count):
                    prefix = str(number).ljust(prefix_chars, "x")
                    listing = configuration_pb2.ListConfigRequest(namespace="prod", prefix=prefix)
                    request = request_to("config", "list", listing)
                    with pytest.raises(RefusedError, match="config-read"):
                        await operator.ask(MessageType.CAPABILITY, request)
                gc.collect()
                kept_bytes, _ = tracemalloc.get_traced_memory()
            finally:
                tracemalloc.stop()
            assert kept_bytes < prefix_chars * count / 2

    run_world(0, life)
