"""The shop's scene of sagas: a payment is refused, a process is killed, and the books agree."""

from __future__ import annotations

import asyncio
import signal
from typing import NamedTuple

from ssgovern.cli.demo.stage import Stage, verified, wait_for
from ssgovern.cli.demo.steps import print_result
from ssgovern.model import DEFAULT_NAMESPACE

_TEAPOT, _GIFT_BOX = 3, 4


class _Books(NamedTuple):
    """What the databases of catalog and payments hold."""

    items: int
    """Taken from the stock."""
    worth_cents: int
    billed_cents: int

    def __str__(self) -> str:
        return (
            f"{self.items} items worth ${self.worth_cents / 100:.2f} have left the stock,"
            f" and customers were billed ${self.billed_cents / 100:.2f}"
        )

    @property
    def add_up(self) -> bool:
        """Whether everything that has left the stock is billed, and nothing else."""
        return self.worth_cents == self.billed_cents


async def saga(stage: Stage) -> None:
    """Play the scene."""
    stage.scene(
        "A saga: keep the stock and the bills consistent across services",
        "Each order reserves stock in catalog, then creates and pays a bill in payments. These"
        " steps form a saga: if one of them fails, the earlier ones are undone.",
    )
    async with stage.shoppers.not_buying():
        before = await _books(stage)
        verified("Consistent so far", f"{before}.", holds=before.add_up)
        await _refused_payment(stage, before)
        await _killed_process(stage, before)


async def _refused_payment(stage: Stage, before: _Books) -> None:
    answer = await stage.shoppers.http.post(f"{stage.shoppers.url}/checkout/{_GIFT_BOX}")
    print_result("A customer orders a gift box, but the bank declines payments over $30.")
    print_result(f"The response is {answer.status_code} {answer.text}")
    verified(
        "Compensated",
        "the bill is cancelled, and the box is back in stock.",
        holds=answer.status_code == 402 and await _books(stage) == before,
    )


async def _killed_process(stage: Stage, before: _Books) -> None:
    async def is_taken() -> bool:
        return (await _sold(stage))[0] > before.items

    orders, payments = stage.children["orders"], stage.children["payments"]
    print_result("Next, the service orders is killed in the middle of an order for a teapot.")
    print_result(f"kill -STOP {payments.pid}   # pause payments, so that the order cannot finish")
    payments.send(signal.SIGSTOP)
    try:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(stage.shoppers.visit("POST", f"/checkout/{_TEAPOT}", "ann"))
            await wait_for("the teapot to leave the stock", is_taken)
            print_result(f"kill -9 {orders.pid}      # the teapot is reserved, but not billed")
            await orders.kill()
    finally:
        payments.send(signal.SIGCONT)
    print_result(f"kill -CONT {payments.pid}   # resume payments")
    await stage.type("transactions", "list")
    await orders.start()
    print_result(
        f"orders restarts as process {orders.pid}. The cluster has stored the saga's state."
    )
    after = await _books(stage)
    end = "completed" if after.items > before.items else "undone, because its payment failed"
    verified("Still consistent", f"the order was {end}. {after}.", holds=after.add_up)


async def _sold(stage: Stage) -> tuple[int, int]:
    sold = (await stage.shoppers.http.get(f"{stage.urls['catalog-v1']}/sold")).json()
    return sold["items"], sold["cents"]


async def _books(stage: Stage) -> _Books:
    """Read both databases once every saga has ended."""

    async def is_quiet() -> bool:
        return not (await stage.read(f"namespaces/{DEFAULT_NAMESPACE}/transactions"))["total"]

    await wait_for("the end of all sagas", is_quiet)
    billed = (await stage.shoppers.http.get(f"{stage.urls['payments']}/billed")).json()
    return _Books(*await _sold(stage), int(billed["cents"]))
