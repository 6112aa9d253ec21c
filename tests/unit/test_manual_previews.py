"""A reader who opens the page of a preview learns that first."""

from __future__ import annotations

import re

import pytest
from support.maturity import DOCS, maturity_tables, pages_of


@pytest.mark.parametrize(("language", "word"), [("en", "Preview"), ("zh", "预览")])
def test_exactly_the_previews_start_with_that_word(language: str, word: str) -> None:
    """Only the title and the link to the translation come before it."""
    start = re.compile(rf"# .+\n\n(\[(中文|English)\]\(.+\)\n\n)?\*\*{word}\b")
    pages = (DOCS / language).rglob("*.md")
    marked = {page for page in pages if start.match(page.read_text("utf-8"))}
    tables = maturity_tables(language)
    assert marked == pages_of(tables.previews, language) - pages_of(tables.stable, language)
