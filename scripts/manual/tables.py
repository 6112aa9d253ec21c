"""Writes Markdown from text that is not Markdown."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence


def plain(text: str) -> str:
    """Return one line that shows the text as it is, except that backticks mark code."""
    parts = re.split("(`[^`]*`)", " ".join(text.split()))
    parts[::2] = (re.sub(r"[\\*_|<&\[]", lambda e: f"&#{ord(e[0])};", e) for e in parts[::2])
    return "".join(parts)


def table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table, or nothing if it has no rows."""
    lines = [f"| {' | '.join(each)} |\n" for each in rows]
    return f"| {' | '.join(heads)} |\n{'|---' * len(heads)}|\n{''.join(lines)}\n" if lines else ""
