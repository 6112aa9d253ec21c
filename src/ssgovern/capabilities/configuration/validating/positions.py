"""Finds the line and column of a value in a document, given its path of keys and indexes.

Pure. The document must be valid. If a value cannot be located, the result is the position of its
container, or (0, 0) if that is unknown too.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Iterator, Sequence
from importlib import import_module
from typing import Any

Path = Sequence[str | int]
Place = tuple[int, int]
"""Line and column, both 1-based."""

_BLANK = re.compile(r"[ \t\r\n]*")
_TOML_NAME = re.compile(r"""\s*((?:[\w.\-\s]|"[^"]*"|'[^']*')+?)\s*=""")
_NOWHERE = (0, 0)


def place_of(text: str, type_: str, path: Path, documents: Sequence[int] = (0,)) -> Place:
    """Return the position of the value at `path`, in the last of `documents` that sets it."""
    match type_:
        case "json":
            index = _in_json(text, path)
            return text.count("\n", 0, index) + 1, index - text.rfind("\n", 0, index)
        case "yaml":
            return _in_yaml(text, path, documents)
        case "toml":
            return _in_toml(text, path)
        case _:
            return _NOWHERE


def _in_json(text: str, path: Path) -> int:
    """Return the offset of a value, or of its key if it has one."""
    read = json.JSONDecoder().raw_decode
    at = begin = _after_blank(text, 0)
    for step in path:
        if text[at : at + 1] not in ("{", "["):
            break
        is_list = text[at] == "["
        at, number = _after_blank(text, at + 1), 0
        while text[at] not in "}]":
            member, name = at, str(number)
            if not is_list:
                name, at = read(text, at)
                at = _after_blank(text, _after_blank(text, at) + 1)
            if name == str(step):
                begin = member
                break
            _, at = read(text, at)
            at = _after_blank(text, at)
            if text[at] == ",":
                at = _after_blank(text, at + 1)
            number += 1
        else:
            break
    return begin


def _after_blank(text: str, at: int) -> int:
    found = _BLANK.match(text, at)
    assert found is not None, "the pattern matches the empty string"
    return found.end()


def _in_yaml(text: str, path: Path, documents: Sequence[int]) -> Place:
    yaml = import_module("yaml")
    try:
        roots = list(yaml.compose_all(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader)))
    except yaml.composer.ComposerError:
        # PyYAML rejects an anchor that is defined again, although YAML allows it.
        return _NOWHERE
    found = (_in_node(yaml, roots[number], path) for number in documents if number < len(roots))
    return max(found, default=(0, _NOWHERE))[1]


def _in_node(yaml: Any, node: Any, path: Path) -> tuple[int, Place]:
    """Return how many steps of `path` a document has, and the position of the last one."""
    begin, depth = node, 0
    for step in path:
        if isinstance(node, yaml.SequenceNode) and isinstance(step, int) and step < len(node.value):
            begin = node = node.value[step]
        elif isinstance(node, yaml.MappingNode) and (
            found := [pair for pair in node.value if pair[0].value == str(step)]
        ):
            begin, node = found[-1]
        else:
            # The key may come from a YAML merge (`<<`), or from another document.
            break
        depth += 1
    return depth, (begin.start_mark.line + 1, begin.start_mark.column + 1)


def _in_toml(text: str, path: Path) -> Place:
    """Return the position of the TOML key or table header that matches most of `path`.

    Only keys and headers at the start of a line are considered.
    """
    wanted, best, place = [*map(str, path)], 0, _NOWHERE
    for number, column, found in _toml_names(text):
        if len(found) > best and found == wanted[: len(found)]:
            best, place = len(found), (number, column)
    return place


def _toml_names(text: str) -> Iterator[tuple[int, int, list[str]]]:
    table: list[str] = []
    counts: dict[tuple[str, ...], int] = {}
    for number, line in enumerate(text.split("\n"), 1):
        column = len(line) - len(line.lstrip()) + 1
        if line.lstrip()[:1] == "[":
            try:
                names = _names_in(tomllib.loads(line))
            except tomllib.TOMLDecodeError:
                # Not a table header, but part of a multi-line array.
                continue
            if line.lstrip()[:2] == "[[":
                name = tuple(names)
                counts[name] = counts.get(name, -1) + 1
            table = []
            for part in names:
                table.append(part)
                if tuple(table) in counts:
                    table.append(str(counts[tuple(table)]))
            yield number, column, table
        elif found := _TOML_NAME.match(line):
            try:
                names = _names_in(tomllib.loads(f"{found[1]} = 0"))
            except tomllib.TOMLDecodeError:
                continue
            yield number, column, [*table, *names]


def _names_in(value: Any) -> list[str]:
    """Return the keys of nested single-key tables, such as `["a", "b"]` for `a.b = 1`."""
    names = []
    while isinstance(value, dict) and value:
        [(name, value)] = value.items()
        names.append(name)
        if isinstance(value, list):
            [value] = value
    return names
