"""Runs the barrier's statements on the connection that a program has, whatever its library.

Imports no library: a connection is recognised by the modules of its class.

Invariants: `begin` starts a transaction that `end` really commits, so `check_idle` rejects a
connection that is inside another; a working connection is never closed, and its earlier work is
never committed.
"""

from __future__ import annotations

import inspect
import re
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import lru_cache
from itertools import count
from typing import Any, NamedTuple

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.transactions.django_aliases import other_aliases_watched
from ssgovern.sdk.transactions.sync_adapter import resolved

SQLITE, POSTGRESQL, MYSQL = "sqlite", "postgresql", "mysql"
_DIALECTS = {
    **dict.fromkeys(("sqlite", "sqlite3", "aiosqlite"), SQLITE),
    **dict.fromkeys(("postgresql", "psycopg", "psycopg2"), POSTGRESQL),
    **dict.fromkeys(("mysql", "mariadb", "pymysql", "MySQLdb", "aiomysql"), MYSQL),
}
"""By the name of a DB-API driver's package, a SQLAlchemy dialect or a Django vendor."""
_MYSQL_IN_TRANSACTION = 1
_PASSING = (
    "OperationalError",
    "InterfaceError",
    "TransactionRollbackError",
    "PostgresConnectionError",
)
"""The classes of PEP 249, and those of asyncpg."""


class SqlResult(NamedTuple):
    """What a statement returned."""

    changed: int
    rows: list[Any]


class LocalDatabase(ABC):
    """A program's connection. Statements mark their parameters with `?`."""

    guards_commits = False
    """Whether the library keeps a block from committing, so that the database need not."""
    was_rolled_back = False
    """Whether the library has rolled the transaction back inside `commits_guarded`."""

    def __init__(self, connection: Any, dialect: str, *, is_async: bool) -> None:
        if dialect not in _DIALECTS:
            raise InvalidArgumentError(
                f"the barrier works in SQLite, PostgreSQL and MySQL, not in {dialect}", field="db"
            )
        self._connection, self.dialect, self.is_async = connection, _DIALECTS[dialect], is_async

    async def check_idle(self) -> None:
        """Raise InvalidArgumentError if the connection is inside a transaction."""
        if self.is_in_transaction():
            raise _inside_transaction()

    def raise_if_lost(self, error: BaseException) -> None:  # noqa: B027 - most drivers say so
        """Raise the loss of the connection, if a driver's error is only a consequence of it."""

    @abstractmethod
    def is_in_transaction(self) -> bool:
        """Whether a transaction has begun, as far as the library tells."""

    @abstractmethod
    async def begin(self) -> None:
        """Begin a transaction."""

    @abstractmethod
    async def run(self, statement: str, *values: object) -> SqlResult:
        """Run a statement."""

    async def run_outside(self, statement: str) -> SqlResult:
        """Run a statement outside of any transaction, on an idle SQLite connection."""
        return await self.run(statement)

    async def end(self, *, commit: bool) -> None:
        """Commit the transaction, or roll it back."""
        await resolved(self._connection.commit() if commit else self._connection.rollback())

    def commits_guarded(self) -> AbstractContextManager[None]:
        """Keep a block from committing through the library, if `guards_commits` is true."""
        return nullcontext()

    def other_databases_watched(self) -> AbstractContextManager[None]:
        """Warn if a block writes to another database, where the library lets that be seen."""
        return nullcontext()


