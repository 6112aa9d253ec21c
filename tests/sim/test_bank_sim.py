"""A bank on the SDK and a simulated cluster, whose programs make ordinary mistakes and are killed.

Its blocks ignore the barrier's flag, its tellers overlook failed tries and meet database errors,
and a queue repeats old transfers, also with other amounts. The nodes forget ids within a minute.
`BANK_SEEDS=100 pytest tests/sim/test_bank_sim.py` runs more seeds.
"""

from __future__ import annotations

import asyncio
import os
import random
import sqlite3
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import Any

import pytest
from support.simulated_nodes import ADDRESSES, run_node

import ssgovern
from ssgovern import Refused, Step
from ssgovern.capabilities.transactions import progress
from ssgovern.sdk.transactions import barrier
from ssgovern.sdk.transactions.barrier_table import ending
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.initiator import Initiator
from ssgovern_sim.cluster.few_shards import few_shards
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

SETTINGS = {"transactions.ids_kept_days": "0.0001"}
VAULTS = ("east", "west")
_TIMEOUT_S = 3.0
_FAULTS = 10
Move = dict[str, Any]


class Bank:
    """Two databases that outlive every process, and what the tellers were told."""

    def __init__(self, seed: int, databases: dict[str, sqlite3.Connection]) -> None:
        self._rng, self._databases = random.Random(seed), databases
        self._queue: list[list[tuple[str, Move]]] = []
        self._count = 0
        self.is_open = True
        self.is_settled = False
        self.told: list[tuple[str, str, bool]] = []
        """The kind of each transfer, its id, and whether it has committed."""
        for db in databases.values():
            db.execute("create table moves (transfer text, amount int)")

    def moved(self, vault: str) -> Counter[str]:
        sums = "select transfer, sum(amount) from moves group by transfer"
        return Counter(dict(self._databases[vault].execute(sums).fetchall()))

    def _book(self, vault: str, move: Move, sign: int) -> None:
        row = move["transfer"], sign * move["amount"]
        self._databases[vault].execute("insert into moves values (?, ?)", row)

    def _declare(self, registry: ssgovern.Registry, name: str) -> ssgovern.Resource:
        resource, db = registry.resource(name), self._databases[vault := name[:4]]

        @resource.do
        @resource.undo
        @resource.confirm
        async def _(step: Step) -> None:
            move = step.json
            await asyncio.sleep(self._rng.expovariate(10.0))
            with step.barrier(db):
                self._book(vault, move, {"do": 1, "undo": -1, "confirm": 0}[step.order])
                if step.order == "do" and move["is_refused"]:
                    raise Refused("no")
            if self.is_open and self._rng.random() < 0.1:
                raise ConnectionError("the commit's answer was lost")

        @resource.check
        async def _(step: Step) -> bool:
            with step.barrier(db) as has_committed:
                return has_committed

        return resource

    async def vault(self, name: str, runtime: SimRuntime) -> None:
        async with ssgovern.connect(ADDRESSES, runtime=runtime) as registry:
            self._declare(registry, name)
            await asyncio.Event().wait()

    async def teller(self, runtime: SimRuntime) -> None:
        """Begin sagas, new and repeated; serve nothing, so that a vault can be away."""
        async with ssgovern.connect(ADDRESSES, runtime=runtime) as registry:

            async def saga(steps: list[tuple[str, Move]]) -> bool:
                outcome = await registry.saga(
                    steps[0][1]["transfer"], steps, timeout=_TIMEOUT_S, wait=4
                )
                if outcome.state not in ("committed", "undone"):
                    raise TimeoutError
                return outcome.committed

            while await self._next_turn():
                draw = self._rng.random()
                if draw < 0.5 or not self._queue:
                    if await self._tell("saga", saga, steps := self._steps()):
                        self._queue.append(steps)
                    continue
                steps = self._rng.choice(self._queue)
                if draw < 0.9:
                    await self._tell("repeat", saga, steps)
                else:
                    with suppress(ssgovern.SsGovernError, TimeoutError):
                        await saga([(vault, {**move, "amount": 1_000}) for vault, move in steps])

    async def branch_office(self, runtime: SimRuntime) -> None:
        """Make TCC transfers and send messages."""
        connect = partial(ssgovern.connect, ADDRESSES, runtime=runtime)
        async with connect() as registry, connect() as callee:
            here, there = (
                self._declare(registry, "east-office"),
                self._declare(callee, "west-office"),
            )

            async def tcc(steps: list[tuple[str, Move]]) -> bool:
                async with registry.transaction(timeout=_TIMEOUT_S):
                    for resource, (_, move) in zip((here, there), steps, strict=True):
                        with suppress(Refused, ConnectionError):
                            await resource.join(move)
                return True

            async def message(steps: list[tuple[str, Move]]) -> bool:
                debit, credit = steps[0][1], {**steps[1][1], "is_refused": False}
                db, name = self._databases["east"], debit["transfer"]
                for fails in (self._rng.random() < 0.5, False, False):
                    with suppress(sqlite3.OperationalError):
                        async with here.message(name, [("west", credit)], db, timeout=1):
                            self._book("east", debit, 1)
                            if fails:
                                raise sqlite3.OperationalError("database is locked")
                return True

            while await self._next_turn():
                kind = self._rng.choice((tcc, message))
                await self._tell(kind.__name__, kind, self._steps())
            await asyncio.Event().wait()

    async def _next_turn(self) -> bool:
        await asyncio.sleep(self._rng.expovariate(2.0))
        return self.is_open

    def _steps(self) -> list[tuple[str, Move]]:
        self._count += 1
        amount, common = self._rng.randint(1, 60), {"transfer": f"t{self._count}"}
        return [
            (vault, {**common, "amount": sign * amount, "is_refused": self._rng.random() < 0.2})
            for vault, sign in zip(self._rng.sample(VAULTS, 2), (-1, 1), strict=True)
        ]

    async def _tell(
        self, kind: str, transfer: Callable[[Any], Awaitable[bool]], steps: list[tuple[str, Move]]
    ) -> bool:
        """Make a transfer; return whether its outcome is known."""
        try:
            has_committed = await transfer(steps)
        except Refused:
            has_committed = False
        except ssgovern.UnavailableError, ssgovern.DeadlineExceededError, TimeoutError:
            return False
        except ssgovern.RevisionConflictError, ssgovern.NotFoundError:
            return False
        self.told.append((kind, steps[0][1]["transfer"], has_committed))
        return True

    async def auditor(self, runtime: SimRuntime) -> None:
        async with ssgovern.connect(ADDRESSES, runtime=runtime, timeout=60) as registry:
            coordinator = Coordinator(registry.capability("transactions"))
            while any(listing.total for listing in await coordinator.listings("list")):
                await asyncio.sleep(1)
        self.is_settled = True


