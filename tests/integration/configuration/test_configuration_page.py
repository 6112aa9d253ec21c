"""The examples in docs/en/guides/configuration/publishing.md work as written."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes import NodeProcess
from support.waiting import wait_until

DOCS = Path(__file__).parents[3] / "docs"


def blocks(page: str) -> list[str]:
    """Return the text of each block of code."""
    text = (DOCS / page).read_text("utf-8")
    return re.findall(r"^```\w*\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def test_both_languages_show_the_same() -> None:
    """Both translations have the same code blocks, apart from comments."""
    pages = [
        blocks(page)
        for page in (
            "en/guides/configuration/publishing.md",
            "zh/guides/configuration/publishing.md",
        )
    ]
    bare = [[re.sub(r" +# .*", "", block) for block in page] for page in pages]
    assert bare[0] == bare[1]


@pytest.mark.stage("smoke")
def test_a_running_program_receives_an_edit(tmp_path: Path) -> None:
    """A program reads a published file as a typed value and receives later edits."""
    commands, program, *_ = blocks("en/guides/configuration/publishing.md")
    (tmp_path / "app.py").write_text(program)
    node = NodeProcess(tmp_path / "node")
    node.start()
    environ = {
        **os.environ,
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "SS_GOVERN_SERVER": node.address,
        "PYTHONUNBUFFERED": "1",
    }

    def run(command: str) -> None:
        subprocess.run(command, shell=True, cwd=tmp_path, env=environ, check=True, timeout=60)

    write, _server, publish, start, edit = commands.splitlines()
    log = tmp_path / "app.log"
    try:
        run(write)
        run(publish)
        with log.open("wb") as output:
            command = start.partition("#")[0].split()
            app = subprocess.Popen(command, cwd=tmp_path, env=environ, stdout=output, stderr=output)
        try:
            wait_until(lambda: "Settings(pool_size=5)\n" in log.read_text(), log.read_text)
            run(edit.replace("nano", "'sed -i s/5/6/'"))
            wait_until(lambda: "Settings(pool_size=6)\n" in log.read_text(), log.read_text)
        finally:
            app.kill()
            app.wait()
    finally:
        node.kill()
