"""Parses item content according to its type.

A syntax error raises InvalidArgumentError with the line, the column and an excerpt, where known.
Pure: XML entities are not resolved, and nothing is fetched.
"""

from __future__ import annotations

import contextlib
import json
import re
import tomllib
from collections.abc import Callable
from typing import Any, NoReturn
from xml.parsers import expat

from ssgovern.errors import InvalidArgumentError
from ssgovern.input_problems import InputProblem
from ssgovern.sdk.configuration.profiles import combined
from ssgovern.sdk.configuration.properties import properties_documents
from ssgovern.sdk.configuration.tree import (
    ParseError,
    PlainScalar,
    duplicate,
    place_at,
    plain,
)
from ssgovern.sdk.configuration.yaml_syntax import yaml_documents
from ssgovern.text import looks_like

TYPES = ("text", "json", "yaml", "toml", "properties", "xml")
"""The supported item types."""
_SHOWN_CHARS = 80
"""Maximum length of an excerpt, because some files are one long line."""
_TOML_PLACE = re.compile(r" \(at line (\d+), column (\d+)\)$")
_TOML_RESPELT = re.compile(r"(?<![\w.])(?:0[xob]\w+|[-+]?\d+_[\d_]+|\+\d+|-0)(?![\w.])")
_NO_JSON = re.compile(r'"(?:[^"\\]|\\.)*"|(-?Infinity|NaN)')
_JSON_TOKEN = re.compile(r'("(?:[^"\\]|\\.)*")(\s*:)?|[{}]')
_JSON_COMMENT = "//"
"""A key that is repeated by convention, because JSON has no comments."""
_XML_PIECE_CHARS = 1 << 16

OnDuplicate = Callable[[ParseError], object]


def parse_documents(
    text: str, type_: str, on_duplicate: OnDuplicate, *, bare_keys: bool = False
) -> list[Any]:
    """Return the tree of each document; for xml and text, the text itself.

    A duplicate key in YAML or JSON has its last value, unless `on_duplicate` raises its argument.
    With `bare_keys`, unquoted YAML keys such as `on` and `1.10` are `PlainScalar`, as values are.
    """
    text = text.removeprefix("\ufeff")
    try:
        match type_:
            case "json":
                return [_json(text, on_duplicate)]
            case "toml":
                return [_toml(text)]
            case "properties":
                return properties_documents(text)
            case "yaml":
                return yaml_documents(text, on_duplicate, bare_keys=bare_keys)
            case _:
                return [text]
    except ParseError as fault:
        _refuse(text, type_, fault)
    except RecursionError:
        _refuse(text, type_, ParseError("it is nested too deeply"))
    except ValueError as error:
        _refuse(text, type_, ParseError(str(error)))


def plain_value(text: str, type_: str) -> Any:
    """Parse json, toml, yaml or properties into plain values; return other types as text.

    Duplicate keys are accepted, because stored versions may have them. Profiles are not applied.
    """
    return plain(combined(parse_documents(text, type_, lambda _fault: None)))


def check_syntax(content: bytes, type_: str) -> None:
    """Raise unless the content is valid for a new version. The type `text` accepts any bytes."""
    if type_ in ("text", ""):
        return
    try:
        text = content.decode().removeprefix("\ufeff")
    except UnicodeDecodeError as error:
        why = f"byte {error.start + 1} is not UTF-8, this looks like {looks_like(content)}"
        raise InvalidArgumentError(
            InputProblem.SYNTAX(f"{why}: save it as UTF-8", type=type_),
            field="content",
            syntax=type_,
        ) from None
    if type_ != "xml":
        parse_documents(text, type_, _raise)
        return
    try:
        _check_xml(text)
    except ParseError as fault:
        _refuse(text, type_, fault)
    except ValueError as error:
        _refuse(text, type_, ParseError(str(error)))


