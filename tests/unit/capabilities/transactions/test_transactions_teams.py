"""Two teams whose grants of `transactions-begin` name their own resources."""

from __future__ import annotations

import sqlite3
from collections.abc import Awaitable, Callable
from contextlib import closing

import pytest
from support.nodes import config_of, run_world, serving
from support.transacting import coordinator_of

import ssgovern
from ssgovern import PermissionDeniedError, Step
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern_sim.world.runtime import SimRuntime

Body = Callable[[ssgovern.Registry, ssgovern.Registry, list[str]], Awaitable[None]]


def with_two_teams(body: Body) -> Callable[[], None]:
    """Make a test of a coroutine that gets each team's client, and the orders that have run."""
    orders: list[str] = []

    async def note(step: Step) -> object:
        orders.append(f"{step.order} {step.resource}")
        return step.order == "check" or step.resource

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of("/data"), runtime) as stage:

            def connect(token: str) -> ssgovern.Registry:
                return ssgovern.connect(
                    f"127.0.0.1:{stage.ready.port}", runtime=runtime, token=token
                )

            async with connect("") as anybody:
                first = await AccessAdministration(anybody).create_token(roles=["admin"])
            clients = []
            async with connect(first.token) as admin:
                access, actions = (
                    AccessAdministration(admin),
                    ["transactions-begin", "transactions-serve"],
                )
                for team in ("shop", "pay"):
                    await access.set_role(team, [("default", f"{team}-*", actions)])
                    clients.append(connect((await access.create_token(roles=[team])).token))
                    own = clients[-1].resource(f"{team}-own")
                    for declare in (own.do, own.undo, own.confirm, own.check):
                        declare(note)
            async with clients[0] as shop, clients[1] as pay:
                await body(shop, pay, orders)

    return lambda: run_world(0, life)


@with_two_teams
async def test_a_team_runs_every_pattern_on_its_own_resources(
    shop: ssgovern.Registry, pay: ssgovern.Registry, orders: list[str]
) -> None:
    own = shop.resource("shop-own")
    assert (await shop.saga("a", [("shop-own", 1)])).results == {"shop-own": "shop-own"}
    async with shop.transaction():
        await own.join()
    with closing(sqlite3.connect(":memory:")) as db:
        async with own.message("b", [("shop-own", 1)], db):
            pass
    assert (await shop.transaction_outcome("b", wait=5)).state == "committed"
    assert orders == ["do shop-own", "do shop-own", "confirm shop-own", "do shop-own"]


@with_two_teams
async def test_a_team_neither_runs_nor_decides_nor_reads_the_steps_of_another(
    shop: ssgovern.Registry, pay: ssgovern.Registry, orders: list[str]
) -> None:
    """A refusal names the missing grant."""
    coordinator = coordinator_of(shop)
    await pay.saga("open", [("pay-own", 1), ("pay-absent", 1)], wait=1)
    xid = await coordinator_of(pay).begin("theirs", 60)
    for request in (
        shop.saga("a", [("shop-own", 1), ("pay-own", 1)]),
        coordinator.begin_steps("b", [("shop-own", b"")], 9, check_resource="pay-own"),
        coordinator.decide("open", commit=False),
    ):
        with pytest.raises(PermissionDeniedError, match=r"transactions-begin.*pay-own"):
            await request
    for commit in (True, False):
        with pytest.raises(PermissionDeniedError):
            await coordinator.decide(xid, commit=commit)
    elsewhere = coordinator_of(shop)
    elsewhere.namespace = "other"
    with pytest.raises(PermissionDeniedError):
        await elsewhere.begin("mine", 60)
    assert (await shop.transaction_outcome("open")).results == {}
    assert (await pay.transaction_outcome("open")).results == {"pay-own": "pay-own"}
    assert orders == ["do pay-own"]
