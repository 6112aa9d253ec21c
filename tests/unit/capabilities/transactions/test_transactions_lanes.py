"""Lanes choose the workers of transactions, on a simulated node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import count

import pytest
from support.shops import Shop, in_a_shop

import ssgovern
from ssgovern import Refused, Step
from ssgovern.capabilities.transactions.admin_client import TransactionOperator
from ssgovern.capabilities.transactions.metrics import families
from ssgovern.capabilities.transactions.settings import TransactionsSettings

_ids = count()
WAITS = (
    "only workers in other lanes serve wallet: start a worker without a lane, or name the resource"
    " in transactions.any_lane"
)


@asynccontextmanager
async def wallet(shop: Shop, lane: str, seen: list[str]) -> AsyncIterator[ssgovern.Resource]:
    """Serve the resource `wallet` in a lane, and record each instruction with both lanes."""

    async def note(step: Step) -> None:
        seen.append(f"{step.order} of {ssgovern.current_lane() or 'base'} at {lane or 'base'}")
        if step.order == "do" and step.json == "no":
            raise Refused("no funds")

    async with shop.connect() as registry:
        metadata = {"lane": lane} if lane else {}
        await registry.register("wallet", host="10.0.0.1", port=80 + len(lane), metadata=metadata)
        resource = registry.resource("wallet")
        for declare in (resource.do, resource.undo, resource.confirm):
            declare(note)
        yield resource


async def pay(shop: Shop, lane: str, payload: object = 1) -> str:
    with ssgovern.lane(lane):
        return (await shop.registry.saga(f"pay-{next(_ids)}", [("wallet", payload)])).state


@in_a_shop
async def test_every_instruction_stays_on_its_side_of_a_lane(shop: Shop) -> None:
    """Steps, undos, messages and confirms do; a lane without a worker uses the baseline."""
    seen: list[str] = []
    async with wallet(shop, "", seen) as baseline, wallet(shop, "gray", seen):
        await asyncio.sleep(10)
        for lane, worker in (("", "base"), ("gray", "gray"), ("blue", "base")) * 3:
            seen.clear()
            assert (await pay(shop, lane), await pay(shop, lane, "no")) == ("committed", "undone")
            with ssgovern.lane(lane):
                message = f"message-{next(_ids)}"
                async with shop.stock.message(message, [("wallet", 1)], shop.db):
                    pass
                assert (await shop.registry.transaction_outcome(message, wait=9)).committed
                async with shop.registry.transaction():
                    await baseline.join(1)
                    seen.pop()
            orders = "do", "do", "undo", "do", "confirm"
            assert seen == [f"{order} of {lane or 'base'} at {worker}" for order in orders]


@pytest.mark.parametrize("lane", ["", "blue"])
def test_a_transaction_waits_rather_than_run_in_another_lane(lane: str) -> None:
    """The list, the branch and the outcome say what to do, and a baseline worker ends the wait."""

    @in_a_shop
    async def run(shop: Shop) -> None:
        seen: list[str] = []
        operator = TransactionOperator(shop.registry)
        async with wallet(shop, "gray", seen):
            with ssgovern.lane(lane):
                for name, timeout in (("patient", 3_600), ("hasty", 1)):
                    await shop.registry.saga(name, [("wallet", 1)], timeout=timeout, wait=0)
            await asyncio.sleep(310)
            listing = await operator.unfinished("", 9, only_stuck=True)
            problems = [transaction.problem for transaction in listing.transactions]
            problems += [branch.problem for branch in (await operator.show("patient")).branches]
            assert (seen, problems) == ([], [WAITS] * 3)
            assert (await shop.registry.transaction_outcome("hasty")).reason.endswith(WAITS)
            async with wallet(shop, "", seen):
                assert (await shop.registry.transaction_outcome("patient", wait=9)).committed
                assert (await shop.registry.transaction_outcome("hasty", wait=9)).undone
        assert sorted(seen) == [f"{order} of {lane or 'base'} at base" for order in ("do", "undo")]

    run()


@in_a_shop
async def test_any_lane_lets_a_lane_take_over_while_no_other_worker_exists(shop: Shop) -> None:
    """Each instruction from outside the lane is counted."""
    seen: list[str] = []
    shop.service.settings = TransactionsSettings(any_lane="x, wal*")
    async with wallet(shop, "gray", seen):
        assert await pay(shop, "") == await pay(shop, "blue") == "committed"
        async with wallet(shop, "", seen):
            await asyncio.sleep(1)
            await pay(shop, "")
        await pay(shop, "")
    assert seen == ["do of base at gray", "do of blue at gray", "do of base at base", seen[0]]
    values = {family.name: family.samples[0].value for family in families(shop.service)}
    assert values["ssgovern_transactions_orders_to_other_lanes"] == 3


@in_a_shop
async def test_the_first_worker_to_connect_takes_only_its_own_backlog(shop: Shop) -> None:
    """After a node's restart, a worker in a lane may be back before the others."""
    seen: list[str] = []
    backlog = asyncio.gather(pay(shop, ""), pay(shop, "gray"))
    await asyncio.sleep(1)
    async with wallet(shop, "gray", seen):
        await asyncio.sleep(4)
        async with wallet(shop, "", seen):
            await backlog
    assert seen == ["do of gray at gray", "do of base at base"]


@in_a_shop
async def test_a_worker_enters_a_lane_late_and_stays_until_it_stops(shop: Shop) -> None:
    """It registers after it has declared its resource, and deregisters before it closes."""
    seen: list[str] = []
    async with wallet(shop, "", seen), shop.connect() as late:

        @late.resource("wallet").do
        async def _(step: Step) -> None:
            seen.append("late")

        await asyncio.sleep(1.5)
        instance = await late.register("wallet", port=90, metadata={"lane": "gray"})
        await asyncio.gather(*(pay(shop, "") for _ in range(4)))
        await instance.deregister()
        await asyncio.sleep(10)
        await asyncio.gather(*(pay(shop, "") for _ in range(4)))
    assert seen == ["do of base at base"] * 8
