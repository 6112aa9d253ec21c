"""Generates the page of limits in both languages, from limits.toml and the values in the code."""

from __future__ import annotations

import importlib
import tomllib
from collections.abc import Iterator
from pathlib import Path

from manual.tables import table

LISTED = tomllib.loads(Path(__file__).with_suffix(".toml").read_text("utf-8"))
_PLACES = "reference/limits.md", "../zh/reference/limits.md"
_HEADS = ("Limit", "Value", "Beyond it"), ("上限", "数值", "超出之后")
_RAISE = "Raise `{}`", "调高 `{}`"
_BYTES = ((1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes"))
_MS = ((86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s"), (1, "ms"))


def pages() -> dict[str, str]:
    """Return each language's page, by its path from the English manual."""
    return {place: "".join(_sections(language)) for language, place in enumerate(_PLACES)}


def _sections(language: int) -> Iterator[str]:
    for section in LISTED["section"]:
        rows = (
            (names[language], _value_of(constant), _beyond(key, language))
            for constant, *names, key in section["rows"]
        )
        yield f"## {section['title'][language]}\n\n{table(_HEADS[language], rows)}"


def _beyond(key: str, language: int) -> str:
    return _RAISE[language].format(key) if "." in key else LISTED["beyond"][key][language]


def _value_of(constant: str) -> str:
    *package, name = constant.split(".")
    module = importlib.import_module(".".join(["ssgovern", *package, "limits"]))
    return with_unit(name, getattr(module, name))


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
    size, unit = next(entry for entry in units if value % entry[0] == 0)
    return f"{int(value // size):,} {unit}"
