"""Sagas, TCC and messages through the asynchronous SDK, on a simulated node and SQLite."""

from __future__ import annotations

import asyncio
import pickle
from contextlib import suppress
from decimal import Decimal
from typing import Any

import pytest
from support.call_cores import Ruled
from support.shops import Shop, in_a_shop
from support.transacting import XID, coordinator_of
from support.waiting import now, until

import ssgovern
from ssgovern import InvalidArgumentError, Refused, Step
from ssgovern.sdk.calls.context import CURRENT, CallContext
from ssgovern.sdk.calls.records.counts import CallSpan
from ssgovern.sdk.telemetry.messages import add_span
from ssgovern.sdk.transactions.ids import shard_of_id
from ssgovern.wire.pb import transactions_pb2 as pb
from ssgovern.wire.pb.telemetry_pb2 import TelemetryReport


@in_a_shop
async def test_a_saga_runs_once(shop: Shop) -> None:
    """A repeat starts nothing, also with its payload's keys in another order."""
    for payload in ({"a": 1, "b": "二"}, {"b": "二", "a": 1}):
        outcome = await shop.registry.saga("order-1", [("stock", payload), ("money", b"5")])
        assert (outcome.state, outcome.committed, outcome.undone) == ("committed", True, False)
    assert shop.effects == ["do stock", "do money"]
    with pytest.raises(ssgovern.RevisionConflictError, match="other steps"):
        await shop.registry.saga("order-1", [("stock", 2)])


@in_a_shop
async def test_a_refusal_undoes_the_earlier_steps(shop: Shop) -> None:
    """The refused step is rolled back, so its own undo is empty."""
    outcome = await shop.registry.saga("order-1", [("stock", 1), ("money", "no"), ("stock", 2)])
    assert outcome == ssgovern.TransactionOutcome("order-1", "undone", "sold out", 2)
    assert shop.effects == ["do stock", "undo stock"]


@in_a_shop
async def test_a_saga_survives_its_initiator(shop: Shop) -> None:
    """It waits for a worker that comes later, for longer than one request may wait."""
    async with shop.connect() as initiator:
        steps = [("stock", 1), ("mail", None)]
        assert (await initiator.saga("order-1", steps, timeout=100, wait=0)).state == "open"
    asyncio.get_running_loop().call_later(70, shop.resource, "mail")
    assert (await shop.registry.transaction_outcome("order-1", wait=200)).committed
    assert shop.effects == ["do stock", "do mail"]
    assert (await shop.registry.transaction_outcome("other", wait=9)).state == "unknown"


@in_a_shop
async def test_an_error_is_repeated_and_a_missing_undo_is_no_success(shop: Shop) -> None:
    """The saga is undone at its deadline, but only once the handler exists."""
    flaky, began, tries = shop.registry.resource("flaky"), now(), []

    @flaky.do
    async def _(step: Step) -> None:
        tries.append(step.key)
        raise ConnectionError("no database")

    outcome = await shop.registry.saga("order-1", [("stock", 1), ("flaky", 1)], timeout=5)
    assert (outcome.state, round(now() - began), tries) == ("undoing", 10, ["order-1/2"] * 3)
    assert "flaky: ConnectionError: no database" in outcome.reason
    assert "has no `undo` handler" in (await coordinator_of(shop.registry).show("order-1")).obstacle
    flaky.undo(shop.obey)
    assert (await shop.registry.transaction_outcome("order-1", wait=60)).state == "undone"
    assert shop.effects == ["do stock", "undo stock"]


@in_a_shop
async def test_a_refusal_inside_a_task_group_is_a_refusal(shop: Shop) -> None:
    @shop.registry.resource("group").do
    async def _(step: Step) -> None:
        raise ExceptionGroup("tasks", [OSError(), Refused("sold out")])

    shop.registry.resource("group").undo(shop.obey)
    assert (await shop.registry.saga("order-1", [("group", 1)])).reason == "sold out"


