"""The examples of docs/en/guides/transactions/python.md work as written."""

from __future__ import annotations

import os
import re
import shlex
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from support.processes import NodeProcess
from support.waiting import wait_until

import ssgovern

DOCS = Path(__file__).parents[3] / "docs"


def blocks(page: str) -> list[str]:
    return re.findall(r"^```\w*\n(.*?)^```", (DOCS / page).read_text("utf-8"), re.M | re.S)


def test_both_languages_show_the_same() -> None:
    for page in ("guides/transactions/python", "reference/transactions"):
        assert blocks(f"en/{page}.md") == blocks(f"zh/{page}.md")


@pytest.mark.stage("smoke")
def test_the_examples(tmp_path: Path) -> None:
    """The commands print what the page shows, and a saga survives both programs."""
    shown = blocks("en/guides/transactions/python.md")
    for block in shown:
        if named := re.match(r"# (\w+\.py)\n", block):
            (tmp_path / named[1]).write_text(block)
    runs = [
        run for block in shown for run in re.findall(r"^\$ python (.*[^&\n])\n([^$]+)", block, re.M)
    ]
    assert len(runs) == 8
    node = NodeProcess(tmp_path / "node", "--http-port", "0")
    environ = {**os.environ, "SS_GOVERN_SERVER": node.address}

    @contextmanager
    def python(*arguments: str) -> Iterator[subprocess.Popen[str]]:
        with subprocess.Popen(
            [sys.executable, *arguments],
            cwd=tmp_path,
            env=environ,
            stdout=subprocess.PIPE,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def balance(name: str) -> int:
        with closing(sqlite3.connect(tmp_path / f"{name}.db")) as db:
            return db.execute("select balance from account").fetchone()[0]

    node.start()
    try:
        with ssgovern.blocking.connect(node.address, timeout=60) as registry:
            registry.wait_connected()
            with python("services.py"):
                for command, printed in runs:
                    with python(*shlex.split(command)) as process:
                        assert process.communicate(timeout=100)[0].strip() == printed.strip()
            with python("buy.py", "3", "1"):
                wait_until(lambda: registry.transaction_outcome("purchase-3").state == "open")
            with python("services.py"):
                assert registry.transaction_outcome("purchase-3", wait=100).committed
            assert (balance("stock"), balance("money")) == (7, 10)
    finally:
        node.kill()
