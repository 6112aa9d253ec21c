"""Parses YAML into trees. Pure: a tag never constructs an object or reads a file.

The trees are built from the parser's events, because PyYAML's loaders discard the typed text,
guess types by the rules of YAML 1.1 (`22:30` is 1350) and reject valid documents.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from importlib import import_module
from typing import Any

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.limits import CONFIG_WRITTEN_OUT_MAX
from ssgovern.sdk.configuration.tree import (
    EMPTY,
    ParseError,
    PlainScalar,
    Tagged,
    duplicate,
    place_at,
    plain,
)

_STANDARD = "tag:yaml.org,2002:"
_SCALAR_TAGS = {_STANDARD + tag for tag in ("null", "bool", "int", "float", "binary", "timestamp")}
_WORDS: dict[str, Any] = {
    **dict.fromkeys(("~", "null", "Null", "NULL")),
    **dict.fromkeys(("true", "True", "TRUE", "yes", "Yes", "YES", "on", "On", "ON"), True),
    **dict.fromkeys(("false", "False", "FALSE", "no", "No", "NO", "off", "Off", "OFF"), False),
}
"""YAML 1.1's words, as Spring reads them. As text, `enabled: OFF` would be true in an `if`."""
_WHOLE = r"[-+]?(?:0|[1-9][0-9]{0,999}|[1-9][0-9]{0,2}(?:_[0-9]{3}){1,333})"
_GUESS = re.compile(
    rf"(?P<int>{_WHOLE}|[-+]?0x[0-9a-fA-F]{{1,999}}|[-+]?0b[01]+)"
    rf"|(?P<float>(?:{_WHOLE}\.[0-9]*|\.[0-9]+)(?:[eE][-+][0-9]{{1,2}})?"
    r"|[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN))"
    r"|(?P<timestamp>[0-9]{4}-[0-9]{2}-[0-9]{2}(?:[Tt ].+)?)"
)
_MERGE = PlainScalar("<<", "<<")


def yaml_documents(
    text: str, on_duplicate: Callable[[ParseError], object], *, bare_keys: bool = False
) -> list[Any]:
    """Return the tree of each document. Raises ValueError, or ParseError if it has a place."""
    try:
        yaml = import_module("yaml")
    except ImportError:
        raise InvalidArgumentError(
            "reading YAML requires a library: pip install '.[yaml]' in a checkout", field="content"
        ) from None
    try:
        return _Builder(yaml, text, on_duplicate, bare_keys=bare_keys).documents()
    except yaml.MarkedYAMLError as error:
        problem = ": ".join(filter(None, (error.context, error.problem)))
        raise ParseError(problem, *_place(error.problem_mark or error.context_mark)) from error
    except yaml.reader.ReaderError as error:
        problem = f"unacceptable character #x{error.character:04x}"
        at = text.find(chr(error.character))
        raise ParseError(problem, *place_at(text, max(0, at))) from error


def _place(mark: Any) -> tuple[int, int]:
    return mark.line + 1, mark.column + 1


