"""The barrier on real databases, through each library that it supports."""

from __future__ import annotations

import asyncio
import random
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import replace
from itertools import product
from pathlib import Path
from typing import Any

import aiosqlite
import asyncpg
import pymysql
import pytest
import sqlalchemy
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, sessionmaker
from support import databases
from support.databases import Database
from support.drivers import SqliteFile, connected, query
from support.processes import NodeProcess
from support.transacting import coordinator_of
from support.waiting import wait_until

import ssgovern
from ssgovern import InvalidArgumentError, Refused, Step
from ssgovern.sdk.transactions.barrier_table import CREATE, BarrierTables
from ssgovern.sdk.transactions.sync_adapter import resolved
from ssgovern.wire.pb import transactions_pb2 as pb

_CLIENT = ssgovern.connect().capability("transactions")
"""Never opened: a barrier needs only its namespace and clock."""


@pytest.fixture(scope="module")
def servers() -> Iterator[dict[str, Database]]:
    with databases.postgresql() as postgresql, databases.mariadb() as mariadb:
        yield {"postgresql": postgresql, "mysql": mariadb}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    process = NodeProcess(tmp_path_factory.mktemp("barrier") / "node", "--http-port", "0")
    process.start()
    yield process.address
    process.kill()


@pytest.fixture
def empty(servers: dict[str, Database], tmp_path: Path) -> Callable[[str], Any]:
    """Return a database of a kind that has only an empty table of effects."""

    def make(kind: str) -> Any:
        database = servers.get(kind) or SqliteFile(str(tmp_path / "db"))
        drops = (f"drop table if exists {table}" for table in ("ssg_barrier", "effects"))
        query(database, *drops, "create table effects (tx varchar(50), what varchar(9))")
        return database

    return make


LIBRARIES = [
    *((kind, mode) for kind in CREATE for mode in ("DB-API", "DB-API autocommit")),
    ("sqlite", "aiosqlite"),
    ("sqlite", "SQLAlchemy Session pysqlite"),
    ("sqlite", "SQLAlchemy AsyncConnection aiosqlite"),
    ("postgresql", "psycopg async"),
    ("postgresql", "asyncpg"),
    ("postgresql", "SQLAlchemy Connection psycopg"),
    ("postgresql", "SQLAlchemy AsyncSession asyncpg"),
    ("mysql", "SQLAlchemy scoped_session pymysql"),
]


@pytest.mark.parametrize(("kind", "library"), LIBRARIES)
def test_each_order_takes_effect_once(empty: Any, node: str, kind: str, library: str) -> None:
    """Repeats, empty undos and late dos are harmless; the table is created, and cleaned."""
    database = empty(kind)

    async def main() -> None:
        async with connected(database, library) as (db, execute):

            async def obey(tx: str, order: Any, then: str = "") -> bool:
                async with Step(_CLIENT, tx, 1 << 62, "r", order).barrier(db) as first:
                    # A block without work is rolled back, so this one ignores the flag.
                    if order != "check":
                        await execute(f"insert into effects values ('{tx}', '{order}')")
                    if then == "refuse":
                        raise Refused
                    if then:
                        with suppress(Exception):
                            await execute(then)
                    return first

            orders = ("do", "do", "check", "undo", "undo", "confirm", "check")
            assert [await obey("订单", order) for order in orders] == [1, 0, 1, 1, 0, 0, 0]
            orders = ("do", "confirm", "confirm", "do")
            assert [await obey("b", order) for order in orders] == [1, 1, 0, 0]
            with pytest.raises(Refused):
                await obey("B", "do", "refuse")
            assert [await obey("B", "undo"), await obey("b ", "check")] == [0, 0]
            assert not await obey("c", "confirm")
            for late in ("订单", "B", "b ", "c"):
                with pytest.raises(Refused, match="already been undone"):
                    await obey(late, "do")
            # A commit after a caught error would be a rollback, and yet look like success.
            with pytest.raises(Exception, match=r"aborted|inside the barrier"):
                await obey("d", "do", "select 1 / 0" if kind == "postgresql" else "rollback")
            if kind == "postgresql":
                assert not await obey("d", "check")
            async with ssgovern.connect(node, timeout=60) as registry:
                young = await registry.clean_barrier(db), await registry.clean_barrier(db, days=0)
                assert young == ((0, 6) if kind == "postgresql" else (1, 5))

    asyncio.run(main())
    effects = query(database, "select * from effects")
    assert effects == [("订单", "do"), ("订单", "undo"), ("b", "do"), ("b", "confirm")]


