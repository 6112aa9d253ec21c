"""Ids that come again: while the nodes remember them, and when only the barriers do."""

from __future__ import annotations

import asyncio
import logging
from unittest.mock import Mock

import pytest
from support.shops import Shop, in_a_shop
from support.transacting import coordinator_of, working

from ssgovern import LimitExceededError, Refused, RevisionConflictError, Step
from ssgovern.capabilities.transactions import doctor
from ssgovern.capabilities.transactions.log import Transactions
from ssgovern.capabilities.transactions.metrics import families
from ssgovern.capabilities.transactions.settings import TransactionsSettings
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.model import SHARDS, LogPosition
from ssgovern.sdk.transactions import limits
from ssgovern.sdk.transactions.ids import shard_of_id
from ssgovern.wire.pb import transactions_pb2 as pb

ORDER = [("stock", 1), ("far", 2)]
DONE = ["do stock", "do far"]


async def committed_and_forgotten(shop: Shop, steps: list[tuple[str, int]] = ORDER) -> None:
    """Commit a saga, stop its resource `far`, and let the node forget the saga."""
    async with shop.connect() as other:
        shop.resource("far", other)
        assert (await shop.registry.saga("order", steps)).committed
    await shop.forget_ids()
    assert (await shop.registry.transaction_outcome("order")).state == "unknown"


@in_a_shop
async def test_a_late_repeat_waits_for_its_workers(shop: Shop) -> None:
    """Its first step shows that it has run before, so its time-out no longer applies."""
    await committed_and_forgotten(shop)
    assert (await shop.registry.saga("order", ORDER, timeout=2, wait=30)).state == "open"
    shop.resource("far")
    outcome = await shop.registry.transaction_outcome("order", wait=9)
    assert (outcome.state, shop.effects) == ("committed", DONE)
    assert outcome.results == {"stock": "order/1", "far": "order/2"}


@in_a_shop
async def test_a_late_repeat_that_times_out_takes_nothing_back(shop: Shop) -> None:
    """Its first `undo` finds the earlier run, and it ends as that run did."""
    await committed_and_forgotten(shop, ORDER[::-1])
    assert (await shop.registry.saga("order", ORDER[::-1], timeout=2, wait=3)).state == "undoing"
    shop.resource("far")
    outcome = await shop.registry.transaction_outcome("order", wait=3)
    assert (outcome.state, outcome.reason, shop.effects) == ("committed", "", DONE[::-1])


@in_a_shop
async def test_aborting_a_late_repeat_unawares_takes_nothing_back(shop: Shop) -> None:
    """It is stuck, also after a retry, until the operator aborts it knowingly."""
    coordinator = coordinator_of(shop.registry)
    await committed_and_forgotten(shop, ORDER[::-1])
    await shop.registry.saga("order", ORDER[::-1], wait=0)
    await coordinator.intervene("order", pb.InterveneRequest.ABORT)
    shop.resource("far")
    for action in (pb.InterveneRequest.RETRY, pb.InterveneRequest.ABORT):
        assert (await shop.registry.transaction_outcome("order", wait=3)).stuck
        assert "earlier saga" in (await coordinator.show("order")).transaction.stuck
        assert shop.effects == DONE[::-1]
        await coordinator.intervene("order", action)
    assert (await shop.registry.transaction_outcome("order", wait=3)).state == "undone"
    assert shop.effects[2:] == ["undo stock", "undo far"]


@pytest.mark.parametrize(
    ("action", "state", "undone"),
    [
        (pb.InterveneRequest.SETTLE, "committed", []),
        (pb.InterveneRequest.ABORT, "undone", ["undo far", "undo stock"]),
    ],
)
def test_a_late_repeat_that_is_refused_takes_nothing_back(
    action: pb.InterveneRequest.Action, state: str, undone: list[str]
) -> None:
    """It is stuck until an operator keeps the first run's effects, or takes them back."""

    @in_a_shop
    async def run(shop: Shop) -> None:
        await committed_and_forgotten(shop)
        async with working(shop.registry, "far", answer=lambda _: pb.REFUSED) as orders:
            outcome = await shop.registry.saga("order", ORDER, wait=5)
        assert (outcome.state, outcome.stuck, orders) == ("open", True, ["do far"])
        shop.resource("far")
        await coordinator_of(shop.registry).intervene("order", action)
        assert (await shop.registry.transaction_outcome("order", wait=3)).state == state
        assert shop.effects == DONE + undone

    run()