class _Builder:
    def __init__(
        self, yaml: Any, text: str, on_duplicate: Callable[[ParseError], object], *, bare_keys: bool
    ) -> None:
        self._yaml = yaml
        self._bare_keys = bare_keys
        # Prefer CSafeLoader (libyaml): it is several times faster, but some PyYAML builds lack it.
        self._loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)(text)
        self._next = self._loader.get_event
        self._on_duplicate = on_duplicate
        self._anchors: dict[str, tuple[Any, int]] = {}
        """The tree of each anchor, and its length with aliases written out."""
        self._length = 0

    def documents(self) -> list[Any]:
        found = []
        while not isinstance(event := self._next(), self._yaml.StreamEndEvent):
            if isinstance(event, self._yaml.DocumentStartEvent):
                self._anchors.clear()
                found.append(self._node(self._next()))
        return found

    def _node(self, event: Any) -> Any:
        if isinstance(event, self._yaml.AliasEvent):
            return self._alias(event)
        begin = self._length
        self._length += 1
        if event.anchor:
            # An alias inside its own anchor is endless.
            self._anchors[event.anchor] = None, CONFIG_WRITTEN_OUT_MAX
        tree: Any
        if isinstance(event, self._yaml.ScalarEvent):
            self._length += len(event.value)
            tree = self._guess(event.value) if event.implicit[0] and not event.tag else event.value
        elif isinstance(event, self._yaml.MappingStartEvent):
            tree = self._mapping()
        else:
            tree = []
            while not isinstance(next_event := self._next(), self._yaml.SequenceEndEvent):
                tree.append(self._node(next_event))
        if event.tag:
            tree = self._tagged(event, tree)
        if event.anchor:
            self._anchors[event.anchor] = tree, self._length - begin
        return tree

    def _alias(self, event: Any) -> Any:
        if event.anchor not in self._anchors:
            problem = "found undefined alias (put text that starts with * in quotes)"
            raise ParseError(problem, *_place(event.start_mark))
        tree, length = self._anchors[event.anchor]
        # A few lines of nested aliases can stand for billions of values.
        self._length += length
        if self._length > CONFIG_WRITTEN_OUT_MAX:
            raise ValueError(
                f"longer than {CONFIG_WRITTEN_OUT_MAX} characters with each alias (*name)"
                " written out: use fewer"
            )
        return tree

    def _guess(self, text: str) -> str:
        if not text:
            return EMPTY
        if text in _WORDS:
            return PlainScalar(text, _WORDS[text])
        if text[0] not in "0123456789+-.":
            return _MERGE if text == _MERGE else text
        if (found := _GUESS.fullmatch(text)) is None:
            return PlainScalar(text, text)
        try:
            return PlainScalar(text, self._construct(f"{_STANDARD}{found.lastgroup}", text))
        except ValueError:
            # Text such as `2024-13-45` only resembles a date.
            return PlainScalar(text, text)

    def _construct(self, tag: str, text: str) -> Any:
        construct = self._yaml.SafeLoader.yaml_constructors[tag]
        try:
            return construct(self._loader, self._yaml.ScalarNode(tag, text))
        except (ArithmeticError, AttributeError, LookupError, self._yaml.YAMLError) as error:
            # PyYAML raises these for input such as `!!bool maybe`.
            raise ValueError from error

    def _tagged(self, event: Any, tree: Any) -> Any:
        tag = event.tag.replace(_STANDARD, "!!")
        try:
            match tag, tree:
                case ("!", _) | ("!!str", str()) | ("!!map", dict()) | ("!!seq", list()):
                    return tree
                case "!!merge", _:
                    return _MERGE
                case "!!set", dict():
                    return set(plain(tree))
                case "!!omap" | "!!pairs", list() if all(isinstance(child, dict) for child in tree):
                    return [pair for mapping in plain(tree) for pair in mapping.items()]
                case _, str() if event.tag in _SCALAR_TAGS:
                    return self._construct(event.tag, tree)
        except ValueError:
            problem = f"a value does not fit its type {tag}"
            raise ParseError(problem, *_place(event.start_mark)) from None
        return Tagged(tag, tree)

    def _mapping(self) -> dict[Any, Any]:
        own: dict[Any, Any] = {}
        inherited: dict[Any, Any] = {}
        while not isinstance(event := self._next(), self._yaml.MappingEndEvent):
            key, value = self._node(event), self._node(self._next())
            if key is not _MERGE:
                key = key if self._bare_keys and isinstance(key, PlainScalar) else _key(key, event)
                if key in own:
                    self._on_duplicate(duplicate(str(key), *_place(event.start_mark)))
                own[key] = value
                continue
            for mapping in reversed(value) if isinstance(value, list) else [value]:
                if isinstance(mapping, dict):
                    inherited |= mapping
                elif isinstance(mapping, Tagged):
                    # Only the application knows which keys `<<: !include base.yaml` stands for.
                    inherited["<<"] = [*inherited.get("<<", ()), mapping]
                else:
                    problem = "a mapping, or a list of mappings, is needed after <<"
                    raise ParseError(problem, *_place(event.start_mark))
        return inherited | own


def _key(tree: Any, event: Any) -> Any:
    """Return a hashable key. Keys such as `on` and `1.10` stay text."""
    if isinstance(tree, PlainScalar):
        return tree if str(tree.value).lower() == tree.lower() else str(tree)
    if isinstance(tree, list):
        return tuple(plain(_key(child, event)) for child in tree)
    if isinstance(tree, Tagged):
        return Tagged(tree.tag, _key(tree.value, event))
    if isinstance(tree, (dict, set)):
        problem = "a mapping cannot be a key (put text that starts with {{ in quotes)"
        raise ParseError(problem, *_place(event.start_mark))
    return tree
