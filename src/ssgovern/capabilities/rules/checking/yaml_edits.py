"""Changes the data of a YAML text by small edits, so that its layout and comments stay. Pure.

Invariant: a result is returned only if it parses to the wanted data and has every comment of the
original. If small edits cannot achieve that, for example because a YAML anchor shares the value,
the change is refused.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

import yaml  # type: ignore[import-untyped]

from ssgovern.capabilities.rules.checking.source import SourceLocation, SourceNode, read_yaml
from ssgovern.errors import InvalidArgumentError

_EDITS_MAX = 40
_PLAIN = re.compile(r"[\w/][\w./%*-]*( [\w./%*-]+)*")
_NOWHERE = SourceLocation(0, 0, 0)


class _TextEdit(NamedTuple):
    start: int
    end: int
    text: str


def rewritten(text: str, wanted: dict[str, Any]) -> str:
    """Return one document's text, changed to hold `wanted`. Raises InvalidArgumentError."""
    if not text:
        return "\n".join(_block(wanted, is_document=True)) + "\n"
    newline, edited = "\r\n" if "\r\n" in text else "\n", text
    # A misplaced edit may produce invalid YAML. Ignore the parser's error, because this function
    # then raises its own error below.
    with suppress(InvalidArgumentError):
        for _ in range(_EDITS_MAX):
            edit = next(_edits(edited, read_yaml(edited)[0], wanted), None)
            if edit is None:
                if _comments(edited) == _comments(text):
                    return edited
                break
            edited = edited[: edit.start] + edit.text.replace("\n", newline) + edited[edit.end :]
    raise InvalidArgumentError(
        "this change would drop a comment, or touch a value that an anchor shares: edit the YAML",
        field="content",
    )


def without_rule(text: str, index: int, wanted: dict[str, Any]) -> str:
    """Return the text without one rule and its comments. Raises InvalidArgumentError.

    `wanted` is the data that must remain.
    """
    node = (read_yaml(text)[0].fields or {})["rules"][1]
    if node.is_plain and node.entries:
        entry = node.entries[index]
        above = text[: entry.start.offset].splitlines(keepends=True)[:-1]
        while above and above[-1].lstrip().startswith("#"):
            above.pop()
        text = "".join(above) + text[_end(text, entry) :].partition("\n")[2]
    return rewritten(text, wanted)


def flow(value: Any) -> str:
    """Write a value as YAML on one line."""
    if isinstance(value, dict):
        return (
            "{"
            + ", ".join(f"{flow(name)}: {flow(element)}" for name, element in value.items())
            + "}"
        )
    if isinstance(value, list):
        return "[" + ", ".join(map(flow, value)) + "]"
    if not isinstance(value, str):
        return json.dumps(value)
    # Leave a string unquoted only if it would be read back as the same string. Read it back as a
    # `json` field, because that kind of field is the most likely to take it for a number or a
    # boolean.
    plain = SourceNode(_NOWHERE, _NOWHERE, value, is_plain=True)
    if _PLAIN.fullmatch(value) and plain.data(is_json=True) == value:
        return value
    quoted = json.dumps(value, ensure_ascii=False)
    return "".join(
        character if character.isprintable() else f"\\U{ord(character):08x}" for character in quoted
    )


def _block(fields: dict[str, Any], *, is_document: bool = False) -> Iterator[str]:
    """Yield the YAML lines of a mapping.

    In a list of mappings, each item is written on one line. Only rules take several lines.
    """
    for name, value in fields.items():
        if _is_mappings(value):
            yield f"{flow(name)}:"
            for element in value:
                yield from _entry(element, is_block=is_document and name == "rules")
        else:
            yield f"{flow(name)}: {flow(value)}"


def _is_mappings(value: Any) -> bool:
    return (
        isinstance(value, list)
        and bool(value)
        and all(isinstance(element, dict) for element in value)
    )


def _entry(value: Any, *, is_block: bool) -> Iterator[str]:
    lines = _block(value) if is_block and isinstance(value, dict) and value else [flow(value)]
    return (f"{'  ' if index else '- '}{line}" for index, line in enumerate(lines))