class _DbApi(LocalDatabase):
    """A driver that follows PEP 249, or its asynchronous likeness."""

    @property
    def _is_always_open(self) -> bool:
        """Whether sqlite3 begins the next transaction as soon as one ends."""
        return self.dialect == SQLITE and getattr(self._connection, "autocommit", None) is False

    async def check_idle(self) -> None:
        # Where the driver does not know, a harmless statement makes the database tell.
        if self._is_always_open:
            await self._probe("pragma wal_checkpoint(passive)", "table is locked")
        elif self.dialect == MYSQL and hasattr(self._connection, "server_status"):
            # PyMySQL takes the server's status only from an answer that has no rows.
            await self.run("do 0")
        elif self.dialect == MYSQL:
            await self._probe("set transaction read write", "(1568,")
        await super().check_idle()

    async def _probe(self, statement: str, error_inside: str) -> None:
        try:
            await self.run(statement)
        except Exception as error:
            if error_inside in str(error):
                raise _inside_transaction() from None
            raise

    def is_in_transaction(self) -> bool:
        connection = self._connection
        if self.dialect == POSTGRESQL:
            # 4 is a broken connection, for which the driver has the better message.
            return connection.info.transaction_status not in (0, 4)
        if self._is_always_open:
            return False
        status = getattr(connection, "server_status", 0) & _MYSQL_IN_TRANSACTION
        return bool(status or getattr(connection, "in_transaction", False))

    async def begin(self) -> None:
        begins_itself = getattr(self._connection, "autocommit", None) is False
        if self.dialect == MYSQL or not begins_itself:
            # psycopg applies a connection's level only to the transactions that it begins.
            level = getattr(getattr(self._connection, "isolation_level", None), "name", "")
            await self.run(f"begin isolation level {level.replace('_', ' ')}" if level else "begin")

    async def run_outside(self, statement: str) -> SqlResult:
        if not self._is_always_open:
            return await self.run(statement)
        await self.run("commit")
        try:
            return await self.run(statement)
        finally:
            await self.run("begin")

    async def run(self, statement: str, *values: object) -> SqlResult:
        cursor = await resolved(self._connection.cursor())
        try:
            marked = statement if self.dialect == SQLITE else statement.replace("?", "%s")
            await resolved(cursor.execute(marked, values))
            rows = list(await resolved(cursor.fetchall())) if cursor.description else []
            return SqlResult(cursor.rowcount, rows)
        finally:
            await resolved(cursor.close())

    async def end(self, *, commit: bool) -> None:
        if getattr(self._connection, "autocommit", None) is not True:
            await super().end(commit=commit)
        elif self.dialect != SQLITE or self.is_in_transaction():
            # In this mode, sqlite3 and psycopg2 ignore the methods.
            await self.run("commit" if commit else "rollback")


class _Asyncpg(LocalDatabase):
    def is_in_transaction(self) -> bool:
        return not self._is_closed() and bool(self._connection.is_in_transaction())

    def raise_if_lost(self, error: BaseException) -> None:
        asyncpg = sys.modules["asyncpg"]
        is_misuse = isinstance(error, asyncpg.InterfaceError | asyncpg.InternalClientError)
        if is_misuse and self._is_closed():
            lost = asyncpg.ConnectionDoesNotExistError("the connection to the database was lost")
            raise lost from error

    def _is_closed(self) -> bool:
        try:
            return bool(self._connection.is_closed())
        except sys.modules["asyncpg"].InterfaceError:
            # A pool takes a lost connection back at once, and its proxy then rejects every call.
            return True

    async def begin(self) -> None:
        # Only asyncpg's own transaction lets the program nest another as a savepoint.
        self._transaction = self._connection.transaction()
        await self._transaction.start()

    async def run(self, statement: str, *values: object) -> SqlResult:
        marked = _numbered(statement, "$")
        if statement.startswith("select"):
            return SqlResult(0, await self._connection.fetch(marked, *values))
        changed = (await self._connection.execute(marked, *values)).rpartition(" ")[2]
        return SqlResult(int(changed) if changed.isdecimal() else 0, [])

    async def end(self, *, commit: bool) -> None:
        await (self._transaction.commit() if commit else self._transaction.rollback())


