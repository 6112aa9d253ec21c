"""Runs the barrier's statements on the connection that a program has, whatever its library.

Imports no library: a connection is recognised by the modules of its class. Invariant: `begin`
starts a transaction that `end` really commits, so it rejects a connection that is inside another.
"""

from __future__ import annotations

import inspect
import re
import sys
from abc import ABC, abstractmethod
from functools import lru_cache
from itertools import count
from typing import Any, NamedTuple

from ssgovern.capabilities.transactions.sdk.either import resolved
from ssgovern.errors import InvalidArgumentError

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

    def __init__(self, connection: Any, dialect: str, *, is_async: bool) -> None:
        if dialect not in _DIALECTS:
            raise InvalidArgumentError(
                f"the barrier works in SQLite, PostgreSQL and MySQL, not in {dialect}", field="db"
            )
        self._connection, self.dialect, self.is_async = connection, _DIALECTS[dialect], is_async

    def check_idle(self) -> None:
        """Raise if the connection is inside a transaction."""
        if self.is_in_transaction():
            raise InvalidArgumentError(
                "the connection is inside a transaction, but the barrier begins and commits its"
                " own: commit or roll back first, and move the statements into the block",
                field="db",
            )

    @abstractmethod
    def is_in_transaction(self) -> bool:
        """Whether a transaction has begun, as far as the library tells."""

    @abstractmethod
    async def begin(self) -> None:
        """Begin a transaction."""

    @abstractmethod
    async def run(self, statement: str, *values: object) -> SqlResult:
        """Run a statement."""

    async def end(self, *, commit: bool) -> None:
        """Commit the transaction, or roll it back."""
        await resolved(self._connection.commit() if commit else self._connection.rollback())


class _DbApi(LocalDatabase):
    """A driver that follows PEP 249, or its asynchronous likeness."""

    def is_in_transaction(self) -> bool:
        connection = self._connection
        if self.dialect == POSTGRESQL:
            # 4 is a broken connection, for which the driver has the better message.
            return connection.info.transaction_status not in (0, 4)
        if self.dialect == SQLITE and getattr(connection, "autocommit", None) is False:
            # In this mode, sqlite3 begins the next transaction as soon as one ends.
            return False
        status = getattr(connection, "server_status", 0) & _MYSQL_IN_TRANSACTION
        return bool(status or getattr(connection, "in_transaction", False))

    async def begin(self) -> None:
        begins_itself = getattr(self._connection, "autocommit", None) is False
        if self.dialect == MYSQL or not begins_itself:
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
        if getattr(self._connection, "autocommit", None) is True:
            # In this mode, sqlite3 and psycopg2 ignore the methods.
            await self.run("commit" if commit else "rollback")
        else:
            await super().end(commit=commit)


class _Asyncpg(LocalDatabase):
    def is_in_transaction(self) -> bool:
        return bool(self._connection.is_in_transaction())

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

    def is_in_transaction(self) -> bool:
        return bool(self._connection.in_transaction())

    async def begin(self) -> None:
        db = self._connection
        await resolved(db.begin())
        connection = await resolved(db.connection()) if hasattr(db, "get_bind") else db
        connection = getattr(connection, "sync_connection", connection)
        if self.dialect == SQLITE and connection.connection.driver_connection.in_transaction:
            # SQLAlchemy's recipe for SQLite turns autocommit on, and sends `begin` itself.
            return
        # SQLAlchemy can tell from version 2.0.43.
        detect = getattr(connection.dialect, "detect_autocommit_setting", None)
        if detect is not None and detect(connection.connection.dbapi_connection):
            await self.end(commit=False)
            raise InvalidArgumentError(
                "the isolation level AUTOCOMMIT has no transactions: choose another", field="db"
            )

    async def run(self, statement: str, *values: object) -> SqlResult:
        text = sys.modules["sqlalchemy"].text(_numbered(statement, ":p"))
        named = {f"p{number}": value for number, value in enumerate(values, 1)}
        result = await resolved(self._connection.execute(text, named))
        return SqlResult(0, result.all()) if result.returns_rows else SqlResult(result.rowcount, [])


class _Django(LocalDatabase):
    def is_in_transaction(self) -> bool:
        # Django itself rejects a durable block inside another, except inside that of a TestCase.
        return False

    async def begin(self) -> None:
        from django.db import transaction  # type: ignore[import-untyped,unused-ignore]

        if not self._connection.in_atomic_block:
            # Django does this around requests, and no request surrounds an order.
            self._connection.close_if_unusable_or_obsolete()
        self._atomic = transaction.atomic(using=self._connection.alias, durable=True)
        self._atomic.__enter__()

    async def run(self, statement: str, *values: object) -> SqlResult:
        with self._connection.cursor() as cursor:
            cursor.execute(statement.replace("?", "%s"), values)
            return SqlResult(cursor.rowcount, list(cursor.fetchall()) if cursor.description else [])

    async def end(self, *, commit: bool) -> None:
        self._atomic.__exit__(None if commit else RuntimeError, None, None)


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
    return any(each.__name__ in _PASSING for each in type(error).__mro__)


def _adapter_of(db: Any) -> LocalDatabase | None:
    packages = [each.__module__.partition(".")[0] for each in type(db).__mro__]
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
    driver = next((each for each in packages if each in _DIALECTS), None)
    return None if driver is None else _DbApi(db, driver, is_async=is_async)


@lru_cache(maxsize=64)
def _numbered(statement: str, prefix: str) -> str:
    numbers = count(1)
    return re.sub(r"\?", lambda _: f"{prefix}{next(numbers)}", statement)
