"""The shop's scene of sagas: a payment is refused, a process is killed, and the books agree."""

from __future__ import annotations

import signal
from typing import NamedTuple

from ssgovern.cli.demo.stage import Stage, verified, wait_for
from ssgovern.cli.demo.steps import print_result
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.runtime.tasks import TaskGroup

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
            f" and ${self.billed_cents / 100:.2f} is billed"
        )

    @property
    def add_up(self) -> bool:
        """Whether everything that has left the stock is billed, and nothing else."""
        return self.worth_cents == self.billed_cents


async def saga(stage: Stage) -> None:
    """Play the scene."""
    stage.scene("A saga: every order takes stock, writes a bill and pays it, in three services")
    async with stage.shoppers.not_buying():
        before = await _books(stage)
        verified("After all that", f"{before}.", holds=before.add_up)
        await _refused_payment(stage, before)
        await _killed_process(stage, before)


async def _refused_payment(stage: Stage, before: _Books) -> None:
    answer = await stage.shoppers.http.post(f"{stage.shoppers.url}/checkout/{_GIFT_BOX}")
    print_result(f"Somebody orders a gift box, for over $30: {answer.status_code} {answer.text}")
    verified(
        "Refused",
        "the bill is cancelled, and the box is back in stock.",
        holds=answer.status_code == 402 and await _books(stage) == before,
    )


async def _killed_process(stage: Stage, before: _Books) -> None:
    async def is_taken() -> bool:
        return (await _sold(stage))[0] > before.items

    orders, payments = stage.children["orders"], stage.children["payments"]
    print_result(f"kill -STOP {payments.pid}   # payments pauses, and somebody orders a teapot")
    payments.send(signal.SIGSTOP)
    try:
        async with TaskGroup() as tasks:
            tasks.create_task(stage.shoppers.visit("POST", f"/checkout/{_TEAPOT}", "ann"))
            await wait_for("the teapot to leave the stock", is_taken)
            print_result(f"kill -9 {orders.pid}      # orders dies: stock is taken, nothing billed")
            await orders.kill()
    finally:
        payments.send(signal.SIGCONT)
    print_result(f"kill -CONT {payments.pid}")
    await stage.type("transactions", "list")
    await orders.start()
    print_result(f"orders starts again as process {orders.pid}, and remembers nothing.")
    after = await _books(stage)
    end = "completed" if after.items > before.items else "undone, since its payment failed"
    verified("It adds up", f"the order is {end}. {after}.", holds=after.add_up)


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