@pytest.mark.parametrize("kind", CREATE)
@pytest.mark.parametrize("order", ["do", "undo"])
def test_a_block_that_ends_its_own_transaction_is_never_repeated_or_skipped(
    empty: Any, kind: str, order: str
) -> None:
    """A commit as its last act is harmless. Otherwise, every later order names the mistake."""
    database = empty(kind)

    def obey(tx: str, order: Any, *acts: str) -> bool:
        with (
            closing(database.connect(autocommit=False)) as db,
            Step(_CLIENT, tx, 1, "r", order).barrier(db) as first,
        ):
            for act in acts:
                getattr(db, act)()
        return first

    for tx in "abc" * (order == "undo"):
        obey(tx, "do")
    assert [obey("a", order, "commit"), obey("a", order)] == [True, False]
    with pytest.raises(AttributeError):
        obey("b", order, "commit", "fail")
    with pytest.raises(RuntimeError, match="inside the barrier"):
        obey("c", order, "rollback", "commit")
    for tx, later in product("bc", ("do", "undo", "check")):
        with pytest.raises(RuntimeError, match="may be half done"):
            obey(tx, later)
    query(database, "update ssg_barrier set at = 1 where at = 0")
    assert not obey("b", order)


@pytest.mark.parametrize("kind", CREATE)
@pytest.mark.parametrize("order", ["do", "undo", "confirm"])
def test_a_block_that_committed_nothing_can_be_released_as_its_error_says(
    empty: Any, kind: str, order: Any
) -> None:
    """This is the state after a handler has caught a deadlock and retried."""
    database = empty(kind)

    def obey(order: Any, *, rolls_back: bool = False) -> bool:
        with (
            closing(database.connect(autocommit=False)) as db,
            Step(_CLIENT, "a", 1, "r", order).barrier(db) as first,
        ):
            if rolls_back:
                db.rollback()
        return first

    if order != "do":
        obey("do")
    advice = "delete that row" if order == "do" else "set state = 'done', at = "
    for instruction in (order, "undo"):
        with pytest.raises(RuntimeError, match=f"if none of it has committed, {advice}"):
            obey(instruction, rolls_back=True)
    reset = "update ssg_barrier set state = 'done', at = 1"
    query(database, "delete from ssg_barrier" if order == "do" else reset)
    assert [obey(order), obey(order)] == [True, False]


_TX_OF_0_4 = {"sqlite": "text", "postgresql": 'text collate "C"', "mysql": "varbinary(512)"}
_ROW_OF_0_4 = "insert into ssg_barrier (tx, branch, state, at) values ('default {}', 1, 'done', {})"


def make_table_of_0_4(database: Any) -> None:
    query(
        database,
        f"create table ssg_barrier (tx {_TX_OF_0_4[database.kind]}, branch bigint,"
        " state varchar(9) not null, at bigint not null, primary key (tx, branch))",
        _ROW_OF_0_4.format("old", 1_000),
    )


def step_of(tx: str, order: Any, run: int, number: int = 1, checksum: int = 4_000_000_000) -> Step:
    details = pb.Order(began_ms=run, checksum=checksum)
    return Step(_CLIENT, tx, number, "r", order, details=details)


