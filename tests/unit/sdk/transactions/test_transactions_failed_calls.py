"""Governed calls that fail inside a transaction's block, whose code goes on."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import pytest
from support.call_cores import Ruled
from support.shops import Shop, in_a_shop

from ssgovern import InvalidArgumentError, Refused


@pytest.mark.parametrize("outcome", ["timeout", "reset", 504])
def test_a_repeated_call_is_not_confirmed_twice(outcome: Any) -> None:
    """The callee joined both times, and its first response was lost."""

    @in_a_shop
    async def run(shop: Shop) -> None:
        ruled = Ruled()

        async def buy() -> None:
            async with shop.registry.transaction():
                for each in (outcome, 200):
                    await shop.money.join(1)
                    ruled.call({"*": each}, method="POST", path="/hold")
                    ruled.now_s += 1

        with pytest.raises(Refused, match="POST /hold of orders was repeated"):
            await buy()
        assert shop.effects == ["do money"] * 2 + ["undo money"] * 2

    run()


@pytest.mark.parametrize(
    ("choice", "method", "outcomes", "ending", "warnings"),
    [
        (None, "POST", [200, 200], "confirm", 0),
        (None, "GET", [404], "confirm", 0),
        (None, "POST", [500], "confirm", 1),
        (None, "POST", ["connect", 200], "confirm", 1),
        (None, "GET", ["timeout", 200], "confirm", 1),
        ("commit", "POST", ["timeout", 200], "confirm", 0),
        ("undo", "POST", [200], "confirm", 0),
        ("undo", "POST", [403], "undo", 0),
        ("undo", "GET", ["connect"], "undo", 0),
    ],
)
def test_a_failed_call_is_never_passed_over_in_silence(
    choice: Any,
    method: str,
    outcomes: list[Any],
    ending: str,
    warnings: int,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """The block does what `on_failed_call` says, and warns if that is not given."""

    @in_a_shop
    async def run(shop: Shop) -> None:
        ruled, options = Ruled(), {"on_failed_call": choice} if choice else {}
        with suppress(Refused):
            async with shop.registry.transaction(**options):
                await shop.stock.join(1)
                for each in outcomes:
                    ruled.call({"*": each}, method=method)
                    ruled.now_s += 1
        assert shop.effects == ["do stock", f"{ending} stock"]

    run()
    assert caplog.text.count("on_failed_call") == warnings


@in_a_shop
async def test_a_nested_block_inherits_the_choice_or_makes_its_own(shop: Shop) -> None:
    async def buy(inner: Any) -> None:
        async with (
            shop.registry.transaction(on_failed_call="undo"),
            shop.registry.transaction(on_failed_call=inner),
        ):
            assert Ruled(instances=()).call() == "!empty"

    await buy("commit")
    with pytest.raises(Refused, match="of orders failed"):
        await buy(None)
    with pytest.raises(InvalidArgumentError, match="on_failed_call"):
        await buy("ignore")


@in_a_shop
async def test_a_failure_counts_before_its_body_is_read(shop: Shop) -> None:
    async def buy() -> None:
        async with shop.registry.transaction(on_failed_call="undo"):
            call = Ruled().begin("POST")
            call.answered(500)
            call.streams()

    with pytest.raises(Refused, match="500"):
        await buy()