def is_syntax_error(error: InvalidArgumentError) -> bool:
    """Whether content was rejected because it is malformed for its type, named in `syntax`."""
    return "syntax" in error.fields


def _raise(fault: ParseError) -> NoReturn:
    raise fault


def _refuse(text: str, type_: str, fault: ParseError) -> NoReturn:
    if not fault.line:
        raise InvalidArgumentError(
            InputProblem.SYNTAX(fault, type=type_), field="content", syntax=type_
        ) from fault
    lines = text.split("\n", fault.line)
    line = lines[fault.line - 1] if fault.line <= len(lines) else ""
    begin = max(0, min(fault.column - 1, len(line)) - _SHOWN_CHARS // 2)
    shown = line[begin : begin + _SHOWN_CHARS].strip()
    shown = "".join(character if character.isprintable() else "\ufffd" for character in shown)
    problem = f"{fault}: {shown}" if shown else fault
    raise InvalidArgumentError(
        InputProblem.SYNTAX_AT(problem, type=type_, line=fault.line, column=fault.column),
        field="content",
        syntax=type_,
        line=fault.line,
        column=fault.column,
    ) from fault


# --- types --------------------------------------------------------------------------------


def _json(text: str, on_duplicate: OnDuplicate) -> Any:
    has_duplicate = False

    def refuse(word: str) -> NoReturn:
        at = next((match.start() for match in _NO_JSON.finditer(text) if match[1] == word), 0)
        raise ParseError(f"{word} is not a JSON value", *place_at(text, at))

    def mapping(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        nonlocal has_duplicate
        found = dict(pairs)
        has_duplicate |= len(found) < len(pairs)
        return found

    try:
        tree = json.loads(
            text,
            parse_constant=refuse,
            parse_int=lambda typed: PlainScalar(typed, int(typed)),
            parse_float=_bare_float,
            object_pairs_hook=mapping,
        )
    except json.JSONDecodeError as error:
        raise ParseError(error.msg, error.lineno, error.colno) from error
    if has_duplicate and (fault := _json_duplicate(text)):
        on_duplicate(fault)
    return tree


def _json_duplicate(text: str) -> ParseError | None:
    """Locate the first duplicate key in valid JSON."""
    open_objects: list[set[str]] = []
    for token in _JSON_TOKEN.finditer(text):
        if token[0] == "{":
            open_objects.append(set())
        elif token[0] == "}":
            open_objects.pop()
        elif token[2] and (key := json.loads(token[1])) != _JSON_COMMENT:
            if key in open_objects[-1]:
                return duplicate(key, *place_at(text, token.start()))
            open_objects[-1].add(key)
    return None


def _bare_float(typed: str) -> PlainScalar:
    return PlainScalar(typed, float(typed))


def _toml(text: str) -> Any:
    try:
        tree = tomllib.loads(text, parse_float=_bare_float)
    except tomllib.TOMLDecodeError as error:
        message = str(error)
        place = _TOML_PLACE.search(message)
        if place is None:
            end = place_at(text, len(text.rstrip()))
            raise ParseError(message.removesuffix(" (at end of document)"), *end) from error
        raise ParseError(message[: place.start()], int(place[1]), int(place[2])) from error
    # tomllib drops the text of a whole number, so it is known only if no other spelling occurs.
    respelt = set()
    for typed in _TOML_RESPELT.findall(text):
        with contextlib.suppress(ValueError):
            respelt.add(int(typed, 0))
    return _with_digits(tree, respelt)


def _with_digits(tree: Any, respelt: set[int]) -> Any:
    if isinstance(tree, dict):
        return {key: _with_digits(child, respelt) for key, child in tree.items()}
    if isinstance(tree, list):
        return [_with_digits(child, respelt) for child in tree]
    return PlainScalar(str(tree), tree) if type(tree) is int and tree not in respelt else tree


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
        raise ParseError(problem, error.lineno, error.offset + 1) from error