@pytest.mark.parametrize(("kind", "library"), LIBRARIES)
def test_a_table_of_0_4_is_extended_and_tells_runs_apart(
    empty: Any, kind: str, library: str
) -> None:
    """Its rows keep their meaning, and workers of 0.4 can go on writing to it."""
    make_table_of_0_4(database := empty(kind))
    day_ms = 86_400_000

    async def main() -> None:
        async with connected(database, library) as (db, _):

            async def obey(step: Step) -> tuple[bool, object]:
                async with step.barrier(db) as first:
                    if step.order == "do":
                        step.result = {"茶": step.passage.began_ms}
                return first, step.result

            assert await obey(step_of("old", "do", 1_000_000)) == (False, None)
            with pytest.raises(Refused, match="earlier saga"):
                await obey(step_of("old", "undo", day_ms))
            assert await obey(step_of("old", "undo", 1_000_000)) == (True, None)
            results = [await obey(step_of("new", "do", run)) for run in (day_ms, day_ms + 1)]
            assert results == [(True, {"茶": day_ms}), (False, {"茶": day_ms})]
            for number in (1, 2):
                with pytest.raises(Refused, match="other steps"):
                    await obey(step_of("new", "do", day_ms + 1, number, checksum=7))
            assert await obey(step_of("new", "undo", day_ms)) == (True, {"茶": day_ms})
            # A message's second run takes the row over, and its third run's check bars the rest.
            assert not (await obey(step_of("message", "check", 1, 0)))[0]
            assert not (await obey(step_of("message", "check", 3, 0)))[0]
            for run in (1, 2, 3):
                with pytest.raises(Refused):
                    await obey(step_of("message", "do", run, 0))
            assert (await obey(step_of("message", "do", 4, 0)))[0]
            assert (await obey(step_of("message", "check", 4, 0)))[0]

    asyncio.run(main())
    query(database, _ROW_OF_0_4.format("beside", 1))


@pytest.mark.parametrize("obstacle", ["postgresql rights", "postgresql lock", "mysql lock"])
def test_a_table_that_cannot_be_extended_works_as_before(
    empty: Any, obstacle: str, caplog: pytest.LogCaptureFixture
) -> None:
    """One warning shows the statement, which then works. A busy table blocks no order for long."""
    make_table_of_0_4(owner := empty(obstacle.split()[0]))
    database, tables = owner, BarrierTables()
    with closing(owner.connect(autocommit=False)) as reader:
        if "rights" in obstacle:
            owner.run("create user clerk", "grant select, insert, update on ssg_barrier to clerk")
            database = replace(owner, user="clerk")
        else:
            reader.cursor().execute("select * from ssg_barrier")
        firsts = []
        with closing(database.connect()) as db:
            for order in ("do", "do", "undo", "undo"):
                step = Step(_CLIENT, "a", 1, "r", order, tables=tables)
                with step.barrier(db) as first:
                    firsts.append(first)
    assert firsts == [True, False, True, False]
    (warning,) = caplog.messages
    owner.run(warning.partition("run as its owner: ")[2], "select began, result from ssg_barrier")


def test_a_resource_takes_the_connection_from_its_library(empty: Any, node: str) -> None:
    """Each kind of `database` serves a saga and the check of a message, and is released."""
    postgresql, mysql, file = empty("postgresql"), empty("mysql"), empty("sqlite")
    engine = sqlalchemy.create_engine(mysql.url.replace(":", "+pymysql:", 1))
    async_engine = create_async_engine(postgresql.url.replace(":", "+asyncpg:", 1))

    def blocking(step: Step, _db: object) -> str:
        return step.resource

    async def awaiting(step: Step, _db: object) -> str:
        return step.resource

    async def main() -> None:
        async with (
            asyncpg.create_pool(postgresql.url, min_size=1, max_size=1) as pool,
            ssgovern.connect(node, timeout=60) as registry,
        ):
            sources = [
                (blocking, lambda: closing(file.connect())),
                (blocking, postgresql.connect),
                (blocking, mysql.connect),
                (blocking, engine.connect),
                (blocking, sessionmaker(engine)),
                (awaiting, pool.acquire),
                (awaiting, lambda: asyncpg.connect(postgresql.url)),
                (awaiting, lambda: aiosqlite.connect(file.name)),
                (awaiting, async_engine.connect),
                (awaiting, lambda: AsyncSession(async_engine)),
            ]
            for number, (handler, connect) in enumerate(sources):
                name = f"source-{number}"
                registry.resource(name, database=connect).do(handler)
                assert (await registry.saga(name, [(name, 1)])).results == {name: name}
                await coordinator_of(registry).begin_steps(
                    f"to {name}", [(name, b"1")], 0.01, check_resource=name
                )
            for number in range(len(sources)):
                assert (await registry.transaction_outcome(f"to source-{number}", wait=60)).undone
            assert pool.get_idle_size() == 1
        assert engine.pool.checkedout() == async_engine.pool.checkedout() == 0
        await async_engine.dispose()

    asyncio.run(main())
    engine.dispose()


