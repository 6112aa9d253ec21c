"""The tutorials work as written. Those for Spring and for Nacos are in tests/compat."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from support.tutorials import Reader, blocks


@pytest.mark.parametrize("name", ["python", "spring", "spring-access", "nacos"])
def test_both_languages_show_the_same(name: str) -> None:
    """Both translations have the same code blocks, apart from comments."""
    pages = [blocks(f"en/tutorials/{name}.md"), blocks(f"zh/tutorials/{name}.md")]
    bare = [[re.sub(r" +# .*", "", text) for _, text in page] for page in pages]
    assert bare[0] == bare[1]


@pytest.mark.timeout(600)
def test_every_command_prints_what_the_page_shows(tmp_path: Path) -> None:
    """With only the ports replaced, every command succeeds and has the printed output."""
    with_telemetry = {"SS_GOVERN_TELEMETRY_START": "auto", "SS_GOVERN_REPORT": "on"}
    Reader(tmp_path).follow("en/tutorials/python.md", with_telemetry)