def _edits(text: str, node: SourceNode, wanted: Any, is_json: bool = False) -> Iterator[_TextEdit]:
    """Yield text edits that bring `node` closer to the value `wanted`.

    Apply only the first edit, because it makes the offsets of the others wrong.
    """
    if _is_alike(node, wanted) and node.fields is not None:
        for name, (key, value) in node.fields.items():
            if name not in wanted:
                continue
            if (
                node.is_plain
                and value.data() is None
                and not value.scalar
                and _is_mappings(wanted[name])
            ):
                lines = list(_block({name: wanted[name]}, is_document=True))[1:]
                yield _appended(text, key, "", lines, key.start.column)
            for edit in _edits(text, value, wanted[name], is_json or name == "json"):
                # The new value must follow its key and ": " directly. An old value that is a block
                # or is empty starts elsewhere, so in that case replace all text from the end of the
                # key.
                is_apart = value.is_plain and not value.scalar
                if is_apart and not _is_alike(value, wanted[name]):
                    yield _TextEdit(key.end.offset, edit.end, f": {edit.text}")
                yield edit
        if added := {
            name: wanted_value for name, wanted_value in wanted.items() if name not in node.fields
        }:
            column = max((key.start for key, _ in node.fields.values()), default=node.start).column
            yield _appended(text, node, flow(added)[1:-1], _block(added), column)
        for name in node.fields:
            if name not in wanted:
                yield _removed(text, node, name)
    elif _is_alike(node, wanted) and node.entries is not None:
        yield from _inserted(text, node, wanted, is_json)
        for entry, wanted_value in zip(node.entries, wanted, strict=False):
            yield from _edits(text, entry, wanted_value, is_json)
        for wanted_value in wanted[len(node.entries) :]:
            added_lines = _entry(
                wanted_value, is_block=any(entry.is_plain for entry in node.entries)
            )
            yield _appended(text, node, flow(wanted_value), added_lines, node.start.column)
    elif json.dumps(node.data(is_json=is_json)) != json.dumps(wanted):
        yield _TextEdit(node.start.offset, _end(text, node), flow(wanted))


def _is_alike(node: SourceNode, wanted: Any) -> bool:
    """Whether `node` is a mapping or list that can be edited in place to equal `wanted`."""
    if node.fields is not None:
        return isinstance(wanted, dict) and bool(wanted)
    return (
        node.entries is not None and isinstance(wanted, list) and len(wanted) >= len(node.entries)
    )


def _children(node: SourceNode) -> list[SourceNode]:
    return node.entries or [value for _, value in (node.fields or {}).values()]


def _end(text: str, node: SourceNode) -> int:
    """Return the offset just after a node's last character.

    This is not always `node.end`, which for a YAML block lies beyond the last character.
    """
    if node.is_plain and (children := _children(node)):
        return max(_end(text, child) for child in children)
    return node.start.offset + len(text[node.start.offset : node.end.offset].rstrip())


def _appended(
    text: str, node: SourceNode, in_flow: str, lines: Iterable[str], column: int
) -> _TextEdit:
    if node.is_plain:
        at = _end(text, node)
        at += len(re.split("[\r\n]", text[at:], maxsplit=1)[0])
        return _TextEdit(at, at, "".join(f"\n{' ' * (column - 1)}{line}" for line in lines))
    children = _children(node)
    at = max((_end(text, child) for child in children), default=node.end.offset - 1)
    return _TextEdit(at, at, f", {in_flow}" if children else in_flow)


def _inserted(text: str, node: SourceNode, wanted: list[Any], is_json: bool) -> Iterator[_TextEdit]:
    """Yield the edit that puts one new item before others, which keep their comments."""
    entries = node.entries or []
    if len(wanted) != len(entries) + 1:
        return
    present = node.data(is_json=is_json)
    index = next((i for i, value in enumerate(present) if value != wanted[i]), len(entries))
    if index == len(entries) or present[index:] != wanted[index + 1 :]:
        return
    at = entries[index].start.offset
    if not node.is_plain:
        yield _TextEdit(at, at, f"{flow(wanted[index])}, ")
        return
    above = text[:at].splitlines(keepends=True)[:-1]
    while above and above[-1].lstrip().startswith("#"):
        above.pop()
    at, indent = sum(map(len, above)), " " * (node.start.column - 1)
    lines = _entry(wanted[index], is_block=any(source_node.is_plain for source_node in entries))
    yield _TextEdit(at, at, "".join(f"{indent}{line}\n" for line in lines))


def _removed(text: str, node: SourceNode, name: str) -> _TextEdit:
    assert node.fields is not None, "only mappings have fields"
    key, value = node.fields[name]
    start, end = key.start.offset, _end(text, value)
    before, after = text[:start], text[end:]
    if not node.is_plain:
        if comma := re.match(r"\s*,\s*", after):
            return _TextEdit(start, end + comma.end(), "")
        return _TextEdit(len(before.rstrip().removesuffix(",")), end, "")
    if re.match(r"[ \t]*#", after):
        return _TextEdit(start, len(text) - len(after.lstrip()), "")
    if before.rstrip(" ").endswith("\n"):
        return _TextEdit(len(before.rstrip(" ").removesuffix("\n").removesuffix("\r")), end, "")
    # The field shares its line with the dash of a list item, so move the next field up into its
    # place.
    return _TextEdit(start, len(text) - len(after.lstrip()), "")


def _comments(text: str) -> list[str]:
    """Return the comments of a YAML text. They are found in the gaps between its tokens."""
    found, at = [], 0
    for token in yaml.scan(text, yaml.SafeLoader):
        found += re.findall(r"#[^\r\n]*", text[at : token.start_mark.index])
        at = max(at, token.end_mark.index)
    return found
