"""The pages in examples/clients and the tests cover the same commands."""

from __future__ import annotations

import runpy

import pytest
from harness.pages import EXAMPLES as FOLDER
from harness.pages import ROOT, commands
from harness.programs import EXAMPLES

PAGES = sorted(path.name for path in FOLDER.iterdir() if path.is_dir())


@pytest.mark.parametrize("folder", ["", *PAGES])
def test_the_chinese_page_prints_the_same_commands(folder: str) -> None:
    """Running the English page also proves the Chinese one."""
    assert [*commands(folder, "README.zh-CN.md").values()] == [*commands(folder).values()]


def test_every_section_is_run() -> None:
    """A client cannot be added to a page without being added to the tests."""
    printed = {section for folder in PAGES for section in commands(folder)}
    others = {"Install", "Spring Cloud Gateway", "Dubbo", "Dubbo under rules", "Sentinel", "dig"}
    assert printed == {example.section for example in EXAMPLES} | others


def test_every_link_leads_somewhere() -> None:
    """The pages link only to files and headings that exist."""
    broken = runpy.run_path(str(ROOT / "scripts" / "check_docs.py"))["broken"]
    pages = [*FOLDER.glob("README*.md"), *FOLDER.glob("*/README*.md")]
    assert len(pages) == 2 * (1 + len(PAGES))
    assert not [fault for page in pages for fault in broken(page)]
