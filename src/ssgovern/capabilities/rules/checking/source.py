"""Reads the YAML of rules into plain data with the place of each value in the text. Pure.

YAML 1.1 reads `on` as true, `1:30` as 90 and `1.10` as 1.1. Here a plain scalar becomes a boolean
or a number only if that converts back to the same text. The data is built from the parser's events,
so that depth and size are checked before memory is spent.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

import yaml  # type: ignore[import-untyped]

from ssgovern.errors import InvalidArgumentError
from ssgovern.input_problems import InputProblem
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.values import DataPath

_NUMBER = re.compile(r"-?(0|[1-9][0-9]{0,17})(\.[0-9]{1,17})?")
_WORDS = {"true": True, "false": False, "null": None, "~": None, "": None}
_QUOTE = "put a value that starts with '*', '!', '@' or '%' in quotes"
_BOUNDARY = re.compile(r"^---(?=[ \t\n]|$)", re.MULTILINE)


class SourceLocation(NamedTuple):
    """A place in a text. The line and the column count from 1, the offset from 0."""

    line: int
    column: int
    offset: int


@dataclass(slots=True)
class SourceNode:
    """A scalar, list or mapping."""

    start: SourceLocation
    end: SourceLocation
    scalar: str | None = None
    is_plain: bool = False
    """True for a scalar without quotes, and for a collection without brackets."""
    entries: list[SourceNode] | None = None
    fields: dict[str, tuple[SourceNode, SourceNode]] | None = None
    """For a mapping: each field name, with the node of the key and the node of the value."""
    size: int = 1
    """The number of values and characters once all aliases are expanded."""
    depth: int = 1

    def data(self, *, is_json: bool = False) -> Any:
        """Return this node as plain Python values.

        A number is normally kept as text if converting it would change its spelling, as with
        `1.10`. Within a field named `json` (`is_json`), it always becomes a number.
        """
        if self.entries is not None:
            return [node.data(is_json=is_json) for node in self.entries]
        if self.fields is not None:
            return {
                name: value.data(is_json=is_json or name == "json")
                for name, (_, value) in self.fields.items()
            }
        if not self.is_plain or self.scalar is None:
            return self.scalar
        if _NUMBER.fullmatch(self.scalar):
            number = json.loads(self.scalar)
            return number if is_json or str(number) == self.scalar else self.scalar
        return _WORDS.get(self.scalar.lower() if is_json else self.scalar, self.scalar)

    def find(self, path: DataPath, *, name: bool = False) -> SourceNode:
        """Return the node at a path, or its nearest ancestor if the path does not exist.

        With `name`, return the node of the field's key instead of its value.
        """
        key = node = self
        for step in path:
            if node.fields is not None and step in node.fields:
                key, node = node.fields[str(step)]
            elif node.entries is not None and isinstance(step, int) and step < len(node.entries):
                key = node = node.entries[step]
        return key if name else node


def fault_at(spot: SourceLocation, problem: str, **fields: str) -> InvalidArgumentError:
    """Return the error for a problem at a place."""
    return InvalidArgumentError(
        InputProblem.AT(problem, line=spot.line, column=spot.column),
        field="content",
        line=spot.line,
        column=spot.column,
        **fields,
    )


def read_yaml(
    text: str, first_line: int = 1, *, size_max: int = limits.RULE_DOCUMENT_BYTES_MAX
) -> list[SourceNode]:
    """Return the documents of a text, except empty ones. Raises InvalidArgumentError."""
    try:
        reader = _EventReader(text, first_line, size_max)
        return [node for node in reader.documents() if node.scalar != "" or not node.is_plain]
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        assert mark is not None, "the parser marks every error"
        problem = ": ".join(filter(None, (error.context, error.problem)))
        near = text[max(0, mark.index - 1) : mark.index + 1]
        hint = f": {_QUOTE}" if re.search("[*!@%]", near) else ""
        if re.fullmatch(r"\S\{", near):
            hint = ': put a path template in quotes, as in "/orders/{id}"'
        elif ":\xa0" in text:
            hint = ": replace the no-break space after a ':' by an ordinary one"
        problem = InputProblem.SYNTAX(problem + hint, type="YAML")
        raise fault_at(_location(mark, first_line), problem) from None
    except yaml.reader.ReaderError as error:
        at = error.position
        spot = SourceLocation(
            text.count("\n", 0, at) + first_line, at - text.rfind("\n", 0, at), at
        )
        raise fault_at(spot, f"the character #x{error.character:04x} is not allowed") from None


def split_documents(text: str) -> Iterator[tuple[int, str]]:
    """Split a file into its YAML documents; yield each one's first line number and its text.

    The text includes the document's comments.
    """
    line, carried = 1, ""
    for piece in _BOUNDARY.split(text):
        text_so_far = carried + piece
        if not re.search(r"^[ \t]*[^#%\s]", piece, re.MULTILINE):
            # Comments above a `---` belong to the document below it.
            carried = re.sub(r"(?m)^%.*", "", text_so_far)
            continue
        body = text_so_far.lstrip("\n")
        yield line + len(text_so_far) - len(body), body
        line, carried = line + text_so_far.count("\n"), ""


def _location(mark: Any, first_line: int) -> SourceLocation:
    return SourceLocation(mark.line + first_line, mark.column + 1, mark.index)


class _EventReader:
    """Builds a tree of `SourceNode`s from the events that the YAML parser emits for a text."""

    def __init__(self, text: str, first_line: int, size_max: int) -> None:
        # libyaml is faster, but rejects texts that users have written, such as `{to:{zone: a}}`.
        self._events: Iterator[Any] = yaml.parse(text, yaml.SafeLoader)
        self._first_line = first_line
        self._size_max = size_max
        self._anchors: dict[str, SourceNode] = {}

    def documents(self) -> Iterator[SourceNode]:
        for event in self._events:
            if isinstance(event, yaml.DocumentStartEvent):
                self._anchors.clear()
                yield self._node(next(self._events), 1)

    def _node(self, event: Any, level: int) -> SourceNode:
        start = _location(event.start_mark, self._first_line)
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise fault_at(start, f"*{event.anchor} refers to no anchor: {_QUOTE}")
            node = self._anchors[event.anchor]
        elif event.tag is not None:
            raise fault_at(start, f"YAML tags are not allowed: {_QUOTE}")
        else:
            node = SourceNode(start, _location(event.end_mark, self._first_line))
            if isinstance(event, yaml.ScalarEvent):
                node.scalar, node.is_plain = event.value, event.style is None
                node.size += len(event.value)
            elif level < limits.RULE_DEPTH_MAX:
                self._fill(node, event, level)
            else:
                node.depth = 2
            if event.anchor is not None:
                self._anchors[event.anchor] = node
        if level + node.depth - 1 > limits.RULE_DEPTH_MAX:
            raise fault_at(start, f"values are nested more than {limits.RULE_DEPTH_MAX} deep")
        return node

    def _fill(self, node: SourceNode, opening: Any, level: int) -> None:
        children: list[SourceNode] = []
        node.is_plain = not opening.flow_style
        while not isinstance(event := next(self._events), yaml.CollectionEndEvent):
            child = self._node(event, level + 1)
            children.append(child)
            node.size, node.depth = node.size + child.size, max(node.depth, child.depth + 1)
            if node.size > self._size_max:
                raise fault_at(node.start, "too long with each alias (*name) written out")
        node.end = _location(event.end_mark, self._first_line)
        if isinstance(opening, yaml.SequenceStartEvent):
            node.entries = children
            return
        node.fields = {}
        for key, value in zip(children[::2], children[1::2], strict=True):
            if key.scalar is None:
                raise fault_at(key.start, "the name of a field must be text")
            if key.scalar in node.fields:
                raise fault_at(key.start, f"{key.scalar!r:.80} is given twice")
            node.fields[key.scalar] = key, value
        if "<<" in node.fields:
            _, merged = node.fields.pop("<<")
            for source_node in merged.entries or [merged]:
                if source_node.fields is None:
                    raise fault_at(source_node.start, "'<<' merges mappings only")
                node.fields = {**source_node.fields, **node.fields}