@in_a_shop
async def test_a_transaction_confirms_or_undoes_its_branches(shop: Shop) -> None:
    """A nested block commits nothing, and the xid ends with the outer block."""
    async with shop.registry.transaction("buy") as xid:
        assert (await shop.stock.join(1)).startswith(xid)
        async with shop.registry.transaction() as inner:
            await shop.money.join(1)
        assert (inner, ssgovern.current_xid(), len(shop.effects)) == (xid, xid, 2)
    assert (shop.effects[2:], ssgovern.current_xid()) == (["confirm stock", "confirm money"], "")

    async def refused() -> None:
        async with shop.registry.transaction():
            await shop.stock.join(1)
            await shop.money.join("no")

    with pytest.raises(Refused, match="sold out"):
        await refused()
    assert shop.effects[4:] == ["do stock", "undo stock"]


@in_a_shop
async def test_half_of_a_nested_block_never_commits(shop: Shop) -> None:
    """The outer block catches the inner one's error, and still cannot commit."""

    async def outer() -> None:
        async with shop.registry.transaction():
            with suppress(Refused):
                async with shop.registry.transaction():
                    await shop.stock.join(1)
                    await shop.money.join("no")

    with pytest.raises(Refused, match="was undone: money: sold out"):
        await outer()
    assert shop.effects == ["do stock", "undo stock"]


@in_a_shop
async def test_a_failed_try_that_its_caller_overlooks_never_commits(shop: Shop) -> None:
    """The block's end names the try, whether it failed here, elsewhere or before its branch."""

    async def overlooking(resource: ssgovern.Resource, payload: object) -> None:
        async with shop.registry.transaction():
            await shop.stock.join(1)
            with suppress(Exception):
                await resource.join(payload)

    async with shop.connect() as other:
        for resource, payload, words in (
            (shop.money, "no", "money: sold out"),
            (shop.resource("far", other), "no", "far: sold out"),
            (shop.money, Decimal(1), "money: InvalidArgumentError"),
        ):
            with pytest.raises(Refused, match=f"was undone: {words}"):
                await overlooking(resource, payload)
    assert shop.effects == ["do stock", "undo stock"] * 3


@in_a_shop
async def test_a_try_that_has_not_ended_never_commits(shop: Shop) -> None:
    """Its caller has stopped waiting, or its process has died."""

    async def impatient() -> None:
        async with shop.registry.transaction():
            await shop.stock.join(1)
            with suppress(TimeoutError):
                await asyncio.wait_for(slow.join(1), 1)

    async with shop.connect() as other:
        slow = other.resource("slow")
        slow.undo(shop.obey), slow.confirm(shop.obey)

        @slow.do
        async def _(step: Step) -> None:
            await asyncio.sleep(9)

        with pytest.raises(Refused, match="the try of slow did not end"):
            await impatient()
    assert shop.effects == ["do stock", "undo stock"]


@in_a_shop
async def test_closing_the_client_leaves_a_saga_in_doubt(shop: Shop) -> None:
    """The error is one that the docs say to repeat after, and still the one that 0.4 raised."""
    async with shop.connect() as closing:
        waiting = asyncio.create_task(closing.saga("order-1", [("absent", 1)]))
        await asyncio.sleep(1)
    with pytest.raises(ssgovern.UnavailableError, match="not known") as raised:
        await waiting
    assert isinstance(raised.value, ssgovern.ClosedError)
    assert isinstance(pickle.loads(pickle.dumps(raised.value)), type(raised.value))
    with pytest.raises(ssgovern.ClosedError) as again:
        await closing.saga("order-1", [("absent", 1)])
    assert not isinstance(again.value, ssgovern.UnavailableError)


