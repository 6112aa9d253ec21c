"""The barrier with each driver's own ways to begin, nest and end a transaction.

One table: every driver with every idiom, as a failure, a first run and a repeat. Django's rows run
in another process, because its settings are global.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager, suppress
from dataclasses import asdict, dataclass
from functools import partial
from itertools import product
from logging.handlers import BufferingHandler
from pathlib import Path
from typing import Any
from uuid import uuid4

import psycopg
import pytest
import sqlalchemy
from sqlalchemy.orm import Session
from support import databases
from support.databases import Database
from support.drivers import Execute, SqliteFile, connected, query
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern
from ssgovern import InvalidArgumentError, Step
from ssgovern.sdk.transactions.sync_adapter import resolved

_KINDS = ("sqlite", "postgresql", "mysql")
_BLOCKING = {"sqlite": "pysqlite", "postgresql": "psycopg", "mysql": "pymysql"}
_ASYNC = (("sqlite", "aiosqlite"), ("postgresql", "asyncpg"), ("postgresql", "psycopg"))
_PEP_249_MODES = ("sqlite3 always open", "sqlite3 never open")
DRIVERS = [
    *product(_KINDS, ("DB-API", "DB-API autocommit")),
    *(("sqlite", mode) for mode in ("aiosqlite", *_PEP_249_MODES)),
    ("postgresql", "psycopg async"),
    ("postgresql", "asyncpg"),
    *((k, f"SQLAlchemy {f} {d}") for k, d in _BLOCKING.items() for f in ("Session", "Connection")),
    *((k, f"SQLAlchemy Async{f} {d}") for k, d in _ASYNC for f in ("Session", "Connection")),
]
WITHOUT_TRANSACTIONS = [
    *((k, f"SQLAlchemy Session {d} AUTOCOMMIT") for k, d in _BLOCKING.items()),
    *((k, f"SQLAlchemy AsyncConnection {d} AUTOCOMMIT") for k, d in _ASYNC),
]
_TAKE = "update money set n = n - 1"
_CLIENT = ssgovern.connect().capability("transactions")
"""Never opened: a barrier needs only its namespace and clock."""


class PlannedError(Exception):
    """The failure of a block, or of a block that is nested in it."""


@dataclass
class Driver:
    """One library's connection, and that library's idioms."""

    database: Any
    library: str
    db: Any
    execute: Execute

    @property
    def autocommits(self) -> bool:
        return self.library in ("DB-API autocommit", "sqlite3 never open", "asyncpg", "Django")

    @property
    def balance(self) -> int:
        """What another connection sees."""
        return query(self.database, "select n from money")[0][0]

    @asynccontextmanager
    async def nested(self) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack:
            if self.library == "Django":
                block = sys.modules["django.db.transaction"].atomic(self.db.alias)
            elif hasattr(self.db, "begin_nested"):
                block = self.db.begin_nested()
            elif hasattr(self.db, "transaction"):
                block = self.db.transaction()
            else:
                block = self.savepoint()
            if hasattr(block, "__aenter__"):
                await stack.enter_async_context(block)
            else:
                stack.enter_context(block)
            yield

    @asynccontextmanager
    async def savepoint(self) -> AsyncIterator[None]:
        await self.execute("savepoint own")
        try:
            yield
        except PlannedError:
            await self.execute("rollback to savepoint own")
            raise
        await self.execute("release savepoint own")

    async def end(self, verb: str) -> None:
        has_method = self.library not in ("asyncpg", "sqlite3 never open")
        await resolved(getattr(self.db, verb)() if has_method else self.execute(verb))


async def _take(driver: Driver, idiom: str, *, fails: bool) -> None:
    """Take 1 from the balance, in a block that ignores whether it has work to do."""
    async with AsyncExitStack() as stack:
        if idiom in ("nested", "savepoint"):
            await stack.enter_async_context(getattr(driver, idiom)())
        elif idiom == "nested failure":
            with suppress(PlannedError):
                async with driver.nested():
                    await driver.execute("update money set n = 0")
                    raise PlannedError
        await driver.execute(_TAKE)
    if fails:
        raise PlannedError
    if idiom == "commit":
        await driver.end("commit")
    elif idiom == "DDL":
        await driver.execute("create table if not exists spare (n int)")


@contextmanager
def _logged() -> Iterator[list[logging.LogRecord]]:
    handler, logger = BufferingHandler(1_000), logging.getLogger("ssgovern.transactions")
    logger.addHandler(handler)
    try:
        yield handler.buffer
    finally:
        logger.removeHandler(handler)


async def _check_idiom(driver: Driver, idiom: str, block: Callable[[], Any]) -> None:
    async def run(*, fails: bool = False) -> bool:
        async with block() as first:
            await _take(driver, idiom, fails=fails)
        return first

    before = driver.balance
    with pytest.raises(PlannedError):
        await run(fails=True)
    assert driver.balance == before
    if (driver.library, idiom) == ("Django", "commit"):
        with pytest.raises(Exception, match="forbidden when an 'atomic' block is active"):
            await run()
        assert driver.balance == before
        return
    with _logged() as records:
        assert (await run(), driver.balance) == (True, before - 1)
        assert not await run()
    errors = [record.getMessage() for record in records if record.levelno >= logging.ERROR]
    if (driver.database.kind, idiom) == ("mysql", "DDL") and "DB-API" not in driver.library:
        (error,) = errors
        assert "MySQL also commits before DDL" in error
    else:
        assert (driver.balance, errors) == (before - 1, [])


async def _check_earlier_work(driver: Driver, block: Callable[[], Any]) -> None:
    """An open transaction is rejected, and keeps its lock and its uncommitted write."""
    is_sqlite, before = driver.database.kind == "sqlite", driver.balance
    for earlier in (_TAKE, *("select n from money for update",) * (not is_sqlite)):
        if driver.autocommits:
            await driver.execute("begin")
        await driver.execute(earlier)
        with pytest.raises(InvalidArgumentError, match=r"inside a transaction|autocommit is off"):
            async with block():
                pytest.fail("the block ran")
        if not is_sqlite:
            with pytest.raises(Exception, match=r"(?i)lock"):
                query(driver.database, "select n from money for update nowait")
        assert driver.balance == before
        await resolved(driver.execute("rollback") if driver.autocommits else driver.end("rollback"))


async def check_driver(database: Any, library: str, node: str) -> None:
    """Run one driver's rows of the table, through a message and through a step's barrier."""
    query(database, "drop table if exists money", "create table money as select 100 as n")
    async with connected(database, library) as opened, ssgovern.connect(node, timeout=60) as client:
        driver = Driver(database, library, *opened)
        orders = client.resource("orders")
        orders.do(lambda _step: None), orders.check(lambda _step: pytest.fail("a check was sent"))

        def message(name: str) -> Any:
            return orders.message(name, [("orders", 1)], driver.db, timeout=600)

        def step(name: str) -> Any:
            return Step(_CLIENT, name, 1, "orders", "do").barrier(driver.db)

        for barrier_of in (message, step):
            if "AUTOCOMMIT" in library or library == "Django manual":
                with pytest.raises(InvalidArgumentError, match="AUTOCOMMIT"):
                    async with barrier_of(uuid4().hex):
                        pytest.fail("the block ran")
            else:
                for idiom in ("plain", "nested", "nested failure", "savepoint", "commit", "DDL"):
                    try:
                        await _check_idiom(driver, idiom, partial(barrier_of, uuid4().hex))
                    except BaseException as error:
                        error.add_note(
                            f"{database.kind}, {library}, {barrier_of.__name__}: {idiom}"
                        )
                        raise
            if "AUTOCOMMIT" not in library:
                await _check_earlier_work(driver, partial(barrier_of, uuid4().hex))


@pytest.fixture(scope="module")
def found(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Any]]:
    file = SqliteFile(str(tmp_path_factory.mktemp("idioms") / "db"))
    query(file, "pragma journal_mode = wal")
    with databases.postgresql() as postgresql, databases.mariadb() as mariadb:
        yield {"sqlite": file, "postgresql": postgresql, "mysql": mariadb}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    process = NodeProcess(tmp_path_factory.mktemp("idioms") / "node", "--http-port", "0")
    process.start()
    yield process.address
    process.kill()


@pytest.mark.parametrize(("kind", "library"), [*DRIVERS, *WITHOUT_TRANSACTIONS])
def test_a_block_takes_effect_once_or_is_refused(
    found: dict[str, Any], node: str, kind: str, library: str
) -> None:
    """No idiom lets a failed or repeated block keep a write, except DDL, which is reported."""
    asyncio.run(check_driver(found[kind], library, node))


def _twice(db: Any, block: Callable[[], object]) -> None:
    name = uuid4().hex
    for _ in range(2):
        with Step(_CLIENT, name, 1, "r", "do").barrier(db):
            block()


def test_sqlites_own_blocks_do_not_commit_a_repeat(found: dict[str, Any]) -> None:
    """The connection keeps its setting for foreign keys, and a cursor stays open meanwhile."""
    file = found["sqlite"]
    query(file, "drop table if exists money", "create table money as select 100 as n")
    with closing(file.connect(autocommit=False)) as db:

        def take() -> None:
            with db:
                db.execute(_TAKE)

        for _ in db.execute("select n from money, (values (1), (2), (3))"):
            _twice(db, take)
        _twice(db, lambda: db.executescript(_TAKE))
        assert db.execute("select * from money, pragma_foreign_keys").fetchall() == [(96, 0)]


def test_a_commit_in_sql_is_reported(found: dict[str, Any]) -> None:
    """SQLAlchemy cannot see it, so it cannot be prevented."""
    engine = sqlalchemy.create_engine(f"sqlite:///{found['sqlite'].name}")
    with engine.connect() as db, _logged() as records:
        _twice(db, lambda: db.exec_driver_sql("commit"))
    engine.dispose()
    assert ["applied a second time" in record.getMessage() for record in records] == [True]


def test_a_session_inside_its_connections_transaction_is_rejected() -> None:
    """Its commit would not be one."""
    engine = sqlalchemy.create_engine("sqlite://")
    with engine.begin() as outer, pytest.raises(InvalidArgumentError, match="inside a transaction"):
        _twice(Session(outer), lambda: pytest.fail("the block ran"))
    engine.dispose()


def test_a_failed_commit_leaves_no_transaction_behind(tmp_path: Path) -> None:
    """SQLite keeps it open, and the next block would see its row and commit its writes."""
    engine = sqlalchemy.create_engine(f"sqlite:///{tmp_path}/db")
    with engine.connect() as db:
        db.exec_driver_sql("pragma foreign_keys = on")
        db.exec_driver_sql(
            "create table t (a primary key, b references t deferrable initially deferred)"
        )
        db.commit()
        for _ in range(2):
            with pytest.raises(sqlalchemy.exc.IntegrityError):
                _twice(db, lambda: db.exec_driver_sql("insert into t values (1, 2)"))
        assert db.exec_driver_sql("select count(*) from ssg_barrier").scalar() == 0
    engine.dispose()


def test_psycopgs_isolation_level_holds_in_autocommit(found: dict[str, Any]) -> None:
    """The barrier's transaction has the level that `db.transaction()` would have."""
    levels: list[object] = []
    with found["postgresql"].connect() as db:
        db.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        _twice(db, lambda: levels.extend(db.execute("show transaction_isolation").fetchone()))
    assert levels == ["repeatable read"] * 2