def test_a_thread_that_hangs_or_exits_stops_no_other_order(node: str) -> None:
    """A handler that has exceeded its time is repeated beside it, and undone again at its end."""
    go_on, calls = threading.Event(), list[str]()

    def charge(step: Step) -> str:
        calls.append("do")
        if len(calls) == 1:
            go_on.wait(100)
        elif len(calls) == 2:
            sys.exit(1)
        return "charge"

    with ssgovern.blocking.connect(node, timeout=60) as registry:
        card, no = registry.resource("card", timeout=1), registry.resource("no")
        card.do(charge), card.undo(lambda step: calls.append(f"undo {step.result}"))
        no.undo(lambda _step: None)

        @no.do
        def _(step: Step) -> None:
            raise Refused

        assert registry.saga("hangs", [("card", 1), ("no", 1)], timeout=100).state == "undone"
        assert calls == ["do"] * 3 + ["undo charge"]
        go_on.set()
        wait_until(lambda: calls[4:] == ["undo charge"])


@pytest.mark.parametrize("kind", CREATE)
def test_racing_orders_add_up(empty: Any, kind: str) -> None:
    """Four orders of one branch at once, also while the table is being created."""
    database, rng = empty(kind), random.Random(1)

    def obey(tx: int, order: Any) -> None:
        step = Step(_CLIENT, str(tx), 1, "r", order.replace("refuse", "do"))
        while True:
            try:
                with (
                    closing(database.connect()) as db,
                    suppress(Refused),
                    step.barrier(db) as first,
                ):
                    if first:
                        db.cursor().execute(f"insert into effects values ('{tx}', '{order}')")
                    if order == "refuse":
                        raise Refused
            except pymysql.OperationalError as error:
                # InnoDB ends one of two waiting orders as a deadlock; the nodes would repeat it.
                if error.args[0] != 1213:
                    raise
            else:
                return

    with ThreadPoolExecutor(4) as pool:
        for tx in range(25):
            orders = rng.choices(["do", "refuse", "undo"], [3, 2, 1], k=4)
            list(pool.map(obey, [tx] * 4, orders))
            found = sorted(query(database, f"select what from effects where tx = '{tx}'"))
            if "undo" in orders:
                assert found in ([], [("do",), ("undo",)]), orders
            else:
                assert found == [("do",)] * ("do" in orders), orders


def test_unusable_connections_are_named(empty: Any) -> None:
    database, step = empty("postgresql"), Step(_CLIENT, "a", 1, "r", "do")

    def rejected(db: object, words: str, error: type[Exception] = InvalidArgumentError) -> None:
        with pytest.raises(error, match=words), step.barrier(db):
            pytest.fail("the block ran")

    rejected(sqlalchemy.create_engine("sqlite://"), "from a pool or an engine")
    rejected(AsyncSession(create_async_engine("sqlite+aiosqlite://")), "use `async with`")
    with closing(database.connect(autocommit=False)) as db:
        db.execute("select 1")
        rejected(db, "inside a transaction")
    url = database.url.replace(":", "+psycopg:", 1)
    engine = sqlalchemy.create_engine(url, isolation_level="AUTOCOMMIT")
    rejected(Session(engine), "AUTOCOMMIT has no transactions")
    engine.dispose()
    database.run("create user guest")
    with closing(replace(database, user="guest").connect()) as db:
        rejected(db, "run as its owner: create table", RuntimeError)


