"""`transactions unknown` compares a real database's barrier with a restored node."""

from __future__ import annotations

import asyncio
import json
import os
import re
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
from support import databases
from support.drivers import SqliteFile, query
from support.forked import run_forked
from support.processes import NodeProcess
from support.restores import RestoredNode
from support.transacting import coordinator_of

import ssgovern

SERVERS = {"postgresql": databases.postgresql, "mysql": databases.mariadb}


@pytest.mark.parametrize("kind", ["sqlite", *SERVERS])
def test_a_saga_that_began_after_the_backup_is_listed(tmp_path: Path, kind: str) -> None:
    """The command that `restore` prints lists it, and leaves out other periods and namespaces."""
    with ExitStack() as stack:
        file = SqliteFile(str(tmp_path / "stock.db"))
        database: Any = stack.enter_context(SERVERS[kind]()) if kind in SERVERS else file
        url = database.url if kind in SERVERS else f"sqlite:{file.name}"
        process = NodeProcess(tmp_path / "node")
        stack.callback(process.kill)
        node = RestoredNode(process)

        async def take_stock(*sagas: str, namespace: str = "default") -> None:
            async with ssgovern.connect(process.address, namespace=namespace, timeout=60) as sdk:
                for saga in sagas:
                    await coordinator_of(sdk).begin_steps(saga, [("stock", b"1")], 999)
                    step = ssgovern.Step(sdk.capability("transactions"), saga, 1, "stock", "do")
                    with closing(database.connect(autocommit=False)) as db:
                        async with step.barrier(db):
                            pass

        def unknown(*words: str, url: str = url) -> Any:
            env = {**os.environ, "SS_GOVERN_DATABASE_URL": url}
            return run_forked("transactions", "unknown", "-s", process.address, *words, env=env)

        assert "cannot read the table ssg_barrier" in unknown("--since", "2020-01-01").stderr
        asyncio.run(take_stock("saved"))
        node.back_up()
        asyncio.run(take_stock("订单-7", "ancient", "future"))
        asyncio.run(take_stock("other", namespace="default-2"))
        for saga, shift in (("ancient", "-"), ("future", "+")):
            query(database, f"update ssg_barrier set at = at {shift} 9999 where tx like '% {saga}'")
        [period] = re.findall(r"transactions unknown URL (.*)", node.restore())

        done = unknown(*period.split())
        assert done.returncode == 1, done.stderr
        assert re.search(r"^订单-7 +1 +done", done.stdout, re.MULTILINE), done.stderr
        found = json.loads(unknown(*period.split(), "--json").stdout)
        assert (found["checked"], [transaction["id"] for transaction in found["unknown"]]) == (
            2,
            ["订单-7"],
        )
        assert unknown("--since", "2999-01-01").returncode == 0
        for wrong in (f"{kind}://ann:hunter2/x@127.0.0.1/db", "ann:hunter2@127.0.0.1"):
            failed = unknown(*period.split(), url=wrong)
            assert failed.returncode != 0
            assert not re.search("hunter2|Traceback", failed.stderr), failed.stderr