def test_a_table_under_another_search_path_is_reported(found: dict[str, Any]) -> None:
    """The check of a message would look for it with a new connection's path."""
    with found["postgresql"].connect() as db, _logged() as records:
        db.execute("create schema tenant; set search_path = tenant")
        _twice(db, lambda: None)
    assert ["search_path" in record.getMessage() for record in records] == [True]


def test_django(found: dict[str, Any], node: str) -> None:
    """Its rows of the table; and only the connections of the SDK's own threads are recycled."""
    servers = [asdict(found["postgresql"]), asdict(found["mysql"])]
    command = [sys.executable, __file__, node, found["sqlite"].name, json.dumps(servers)]
    environ = os.environ | {"PYTHONPATH": str(Path(databases.__file__).parents[1])}
    subprocess.run(command, check=True, timeout=280, env=environ)


def _run_django(node: str, file: str, servers: str) -> None:
    import django
    import pymysql
    from django.conf import settings
    from django.db import connections, transaction

    pymysql.version_info = (2, 2, 1)
    pymysql.install_as_MySQLdb()
    found = [SqliteFile(file), *(Database(**fields) for fields in json.loads(servers))]
    named = {
        server.kind: {"ENGINE": f"django.db.backends.{server.kind}", "NAME": server.name}
        | {"HOST": server.host, "PORT": server.port, "USER": server.user}
        for server in found[1:]
    } | {"sqlite": {"ENGINE": "django.db.backends.sqlite3", "NAME": file}}
    settings.configure(DATABASES={"default": {}, **named})
    os.environ["DJANGO_ALLOW_ASYNC_UNSAFE"] = "true"
    django.setup()
    for database, library in product(found, ("Django", "Django manual")):
        asyncio.run(check_driver(database, library, node))

    def process_of(db: Any) -> int:
        with db.cursor() as cursor:
            cursor.execute("select pg_backend_pid()")
            return cursor.fetchone()[0]

    db, other = connections["postgresql"], connections["sqlite"]
    with _logged() as records:
        _twice(db, lambda: db.cursor().execute(_TAKE))
        _twice(db, lambda: other.cursor().execute("select n from money").fetchall())
        other.cursor().execute(_TAKE)
        assert not records
        _twice(db, lambda: other.cursor().execute(_TAKE))
    assert ["connections['sqlite']" in record.getMessage() for record in records] == [True]
    assert not other.execute_wrappers

    with ssgovern.blocking.connect(node, timeout=60) as client:
        own = client.resource("own", database=lambda: connections["postgresql"], concurrency=1)
        for declare in (own.do, own.undo, own.confirm):
            declare(lambda _step, db: process_of(db))
        processes = {client.saga(name, [("own", 1)]).results["own"] for name in ("one", "two")}
        assert len(processes) == 2, "CONN_MAX_AGE=0 asks for a new connection each time"
        wait_until(lambda: not _are_connected(found[1], processes))
        before = process_of(db)
        for _ in range(2):
            with own.message("kept", [("own", 1)], db):
                assert process_of(db) == before
        with client.transaction():
            assert own.join() == before
        client.clean_barrier(db)
        assert process_of(db) == before
        with transaction.atomic(db.alias):
            with pytest.raises(InvalidArgumentError, match="ATOMIC_REQUESTS"):
                _twice(db, lambda: pytest.fail("the block ran"))
            assert process_of(db) == before


def _are_connected(database: Database, processes: set[int]) -> bool:
    return any(pid in processes for (pid,) in database.run("select pid from pg_stat_activity"))


if __name__ == "__main__":
    _run_django(*sys.argv[1:])
