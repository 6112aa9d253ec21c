"""Parses item content according to its type.

A syntax error raises InvalidArgumentError with the line, the column and an excerpt, where known.
Pure: XML entities are not resolved, and nothing is fetched.
"""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Iterator
from importlib import import_module
from typing import Any, NoReturn
from xml.parsers import expat

from ssgovern.errors import InvalidArgumentError
from ssgovern.limits import CONFIG_WRITTEN_OUT_MAX
from ssgovern.text import looks_like

TYPES = ("text", "json", "yaml", "toml", "properties", "xml")
"""The supported item types."""
_SHOWN_CHARS = 80
"""Maximum length of an excerpt, because some files are one long line."""
_TOML_PLACE = re.compile(r" \(at line (\d+), column (\d+)\)$")
_NO_JSON = re.compile(r'"(?:[^"\\]|\\.)*"|(-?Infinity|NaN)')
_XML_PIECE_CHARS = 1 << 16


class _SyntaxError(ValueError):
    """A syntax error with its position. `line` and `column` are 1-based, or 0 if unknown."""

    def __init__(self, problem: str, line: int = 0, column: int = 0) -> None:
        super().__init__(problem)
        self.line, self.column = line, column


def plain_value(text: str, type_: str) -> Any:
    """Parse json, toml, yaml or properties into plain values; return other types as text."""
    text = text.removeprefix("\ufeff")
    try:
        match type_:
            case "json":
                return _json(text)
            case "toml":
                return _toml(text)
            case "properties":
                return _properties(text)
            case "yaml":
                return next(_yaml(text, several=False), None)
            case _:
                return text
    except _SyntaxError as fault:
        _refuse(text, type_, fault)
    except (ValueError, RecursionError) as error:
        raise InvalidArgumentError(f"not valid {type_}: {error}", field="content") from error


def check_syntax(content: bytes, type_: str) -> None:
    """Raise unless the content is valid for its type. The type `text` accepts any bytes."""
    if type_ in ("text", ""):
        return
    try:
        text = content.decode()
    except UnicodeDecodeError as error:
        raise InvalidArgumentError(
            f"not valid {type_}: byte {error.start + 1} is not UTF-8, this looks like"
            f" {looks_like(content)}: save it as UTF-8",
            field="content",
        ) from None
    if type_ not in ("xml", "yaml"):
        plain_value(text, type_)
        return
    text = text.removeprefix("\ufeff")
    try:
        if type_ == "xml":
            _check_xml(text)
        else:
            # Accept YAML with several documents, because some programs read such files.
            for _ in _yaml(text, several=True):
                pass
    except _SyntaxError as fault:
        _refuse(text, type_, fault)
    except (ValueError, RecursionError) as error:
        raise InvalidArgumentError(f"not valid {type_}: {error}", field="content") from error