@pytest.mark.parametrize("driver", ["pysqlite", "aiosqlite"])
def test_sqlite_in_autocommit_needs_a_begin(empty: Any, driver: str) -> None:
    """Without one, a failed order would keep its row, and its repeat would be skipped."""
    database = empty("sqlite")
    is_async = driver == "aiosqlite"

    async def main() -> None:
        engine: Any = (create_async_engine if is_async else sqlalchemy.create_engine)(
            f"sqlite+{driver}:///{database.name}", connect_args={"isolation_level": None}
        )

        async def fail() -> None:
            db: Any = (AsyncSession if is_async else Session)(engine)
            try:
                async with Step(_CLIENT, "a", 1, "r", "do").barrier(db):
                    raise KeyError
            finally:
                await resolved(db.close())

        try:
            with pytest.raises(InvalidArgumentError, match="AUTOCOMMIT"):
                await fail()
            events = engine.sync_engine if is_async else engine
            sqlalchemy.event.listen(events, "begin", lambda db: db.exec_driver_sql("begin"))
            with pytest.raises(KeyError):
                await fail()
        finally:
            await resolved(engine.dispose())

    asyncio.run(main())
    assert query(database, "select * from ssg_barrier") == []


_DJANGO = """
import sys, django, pymysql, ssgovern
from django.conf import settings
pymysql.version_info = (2, 2, 1)
pymysql.install_as_MySQLdb()
settings.configure(DATABASES=eval(sys.argv[2]))
django.setup()
from django.db import connections, transaction

with ssgovern.blocking.connect(sys.argv[1], timeout=60) as registry:
    def obey(step):
        db = connections[step.json[0]]
        with step.barrier(db) as first:
            with transaction.atomic(db.alias), db.cursor() as rows:
                rows.execute("insert into effects values (%s, %s)", [step.json[1], step.order])
            if first and step.json[1] == "no":
                raise ssgovern.Refused("no")

    books = registry.resource("books")
    for declare in (books.do, books.undo, books.confirm, books.check):
        declare(obey)
    plain = registry.resource("plain", database=lambda: connections["default"])
    plain.do(lambda step, db: db.in_atomic_block)
    assert registry.saga("plain", [("plain", 1)]).results == {"plain": True}
    registry.clean_barrier(connections["default"], days=0)
    for alias in connections:
        steps = [("books", [alias, "saga"]), ("books", [alias, "no"])]
        assert registry.saga(alias, steps).undone
        with registry.transaction() as xid:
            books.join([alias, "tcc"])
        assert registry.transaction_outcome(xid, wait=60).committed
        with books.message(f"to {alias}", [("books", [alias, "message"])], connections[alias]):
            pass
        assert registry.transaction_outcome(f"to {alias}", wait=60).committed
        assert registry.clean_barrier(connections[alias], days=0) == 5
"""


def test_django_with_the_blocking_client(empty: Any, node: str) -> None:
    """A saga, a TCC transaction and a message on each database, with handlers in threads."""
    found = {kind: empty(kind) for kind in CREATE}
    settings = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": found["sqlite"].name}}
    for kind in ("postgresql", "mysql"):
        each = found[kind]
        place = {"NAME": each.name, "HOST": each.host, "PORT": each.port, "USER": each.user}
        settings[kind] = {"ENGINE": f"django.db.backends.{kind}", **place}
    subprocess.run([sys.executable, "-c", _DJANGO, node, repr(settings)], check=True, timeout=200)
    for database in found.values():
        effects = [" ".join(row) for row in query(database, "select * from effects")]
        assert effects == ["saga do", "saga undo", "tcc do", "tcc confirm", "message do"]