@in_a_shop
async def test_keys_differ_between_namespaces(shop: Shop) -> None:
    """They stay as they were in `default`, and in a saga that an older SDK has begun."""
    keys: list[str] = []

    async def note(step: Step) -> None:
        keys.append(step.key)

    for namespace in ("default", "eu"):
        async with shop.connect(namespace=namespace) as registry:
            registry.resource("card").do(note)
            await registry.saga("new", [("card", 1)])
            begin = pb.BeginRequest(namespace=namespace, pattern=pb.SAGA, id="old", timeout_ms=9000)
            begin.steps.add(resource="card")
            shard = shard_of_id(namespace, "old")
            await coordinator_of(registry).ask("begin", begin, pb.Status, shard)
            await registry.transaction_outcome("old", wait=9)
    assert keys == ["new/1", "old/1", "new/1@eu", "old/1"]


@in_a_shop
async def test_a_second_barrier_block_is_never_skipped_in_silence(shop: Shop) -> None:
    """It fails in each repeat too. A block that failed may be run again, as after a deadlock."""
    twice = shop.registry.resource("twice")
    twice.undo(shop.obey)

    @twice.do
    async def _(step: Step) -> None:
        with suppress(OSError), step.barrier(shop.db):
            raise OSError
        await shop.obey(step)
        await shop.obey(step)

    outcome = await shop.registry.saga("order-1", [("twice", 1)], timeout=5)
    assert (outcome.state, shop.effects) == ("undone", ["do twice", "undo twice"])
    assert "one barrier block" in outcome.reason


@in_a_shop
async def test_a_commit_after_the_time_out_raises(shop: Shop) -> None:
    """It does so also when the nodes have forgotten the transaction."""

    async def slowly(seconds: float) -> None:
        async with shop.registry.transaction(timeout=1):
            await shop.stock.join(1)
            await asyncio.sleep(seconds)

    with pytest.raises(Refused, match="was undone"):
        await slowly(3)
    with pytest.raises(ssgovern.NotFoundError, match="ended long before"):
        await slowly(500)
    assert shop.effects == ["do stock", "undo stock"] * 2


@in_a_shop
async def test_a_clock_that_steps_back_does_not_delay_the_time_out(shop: Shop) -> None:
    """Regression: an abandoned transaction kept its locks until the clock had caught up."""

    async def slowly() -> None:
        async with shop.registry.transaction(timeout=1):
            shop.machine.step_wall_clock(-3_600_000)
            await shop.stock.join(1)
            await asyncio.sleep(3)

    with pytest.raises(Refused, match="was undone"):
        await slowly()


@in_a_shop
async def test_a_cancelled_block_is_undone_before_its_deadline(shop: Shop) -> None:
    async def block() -> None:
        async with asyncio.timeout(1), shop.registry.transaction(timeout=999):
            await shop.stock.join(1)
            await asyncio.sleep(9)

    with pytest.raises(TimeoutError):
        await block()
    await until(lambda: shop.effects == ["do stock", "undo stock"])


@in_a_shop
async def test_a_message_is_sent_only_if_its_block_commits(shop: Shop) -> None:
    async def send(message_id: str, error: Exception | None = None) -> str:
        async with shop.money.message(message_id, [("stock", 1)], shop.db) as first:
            if first:
                shop.note(message_id)
            if error:
                raise error
        return (await shop.registry.transaction_outcome(message_id, wait=1)).state

    assert [await send("paid"), await send("paid")] == ["committed"] * 2
    with pytest.raises(KeyError):
        await send("failed", KeyError())
    assert (await shop.registry.transaction_outcome("failed")).state == "undone"
    assert shop.effects == ["paid", "do stock"]


