"""The committed references equal what the code generates, on any machine."""

from __future__ import annotations

import importlib
import os
import re
import subprocess
import sys
from pathlib import Path
from types import ModuleType
from typing import get_args

import pytest

from ssgovern.capabilities.rollouts.model import State

SCRIPTS = Path(__file__).parents[2] / "scripts"
ON_ANOTHER_MACHINE = """
import os, runpy, socket
socket.gethostname = lambda: "another-machine"
os.cpu_count = lambda: 97
runpy.run_module("manual.references", run_name="__main__")
"""


@pytest.fixture
def references(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """Import the generator as `make references` does."""
    monkeypatch.syspath_prepend(SCRIPTS)
    return importlib.import_module("manual.references")


def test_the_references_are_current(tmp_path: Path) -> None:
    """They match the code, also with another host name, terminal, home, folder and locale."""
    surroundings = {
        "PYTHONPATH": str(SCRIPTS),
        "COLUMNS": "31",
        "HOME": str(tmp_path),
        "LC_ALL": "C",
        "SS_GOVERN_SERVER": "127.0.0.1:1",
    }
    check = subprocess.run(
        [sys.executable, "-c", ON_ANOTHER_MACHINE, "--check"],
        env=os.environ | surroundings,
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert check.returncode == 0, check.stderr


def test_the_diagram_of_a_rollout_has_exactly_its_states() -> None:
    """A state cannot be added, renamed or removed without a change of the picture."""
    picture = (SCRIPTS.parent / "docs/en/diagrams/rollout.svg").read_text("utf-8")
    assert set(re.findall(r'"bold">([a-z-]+)<', picture)) == set(get_args(State))


def test_pages_are_rewritten_added_and_deleted(references: ModuleType, tmp_path: Path) -> None:
    """The introduction stays, the page of a removed command goes, and one run is enough."""
    folder, top = tmp_path / "reference/commands", tmp_path / "reference/commands.md"
    folder.mkdir(parents=True)
    top.write_text(f"# Commands\n\nIntroduction.\n\n{references.MARK}\n\nOld list\n")
    (folder / "old.md").write_text("# old\n")
    generated = {"reference/commands/new.md": "# new\n\nHelp", "reference/commands.md": "List"}

    references.apply(references.changes(tmp_path, generated))

    assert top.read_text() == f"# Commands\n\nIntroduction.\n\n{references.MARK}\n\nList\n"
    assert [path.name for path in folder.iterdir()] == ["new.md"]
    assert not references.changes(tmp_path, generated)


def test_a_page_without_the_mark_is_rejected(references: ModuleType, tmp_path: Path) -> None:
    """Its old tables would otherwise become a part of the introduction."""
    (tmp_path / "reference").mkdir()
    (tmp_path / "reference/limits.md").write_text("# Limits\n\nOld table\n")
    with pytest.raises(SystemExit, match="needs this line"):
        references.changes(tmp_path, {"reference/limits.md": "Table"})


@pytest.mark.usefixtures("references")
def test_a_cell_shows_its_text_in_the_repository() -> None:
    """A pipe ends no cell, even in code, and a name with an underscore can be searched for."""
    tables = importlib.import_module("manual.tables")
    row = ("`--by [a|b]`", tables.plain("ttl_ms, _x_, <n> or *|`*`"))
    shown = r"| `--by [a\|b]` | ttl_ms, \_x\_, &lt;n> or \*\|`*` |"
    assert shown in tables.table(("Option", "Meaning"), [row])


def test_a_repeated_row_is_explained_once_and_named_where_it_applies() -> None:
    """A row that only has the same name stays in its own table."""
    tables = importlib.import_module("manual.tables")
    usual, special = ("`-w, --wait S`", "Wait."), ("`-w, --wait S`", "Wait for approval.")
    repeated = tables.RepeatedRows([[usual]] * 3 + [[special]], ("Option", "Use"), "Common options")
    assert repeated.table_of([usual]) == "[Common options](#common-options): `--wait`.\n\n"
    assert repeated.table_of([special]) == tables.table(("Option", "Use"), [special])
    assert repeated.section() == "## Common options\n\n" + tables.table(("Option", "Use"), [usual])
