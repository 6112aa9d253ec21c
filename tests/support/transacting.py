"""A worker that records its orders, and a few unfinished transactions, for tests."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import ssgovern
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.worker import Worker
from ssgovern.wire.pb import transactions_pb2 as pb

DATABASE = "jdbc:postgresql://db/bank"
XID = "10.0.0.7:8091:3771234567890123456"
WEEK_S = 7 * 86_400


def coordinator_of(registry: ssgovern.Registry) -> Coordinator:
    return Coordinator(registry.capability("transactions"))


@asynccontextmanager
async def working(
    registry: ssgovern.Registry,
    *resources: str,
    answer: Callable[[str], pb.Result] = lambda _order: pb.OK,
    application: str = "",
    process: str = "p",
) -> AsyncIterator[list[str]]:
    """Serve resources; yield the orders so far, each like `undo stock`."""
    orders: list[str] = []

    async def handle(order: pb.Order) -> pb.Answer:
        orders.append(f"{pb.OrderKind.Name(order.kind).lower()} {order.resource}")
        return pb.Answer(result=answer(orders[-1]), reason="<b>no</b>")

    worker = Worker(registry.capability("transactions"), handle)
    who = {"namespace": registry.namespace, "application": application, "process": process}
    worker.offer(pb.Offer(resource=resource, **who) for resource in resources)
    task = asyncio.create_task(worker.run())
    try:
        yield orders
    finally:
        await cancelled(task)


async def stuck_transfer(registry: ssgovern.Registry, traceparent: str = "") -> str:
    """Leave an AT transaction whose undo can never succeed; return its xid."""
    coordinator = coordinator_of(registry)
    xid = await coordinator.begin("transfer", WEEK_S, initiator="bank", traceparent=traceparent)
    for row in ("accounts:7", "accounts:8"):
        await coordinator.join(
            xid, DATABASE, pb.AT, rows=[row], application="bank", payload=b"\xff"
        )
    async with working(registry, DATABASE, answer=lambda _: pb.NEVER, application="bank"):
        await coordinator.decide(xid, commit=False, reason="no funds")
        while not (await coordinator.status(xid, wait_s=0.05)).stuck:
            continue
    return xid
