"""A shop whose resources use the asynchronous SDK, on a simulated node and SQLite."""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial

import ssgovern
from ssgovern import Refused, Step
from ssgovern.capabilities.transactions.service import TransactionService
from ssgovern.capabilities.transactions.settings import TransactionsSettings
from ssgovern_sim.world.machine import Machine
from ssgovern_sim.world.runtime import SimRuntime
from support.nodes import config_of, run_world, serving


class Shop:
    """Resources that record each order that passes the barrier."""

    def __init__(
        self,
        connect: Callable[..., ssgovern.Registry],
        db: sqlite3.Connection,
        service: TransactionService,
        machine: Machine,
    ) -> None:
        self.connect, self.db, self.service, self.machine = connect, db, service, machine
        self.registry = connect()
        db.execute("create table effects (what text)")
        self.stock, self.money = self.resource("stock"), self.resource("money")

    def resource(self, name: str, registry: ssgovern.Registry | None = None) -> ssgovern.Resource:
        resource = (registry or self.registry).resource(name)
        for declare in (resource.do, resource.undo, resource.confirm):
            declare(self.obey)

        @resource.check
        async def _(step: Step) -> bool:
            async with step.barrier(self.db) as has_committed:
                return has_committed

        return resource

    async def obey(self, step: Step) -> str:
        async with step.barrier(self.db) as first:
            if first:
                self.note(f"{step.order} {step.resource}")
                if step.json == "no":
                    raise Refused("sold out")
                if step.order == "do":
                    step.result = step.key
        return step.key

    def note(self, what: str) -> None:
        self.db.execute("insert into effects values (?)", (what,))

    @property
    def effects(self) -> list[str]:
        return [what for (what,) in self.db.execute("select what from effects")]

    async def forget_ids(self) -> None:
        """Let the node forget every ended saga and message."""
        settings = self.service.settings
        self.service.settings = TransactionsSettings(ids_kept_days=1e-9)
        await asyncio.sleep(62)
        self.service.settings = settings


def in_a_shop(body: Callable[[Shop], Awaitable[None]]) -> Callable[[], None]:
    """Make a test of a coroutine. The resources are declared before their client opens."""

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of("/data"), runtime) as stage:
            connect = partial(ssgovern.connect, f"127.0.0.1:{stage.ready.port}", runtime=runtime)
            service = stage.node.server.services["transactions"]
            with closing(sqlite3.connect(":memory:")) as db:
                shop = Shop(connect, db, service, runtime.process.machine)
                async with shop.registry:
                    await body(shop)
            service.dispatcher.validate()

    return lambda: run_world(0, life)
