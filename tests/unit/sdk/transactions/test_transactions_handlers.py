"""Handlers with a database, their results, and how many of them run for how long."""

from __future__ import annotations

import asyncio
import dataclasses
import json
import sqlite3
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from decimal import Decimal
from typing import Any

import pytest
from support.shops import Shop, in_a_shop
from support.transacting import coordinator_of
from support.waiting import now, until

import ssgovern
from ssgovern import InvalidArgumentError, Refused, Step


async def nothing(_step: Step) -> None:
    return


def losing_first_answer(handler: Callable[[Step], Awaitable[Any]]) -> Callable[..., Any]:
    """Fail once after a handler's block has committed, as a worker that is killed does."""
    seen: set[str] = set()

    async def losing(step: Step) -> Any:
        returned = await handler(step)
        if step.key not in seen:
            seen.add(step.key)
            raise ConnectionError
        return returned

    return losing


@in_a_shop
async def test_a_block_that_ignores_its_flag_writes_once(shop: Shop) -> None:
    """That holds for a repeated `do`, `undo` and `confirm`, and for the `undo` of a refusal."""

    async def careless(step: Step) -> None:
        async with step.barrier(shop.db):
            shop.note(f"{step.order} {step.json}")
            if step.order == "do" and step.json == "no":
                raise Refused

    books, tcc = shop.registry.resource("books"), shop.registry.resource("tcc")
    for declare in (books.do, books.undo, tcc.confirm, tcc.undo):
        declare(losing_first_answer(careless))
    tcc.do(careless)
    await shop.registry.saga("order", [("books", "a"), ("books", "no")])
    async with shop.registry.transaction():
        await tcc.join("b")
    assert shop.effects == ["do a", "undo a", "do b", "confirm b"]


@in_a_shop
async def test_a_handler_cannot_hide_a_passing_error_of_its_block(shop: Shop) -> None:
    """Its order is repeated. An error that it may have caught on purpose is its own matter."""
    errors = [sqlite3.IntegrityError("exists"), sqlite3.OperationalError("database is locked")]

    @shop.registry.resource("hiding").do
    async def _(step: Step) -> None:
        with suppress(Exception), step.barrier(shop.db):
            raise errors.pop()

    assert (await shop.registry.saga("a", [("hiding", 1)])).committed
    assert errors == []


def test_an_undo_whose_do_went_past_the_barrier_is_named(caplog: pytest.LogCaptureFixture) -> None:
    @in_a_shop
    async def run(shop: Shop) -> None:
        half = shop.registry.resource("half")
        half.do(nothing), half.undo(shop.obey)
        await shop.registry.saga("a", [("half", 1), ("money", "no")])

    run()
    assert caplog.messages == [
        "`undo` of 'half' does nothing in default a, because its `do` has not passed the barrier"
    ]


@in_a_shop
async def test_a_handler_with_a_database_runs_only_if_it_has_work(shop: Shop) -> None:
    """Its repeat gives the first result to later steps, to its `undo` and to the initiator."""
    calls: list[object] = []

    class Flaky:
        """Fails once when it is released, which is after the commit."""

        async def __aenter__(self) -> object:
            return shop.db

        async def __aexit__(self, *_: object) -> None:
            if len(calls) == 1:
                calls.append("lost")
                raise ConnectionError

    card = shop.registry.resource("card", database=Flaky)

    @card.do
    async def _(step: Step, db: object) -> object:
        calls.append(dict(step.results))
        if step.json == "no":
            raise Refused
        return {"charge": len(calls)}

    @card.undo
    async def _(step: Step, db: object) -> None:
        calls.append(step.result)

    outcome = await shop.registry.saga("a", [("card", 1), ("card", 2), ("card", "no")])
    first, second = {"charge": 1}, {"charge": 3}
    both = {"card": first, "card#2": second}
    assert calls == [{}, "lost", {"card": first}, both, second, first]
    assert outcome.results == (await shop.registry.transaction_outcome("a")).results == both
    assert json.loads(json.dumps(dataclasses.asdict(outcome)))["results"] == both
    with pytest.raises(KeyError, match="no result of 'stock' is known"):
        outcome.results["stock"]


@in_a_shop
async def test_an_undo_finds_the_result_whose_answer_never_arrived(shop: Shop) -> None:
    card, refunded = shop.registry.resource("card"), []

    @card.do
    async def _(step: Step) -> None:
        await shop.obey(step)
        raise ConnectionError

    @card.undo
    async def _(step: Step) -> None:
        async with step.barrier(shop.db):
            refunded.append(step.result)

    await shop.registry.saga("a", [("card", 1)], timeout=2)
    assert refunded == ["a/1"]


@in_a_shop
async def test_a_try_passes_its_result_to_its_confirm(shop: Shop) -> None:
    hold, seen = shop.registry.resource("hold"), []
    hold.undo(nothing)

    @hold.do
    @hold.confirm
    async def _(step: Step) -> str:
        seen.append(step.result)
        return "hold-7"

    async with shop.registry.transaction():
        assert await hold.join() == "hold-7"
    assert seen == [None, "hold-7"]


