"""Generates the reference of limits from the constants in each `limits.py` and their docstrings."""

from __future__ import annotations

import ast
import importlib
import re
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

from manual.tables import plain, table

_SOURCE = Path(__file__).resolve().parents[2] / "src"
_SECTION = re.compile(r"# --- (.+?) -+")
_TITLE = re.compile(r"The (?:main )?limits (?:and \w+ )?of (?:the )?([^.]+)\.")
_BYTES = ((1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes"))
_MS = ((86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s"), (1, "ms"))


class Limit(NamedTuple):
    """A constant of a `limits.py`."""

    section: str
    name: str
    value: float
    meaning: str


def pages() -> dict[str, str]:
    """Return the page, with a table for each section of each module."""
    paths = [_SOURCE / "ssgovern/limits.py", *sorted(_SOURCE.glob("ssgovern/*/**/limits.py"))]
    return {"reference/limits.md": "".join(map(_module_text, paths))}


def _module_text(path: Path) -> str:
    source = path.read_text("utf-8")
    # The proxy's file of this name compiles `limit` rules, and its docstring begins otherwise.
    title = _TITLE.match(ast.get_docstring(ast.parse(source)) or "")
    if title is None:
        return ""
    module = importlib.import_module(".".join(path.relative_to(_SOURCE).with_suffix("").parts))
    parts = [f"## {_capitalized(title[1])}\n\n"]
    for section, limits in groupby(limits_in(source, vars(module)), lambda each: each.section):
        if section:
            parts.append(f"### {_capitalized(section)}\n\n")
        rows = ((f"`{e.name}`", with_unit(e.name, e.value), plain(e.meaning)) for e in limits)
        parts.append(table(("Name", "Value", "Meaning"), rows))
    return "".join(parts)


def limits_in(source: str, values: dict[str, float]) -> Iterator[Limit]:
    """Yield a module's constants in order, each with the docstring that follows it."""
    lines, body = source.splitlines(), ast.parse(source).body
    for statement, following in zip(body, [*body[1:], None], strict=True):
        if not isinstance(statement, ast.Assign):
            continue
        sections = [m[1] for line in lines[: statement.lineno] if (m := _SECTION.fullmatch(line))]
        meaning = ""
        if isinstance(following, ast.Expr) and isinstance(following.value, ast.Constant):
            meaning = str(following.value.value)
        for target in ast.walk(statement.targets[0]):
            if isinstance(target, ast.Name):
                yield Limit(sections[-1] if sections else "", target.id, values[target.id], meaning)


def with_unit(name: str, value: float) -> str:
    """Return the value in the largest unit that divides it. The name gives the base unit."""
    words = name.replace("_PER_S", "").split("_")
    if "BYTES" in words:
        return _in_largest_unit(value, _BYTES)
    if "MS" in words:
        return _in_largest_unit(value, _MS)
    if "S" in words:
        return _in_largest_unit(value * 1_000, _MS)
    return f"{value:,}".removesuffix(".0")


def _in_largest_unit(value: float, units: tuple[tuple[int, str], ...]) -> str:
    size, unit = next(each for each in units if value % each[0] == 0)
    return f"{int(value // size):,} {unit}"


def _capitalized(text: str) -> str:
    return text[0].upper() + text[1:]