def _refuse(text: str, type_: str, fault: _SyntaxError) -> NoReturn:
    if not fault.line:
        raise InvalidArgumentError(f"not valid {type_}: {fault}", field="content") from fault
    lines = text.split("\n", fault.line)
    line = lines[fault.line - 1] if fault.line <= len(lines) else ""
    begin = max(0, min(fault.column - 1, len(line)) - _SHOWN_CHARS // 2)
    shown = line[begin : begin + _SHOWN_CHARS].strip()
    shown = "".join(each if each.isprintable() else "\ufffd" for each in shown)
    raise InvalidArgumentError(
        f"not valid {type_}: line {fault.line}, column {fault.column}: {fault}"
        + (f": {shown}" if shown else ""),
        field="content",
        line=fault.line,
        column=fault.column,
    ) from fault


def _place_of(text: str, index: int) -> tuple[int, int]:
    return text.count("\n", 0, index) + 1, index - text.rfind("\n", 0, index)


# --- types --------------------------------------------------------------------------------


def _json(text: str) -> Any:
    def refuse(word: str) -> NoReturn:
        at = next((each.start() for each in _NO_JSON.finditer(text) if each[1] == word), 0)
        raise _SyntaxError(f"{word} is not a JSON value", *_place_of(text, at))

    try:
        return json.loads(text, parse_constant=refuse)
    except json.JSONDecodeError as error:
        raise _SyntaxError(error.msg, error.lineno, error.colno) from error


def _toml(text: str) -> Any:
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        message = str(error)
        place = _TOML_PLACE.search(message)
        if place is None:
            end = _place_of(text, len(text.rstrip()))
            raise _SyntaxError(message.removesuffix(" (at end of document)"), *end) from error
        raise _SyntaxError(message[: place.start()], int(place[1]), int(place[2])) from error


def _yaml(text: str, *, several: bool) -> Iterator[Any]:
    try:
        yaml = import_module("yaml")
    except ImportError:
        raise InvalidArgumentError(
            "reading YAML requires a library: pip install 'ss-govern[yaml]'", field="content"
        ) from None
    # Prefer CSafeLoader (libyaml): it is several times faster, but some PyYAML builds lack it.
    load = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
    try:
        loader = load(text)
        while several and loader.check_node():
            yield _document(loader, loader.get_node(), text)
        if not several and (root := loader.get_single_node()) is not None:
            yield _document(loader, root, text)
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        problem = ": ".join(filter(None, (error.context, error.problem)))
        raise _SyntaxError(problem, mark.line + 1, mark.column + 1) from error
    except yaml.reader.ReaderError as error:
        problem = f"unacceptable character #x{error.character:04x}"
        at = text.find(chr(error.character))
        raise _SyntaxError(problem, *_place_of(text, max(0, at))) from error
    except (ArithmeticError, AttributeError, LookupError, TypeError) as error:
        # PyYAML raises these for input such as `!!bool maybe`.
        raise ValueError(f"a value does not fit its type ({error!r})") from error


def _document(loader: Any, root: Any, text: str) -> Any:
    if "*" in text:
        _expanded_length(root, {})
    return loader.construct_document(root)


def _expanded_length(node: Any, known: dict[int, int]) -> int:
    """Estimate a node's length with aliases expanded. Raises ValueError if it is too long.

    A few lines of nested aliases can stand for billions of values. Parsing them is cheap, but
    merging, converting or printing them exhausts memory.
    """
    length = known.get(id(node))
    if length is not None:
        return length
    # While this YAML node is being measured, record it as having the maximum length. If the node
    # contains itself, the total then exceeds the limit, and the document is rejected.
    known[id(node)] = CONFIG_WRITTEN_OUT_MAX
    length = 1
    if isinstance(node.value, str):
        length += len(node.value)
    else:
        for child in node.value:
            for each in child if isinstance(child, tuple) else (child,):
                length += _expanded_length(each, known)
                if length > CONFIG_WRITTEN_OUT_MAX:
                    raise ValueError(
                        f"longer than {CONFIG_WRITTEN_OUT_MAX} characters with each alias (*name)"
                        " written out: use fewer"
                    )
    known[id(node)] = length
    return length


def _properties(text: str) -> dict[str, str]:
    """Read `name = value` lines as java.util.Properties does."""
    found: dict[str, str] = {}
    lines = enumerate(text.replace("\r\n", "\n").replace("\r", "\n").split("\n"), 1)
    for number, line in lines:
        line = line.lstrip()
        if not line or line[0] in "#!":
            continue
        while (len(line) - len(line.rstrip("\\"))) % 2:
            line = line[:-1] + next(lines, (0, ""))[1].lstrip()
        end = next(
            (at for at, each in enumerate(line) if each in "=: \t" and line[at - 1 : at] != "\\"),
            len(line),
        )
        value = line[end:].lstrip(" \t")
        if value[:1] in ("=", ":"):
            value = value[1:].lstrip(" \t")
        try:
            found[_unescaped(line[:end])] = _unescaped(value)
        except ValueError:
            problem = "four hexadecimal digits are needed after \\u"
            column = text.split("\n")[number - 1].find("\\u") + 1
            raise _SyntaxError(problem, number, column) from None
    return found


_ESCAPED = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


def _unescaped(text: str) -> str:
    if "\\" not in text:
        return text
    parts: list[str] = []
    at = 0
    while at < len(text):
        each = text[at]
        at += 1
        if each == "\\" and at < len(text):
            each = text[at]
            at += 1
            if each == "u":
                parts.append(chr(int(text[at : at + 4], 16)))
                at += 4
                continue
            each = _ESCAPED.get(each, each)
        parts.append(each)
    return "".join(parts)


def _check_xml(text: str) -> None:
    """Raise unless `text` is a well-formed XML document."""
    parser = expat.ParserCreate()
    # Setting a default handler disables entity expansion.
    parser.DefaultHandler = lambda _piece: None
    try:
        for begin in range(0, len(text), _XML_PIECE_CHARS):
            parser.Parse(text[begin : begin + _XML_PIECE_CHARS])
        parser.Parse("", True)  # noqa: FBT003 (positional only)
    except expat.ExpatError as error:
        problem = expat.ErrorString(error.code) or "not well-formed"
        raise _SyntaxError(problem, error.lineno, error.offset + 1) from error
