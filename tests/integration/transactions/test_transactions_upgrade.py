"""Transactions while nodes and workers of release 0.4 run beside new ones."""

from __future__ import annotations

import asyncio
import os
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing, suppress
from functools import partial
from itertools import count
from pathlib import Path

import pytest
from support.archives import extract
from support.clusters import Cluster, has_rejoined, is_whole, until_status
from support.transacting import coordinator_of
from support.waiting import until

import ssgovern
from ssgovern import Refused, Step

_SOURCE = Path(__file__).resolve().parents[2] / "formats" / "5" / "source.tar.xz"
_OLD_WORKER = """
import sqlite3, sys, ssgovern
from contextlib import closing

def obey(step):
    with closing(sqlite3.connect(sys.argv[1], timeout=60)) as db, step.barrier(db) as first:
        if first and step.order != "check":
            db.execute("insert into moves values (?, ?, 'old')", (step.transaction, step.order))
            if step.json == "no":
                raise ssgovern.Refused
        return first

with ssgovern.blocking.connect(timeout=100) as registry:
    books = registry.resource("books")
    for declare in (books.do, books.undo, books.confirm, books.check):
        declare(obey)
    print(registry.saga("first", [("books", 1)], timeout=200).state, flush=True)
    sys.stdin.read()
"""


@pytest.mark.timeout(400)
def test_old_and_new_workers_share_a_table_through_an_upgrade(tmp_path: Path) -> None:
    """Every order takes effect once, and results arrive when all nodes are new."""
    extract(_SOURCE, tmp_path / "old")
    old, file = str(tmp_path / "old" / "src"), str(tmp_path / "books.db")
    cluster = Cluster(tmp_path, 3)
    for node in cluster.nodes.values():
        node.launcher = ("env", f"PYTHONPATH={old}")
    connect = partial(sqlite3.connect, file, timeout=60)
    expected: dict[str, list[str]] = {"first": ["do"]}
    is_trading = True

    def book(step: Step, db: sqlite3.Connection) -> str:
        db.execute("insert into moves values (?, ?, 'new')", (step.transaction, step.order))
        if step.json == "no":
            raise Refused
        return step.key

    async def trade(registry: ssgovern.Registry, books: ssgovern.Resource) -> None:
        for number in count():
            if not is_trading:
                return
            await registry.saga(f"a{number}", [("books", 1)] * 2, timeout=200)
            await registry.saga(f"b{number}", [("books", 1), ("books", "no")], timeout=200)
            expected.update({f"a{number}": ["do", "do"], f"b{number}": ["do", "undo"]})
            with suppress(Refused):
                async with registry.transaction(timeout=200) as xid:
                    expected[xid] = ["do", "undo" if number % 2 else "confirm"]
                    await books.join(1)
                    with suppress(Refused):
                        if number % 2:
                            await books.join("no")
            with closing(connect()) as db:
                async with books.message(f"c{number}", [("books", 1)], db, timeout=200):
                    expected[f"c{number}"] = ["do"]

    async def more() -> None:
        wanted = len(expected) + 12
        await until(lambda: len(expected) >= wanted, 100)

    async def program() -> None:
        nonlocal is_trading
        async with cluster.connect(namespace="default") as registry:
            books = registry.resource("books", database=lambda: closing(connect()))
            for declare in (books.do, books.undo, books.confirm):
                declare(book)
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(trade(registry, books))
                status = await until_status(registry, is_whole(3), 100)
                for node_id, node in cluster.nodes.items():
                    await more()
                    assert await asyncio.to_thread(node.kill, signal.SIGTERM) == 0
                    node.launcher = ()
                    node.start()
                    status = await until_status(registry, has_rejoined(node_id, status), 100)
                await more()
                is_trading = False
            registry.resource("new", database=lambda: closing(connect())).do(book)
            async with asyncio.timeout(100):
                for number in count():
                    expected[f"d{number}"] = ["do"]
                    if (await registry.saga(f"d{number}", [("new", 1)])).results:
                        break
                while any(each.total for each in await coordinator_of(registry).listings("list")):
                    await asyncio.sleep(0.1)

    with closing(connect()) as db:
        db.execute("create table moves (id text, what text, worker text)")
    cluster.start()
    env = {**os.environ, "PYTHONPATH": old, "SS_GOVERN_SERVER": ",".join(cluster.addresses)}
    command = [sys.executable, "-c", _OLD_WORKER, file]
    pipe = subprocess.PIPE
    try:
        with subprocess.Popen(command, env=env, stdin=pipe, stdout=pipe, text=True) as worker:
            assert worker.stdout.readline() == "committed\n"
            asyncio.run(program())
    finally:
        cluster.kill()
    found: dict[str, list[str]] = {}
    with closing(connect()) as db:
        for name, what in db.execute("select id, what from moves"):
            found.setdefault(name, []).append(what)
        workers = db.execute("select distinct worker from moves where id != 'first'").fetchall()
    assert (found, sorted(workers)) == (expected, [("new",), ("old",)])
