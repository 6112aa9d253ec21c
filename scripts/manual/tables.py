"""Writes Markdown from text that is not Markdown."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

# An underscore inside a word marks nothing, and names are easier to search for without an escape.
_MARKUP = re.compile(r"[\\*\[<]|&(?=#?\w+;)|(?<![^\W_])_|_(?![^\W_])")
_ENTITIES = {"<": "&lt;", "&": "&amp;"}


def plain(text: str) -> str:
    """Return one line that shows the text as it is, except that backticks mark code."""
    parts = re.split("(`[^`]*`)", " ".join(text.split()))
    parts[::2] = (_MARKUP.sub(lambda e: _ENTITIES.get(e[0], f"\\{e[0]}"), e) for e in parts[::2])
    return "".join(parts)


def table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table, or nothing if it has no rows."""
    escaped = ((cell.replace("|", "\\|") for cell in row) for row in rows)
    lines = [f"| {' | '.join(each)} |\n" for each in escaped]
    return f"| {' | '.join(heads)} |\n{'|---' * len(heads)}|\n{''.join(lines)}\n" if lines else ""
