"""Programs report the versions that they use and reject; layers follow a service's scopes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from support.nodes import config_of, run_world, serving
from test_configuring import Settings, connect

from ssgovern import Audience, Registry
from ssgovern.cli.services.drain import missing
from ssgovern_sim.world.runtime import SimRuntime

ITEM = "app.toml"
FOLLOW = {
    "item": lambda program: program.config(ITEM, Settings),
    "prefix": lambda program: program.config_prefix("app", Settings),
    "layers": lambda program: program.config_layers(["base.toml", ITEM], Settings),
}


def with_clients(body: Callable[[Registry, Registry], Awaitable[None]]) -> None:
    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(config={"keys": "ab" * 32}), runtime) as stage,
            connect(runtime, stage.ready.port) as admin,
            connect(runtime, stage.ready.port) as program,
        ):
            await admin.configuration.publish(ITEM, "pool_size = 1")
            await body(admin, program)

    run_world(0, life)


@pytest.mark.parametrize("way", FOLLOW)
@pytest.mark.parametrize("secret", [False, True], ids=["pushed", "fetched"])
def test_a_rejected_version_fails_the_wait(way: str, secret: bool) -> None:
    """A rejection fails the wait early and leaks no secret; a valid version clears it."""

    async def body(admin: Registry, program: Registry) -> None:
        configuration = admin.configuration
        await FOLLOW[way](program)
        await configuration.publish(ITEM, "pool_size = 'hunter2'", secret=secret)
        async with asyncio.timeout(5.0):
            delivery = await configuration.wait_applied(ITEM, timeout=60.0)

        [rejecting] = delivery.rejected
        assert (delivery.complete, delivery.rejected_total, rejecting.version) == (False, 1, 1)
        assert "1 of 1 rejected it" in missing(delivery)
        assert ("hunter2" in missing(delivery)) is not (secret or way == "layers")

        await configuration.publish(ITEM, "pool_size = 3")
        assert await configuration.wait_applied(ITEM)
        [follower] = (await configuration.followers(ITEM)).subscribers
        assert (follower.version, follower.rejection) == (3, "")

    with_clients(body)


def test_followers_of_a_trial_report_different_versions() -> None:
    """Followers inside and outside a trial each report the version that they use."""

    async def body(admin: Registry, program: Registry) -> None:
        await admin.config(ITEM, Settings, key="old")
        await program.config(ITEM, Settings, key="new")
        await admin.configuration.publish(ITEM, "pool_size = 2", audience=Audience(names=("new",)))
        assert await admin.configuration.wait_applied(ITEM)

        found = (await admin.configuration.followers(ITEM)).subscribers
        assert {subscriber.session_id: subscriber.version for subscriber in found} == {
            admin.session_id: 1,
            program.session_id: 2,
        }

    with_clients(body)


def test_an_earlier_rejection_does_not_fail_a_trial_elsewhere() -> None:
    """A rejection outside a trial's audience stays listed but does not fail the wait."""

    async def body(admin: Registry, program: Registry) -> None:
        await program.config(ITEM, Settings, key="old")
        await admin.configuration.publish(ITEM, "pool_size = 'many'")
        await admin.configuration.publish(ITEM, "pool_size = 3", audience=Audience(names=("new",)))

        assert await admin.configuration.wait_applied(ITEM)
        [follower] = (await admin.configuration.followers(ITEM)).subscribers
        assert "version 2" in follower.rejection

    with_clients(body)


def test_a_rejection_ends_with_its_reader() -> None:
    """A rejection lasts until its reader closes, even if another reader accepts the version."""

    async def body(admin: Registry, program: Registry) -> None:
        typed = await program.config(ITEM, Settings)
        await program.config(ITEM, str)
        await admin.configuration.publish(ITEM, "pool_size = 'many'")
        assert not await admin.configuration.wait_applied(ITEM)

        typed.close()
        assert await admin.configuration.wait_applied(ITEM)

    with_clients(body)


def test_instance_overrides_service_overrides_group_overrides_namespace() -> None:
    """`explain` names the scope, and deleting an override falls back to the next one."""

    async def body(admin: Registry, program: Registry) -> None:
        configuration = admin.configuration
        await configuration.publish("@orders/web-2@app.toml", "pool_size = 99", group="shop")
        layers = await program.config_layers(
            [ITEM], Settings, service="orders", group="shop", key="web-1"
        )
        assert (layers.value, layers.explain("pool_size").scope) == (Settings(1), "namespace")
        items = {"group": ITEM, "service": "@orders/app.toml", "instance": "@orders/web-1@app.toml"}
        for size, (scope, name) in enumerate(items.items(), 2):
            await configuration.publish(name, f"pool_size = {size}", group="shop")
            assert await layers.changed() == Settings(size)
            origin = layers.explain("pool_size")
            assert (origin, origin.group, origin.scope) == ((name, 1), "shop", scope)

        await configuration.publish(ITEM, "pool_size = 7\nname = 'all'")
        assert await layers.changed() == Settings(4, "all")
        await configuration.delete(items["instance"], group="shop")
        assert (await layers.changed(), layers.fault) == (Settings(3, "all"), "")

        await configuration.publish(items["instance"], "pool_size = 'many'", group="shop")
        assert not await configuration.wait_applied(items["instance"], group="shop")
        assert layers.explain("pool_size").scope == "service", "the value that is in use"

    with_clients(body)


def test_binary_content_is_a_fault_of_its_item_alone() -> None:
    """The other items of a prefix stay usable."""

    async def body(admin: Registry, program: Registry) -> None:
        await admin.configuration.publish("app.bin", b"\xff\xfe\x00")
        items = await program.config_prefix("app")
        assert list(items.values) == [ITEM]
        assert "UTF-8" in items.faults["app.bin"]

    with_clients(body)
