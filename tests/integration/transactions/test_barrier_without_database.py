"""What a program is told, and what it logs, when PostgreSQL is lost."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator

import asyncpg
import pytest
from support import databases
from support.databases import Database
from support.ports import free_port
from support.processes import NodeProcess

import ssgovern
from ssgovern import Step

_DIE = "select pg_terminate_backend(pg_backend_pid())"


@pytest.fixture(scope="module")
def server() -> Iterator[Database]:
    with databases.postgresql() as postgresql:
        postgresql.run(
            "create table fatal (n int)",
            "create function die() returns trigger language plpgsql as"
            f" $$ begin perform ({_DIE}); perform pg_sleep(60); return null; end $$",
            "create constraint trigger at_commit after insert on fatal"
            " initially deferred for each row execute function die()",
        )
        yield postgresql


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    process = NodeProcess(tmp_path_factory.mktemp("lost") / "node", "--http-port", "0")
    process.start()
    yield process.address
    process.kill()


@pytest.mark.parametrize("moment", ["in a statement", "between statements", "in the commit"])
def test_a_message_reports_the_lost_connection(
    server: Database, node: str, moment: str, caplog: pytest.LogCaptureFixture
) -> None:
    """Regression: asyncpg's pool took the connection back, and its complaint hid the loss."""

    async def lose(db: asyncpg.Connection) -> None:
        if moment == "in a statement":
            await db.execute(f"{_DIE}, pg_sleep(60)")
        elif moment == "in the commit":
            await db.execute("insert into fatal values (1)")
        else:
            db.add_termination_listener(lambda _: is_lost.set())
            server.run(f"select pg_terminate_backend({db.get_server_pid()})")
            await is_lost.wait()

    async def main() -> None:
        async with (
            asyncpg.create_pool(server.url, min_size=1, max_size=1) as pool,
            ssgovern.connect(node, timeout=60) as registry,
            pool.acquire() as db,
        ):
            orders = registry.resource("orders", database=pool.acquire)
            with pytest.raises(asyncpg.ConnectionDoesNotExistError):
                async with orders.message(moment, [("mail", 1)], db):
                    await lose(db)

    is_lost = asyncio.Event()
    asyncio.run(main())
    assert "will be checked later, after ConnectionDoesNotExistError" in caplog.text
    assert "InterfaceError" not in caplog.text


def test_a_worker_without_its_database_logs_one_traceback(
    server: Database, node: str, caplog: pytest.LogCaptureFixture
) -> None:
    """Regression: it logged a traceback for every repeat of every saga."""
    attempts, ports = Counter[str](), [free_port()]

    def connect() -> object:
        attempts["connect"] += 1
        return asyncpg.connect(server.url.replace(str(server.port), str(ports[-1])))

    async def reserve(_step: Step, db: asyncpg.Connection) -> None:
        await db.execute("select 1")

    async def main() -> None:
        async with ssgovern.connect(node, timeout=60) as registry, asyncio.TaskGroup() as group:
            registry.resource("stock", database=connect).do(reserve)
            sagas = [
                group.create_task(registry.saga(f"saga-{n}", [("stock", n)], wait=60))
                for n in range(20)
            ]
            while attempts["connect"] < 60:
                await asyncio.sleep(0.05)
            ports.append(server.port)
            assert all([(await saga).committed for saga in sagas])

    asyncio.run(main())
    [record] = (
        log_record for log_record in caplog.records if "will be repeated" in log_record.getMessage()
    )
    assert record.exc_info is not None
    assert isinstance(record.exc_info[1], ConnectionRefusedError)
