"""Parsed content before a program's model has given it types. Pure.

A tree is made of dicts, lists and scalars. A scalar whose meaning depends on the field that reads
it keeps the text that was typed. No function here mutates a tree, because aliases share parts.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Self

_SEPARATOR = re.compile(r"(?<=[^\W_])[-_](?=[^\W_])")


class PlainScalar(str):
    """A scalar that was typed without quotes: its text, and its `value` if no field has a type."""

    __slots__ = ("value",)
    value: Any

    def __new__(cls, text: str, value: Any = None) -> Self:
        bare = super().__new__(cls, text)
        bare.value = value
        return bare


class Private(str):
    """Text that contains a variable of the program, so no fault may quote it."""

    __slots__ = ()


EMPTY = PlainScalar("", None)
"""The value of a YAML key that has nothing after it."""


@dataclass(frozen=True, slots=True)
class Tagged:
    """A YAML value with an application's own tag, such as `!Ref worker`."""

    tag: str
    value: Any

    def __str__(self) -> str:
        return f"{self.tag} {self.value}"


class Unconverted:
    """The model of a reader that needs the tree itself, with the text that was typed."""


def plain(tree: Any) -> Any:
    """Return the value that a tree has without a model."""
    if isinstance(tree, str):
        return tree.value if isinstance(tree, PlainScalar) else str(tree)
    if isinstance(tree, dict):
        found = {plain(key): plain(child) for key, child in tree.items()}
        # In Python, the keys `1` and `true` are equal.
        return found if len(found) == len(tree) else {str(k): plain(v) for k, v in tree.items()}
    if isinstance(tree, list):
        return [plain(child) for child in tree]
    return Tagged(tree.tag, plain(tree.value)) if isinstance(tree, Tagged) else tree


def is_null(tree: Any) -> bool:
    """Whether a value is `null` or empty."""
    return tree is None or (isinstance(tree, PlainScalar) and tree.value is None)


def relaxed(name: str) -> str:
    """Return the form that `max-size`, `max_size`, `maxSize` and `MAX_SIZE` have in common."""
    return _SEPARATOR.sub("", name).lower()


def walk(tree: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yield every part of a tree with its path, such as `pool.hosts[0]`."""
    yield path, tree
    if isinstance(tree, Tagged):
        tree = tree.value
    if isinstance(tree, dict):
        for key, child in tree.items():
            yield from walk(child, f"{path}.{key}" if path else str(key))
    elif isinstance(tree, list):
        for number, child in enumerate(tree):
            yield from walk(child, f"{path}[{number}]")


def merged(trees: Iterable[dict[Any, Any]]) -> dict[Any, Any]:
    """Merge mappings key by key; later ones win. Lists are replaced whole."""
    result: dict[Any, Any] = {}
    for tree in trees:
        if result:
            values = {
                path: value
                for path, value in walk(tree)
                if value is not EMPTY and not isinstance(value, dict)
            }
            result = _updated(result, values, "")
        result = _merged(result, tree)
    return result


def _merged(under: Any, over: Any) -> Any:
    if isinstance(under, dict) and isinstance(over, dict):
        return under | {key: _merged(under.get(key), value) for key, value in over.items()}
    # A section whose entries are all commented out erases nothing.
    return under if over is EMPTY and isinstance(under, (dict, list)) else over


def _updated(tree: Any, values: Mapping[str, Any], path: str) -> Any:
    """Replace values by their path, so that `pool.size` also overrides `size` under `pool`."""
    if not isinstance(tree, dict):
        return values.get(path, tree)
    return {
        key: _updated(child, values, f"{path}.{key}" if path else str(key))
        for key, child in tree.items()
    }


class ParseError(ValueError):
    """A syntax error. `line` and `column` are 1-based, or 0 if unknown."""

    def __init__(self, problem: str, line: int = 0, column: int = 0) -> None:
        super().__init__(problem)
        self.line, self.column = line, column


def place_at(text: str, index: int) -> tuple[int, int]:
    """Return the line and column of a character."""
    return text.count("\n", 0, index) + 1, index - text.rfind("\n", 0, index)


def duplicate(key: str, line: int, column: int) -> ParseError:
    """Return the error for the second use of a key in one mapping."""
    return ParseError(f"duplicate key {key!r:.80} (merge or remove one of the two)", line, column)
