"""Governed calls that fail inside a transaction's block, whose code goes on."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import pytest
from support.call_cores import Ruled
from support.shops import Shop, in_a_shop

from ssgovern import InvalidArgumentError, Refused
from ssgovern.sdk.calls.names import parse_name
from ssgovern.sdk.calls.target import CallTarget


@pytest.mark.parametrize("outcome", ["timeout", "reset", 504])
def test_a_repeated_call_is_not_confirmed_twice(outcome: Any) -> None:
    """The callee joined both times, and its first response was lost."""

    @in_a_shop
    async def run(shop: Shop) -> None:
        ruled = Ruled()

        async def buy() -> None:
            async with shop.registry.transaction():
                for result in (outcome, 200):
                    await shop.money.join(1)
                    ruled.call({"*": result}, method="POST", path="/hold")
                    ruled.now_s += 1

        with pytest.raises(Refused, match="POST /hold of orders failed"):
            await buy()
        assert shop.effects == ["do money"] * 2 + ["undo money"] * 2

    run()


@pytest.mark.parametrize(
    ("choice", "method", "outcomes", "ending"),
    [
        (None, "POST", [200, 200], "confirm"),
        (None, "GET", [404], "confirm"),
        (None, "POST", [303], "confirm"),
        (None, "POST", [307, 200], "confirm"),
        (None, "POST", [200, 307], "undo"),
        (None, "POST", [404], "undo"),
        (None, "POST", [500], "undo"),
        (None, "POST", ["connect", 200], "undo"),
        (None, "GET", ["timeout", 200], "undo"),
        ("commit", "POST", ["timeout", 200], "confirm"),
        ("undo", "POST", [200], "confirm"),
        ("undo", "POST", [403], "undo"),
        ("undo", "GET", ["connect"], "undo"),
    ],
)
def test_a_failed_call_undoes_the_transaction(
    choice: Any, method: str, outcomes: list[Any], ending: str
) -> None:
    """Only `on_failed_call="commit"` lets the block commit after one."""

    @in_a_shop
    async def run(shop: Shop) -> None:
        ruled, options = Ruled(), {"on_failed_call": choice} if choice else {}
        with suppress(Refused):
            async with shop.registry.transaction(**options):
                await shop.stock.join(1)
                for outcome in outcomes:
                    ruled.call({"*": outcome}, method=method)
                    ruled.now_s += 1
        assert shop.effects == ["do stock", f"{ending} stock"]

    run()


@pytest.mark.parametrize(
    ("host", "status", "ending"),
    [
        ("payments", 0, "undo"),
        ("payments", None, "undo"),
        ("payments", 503, "undo"),
        ("payments", 200, "confirm"),
        ("localhost", 0, "confirm"),
        ("llm:8000", 0, "confirm"),
        ("api.pay.example", 0, "confirm"),
    ],
)
def test_a_service_that_was_never_listed_is_no_outside_host(
    host: str, status: int | None, ending: str
) -> None:
    """The service has been down since the caller started, so its name goes to DNS."""

    @in_a_shop
    async def run(shop: Shop) -> None:
        target = CallTarget(host, Ruled().runtime, parse_name(host).form)
        assert target.is_passthrough
        with suppress(Refused):
            async with shop.registry.transaction():
                await shop.stock.join(1)
                target.count_external("POST", status, 0.1)
        assert shop.effects == ["do stock", f"{ending} stock"]

    run()


@in_a_shop
async def test_a_nested_block_inherits_the_choice_or_makes_its_own(shop: Shop) -> None:
    async def buy(outer: Any, inner: Any) -> None:
        async with (
            shop.registry.transaction(on_failed_call=outer),
            shop.registry.transaction(on_failed_call=inner),
        ):
            assert Ruled(instances=()).call() == "!empty"

    await buy(None, "commit")
    await buy("commit", None)
    for outer, inner in ((None, None), ("undo", None), ("commit", "undo")):
        with pytest.raises(Refused, match="of orders failed"):
            await buy(outer, inner)
    with pytest.raises(InvalidArgumentError, match="on_failed_call"):
        await buy(None, "ignore")


@in_a_shop
async def test_a_marked_failure_counts_whatever_its_status(shop: Shop) -> None:
    """A catch-all handler answers 200 although the callee has not joined."""

    async def buy() -> None:
        async with shop.registry.transaction():
            call = Ruled().begin("POST")
            call.answered(200, mark="2")
            call.end()

    with pytest.raises(Refused, match="200, marked as failed"):
        await buy()


@in_a_shop
async def test_a_failure_counts_before_its_body_is_read(shop: Shop) -> None:
    async def buy() -> None:
        async with shop.registry.transaction():
            call = Ruled().begin("POST")
            call.answered(500)
            call.streams()

    with pytest.raises(Refused, match="500"):
        await buy()
