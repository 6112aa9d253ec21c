"""Starts one Seata coordinator, loads it, and prints the rates as JSON.

`seata_cases` runs this in a network namespace, because seata-server listens on all interfaces, and
with tests/ on the path, for its PostgreSQL and its Seata client.
"""

import asyncio
import json
import signal
import sys
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import count
from pathlib import Path
from typing import Any

import uvloop
from support.databases import postgresql  # type: ignore[import-not-found]
from support.seata_clients import DATABASE, Client, connected  # type: ignore[import-not-found]

from benchmarks.harness.contender import Place, on_cores, running
from benchmarks.harness.load import LoadError
from ssgovern.protocols.seata import wire
from ssgovern.protocols.seata.wire import Status, Type

_PORT = 8091
_CONNECTIONS, _AT_ONCE = 4, 128
_MODES = {"TCC": wire.TCC, "AT": wire.AT}
_SCHEMA = """
create table global_table (xid text primary key, transaction_id bigint, status smallint,
    application_id text, transaction_service_group text, transaction_name text, timeout int,
    begin_time bigint, application_data text, gmt_create timestamp, gmt_modified timestamp);
create table branch_table (branch_id bigint primary key, xid text, transaction_id bigint,
    resource_group_id text, resource_id text, branch_type text, status smallint, client_id text,
    application_data text, gmt_create timestamp, gmt_modified timestamp);
create table lock_table (row_key text primary key, xid text, transaction_id bigint,
    branch_id bigint, resource_id text, table_name text, pk text, status smallint default 0,
    gmt_create timestamp, gmt_modified timestamp);
create index on global_table (status, gmt_modified);
create index on global_table (transaction_id);
create index on branch_table (xid);
create index on lock_table (branch_id);
create index on lock_table (xid);
create index on lock_table (status);
"""
_rows = count()


@asynccontextmanager
async def _serving(place: Place, jars: str | None) -> AsyncIterator[None]:
    async def probe() -> None:
        async with connected(_PORT, version="1.8.0"):
            pass

    async with AsyncExitStack() as stack:
        argv = [sys.executable, "-m", "ssgovern.cli.main", "server", "--data-dir", "data"]
        argv += ["--seata-port", str(_PORT), "--telemetry-start", "never"]
        if jars:
            with on_cores(place.server_cores):
                database = stack.enter_context(postgresql(durable=True))
            database.run(_SCHEMA)
            store = {
                "mode": "db",
                "db.datasource": "hikari",
                "db.db-type": "postgresql",
                "db.driver-class-name": "org.postgresql.Driver",
                "db.url": f"jdbc:postgresql://{database.host}:{database.port}/{database.name}",
                "db.user": database.user,
                "db.password": "unused",
                "db.max-conn": "50",
            }
            argv = ["java", "-Xms2g", "-Xmx2g", f"-Duser.home={place.directory}"]
            argv += [f"-Dseata.store.{key}={value}" for key, value in store.items()]
            argv += ["-Dlogging.level.root=warn", "-cp", f"{jars}/*"]
            argv += ["io.seata.server.ServerApplication"]
        process = await stack.enter_async_context(running(argv, place))
        await process.until_serving(probe, within_s=600.0)
        yield


async def _transfer(client: Client, mode: int) -> None:
    xid = await client.begin()
    for table in ("account", "stock"):
        locks = f"{table}:{next(_rows)}" if mode == wire.AT else ""
        if not (joined := await client.join(xid, locks, DATABASE, mode)).fields[0]:
            raise LoadError(f"a join failed: {joined.message}")
    if (status := await client.status(xid, Type.COMMIT)) != Status.COMMITTED:
        raise LoadError(f"a commit was answered with the status {status}")


async def _rate(clients: list[Client], mode: int, seconds: float) -> float:
    began, commits = time.perf_counter(), 0

    async def keep_transferring(client: Client) -> None:
        nonlocal commits
        while time.perf_counter() < began + seconds:
            await _transfer(client, mode)
            commits += 1

    await asyncio.gather(*(keep_transferring(clients[n % len(clients)]) for n in range(_AT_ONCE)))
    rate = commits / (time.perf_counter() - began)
    # AT branches are confirmed after the response.
    if mode == wire.TCC and sum(len(seata_client.orders) for seata_client in clients) < 2 * commits:
        raise LoadError("a commit was answered before its branches were confirmed")
    for client in clients:
        client.orders.clear()
    return rate


async def _measure(plan: dict[str, Any]) -> dict[str, list[float]]:
    task = asyncio.current_task()
    assert task is not None, "a coroutine run by a loop is in a task"
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    rates: dict[str, list[float]] = {}
    place = Place(Path(plan["directory"]), plan["cores"], ())
    async with _serving(place, plan["jars"]), AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(connected(_PORT, DATABASE, version="1.8.0"))
            for _ in range(_CONNECTIONS)
        ]
        for name, mode in _MODES.items():
            await _rate(clients, mode, plan["first_s"] / (4 if rates else 1))
            rounds = range(plan["rounds"])
            rates[name] = [await _rate(clients, mode, plan["measure_s"]) for _ in rounds]
    return rates


if __name__ == "__main__":
    print(json.dumps(uvloop.run(_measure(json.loads(sys.argv[1])))))
