"""The table `ssg_barrier`: its statements, and how it is created and extended.

The table of release 0.4 is *narrow*: it lacks the last three columns. Those may be null, so workers
of both releases can share a table of either kind.
"""

from __future__ import annotations

import logging
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ssgovern.sdk.transactions.databases import (
    MYSQL,
    POSTGRESQL,
    SQLITE,
    LocalDatabase,
    is_error,
)

_logger = logging.getLogger("ssgovern.transactions")

_ADDED = ("began bigint", "steps bigint", "result text")
"""The beginning of the transaction in milliseconds, the checksum of its steps, and JSON."""
_COLUMNS = (
    f"branch bigint, state varchar(9) not null, at bigint not null, {', '.join(_ADDED)},"
    " primary key (tx, branch)"
)
CREATE = {
    SQLITE: f"create table if not exists ssg_barrier (tx text, {_COLUMNS})",
    POSTGRESQL: f'create table if not exists ssg_barrier (tx text collate "C", {_COLUMNS})',
    # MySQL's text would take `Order-1` and `order-1` for the same id.
    MYSQL: f"create table if not exists ssg_barrier (tx varbinary(512), {_COLUMNS}) engine=InnoDB",
}
_ALTER_ONCE = (f"alter table ssg_barrier {', '.join(f'add column {column}' for column in _ADDED)}",)
_ALTER = {
    SQLITE: tuple(f"alter table ssg_barrier add column {column}" for column in _ADDED),
    POSTGRESQL: _ALTER_ONCE,
    MYSQL: _ALTER_ONCE,
}
_INSERT = {
    SQLITE: "insert or ignore into ssg_barrier {}",
    POSTGRESQL: "insert into ssg_barrier {} on conflict do nothing",
    MYSQL: "insert ignore into ssg_barrier {}",
}
_NARROW_ROW = "(tx, branch, state, at) values (?, ?, ?, ?)"
_WIDE_ROW = "(tx, branch, state, at, began, steps) values (?, ?, ?, ?, ?, ?)"
_NO_TABLE = "42P01", re.compile(r"no such table: ssg_barrier|\b114[26]\b")
"""MySQL sends 1142 to a user who has rights only on some tables, whether this one exists or not."""
_NO_COLUMN = "42703", re.compile(r"no column named (began|steps)|\b1054\b")
_PATH_IS_CHANGED = "select 1 from pg_settings where name = 'search_path' and setting <> reset_val"
_NARROW_AGAIN_S = 60
_LOCK_WAIT_S = 2
"""All other orders queue behind an `alter table` that waits for its lock."""


class BarrierTables:
    """Remembers which resources of a client have a narrow table that it could not extend."""

    def __init__(self) -> None:
        self._narrow_until_s: dict[str, int] = {}
        self._warned: set[str] = set()

    async def begin_with_row(
        self, database: LocalDatabase, resource: str, now_s: int, *row: object
    ) -> tuple[bool, bool]:
        """Begin a transaction by inserting a row, unless it exists.

        Returns whether the row is new, and whether the table is wide.
        """
        insert = _INSERT[database.dialect]
        if now_s >= self._narrow_until_s.get(resource, 0):
            failure = ""
            for may_alter in (True, False):
                try:
                    return await begin_with(database, insert.format(_WIDE_ROW), *row) > 0, True
                except Exception as error:
                    if not is_error(error, *_NO_COLUMN):
                        raise
                if may_alter:
                    failure = await _extend(database)
            self._narrow_until_s[resource] = now_s + _NARROW_AGAIN_S
            self._maybe_warn(database.dialect, resource, failure)
        return await begin_with(database, insert.format(_NARROW_ROW), *row[:4]) > 0, False

    def _maybe_warn(self, dialect: str, resource: str, failure: str) -> None:
        if dialect not in self._warned:
            self._warned.add(dialect)
            _logger.warning(
                "the table ssg_barrier of resource %r keeps no results, and cannot tell a message"
                " that is sent again from a late one, because extending it failed (%s); run as its"
                " owner: %s",
                *(resource, failure, "; ".join(_ALTER[dialect])),
            )


async def _extend(database: LocalDatabase) -> str:
    """Add the missing columns; return why that failed, if it did."""
    dialect = database.dialect
    try:
        await database.begin()
        async with ending(database):
            if dialect == POSTGRESQL:
                await database.run(f"set local lock_timeout = '{_LOCK_WAIT_S}s'")
            elif dialect == MYSQL:
                await database.run("set @ssg_lock_wait = @@session.lock_wait_timeout")
                await database.run(f"set session lock_wait_timeout = {_LOCK_WAIT_S}")
            try:
                for statement in _ALTER[dialect]:
                    await database.run(statement)
            finally:
                if dialect == MYSQL:
                    await database.run("set session lock_wait_timeout = @ssg_lock_wait")
    except Exception as error:  # noqa: BLE001 - another process may have extended it meanwhile
        return str(error).partition("\n")[0]
    return ""


async def begin_with(database: LocalDatabase, statement: str, *values: object) -> int:
    """Begin a transaction with a statement; return how many rows it changed. Creates the table."""

    async def attempt() -> int:
        await database.begin()
        async with ending(database, commit=False):
            return (await database.run(statement, *values)).changed

    try:
        return await attempt()
    except Exception as error:
        if not is_error(error, *_NO_TABLE):
            raise
    advice = ""
    try:
        await database.begin()
        async with ending(database):
            await database.run(CREATE[database.dialect])
            if database.dialect == POSTGRESQL and (await database.run(_PATH_IS_CHANGED)).rows:
                _logger.warning(
                    "the table ssg_barrier was created under a search_path that this connection has"
                    " set itself, where the check of a message may not look; then a message is lost"
                    " if its process dies: keep one such table, in a schema that is on every path"
                )
    except Exception as error:  # noqa: BLE001 - another process may have created it meanwhile
        advice = f"creating it failed ({error}); run as its owner: {CREATE[database.dialect]}"
        advice += "; then grant select, insert, update and delete on it"
    try:
        return await attempt()
    except Exception as error:
        if advice and is_error(error, *_NO_TABLE):
            raise RuntimeError(
                f"the table ssg_barrier is missing, or this user lacks its rights; {advice}"
            ) from error
        raise


@asynccontextmanager
async def ending(database: LocalDatabase, *, commit: bool = True) -> AsyncIterator[None]:
    """Roll back if the block or the commit fails. Their error wins over that of the rollback."""
    try:
        yield
    except BaseException as error:
        await _roll_back(database, error)
        database.raise_if_lost(error)
        raise
    if commit:
        try:
            await database.end(commit=True)
        except BaseException as error:
            if database.is_in_transaction():
                await _roll_back(database, error)
            database.raise_if_lost(error)
            raise


async def _roll_back(database: LocalDatabase, cause: BaseException) -> None:
    try:
        await database.end(commit=False)
    except Exception as error:  # noqa: BLE001 - reported with its cause
        cause.add_note(f"the rollback failed too: {error!r}")