class _SqlAlchemy(LocalDatabase):
    """A session or a connection, blocking or asynchronous."""

    guards_commits = True

    def is_in_transaction(self) -> bool:
        db = self._connection
        # A session on a connection joins that connection's transaction, and does not commit it.
        bind: Any = db.get_bind() if self._is_session else None
        return bool(db.in_transaction() or (hasattr(bind, "commit") and bind.in_transaction()))

    @property
    def _is_session(self) -> bool:
        return hasattr(self._connection, "get_bind")

    async def _core(self) -> Any:
        """Return the connection. A session would flush its objects before each statement."""
        db = self._connection
        return await resolved(db.connection()) if self._is_session else db

    async def begin(self) -> None:
        await resolved(self._connection.begin())
        core = await self._core()
        self._begun_on = getattr(core, "sync_connection", core)
        pooled = self._begun_on.connection
        self._driver = pooled.driver_connection
        if self._autocommits(pooled.dbapi_connection):
            await self.end(commit=False)
            raise InvalidArgumentError(
                "the isolation level AUTOCOMMIT has no transactions: choose another", field="db"
            )

    def _autocommits(self, dbapi: Any) -> bool:
        if hasattr(self._driver, "get_autocommit"):
            return bool(self._driver.get_autocommit())
        if getattr(dbapi, "autocommit", None) is True:
            return True
        # SQLAlchemy's recipe for SQLite also unsets the level, but then sends `begin` itself.
        is_sqlite = self.dialect == SQLITE
        return is_sqlite and dbapi.isolation_level is None and not self._driver.in_transaction

    async def run(self, statement: str, *values: object) -> SqlResult:
        text = sys.modules["sqlalchemy"].text(_numbered(statement, ":p"))
        named = {f"p{number}": value for number, value in enumerate(values, 1)}
        result = await resolved((await self._core()).execute(text, named))
        return SqlResult(0, result.all()) if result.returns_rows else SqlResult(result.rowcount, [])

    async def end(self, *, commit: bool) -> None:
        try:
            await super().end(commit=commit)
        except Exception:
            if commit:
                # SQLite keeps a transaction open if its commit fails, and SQLAlchemy forgets it.
                if self.dialect == SQLITE and not self._is_session:
                    await resolved(self._driver.rollback())
                await super().end(commit=False)
            raise

    @contextmanager
    def commits_guarded(self) -> Iterator[None]:
        event = sys.modules["sqlalchemy"].event
        with ExitStack() as listeners:

            def listen(target: Any, name: str, listener: Callable[..., None]) -> None:
                event.listen(target, name, listener)
                listeners.callback(event.remove, target, name, listener)

            def on_rollback(_connection: Any) -> None:
                self.was_rolled_back = True

            def on_commit(connection: Any) -> None:
                # This comes before the driver's commit, which then finds nothing to commit.
                connection.connection.rollback()
                self.was_rolled_back = True

            def guard(connection: Any) -> None:
                if not event.contains(connection, "commit", on_commit):
                    listen(connection, "commit", on_commit)
                    listen(connection, "rollback", on_rollback)

            guard(self._begun_on)
            if self._is_session:
                session = getattr(self._connection, "sync_session", self._connection)
                listen(session, "after_begin", lambda _session, _begun, taken: guard(taken))
            yield


class _Django(LocalDatabase):
    guards_commits = True

    async def check_idle(self) -> None:
        connection = self._connection
        if connection.in_atomic_block:
            try:
                # Django allows a durable block only inside the block of a TestCase.
                with self._durable(savepoint=False):
                    return
            except RuntimeError:
                raise _inside_transaction(" (`atomic` or ATOMIC_REQUESTS)") from None
        if not connection.get_autocommit():
            raise InvalidArgumentError(
                "Django's autocommit is off for this connection, so `atomic` would commit nothing:"
                " use a connection whose setting AUTOCOMMIT is true, or commit and call"
                " `set_autocommit(True)` first",
                field="db",
            )
        if _DbApi(connection.connection, self.dialect, is_async=False).is_in_transaction():
            raise _inside_transaction()

    def is_in_transaction(self) -> bool:
        # `atomic` has ended its transaction when it is left, even if the commit fails.
        return False

    def _durable(self, *, savepoint: bool = True) -> Any:
        from django.db import transaction  # type: ignore[import-untyped,unused-ignore]

        return transaction.atomic(self._connection.alias, savepoint=savepoint, durable=True)

    async def begin(self) -> None:
        self._atomic = self._durable()
        try:
            self._atomic.__enter__()
        except Exception:
            # Outside of requests and handlers, nothing else replaces a broken connection.
            if self._connection.connection is not None and not self._connection.is_usable():
                self._connection.close()
            raise

    def other_databases_watched(self) -> AbstractContextManager[None]:
        return other_aliases_watched(self._connection.alias)

    async def run(self, statement: str, *values: object) -> SqlResult:
        with self._connection.cursor() as cursor:
            cursor.execute(statement.replace("?", "%s"), values)
            return SqlResult(cursor.rowcount, list(cursor.fetchall()) if cursor.description else [])

    async def end(self, *, commit: bool) -> None:
        self._atomic.__exit__(None if commit else RuntimeError, None, None)