def test_what_a_handler_of_0_4_returns_never_fails_it(caplog: pytest.LogCaptureFixture) -> None:
    """A value that cannot be kept, or that a repeat would not give, is named once."""

    @in_a_shop
    async def run(shop: Shop) -> None:
        values = {"odd": Decimal(1), "large": "x" * 2000, "late": 7, "plain": 7}

        async def returning(step: Step) -> object:
            if step.resource == "late":
                async with step.barrier(shop.db):
                    pass
            return values[step.resource]

        for name in values:
            shop.registry.resource(name).do(returning)
        for saga_id in "ab":
            outcome = await shop.registry.saga(saga_id, [(name, 1) for name in values])
            assert (outcome.state, outcome.results) == ("committed", {"plain": 7})

    run()
    for words in ("Decimal is not JSON", "at most 1024", "set `step.result` inside"):
        assert caplog.text.count(words) == 1


@in_a_shop
async def test_steps_that_hang_delay_no_undo_and_no_other_resource(shop: Shop) -> None:
    """Only as many run as the resource allows, and other processes get the rest."""
    running: list[str] = []
    go_on = asyncio.Event()

    async def hang(step: Step) -> None:
        running.append(step.transaction)
        await go_on.wait()

    slow = shop.registry.resource("slow", concurrency=3, timeout=600)
    slow.do(hang), slow.undo(shop.obey)
    for number in range(300):
        await shop.registry.saga(f"slow-{number}", [("slow", 1)], timeout=500, wait=0)
    began = now()
    assert (await shop.registry.saga("quick", [("stock", 1)])).committed
    assert (await shop.registry.saga("late", [("slow", 1)], timeout=1)).state == "undone"
    assert (len(running), round(now() - began)) == (3, 1)
    async with shop.connect() as other:
        other.resource("slow").do(nothing)
        assert (await shop.registry.transaction_outcome("slow-299", wait=5)).committed
        await asyncio.sleep(60)
        assert (await shop.registry.transaction_outcome("slow-0")).state == "open"
    go_on.set()
    assert (await shop.registry.transaction_outcome("slow-0", wait=5)).committed
    assert (len(running), shop.service.dispatcher.failed) == (3, 0)


@in_a_shop
async def test_a_handler_that_exceeds_its_time_is_repeated(shop: Shop) -> None:
    """Without a time-out of its own, a slow handler ends as in 0.4."""
    delays = {"timed": [0, 99], "untimed": [25]}

    async def slowly(step: Step) -> None:
        await asyncio.sleep(delays[step.resource].pop())

    shop.registry.resource("timed", timeout=2).do(slowly)
    shop.registry.resource("untimed").do(slowly)
    await shop.registry.saga("a", [("timed", 1), ("untimed", 1)], wait=2.5)
    assert (await coordinator_of(shop.registry).show("a")).obstacle == "timed: no end in 2 s"
    assert (await shop.registry.transaction_outcome("a", wait=30)).committed


@pytest.mark.parametrize("is_saga", [True, False])
def test_a_do_without_a_barrier_that_ends_after_its_undo_is_undone_again(is_saga: bool) -> None:
    """The first `undo` does not wait for it, and finds nothing."""

    @in_a_shop
    async def run(shop: Shop) -> None:
        card, undone = shop.registry.resource("card"), []
        card.confirm(nothing)

        @card.do
        async def _(step: Step) -> str:
            await asyncio.sleep(8)
            return "charge"

        @card.undo
        async def _(step: Step) -> None:
            undone.append((step.result, round(now() - began)))

        began = now()
        if is_saga:
            await shop.registry.saga("a", [("card", 1)], timeout=3)
        else:
            with suppress(ssgovern.RevisionConflictError):
                async with shop.registry.transaction(timeout=3):
                    await card.join()
        await asyncio.sleep(9)
        assert undone == [(None, 3), ("charge", 8)]

    run()


@pytest.mark.parametrize(("takes_s", "closed_s", "runs"), [(5, 5, 1), (99, 15, 2)])
def test_closing_lets_running_handlers_finish(takes_s: int, closed_s: int, runs: int) -> None:
    """They can still use the client, their answers arrive, and no new order begins."""

    @in_a_shop
    async def run(shop: Shop) -> None:
        started: list[str] = []

        async def slowly(step: Step) -> None:
            started.append(step.transaction)
            if len(started) == 1:
                await asyncio.sleep(takes_s)
                await leaving.status()

        async with shop.connect() as leaving:
            leaving.resource("slow").do(slowly)
            await shop.registry.saga("a", [("slow", 1)], wait=0)
            await until(lambda: bool(started))
            began = now()
            later = asyncio.create_task(shop.registry.saga("b", [("slow", 1)]))
        assert (round(now() - began), started) == (closed_s, ["a"])
        shop.registry.resource("slow").do(slowly)
        assert (await later).committed
        assert (await shop.registry.transaction_outcome("a", wait=9)).committed
        assert started.count("a") == runs

    run()


def test_mistakes_in_a_declaration_are_named() -> None:
    registry = ssgovern.connect()
    wrong: list[tuple[dict[str, Any], str]] = [
        ({"database": "stock.db"}, "a function that returns a connection"),
        ({"concurrency": 0}, "1 to 1000"),
        ({"timeout": 0}, "above 0"),
    ]
    for options, words in wrong:
        with pytest.raises(InvalidArgumentError, match=words):
            registry.resource("a", **options)
    with pytest.raises(InvalidArgumentError, match=r"takes `\(step, db\)`"):
        registry.resource("a", database=nullcontext).do(nothing)
    with pytest.raises(InvalidArgumentError, match="pass `database=`"):
        registry.resource("b").do(lambda step, db: None)
