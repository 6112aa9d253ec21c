"""The manual calls a feature stable only with a test that exists."""

from __future__ import annotations

import re

import pytest
from support.maturity import DOCS, LINK, maturity_tables


def test_each_stable_row_names_tests_that_exist() -> None:
    """A test cannot be renamed or deleted while a row names it as evidence."""
    lines = (DOCS / "contributing/evidence.md").read_text("utf-8").splitlines()
    rows = [line.split("|")[1:-1] for line in lines if line.startswith("|")][2:]
    assert rows
    for (stable, _), (feature, _, tests) in zip(maturity_tables("en").stable, rows, strict=True):
        assert LINK.sub(r"\1", stable) == LINK.sub(r"\1", feature)
        assert LINK.search(tests), f"{feature} names no test"
        for name, path in LINK.findall(tests):
            source = (DOCS / "contributing" / path).read_text("utf-8")
            assert name in re.findall(r"^def (test_\w+)\(", source, re.M), path


@pytest.mark.parametrize("language", ["en", "zh"])
def test_each_preview_has_a_page_and_a_reason(language: str) -> None:
    """A reader can find each preview, and learns what it risks."""
    tables = maturity_tables(language)
    for feature, missing in tables.previews:
        assert LINK.search(feature), feature
        assert missing.strip(), feature


def test_both_languages_give_the_same_maturities() -> None:
    """Each row links to the same pages as its translation."""

    def links(row: list[str]) -> list[str]:
        return sorted(path for _, path in LINK.findall("".join(row)))

    for english, chinese in zip(maturity_tables("en"), maturity_tables("zh"), strict=True):
        assert [*map(links, english)] == [*map(links, chinese)]
