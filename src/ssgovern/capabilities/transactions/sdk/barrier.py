"""The barrier: one row for each branch, written in the transaction of the business change.

Every order first inserts the row, ignoring a conflict. That waits for any other order of the branch
that is in progress, and needs no lock on a missing row. Invariants: a row goes from `done` to
`undone` or `confirmed`, and never back; a block that ends without an error has committed.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any

from ssgovern.capabilities.transactions.sdk.databases import (
    MYSQL,
    POSTGRESQL,
    SQLITE,
    LocalDatabase,
)
from ssgovern.capabilities.transactions.sdk.values import Refused

_COLUMNS = "branch bigint, state varchar(9) not null, at bigint not null, primary key (tx, branch)"
CREATE = {
    SQLITE: f"create table if not exists ssg_barrier (tx text, {_COLUMNS})",
    POSTGRESQL: f'create table if not exists ssg_barrier (tx text collate "C", {_COLUMNS})',
    # MySQL's text would take `Order-1` and `order-1` for the same id.
    MYSQL: f"create table if not exists ssg_barrier (tx varbinary(512), {_COLUMNS}) engine=InnoDB",
}
_INTO = "into ssg_barrier (tx, branch, state, at) values (?, ?, ?, ?)"
_INSERT = {
    SQLITE: f"insert or ignore {_INTO}",
    POSTGRESQL: f"insert {_INTO} on conflict do nothing",
    MYSQL: f"insert ignore {_INTO}",
}
_STATE = "select state from ssg_barrier where tx = ? and branch = ?"
_MOVE = "update ssg_barrier set state = ?, at = ? where tx = ? and branch = ? and state = 'done'"
_OLD = (
    "select distinct tx from ssg_barrier where tx > ? and tx < ? and at < ? order by tx limit 200"
)
_AFTER = {"undo": "undone", "confirm": "confirmed"}
_NO_TABLE = re.compile(r"no such table: ssg_barrier|\b1146\b")
_NO_TABLE_STATE = "42P01"


@asynccontextmanager
async def guarded(
    database: LocalDatabase, order: str, key: str, branch: int, now_s: int
) -> AsyncIterator[bool]:
    """Run a block in a transaction with the branch's row; yield whether the order has work to do.

    For `check`, yield whether the branch has committed. Raises Refused for a `do` that is late.
    """
    database.check_idle()
    row = key, branch, "done" if order == "do" else "undone", now_s
    is_new = await _begin_with(database, _INSERT[database.dialect], *row) > 0
    async with _ending(database):
        if is_new:
            is_due = order == "do"
        elif order in _AFTER:
            is_due = (await database.run(_MOVE, _AFTER[order], now_s, key, branch)).changed > 0
        else:
            is_undone = await _state(database, key, branch) == "undone"
            if is_undone and order == "do":
                raise Refused("this step has already been undone")
            is_due = order == "check" and not is_undone
        yield is_due
        # After an error that the block has caught, a commit may roll back without saying so.
        if is_due and await _state(database, key, branch) != _AFTER.get(order, "done"):
            raise RuntimeError("the database transaction was rolled back inside the barrier")


async def clean(
    database: LocalDatabase,
    namespace: str,
    before_s: int,
    ended: Callable[[list[str]], Awaitable[list[str]]],
) -> int:
    """Delete a namespace's old rows, of those ids that `ended` returns; return their number."""
    database.check_idle()
    await _begin_with(database, _STATE, "", 0)
    await database.end(commit=True)
    prefix = after = f"{namespace} "
    deleted = 0
    while True:
        await database.begin()
        async with _ending(database):
            rows = (await database.run(_OLD, after, f"{namespace}!", before_s)).rows
        if not rows:
            return deleted
        keys = [_first(row) for row in rows]
        after = keys[-1]
        if ids := await ended([key.removeprefix(prefix) for key in keys]):
            delete = f"delete from ssg_barrier where at < ? and tx in ({', '.join('?' * len(ids))})"
            await database.begin()
            async with _ending(database):
                result = await database.run(delete, before_s, *(prefix + each for each in ids))
            deleted += result.changed


async def _begin_with(database: LocalDatabase, statement: str, *values: object) -> int:
    """Begin a transaction with a statement; return how many rows it changed. Creates the table."""

    async def attempt() -> int:
        await database.begin()
        async with _ending(database, commit=False):
            return (await database.run(statement, *values)).changed

    try:
        return await attempt()
    except Exception as error:
        if not _lacks_table(error):
            raise
    advice = ""
    try:
        await database.begin()
        async with _ending(database):
            await database.run(CREATE[database.dialect])
    except Exception as error:  # noqa: BLE001 - another process may have created it meanwhile
        advice = f"creating it failed ({error}); run as its owner: {CREATE[database.dialect]}"
    try:
        return await attempt()
    except Exception as error:
        if advice and _lacks_table(error):
            raise RuntimeError(f"the table ssg_barrier is missing, and {advice}") from error
        raise


@asynccontextmanager
async def _ending(database: LocalDatabase, *, commit: bool = True) -> AsyncIterator[None]:
    """Roll back if the block or the commit fails. Their error wins over that of the rollback."""
    try:
        yield
    except BaseException as error:
        await _roll_back(database, error)
        raise
    if commit:
        try:
            await database.end(commit=True)
        except BaseException as error:
            if database.is_in_transaction():
                await _roll_back(database, error)
            raise


async def _roll_back(database: LocalDatabase, cause: BaseException) -> None:
    try:
        await database.end(commit=False)
    except Exception as error:  # noqa: BLE001 - reported with its cause
        cause.add_note(f"the rollback failed too: {error!r}")


async def _state(database: LocalDatabase, key: str, branch: int) -> str:
    rows = (await database.run(_STATE, key, branch)).rows
    return _first(rows[0]) if rows else ""


def _first(row: Any) -> str:
    """Return the only column of a row, whatever kind of rows the program has asked for."""
    value = next(iter(row.values() if isinstance(row, Mapping) else row))
    return value if isinstance(value, str) else bytes(value).decode()


def _lacks_table(error: BaseException | None) -> bool:
    """Whether an error, or the driver's error that it wraps, says that the table is missing."""
    while error is not None:
        state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
        if state == _NO_TABLE_STATE or _NO_TABLE.search(str(error).partition("\n")[0]):
            return True
        error = error.__cause__
    return False
