"""Prints tables and JSON.

On a terminal, tables are coloured and fit its width. Elsewhere they are plain aligned columns,
never truncated, so `grep` and `awk` see everything. Control characters in names and metadata are
escaped to prevent terminal injection.
"""

from __future__ import annotations

import json
import os
import sys
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TextIO


@dataclass(frozen=True, slots=True)
class Cell:
    """Text with an optional colour tone: good, bad, warn, dim or strong."""

    text: str
    tone: str = ""


_RICH_STYLES = {"good": "green", "bad": "red", "warn": "yellow", "dim": "dim", "strong": "bold"}
_ANSI = {"good": "32", "bad": "31", "warn": "33", "dim": "2", "strong": "1"}


def is_terminal(stream: TextIO) -> bool:
    """Return whether the stream is a terminal."""
    return stream.isatty()


def has_colours(stream: TextIO) -> bool:
    """Return whether to use colour: the stream is a capable terminal and NO_COLOR is unset."""
    return (
        is_terminal(stream) and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
    )


def visible(text: str) -> str:
    """Escape line breaks, control codes and other unprintable characters."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def toned(text: str, tone: str, stream: TextIO) -> str:
    """Return text in the colour of `tone`, if the stream shows colours."""
    shown = visible(text)
    return f"\x1b[{_ANSI[tone]}m{shown}\x1b[0m" if tone and has_colours(stream) else shown


def print_json(document: object, *, stream: TextIO | None = None) -> None:
    """Write one JSON document on one line, and flush.

    On a terminal, control and bidirectional characters become JSON escapes, which does not change
    the parsed value.
    """
    out = sys.stdout if stream is None else stream
    # Fall back to ASCII escapes if the stream cannot encode the text (lone surrogates in UTF-8,
    # Chinese in Latin-1).
    text = json.dumps(document, ensure_ascii=False)
    if not _encodable(text, out.encoding):
        text = json.dumps(document)
    if is_terminal(out) and not text.isprintable():
        text = "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in text)
    out.write(text + "\n")
    out.flush()


def print_table(
    columns: Sequence[str],
    rows: Iterable[Sequence[str | Cell]],
    *,
    right: Sequence[str] = (),
    stream: TextIO | None = None,
) -> None:
    """Write a table. `right` names the right-aligned columns."""
    out = sys.stdout if stream is None else stream
    cells = [[c if isinstance(c, Cell) else Cell(c) for c in row] for row in rows]
    if is_terminal(out):
        _print_rich(columns, cells, right, out)
    else:
        _print_plain(columns, cells, right, out)
    out.flush()


def _print_rich(
    columns: Sequence[str], rows: list[list[Cell]], right: Sequence[str], out: TextIO
) -> None:
    from rich import box
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    console = Console(file=out, no_color=None if has_colours(out) else True, highlight=False)
    table = Table(box=box.SIMPLE_HEAD, pad_edge=False, header_style="bold")
    for column in columns:
        table.add_column(column, justify="right" if column in right else "left", overflow="fold")
    for row in rows:
        table.add_row(*(Text(visible(c.text), _RICH_STYLES.get(c.tone, "")) for c in row))
    console.print(table)


def _print_plain(
    columns: Sequence[str], rows: list[list[Cell]], right: Sequence[str], out: TextIO
) -> None:
    lines = [list(columns), *([visible(c.text) for c in row] for row in rows)]
    widths = [max(columns_of(line[i]) for line in lines) for i in range(len(columns))]
    for line in lines:
        padded = (
            " " * (widths[i] - columns_of(text)) + text
            if columns[i] in right
            else text + " " * (widths[i] - columns_of(text))
            for i, text in enumerate(line)
        )
        out.write("  ".join(padded).rstrip() + "\n")


def print_facts(facts: Mapping[str, str | Cell], *, stream: TextIO | None = None) -> None:
    """Write names and values, one pair a line."""
    out = sys.stdout if stream is None else stream
    width = max(map(columns_of, facts), default=0)
    for name, value in facts.items():
        cell = value if isinstance(value, Cell) else Cell(value)
        label = toned(name + " " * (width - columns_of(name)), "dim", out)
        out.write(f"{label}  {toned(cell.text, cell.tone, out)}\n")
    out.flush()


def columns_of(text: str) -> int:
    """Return how many columns a terminal needs for a text."""
    if text.isascii():
        return len(text)
    return sum(
        0 if unicodedata.combining(c) else 2 if unicodedata.east_asian_width(c) in "WF" else 1
        for c in text
    )


def _encodable(text: str, encoding: str | None) -> bool:
    try:
        text.encode(encoding or "utf-8")
    except UnicodeEncodeError:
        return False
    return True


def counted(count: int, noun: str) -> str:
    """Format a count with its noun, such as `1 segment` or `1,234 segments`."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def bytes_text(count: int) -> str:
    """Format a number of bytes in binary units, such as `64.0 MiB`."""
    size = float(count)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if size < 1024:
            return f"{size:.0f} {unit}" if unit == "B" else f"{size:.1f} {unit}"
        size /= 1024
    return f"{size:.1f} TiB"


def duration_text(ms: int) -> str:
    """Format a duration in its two largest units, such as `3 h 12 min`."""
    if ms < 1000:
        return f"{ms} ms"
    seconds = ms // 1000
    if seconds < 60:
        return f"{ms / 1000:.1f} s"
    parts: list[str] = []
    for name, size in (("d", 86400), ("h", 3600), ("min", 60), ("s", 1)):
        if seconds >= size or parts:
            parts.append(f"{seconds // size} {name}")
            seconds %= size
    return " ".join(parts[:2])
