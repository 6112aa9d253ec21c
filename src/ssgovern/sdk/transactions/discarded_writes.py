"""Runs a barrier block that has no work to do, such as a repeat, so that its writes do not stay.

Python cannot skip the body of a `with`, so the block runs in a transaction that is rolled back.
A block may call its driver's `commit`, though. SQLAlchemy and Django can be kept from passing that
on. With a plain driver, the transaction is made one that the database refuses to commit, and the
block ends at that refusal. A block that ends its transaction in yet another way is reported.
"""

from __future__ import annotations

import logging
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ssgovern.sdk.transactions.barrier_table import ending
from ssgovern.sdk.transactions.databases import (
    MYSQL,
    POSTGRESQL,
    SQLITE,
    LocalDatabase,
    columns_of,
    is_error,
)

_logger = logging.getLogger("ssgovern.transactions")

_REFUSAL = "a repeated barrier block cannot commit"
_REFUSED = {
    SQLITE: re.compile("^FOREIGN KEY constraint failed"),
    POSTGRESQL: re.compile(_REFUSAL),
    MYSQL: re.compile(r"^\(1399,"),
}
_NO_SAVEPOINT = re.compile(r"no such savepoint|\b1305\b")
_DEADLOCK = re.compile(r"\b1213\b")


@asynccontextmanager
async def discarded(database: LocalDatabase) -> AsyncIterator[None]:
    """Run a block in a transaction that is rolled back."""
    begin = _rolled_back if database.guards_commits else _UNCOMMITTABLE[database.dialect]
    async with begin(database):
        # Most drivers begin only with the first statement. Until then, a nested block of the
        # program would take itself for the outermost, and commit.
        await database.run("savepoint ssg_repeat")
        try:
            with database.commits_guarded():
                yield
        except Exception as error:
            if not database.guards_commits and _REFUSED[database.dialect].search(str(error)):
                _logger.warning(
                    "a barrier block without work to do was stopped where it tried to end its"
                    " transaction (%s), and its writes are rolled back: leave that to the barrier",
                    ways_to_end(database),
                )
                return
            # MySQL commits before it runs DDL, even if that then fails.
            if database.dialect == MYSQL and not _DEADLOCK.search(str(error)):
                await _report_if_ended(database)
            raise
        await _report_if_ended(database)


def ways_to_end(database: LocalDatabase) -> str:
    """Name the ways in which a block can end its transaction, for a message."""
    implicit = {
        SQLITE: "; `with db:` and `executescript` also commit",
        POSTGRESQL: "",
        MYSQL: "; MySQL also commits before DDL, and rolls back at a deadlock even if it is caught",
    }
    return f"by begin, commit or rollback{implicit[database.dialect]}"


async def _report_if_ended(database: LocalDatabase) -> None:
    if database.was_rolled_back:
        return
    try:
        await database.run("rollback to savepoint ssg_repeat")
    except Exception as error:  # noqa: BLE001 - the rollback reports a broken connection
        if any(is_error(error, state, _NO_SAVEPOINT) for state in ("3B001", "25P01")):
            _logger.error(
                "a barrier block without work to do has ended its own transaction (%s), so its"
                " writes may have been applied a second time: check them, and run the block's"
                " statements only if the barrier yields true",
                ways_to_end(database),
            )


@asynccontextmanager
async def _rolled_back(database: LocalDatabase) -> AsyncIterator[None]:
    await database.begin()
    async with ending(database, commit=False):
        yield
    await database.end(commit=False)


@asynccontextmanager
async def _with_failing_cursor(database: LocalDatabase) -> AsyncIterator[None]:
    """PostgreSQL runs the query of a held cursor at the commit, and aborts if that fails."""
    async with _rolled_back(database):
        query = f"select note::int from unnest(array['{_REFUSAL}']) note"
        await database.run(f"declare ssg_repeat cursor with hold for {query}")
        yield


@asynccontextmanager
async def _with_broken_reference(database: LocalDatabase) -> AsyncIterator[None]:
    """SQLite refuses to commit while a deferred foreign key is violated."""
    # Changing the schema inside the transaction would make its rollback abort open cursors.
    await database.run_outside(
        "create temp table if not exists ssg_repeat (id integer primary key,"
        " parent references ssg_repeat)"
    )
    was_off = not (await database.run("select 1 from pragma_foreign_keys where foreign_keys")).rows
    if was_off:
        await database.run_outside("pragma foreign_keys = on")
    try:
        async with _rolled_back(database):
            await database.run("pragma defer_foreign_keys = on")
            await database.run("insert into temp.ssg_repeat values (1, 2)")
            yield
    finally:
        if was_off:
            await database.run_outside("pragma foreign_keys = off")


@asynccontextmanager
async def _in_xa(database: LocalDatabase) -> AsyncIterator[None]:
    """MySQL refuses commits, also implicit ones, inside an XA transaction. It is never prepared."""
    (unique,) = columns_of((await database.run("select uuid()")).rows[0])
    xid = f"'ssg-{unique}'"
    try:
        await database.run(f"xa start {xid}")
    except Exception as error:  # noqa: BLE001 - some clusters and proxies have no XA
        _logger.debug("a repeated block cannot be kept from committing: %s", error)
    else:
        try:
            yield
        finally:
            try:
                await database.run(f"xa end {xid}")
            finally:
                await database.run(f"xa rollback {xid}")
        return
    async with _rolled_back(database):
        yield


_UNCOMMITTABLE = {SQLITE: _with_broken_reference, POSTGRESQL: _with_failing_cursor, MYSQL: _in_xa}
