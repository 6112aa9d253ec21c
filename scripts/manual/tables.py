"""Writes Markdown from text that is not Markdown."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence

# An underscore inside a word marks nothing, and names are easier to search for without an escape.
_MARKUP = re.compile(r"[\\*\[<]|&(?=#?\w+;)|(?<![^\W_])_|_(?![^\W_])")
_ENTITIES = {"<": "&lt;", "&": "&amp;"}
_REPEATED_MIN = 3

Row = tuple[str, ...]


def plain(text: str) -> str:
    """Return one line that shows the text as it is, except that backticks mark code."""
    parts = re.split("(`[^`]*`)", " ".join(text.split()))
    parts[::2] = (
        _MARKUP.sub(lambda match: _ENTITIES.get(match[0], f"\\{match[0]}"), part)
        for part in parts[::2]
    )
    return "".join(parts)


def table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table, or nothing if it has no rows."""
    escaped = ((cell.replace("|", "\\|") for cell in row) for row in rows)
    lines = [f"| {' | '.join(generator)} |\n" for generator in escaped]
    return f"| {' | '.join(heads)} |\n{'|---' * len(heads)}|\n{''.join(lines)}\n" if lines else ""


class RepeatedRows:
    """The rows that several tables of a page have in common, which the page shows only once."""

    def __init__(self, tables: Iterable[Sequence[Row]], heads: Row, heading: str) -> None:
        self._heads, self._heading = heads, heading
        self._by_name: dict[str, Row] = {}
        for row, count in Counter(row for rows in tables for row in rows).most_common():
            if count >= _REPEATED_MIN:
                self._by_name.setdefault(row[0], row)

    def table_of(self, rows: Sequence[Row]) -> str:
        """Return a table of the other rows, and a sentence that names the repeated ones."""
        own = [row for row in rows if self._by_name.get(row[0]) != row]
        names = ", ".join(_bare_name(row[0]) for row in rows if row not in own)
        link = f"[{self._heading}](#{self._heading.lower().replace(' ', '-')})"
        return table(self._heads, own) + (f"{link}: {names}.\n\n" if names else "")

    def section(self) -> str:
        """Return the section that explains the repeated rows, or nothing if there are none."""
        rows = sorted(self._by_name.values(), key=lambda row: _bare_name(row[0]).lower())
        return f"## {self._heading}\n\n{table(self._heads, rows)}" if rows else ""


def _bare_name(cell: str) -> str:
    """Return the long name of an option without its argument, and any other cell as it is."""
    option = re.search(r"--[\w-]+", cell)
    return f"`{option[0]}`" if option else cell