@in_a_shop
async def test_the_check_decides_for_an_initiator_that_died(shop: Shop) -> None:
    """One dies after its commit, and the other before."""

    async def send(message_id: str) -> None:
        async with shop.connect() as dying:
            outbox = dying.resource("money")
            outbox.check(shop.obey)
            async with outbox.message(message_id, [("stock", 1)], shop.db):
                shop.note(message_id)
                await dying.close()
                if message_id == "before":
                    raise asyncio.CancelledError

    await send("after")
    with pytest.raises(asyncio.CancelledError):
        await send("before")
    outcomes = [
        await shop.registry.transaction_outcome(saga_id, wait=20) for saga_id in ("after", "before")
    ]
    assert [outcome.state for outcome in outcomes] == ["committed", "undone"]
    assert shop.effects == ["after", "do stock"]


@in_a_shop
async def test_cleaning_keeps_new_rows_and_those_of_unfinished_sagas(shop: Shop) -> None:
    for number in range(205):
        await shop.registry.saga(f"ended-{number}", [("stock", 1)])
    await shop.registry.saga("open", [("stock", 1), ("absent", 1)], timeout=999, wait=1)
    with shop.db:
        shop.db.execute("update ssg_barrier set at = at - 8 * 86400 where tx != 'default ended-0'")
        shop.db.execute(
            "insert into ssg_barrier (tx, branch, state, at)"
            " values ('default2 other', 1, 'done', 0)"
        )
    assert await shop.registry.clean_barrier(shop.db) == 204
    kept = {tx for (tx,) in shop.db.execute("select tx from ssg_barrier")}
    assert kept == {"default ended-0", "default open", "default2 other"}


@in_a_shop
async def test_mistakes_are_named(shop: Shop) -> None:
    wrong: list[tuple[Any, Any, str]] = [
        (7, [("stock", 1)], "id"),
        ("", [("stock", 1)], "id is empty"),
        ("a", ("stock", 1), "steps are pairs"),
        ("a", {"stock": 1}, "steps are pairs"),
        ("a", [(shop.stock, 1)], "resource"),
        ("a", [("stock", Decimal(1))], "Decimal is not JSON"),
        ("a", [], "0 steps"),
    ]
    for saga_id, steps, words in wrong:
        with pytest.raises(InvalidArgumentError, match=words):
            await shop.registry.saga(saga_id, steps)
    with pytest.raises(InvalidArgumentError, match="no transaction to join"):
        await shop.stock.join()
    with pytest.raises(InvalidArgumentError, match="already has a `do`"):
        shop.stock.do(shop.obey)
    with pytest.raises(InvalidArgumentError, match="no `check` handler"):
        shop.registry.resource("other").message("a", [("stock", 1)], shop.db)


@in_a_shop
async def test_a_saga_and_its_trace_name_each_other(shop: Shop) -> None:
    """The request's span names the saga, and its steps continue the request's trace."""
    ruled, spans, traces = Ruled(), list[CallSpan](), []
    ruled.counts.span_sink = spans.append
    admission = ruled.admit(traceparent=f"00-{'a' * 32}-{'b' * 16}-01")
    token = CURRENT.set(admission.context)

    @shop.registry.resource("traced").do
    async def _(step: Step) -> None:
        traces.append(ssgovern.current_trace_id())

    await shop.registry.saga("order-1", [("traced", 1)])
    CURRENT.reset(token)
    admission.end(200)
    await shop.registry.saga("order-2", [("traced", 1)])
    add_span(report := TelemetryReport(), *spans)
    assert (traces, report.spans[0].attributes["transaction.id"]) == (["a" * 32, ""], "order-1")


@pytest.mark.parametrize(
    ("headers", "xid"),
    [
        ({"tx-xid": XID}, XID),
        ({"tx_xid": f"{XID},{XID}"}, XID),
        ({"tx_xid": "order-1"}, ""),
        ({"tx_xid": f"a\r\nb: {XID}"}, ""),
        ({"tx_xid": "x" * 200 + XID}, ""),
    ],
)
def test_only_an_xid_is_accepted_from_a_request(headers: dict[str, str], xid: str) -> None:
    assert CallContext(None, headers, 0.0, 0).xid == xid
