"""Reads the tables of the manual's page on maturity."""

from __future__ import annotations

import re
from pathlib import Path
from typing import NamedTuple

DOCS = Path(__file__).resolve().parents[2] / "docs"
LINK = re.compile(r"\[`?([^\]]+?)`?\]\(([^)#]+)[^)]*\)")
"""Its groups are a link's text, and its path without the anchor."""

Rows = list[list[str]]


class MaturityTables(NamedTuple):
    """The cells of each table, in the order of the page."""

    stable: Rows
    unproven: Rows
    faulty: Rows

    @property
    def previews(self) -> Rows:
        return self.unproven + self.faulty


def maturity_tables(language: str) -> MaturityTables:
    text = (DOCS / language / "reference/maturity.md").read_text("utf-8")
    tables = (part.splitlines()[2:] for part in text.split("\n\n") if part.startswith("|"))
    return MaturityTables(*([row.split("|")[1:-1] for row in rows] for rows in tables))


def pages_of(rows: Rows, language: str) -> set[Path]:
    """Return the pages that the first column links to."""
    folder = DOCS / language / "reference"
    return {(folder / path).resolve() for row in rows for _, path in LINK.findall(row[0])}
