"""The programs of a bank: `python bank_programs.py ROLE NODES ARGUMENT...`.

A *vault* serves the accounts in one database, and a *teller* makes transfers between two vaults as
sagas, TCC transactions and messages. Every change of a balance also adds a row to `moves`.

The programs make ordinary mistakes. East's blocks ignore the barrier's flag. A teller overlooks a
try that fails, meets database errors in the blocks of messages, and repeats old transfers, also
with other amounts.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import asyncpg
import sqlalchemy

import ssgovern
from ssgovern import Refused, Step

ACCOUNTS, BALANCE = 20, 100
TABLES = (
    "create table accounts (id int primary key, balance int)",
    "create table moves (transfer varchar(50), amount int)",
    f"insert into accounts values {', '.join(f'({n}, {BALANCE})' for n in range(ACCOUNTS))}",
)
CLOSED = 0
"""An account that refuses deposits, so that withdrawals are undone."""
TIMEOUT_S = 6.0


def change_of(step: Step) -> tuple[str, str] | None:
    """Return the statements of an order. A TCC deposit arrives only with its `confirm`."""
    move = step.json
    amount = move["amount"]
    if (
        step.order == "do"
        and amount > 0
        and move["account"] == CLOSED
        and move["kind"] != "message"
    ):
        raise Refused("the account is closed")
    if move["kind"] == "tcc" and amount > 0:
        sign = int(step.order == "confirm")
    else:
        sign = {"do": 1, "undo": -1, "confirm": 0}[step.order]
    return statements(move, sign * amount, may_refuse=step.order == "do") if sign else None


def statements(move: dict[str, Any], amount: int, *, may_refuse: bool) -> tuple[str, str]:
    covered = f" and balance + {amount} >= 0" if may_refuse and amount < 0 else ""
    return (
        f"update accounts set balance = balance + {amount} where id = {move['account']}{covered}",
        f"insert into moves values ('{move['transfer']}', {amount})",
    )


async def book(db: asyncpg.Connection, change: tuple[str, str]) -> None:
    if await db.execute(change[0]) == "UPDATE 0":
        raise Refused("no funds")
    await db.execute(change[1])


@asynccontextmanager
async def east(nodes: str, url: str) -> AsyncIterator[tuple[ssgovern.Registry, asyncpg.Pool]]:
    """Serve the accounts in PostgreSQL, with the asynchronous client and asyncpg."""
    registry = ssgovern.connect(nodes, timeout=30)
    accounts = registry.resource("east")

    @accounts.do
    @accounts.undo
    @accounts.confirm
    async def _(step: Step) -> None:
        async with pool.acquire() as db, step.barrier(db):
            if change := change_of(step):
                await book(db, change)

    @accounts.check
    async def _(step: Step) -> bool:
        async with pool.acquire() as db, step.barrier(db) as has_committed:
            return has_committed

    async with asyncpg.create_pool(url, min_size=1, max_size=12) as pool, registry:
        yield registry, pool


def west(nodes: str, url: str, port: str) -> None:
    """Serve the accounts in MariaDB, with the blocking client and SQLAlchemy; join over HTTP."""
    import flask
    from werkzeug.serving import make_server

    engine = sqlalchemy.create_engine(url.replace("mysql", "mysql+pymysql") + "?ssl_disabled=true")
    registry = ssgovern.blocking.connect(nodes, timeout=30)
    registry.open()
    accounts = registry.resource("west", database=engine.connect)

    @accounts.do
    @accounts.undo
    @accounts.confirm
    def _(step: Step, db: sqlalchemy.Connection) -> None:
        if change := change_of(step):
            if not db.exec_driver_sql(change[0]).rowcount:
                raise Refused("no funds")
            db.exec_driver_sql(change[1])

    app = flask.Flask("west")

    @app.post("/join")
    def join() -> tuple[str, int]:
        try:
            accounts.join(flask.request.json)
        except Refused as error:
            return str(error), 402
        except ssgovern.SsGovernError as error:
            return str(error), 409
        return "", 200

    governed = ssgovern.wsgi.govern(
        app, service="west", host="127.0.0.1", port=int(port), registry=registry
    )
    make_server("127.0.0.1", int(port), governed, threaded=True).serve_forever()


async def east_vault(nodes: str, url: str) -> None:
    async with east(nodes, url):
        await asyncio.Event().wait()


async def teller(nodes: str, url: str, queue: str) -> None:
    """Make transfers; print each one's kind, id and outcome as it was told. Also a vault."""
    import httpx

    history = Path(queue)
    history.touch()

    async def saga(debit: Any, credit: Any) -> bool:
        first, second = ("east", "west") if debit["transfer"] < "8" else ("west", "east")
        steps = [(first, debit), (second, credit)]
        outcome = await registry.saga(debit["transfer"], steps, timeout=TIMEOUT_S)
        if outcome.state not in ("committed", "undone"):
            raise TimeoutError
        return outcome.committed

    async def tcc(*moves: Any) -> bool:
        here, there = random.sample(moves, 2)
        async with registry.transaction("transfer", timeout=TIMEOUT_S, on_failed_call="commit"):
            with suppress(Refused):
                await accounts.join(here)
            # Only a failure before the join leaves no trace in the transaction.
            if (await http.post("http://west/join", json=there)).status_code not in (200, 402):
                raise Refused("west has not joined")
        return True

    async def message(debit: Any, credit: Any) -> bool:
        for divisor in (random.randrange(3), 1):
            with suppress(asyncpg.DivisionByZeroError):
                async with (
                    pool.acquire() as db,
                    accounts.message(debit["transfer"], [("west", credit)], db, timeout=TIMEOUT_S),
                ):
                    await book(db, statements(debit, debit["amount"], may_refuse=True))
                    await db.execute(f"select 1 / {divisor}")
                break
        return True

    kinds: list[Callable[[Any, Any], Awaitable[bool]]] = [saga, saga, tcc, message]

    async def repeat(moves: list[Any]) -> str:
        """Send a saga again, as a queue does; return what its initiator is told."""
        if random.random() < 0.8:
            return "committed" if await saga(*moves) else "undone"
        try:
            await saga(*({**move, "amount": 2 * move["amount"]} for move in moves))
        except ssgovern.RevisionConflictError:
            return "reused"
        return "unknown"

    async def repeats() -> None:
        while True:
            await asyncio.sleep(0.1)
            if sagas := history.read_text().split("\n")[:-1]:
                moves = json.loads(random.choice(sagas))
                with suppress(ssgovern.SsGovernError, TimeoutError):
                    os.write(1, f"repeat {moves[0]['transfer']} {await repeat(moves)}\n".encode())

    async def transfers() -> None:
        while True:
            kind, amount, name = random.choice(kinds), random.randint(1, 60), os.urandom(8).hex()
            common = {"kind": kind.__name__, "transfer": name}
            moves = [
                {**common, "account": random.randrange(ACCOUNTS), "amount": sign * amount}
                for sign in (-1, 1)
            ]
            try:
                told = "committed" if await kind(*moves) else "undone"
            except Refused:
                told = "undone"
            except ssgovern.SsGovernError, httpx.HTTPError, TimeoutError:
                told = "unknown"
                await asyncio.sleep(0.2)
            os.write(1, f"{kind.__name__} {name} {told}\n".encode())
            if kind is saga and told != "unknown":
                with history.open("a") as file:
                    file.write(json.dumps(moves) + "\n")

    async with (
        east(nodes, url) as (registry, pool),
        ssgovern.httpx.client(registry=registry) as http,
        asyncio.TaskGroup() as tasks,
    ):
        accounts = registry.resource("east")
        for _ in range(6):
            tasks.create_task(transfers())
        tasks.create_task(repeats())


def _end_with_the_test() -> None:
    with suppress(OSError):
        os.read(0, 1)
    os._exit(0)


if __name__ == "__main__":
    threading.Thread(target=_end_with_the_test, daemon=True).start()
    if sys.argv[1] == "west":
        west(*sys.argv[2:])
    else:
        asyncio.run({"east": east_vault, "teller": teller}[sys.argv[1]](*sys.argv[2:]))