@contextmanager
def like_a_request() -> Iterator[None]:
    """Recycle this thread's Django connections before and after a handler, as a request does."""
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    if "django.db" not in sys.modules or settings is None or not settings.configured:
        yield
        return
    from django.db import close_old_connections  # type: ignore[import-untyped,unused-ignore]

    close_old_connections()
    try:
        yield
    finally:
        close_old_connections()


def database_of(db: Any, *, may_suspend: bool) -> LocalDatabase:
    """Return the adapter of a connection. Raises InvalidArgumentError for anything else."""
    database = _adapter_of(db)
    if database is None:
        raise InvalidArgumentError(
            f"the barrier cannot use a {type(db).__module__}.{type(db).__name__}: pass a connection"
            " of sqlite3, psycopg, PyMySQL or asyncpg, a SQLAlchemy session or connection, or"
            " django.db.connection; take one from a pool or an engine first",
            field="db",
        )
    if database.is_async and not may_suspend:
        raise InvalidArgumentError(
            "this database connection is asynchronous: use `async with`, and `ssgovern.connect`",
            field="db",
        )
    return database


def is_passing(error: Exception) -> bool:
    """Whether a database's error is one that a repeat may not meet, such as a deadlock."""
    return any(kind.__name__ in _PASSING for kind in type(error).__mro__)


def is_error(error: BaseException | None, sqlstate: str, words: re.Pattern[str]) -> bool:
    """Whether an error, or the driver's error that it wraps, has a state or some words."""
    while error is not None:
        state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
        if state == sqlstate or words.search(str(error).partition("\n")[0]):
            return True
        error = error.__cause__
    return False


def columns_of(row: Any) -> list[Any]:
    """Return the values of a row, whatever kind of rows the program has asked for."""
    return [
        bytes(value).decode() if isinstance(value, bytes | bytearray | memoryview) else value
        for value in (row.values() if isinstance(row, Mapping) else row)
    ]


def _inside_transaction(cause: str = "") -> InvalidArgumentError:
    return InvalidArgumentError(
        f"the connection is inside a transaction{cause}, but the barrier begins and commits its"
        " own: move the earlier statements into the block, or commit or roll back first; with"
        " autocommit off, a `select` also begins a transaction",
        field="db",
    )


def _adapter_of(db: Any) -> LocalDatabase | None:
    packages = [kind.__module__.partition(".")[0] for kind in type(db).__mro__]
    if "django" in packages and hasattr(db, "vendor"):
        return _Django(db, db.vendor, is_async=False)
    if "asyncpg" in packages and hasattr(db, "is_in_transaction"):
        return _Asyncpg(db, POSTGRESQL, is_async=True)
    if not hasattr(db, "commit"):
        return None
    is_async = inspect.iscoroutinefunction(db.commit)
    if "sqlalchemy" in packages and hasattr(db, "execute"):
        # A scoped session, such as Flask-SQLAlchemy's, returns the real one when it is called.
        db = db() if callable(db) else db
        dialect = (db.get_bind() if hasattr(db, "get_bind") else db).dialect
        return _SqlAlchemy(db, dialect.name, is_async=is_async)
    driver = next((package for package in packages if package in _DIALECTS), None)
    return None if driver is None else _DbApi(db, driver, is_async=is_async)


@lru_cache(maxsize=64)
def _numbered(statement: str, prefix: str) -> str:
    numbers = count(1)
    return re.sub(r"\?", lambda _: f"{prefix}{next(numbers)}", statement)
