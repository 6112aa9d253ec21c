"""Replaces `${NAME}` and `${NAME:default}` in values. Pure: the program supplies the variables."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.limits import CONFIG_WRITTEN_OUT_MAX
from ssgovern.sdk.configuration.tree import (
    EMPTY,
    Private,
    Tagged,
    is_null,
    relaxed,
    walk,
)

_START = re.compile(r"\\?\$\{")
_BRACE = re.compile(r"[{}:]")
_NAME = re.compile(r"(?<!\\)\$\{([^${}:]{1,200})[:}]")
_STEP_END = re.compile(r"[.\[]|\Z")


class Placeholders:
    """Resolves a name to a variable, or else to the value at that path of the documents."""

    def __init__(
        self, variables: Mapping[str, str], documents: Iterable[Any], *, secret: bool
    ) -> None:
        self._variables = variables
        self._values = {relaxed(path): value for tree in documents for path, value in walk(tree)}
        self._secret = secret
        self._length = 0
        self._variables_used = 0

    def referenced_paths(self) -> set[str]:
        """Return the relaxed paths that other keys' placeholders name, and their sections."""
        names = {
            name
            for path, value in self._values.items()
            if isinstance(value, str)
            for name in map(relaxed, _NAME.findall(value))
            if name != path and name in self._values
        }
        return {name[: end.start()] for name in names for end in _STEP_END.finditer(name)}

    def resolved(self, tree: Any) -> Any:
        """Return a tree without placeholders. Raises InvalidArgumentError."""
        if isinstance(tree, dict):
            return {key: self.resolved(child) for key, child in tree.items()}
        if isinstance(tree, list):
            return [self.resolved(child) for child in tree]
        if isinstance(tree, Tagged) and isinstance(tree.value, dict):
            return Tagged(tree.tag, self.resolved(tree.value))
        if not isinstance(tree, str) or "${" not in tree:
            return tree
        before = self._variables_used
        text = self._text(tree, ())
        return text if self._variables_used == before else Private(text)

    def _text(self, text: str, entered: tuple[str, ...]) -> str:
        parts, at = [], 0
        while start := _START.search(text, at):
            parts.append(text[at : start.start()])
            if start[0][0] == "\\":
                parts.append("${")
                at = start.end()
                continue
            name, default, at = self._split(text, start.end())
            parts.append(self._value(name, default, entered))
            # Values that refer to each other can multiply, as YAML aliases can.
            self._length += len(name) + len(parts[-1]) + 1
            if self._length > CONFIG_WRITTEN_OUT_MAX:
                raise self._fault(name, "makes the values too long: use fewer placeholders")
        return "".join([*parts, text[at:]])

    def _split(self, text: str, begin: int) -> tuple[str, str | None, int]:
        """Return the name and default of the placeholder at `begin`, and the index after it."""
        depth, colon = 0, 0
        for found in _BRACE.finditer(text, begin):
            if found[0] == ":":
                colon = colon or (0 if depth else found.start())
            elif (depth := depth + (1 if found[0] == "{" else -1)) < 0:
                default = text[colon + 1 : found.start()] if colon else None
                return text[begin : colon or found.start()], default, found.end()
        raise self._fault(text[begin:], "has no closing brace: add it, or write \\${ for the text")

    def _value(self, typed: str, default: str | None, entered: tuple[str, ...]) -> str:
        name = self._text(typed, entered)
        path = relaxed(name)
        # In `port: ${PORT:80}`, the name must not resolve to the value that contains it.
        if name not in self._variables and path not in entered:
            value = self._values.get(path)
            if isinstance(value, bool):
                return str(value).lower()
            if value is EMPTY or not (is_null(value) or isinstance(value, (dict, list, Tagged))):
                return self._text(str(value), (*entered, path))
        for spelling in (name, re.sub(r"[.-]", "_", name).upper()):
            if spelling in self._variables:
                self._variables_used += 1
                return str(self._variables[spelling])
        if default is None:
            raise self._fault(typed, "is not set: set it, or write ${NAME:default}")
        if default.startswith("-") and default != "-1":
            raise self._fault(
                typed, "has `:-`, as in a shell: drop the dash, or write `:\\-` to keep it"
            )
        return self._text(default[1:] if default.startswith("\\-") else default, entered)

    def _fault(self, name: str, problem: str) -> InvalidArgumentError:
        subject = "a placeholder" if self._secret else f"the placeholder {name!r:.80}"
        return InvalidArgumentError(f"{subject} {problem}", field="content")