@in_a_shop
async def test_rows_of_release_0_4_protect_their_saga_by_their_age(shop: Shop) -> None:
    await committed_and_forgotten(shop)
    with shop.db:
        shop.db.execute("update ssg_barrier set began = null, steps = null, at = at - 3600")
    assert (await shop.registry.saga("order", ORDER, timeout=2, wait=30)).state == "open"
    assert shop.effects == DONE


@pytest.mark.parametrize("others", [[("stock", 7)], [("stock", 1)], [("money", 1)] * 3])
def test_a_forgotten_id_with_other_steps_is_an_error(others: list[tuple[str, int]]) -> None:
    """Nothing changes, and the first steps can still be repeated."""

    @in_a_shop
    async def run(shop: Shop) -> None:
        await committed_and_forgotten(shop)
        with shop.db:
            # As if the first step had a database of its own.
            shop.db.execute("delete from ssg_barrier where branch = 1 and ? > 1", [len(others)])
        for _ in range(2):
            with pytest.raises(RevisionConflictError, match="other steps"):
                await shop.registry.saga("order", others)
        assert shop.effects == DONE
        if len(others) == 1:
            shop.resource("far")
            assert (await shop.registry.saga("order", ORDER)).committed
            assert shop.effects == DONE

    run()


@in_a_shop
async def test_other_steps_take_back_nothing_by_the_first_sagas_key(shop: Shop) -> None:
    """A step without a barrier has run before the conflict shows, so an operator must look."""
    async with working(shop.registry, "card") as orders:
        await shop.registry.saga("order", [("card", 1), ("stock", 1)])
        await shop.forget_ids()
        with pytest.raises(RevisionConflictError, match="other steps"):
            await shop.registry.saga("order", [("card", 2), ("stock", 2)])
        await asyncio.sleep(5)
    assert (await shop.registry.transaction_outcome("order")).stuck
    assert (orders, shop.effects) == (["do card"] * 2, ["do stock"])