def faults_of(seed: int) -> list[str]:
    """Run the bank; return what is wrong with its books."""
    rng = random.Random(f"{seed}/faults")
    with ExitStack() as stack:
        databases = {
            vault: stack.enter_context(closing(sqlite3.connect(":memory:"))) for vault in VAULTS
        }
        bank = Bank(seed, databases)
        stack.enter_context(few_shards(8))
        world = stack.enter_context(World(seed))
        nodes = [world.process(f"n{n}", partial(run_node, n, SETTINGS)) for n in (1, 2, 3)]
        vaults = [world.process(vault, partial(bank.vault, vault)) for vault in VAULTS]
        tellers = [world.process(f"teller{n}", bank.teller) for n in range(3)]
        office = world.process("office", bank.branch_office)
        for process in (*nodes, *vaults, *tellers, office):
            process.start()
        for _ in range(_FAULTS):
            world.run(world.now + rng.uniform(2.0, 6.0))
            victims = rng.choice((nodes, vaults, vaults, [office, *tellers]))
            victims = rng.sample(victims, 2 if victims is nodes and rng.random() < 0.3 else 1)
            for victim in victims:
                victim.kill(power=True)
            world.run(world.now + rng.uniform(0.5, 8.0))
            for victim in victims:
                victim.start()
        bank.is_open = False
        world.run(world.now + 15.0)
        world.process("auditor", bank.auditor).start()
        world.run_until(lambda: bank.is_settled, world.now + 120.0)
        east, west = bank.moved("east"), bank.moved("west")
        faults = [
            f"{transfer} is half done"
            for transfer in {*east, *west}
            if east[transfer] + west[transfer]
        ]
        faults += [
            f"{kind} {name} was told as committed={has_committed}"
            for kind, name, has_committed in bank.told
            if has_committed != bool(east[name])
        ]
        faults += ["a transaction has not ended"] * (not bank.is_settled)
        kinds = {kind for kind, _, has_committed in bank.told if has_committed}
        assert kinds == {"saga", "repeat", "tcc", "message"}
        return [
            *faults,
            *map(repr, world.errors),
            *(
                repr(process_exit.cause)
                for process_exit in world.exits
                if isinstance(process_exit.cause, Exception)
            ),
        ]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(os.environ.get("BANK_SEEDS", "1"))))
def test_the_books_add_up(seed: int) -> None:
    """Each transfer is in both databases or in neither, as every teller was told."""
    assert faults_of(seed) == []


_BUGS: dict[str, list[tuple[object, str, object]]] = {
    "a block without work commits": [(barrier, "discarded", ending)],
    "a failed try commits": [
        (progress, "why_it_cannot_commit", lambda _: ""),
        (Initiator, "spoil", lambda *_: None),
    ],
    "runs are not told apart": [(barrier, "_is_of_earlier_run", lambda *_: False)],
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", _BUGS)
def test_the_books_show_a_missing_guard(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for patch in _BUGS[bug]:
        monkeypatch.setattr(*patch)
    assert any(faults_of(seed) for seed in range(10))