def test_an_id_is_never_forgotten_early(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """The node and `doctor` warn first. At `ids_max`, new ids are rejected until some expire."""
    monkeypatch.setattr(limits, "ENDED_IDS_MAX", 1)
    numbers = map(str, range(140_000))
    *ids, new = [name for name in numbers if not shard_of_id("default", name)][:401]

    @in_a_shop
    async def run(shop: Shop) -> None:
        async def buy(names: list[str]) -> list[str]:
            for name in names:
                assert (await shop.registry.saga(name, [("stock", 1)])).committed
            await asyncio.sleep(62)
            visit = DoctorVisit([shop.registry], Mock(), {}, 0)
            return [finding.detail async for finding in doctor.check(visit)]

        shop.service.settings = TransactionsSettings(ids_max=400 * SHARDS)
        assert (await buy(ids[:199]), caplog.text.count("ids_max")) == ([], 0)
        assert await buy(ids[199:200]) == ["50% full"]
        assert await buy(ids[200:]) == ["100% full"]
        with pytest.raises(LimitExceededError, match=r"raise transactions\.ids_max"):
            await buy([new])
        with pytest.raises(LimitExceededError):
            async with shop.money.message(new, [("stock", 1)], shop.db):
                shop.note("paid")
        with shop.db:
            shop.db.execute("delete from ssg_barrier")
        await buy(ids)
        assert shop.effects == ["do stock"] * 400
        values = {family.name: family.samples[0].value for family in families(shop.service)}
        assert values["ssgovern_transactions_ids"] == 400
        assert values["ssgovern_transactions_ids_used_ratio"] == 1
        await shop.forget_ids()
        assert await buy([new]) == []

    with caplog.at_level(logging.WARNING):
        run()
    assert caplog.text.count("over half of transactions.ids_max") == 1


def test_an_old_entry_still_forgets_the_ids_beyond_its_limit() -> None:
    """A log from 0.9 must lead to the state that its cluster had."""
    part = Transactions()
    for number in range(2_000):
        part.ended_ids.add(f"default {number}", pb.Transaction(state=pb.COMMITTED))
    entry = pb.Entry(version=1, forget=pb.Forget(ids_max=390))
    part.apply(LogPosition(1, 1), 0, entry.SerializeToString())
    assert len(part.ended_ids) == 448
    assert [part.status("default", name).state for name in ("0", "1999")] == [0, pb.COMMITTED]


async def pay(shop: Shop, error: Exception | None = None, amount: int = 1) -> bool:
    """Send a message from a block that does not look at its flag."""
    async with shop.money.message("paid", [("stock", amount)], shop.db) as first:
        shop.note("paid")
        if error:
            raise error
    await shop.registry.transaction_outcome("paid", wait=3)
    return first


@in_a_shop
async def test_a_message_whose_block_failed_is_sent_again(shop: Shop) -> None:
    """It may have other steps then. Once it has committed, nothing repeats it."""
    for amount in (7, 8):
        with pytest.raises(OSError, match="deadlock"):
            await pay(shop, OSError("deadlock"), amount)
    assert [await pay(shop), await pay(shop)] == [True, False]
    await shop.forget_ids()
    with pytest.raises(RevisionConflictError, match="other steps"):
        await pay(shop, amount=2)
    assert not await pay(shop)
    assert await shop.registry.clean_barrier(shop.db, days=0) == 2
    assert not await pay(shop)
    assert shop.effects == ["paid", "do stock"]


@in_a_shop
async def test_an_earlier_run_cannot_decide_a_message_that_is_sent_again(shop: Shop) -> None:
    """Neither can an initiator or a worker that does not know runs."""
    coordinator, steps = coordinator_of(shop.registry), [("stock", b"1")]
    first = await coordinator.begin_steps("paid", steps, 1, check_resource="old")
    await coordinator.decide("paid", commit=False)
    second = await coordinator.begin_steps("paid", steps, 1, check_resource="old")
    await asyncio.sleep(2)
    for began_ms in (first.began_ms, 0, second.began_ms):
        assert (await coordinator.status("paid")).state == pb.OPEN
        if began_ms != second.began_ms:
            await coordinator.decide("paid", commit=False, began_ms=began_ms)
        answer = {"namespace": "default", "id": "paid", "kind": pb.CHECK, "resource": "old"}
        finish = pb.FinishRequest(answers=[{**answer, "result": pb.OK, "began_ms": began_ms}])
        await coordinator.client.ask("finish", finish, pb.FinishResponse)
        await asyncio.sleep(1)
    assert (await coordinator.status("paid")).state == pb.COMMITTED


@in_a_shop
async def test_a_check_whose_answer_was_lost_does_not_spend_the_id(shop: Shop) -> None:
    steps = [("stock", b"1")]
    begun = await coordinator_of(shop.registry).begin_steps(
        "paid", steps, 99, check_resource="money"
    )
    client, details = shop.registry.capability("transactions"), pb.Order(began_ms=begun.began_ms)
    with Step(client, "paid", 0, "money", "check", details=details).barrier(shop.db):
        pass
    assert await pay(shop)
    assert shop.effects == ["paid", "do stock"]


@in_a_shop
async def test_a_message_that_an_operator_has_dropped_stays_dropped(shop: Shop) -> None:
    coordinator = coordinator_of(shop.registry)
    await coordinator.begin_steps("paid", [("stock", b"1")], 99, check_resource="money")
    await coordinator.intervene("paid", pb.InterveneRequest.ABORT)
    with pytest.raises(Refused, match="new id"):
        await pay(shop)
    assert shop.effects == []
