"""Reads a file of a Spring Cloud Config repository into the properties that Spring Boot sees. Pure.

The name's extension decides the syntax, as in Spring. Unquoted YAML values have the types of YAML
1.1, so `010` is 8 and `1.10` is 1.1, although other readers of an item keep such text.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from functools import reduce
from typing import Any, NamedTuple

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.limits import CONFIG_WRITTEN_OUT_MAX
from ssgovern.sdk.configuration.syntax import parse_documents
from ssgovern.sdk.configuration.tree import PlainScalar, is_null, relaxed

EXTENSIONS = (".properties", ".yml", ".yaml")
"""Of files that differ only in their extension, the earlier one wins."""
MAIN_LABELS = ("main", "master")
"""The labels that stand for the default group. Any other label is the name of a group."""

Value = str | int | float | bool

_FLAT_CHARS_MAX = 8 * CONFIG_WRITTEN_OUT_MAX
_NUMBER_CHARS_MAX = 1024
"""Longer text is never a number to SnakeYAML, whose patterns these are."""
_WHOLE = re.compile(
    r"0b_*[01][01_]*|0_*[0-7][0-7_]*|0|0x_*[0-9a-fA-F][0-9a-fA-F_]*|[1-9][0-9_]*(?::[0-5]?[0-9])*"
)
_FRACTION = re.compile(
    r"(?:[0-9][0-9_]*(?:\.[0-9_]*)?|\._*[0-9][0-9_]*)[eE][-+]?[0-9]+"
    r"|[0-9][0-9_]*(?::[0-5]?[0-9])*\.[0-9_]*|\._*[0-9][0-9_]*"
)
_SEPARATOR = re.compile(r"[#!]---[ \t\f]*")
_ELSEWHERE = re.compile(r"optional:[a-zA-Z][\w+.-]+:")
"""An optional import from outside the repository, which Config Server does not serve either."""


class SpringDocument(NamedTuple):
    """One document of a file."""

    properties: dict[str, Value]
    """The values by their flat keys, such as `pool.hosts[0]`."""
    settings: dict[str, list[str]]
    """The entries of each list under `spring.config` and `spring.profiles`, by relaxed key."""

    @property
    def condition(self) -> list[str]:
        """The profile expressions of which one must hold; empty if the document always applies."""
        modern = self.settings.get("spring.config.activate.onprofile")
        return modern or self.settings.get("spring.profiles", [])

    @property
    def scope(self) -> str:
        """All that limits where the document applies, its cloud platform too; else empty."""
        return ",".join([*self.condition, *(f"cloud:{platform}" for platform in self.platforms)])

    @property
    def platforms(self) -> list[str]:
        """The cloud platforms to which the document is limited; empty if it is not."""
        return [
            setting.lower()
            for setting in self.settings.get("spring.config.activate.oncloudplatform", [])
        ]

    @property
    def included(self) -> list[str]:
        """The profiles that the document adds."""
        return self.settings.get("spring.profiles.include", [])

    @property
    def imports(self) -> bool:
        """Whether the document's meaning depends on `spring.config.import`."""
        locations = self.settings.get("spring.config.import", [])
        return not all(map(_ELSEWHERE.match, locations))


def spring_documents(name: str, content: bytes) -> list[SpringDocument]:
    """Return the documents that Spring Boot would load. Raises InvalidArgumentError."""
    try:
        text = content.decode()
    except UnicodeDecodeError:
        raise InvalidArgumentError("the content is not UTF-8", field="content") from None
    if name.endswith(".properties"):
        entries = parse_documents(_with_real_separators(text), "properties", lambda _fault: None)
        flat = [dict(_expanded(entry)) for entry in entries if entry]
    else:
        syntax = "json" if name.endswith(".json") else "yaml"
        trees = parse_documents(text, syntax, lambda _fault: None, bare_keys=True)
        flat = _flattened([tree for tree in trees if not is_null(tree)])
    return [SpringDocument(properties, _settings(properties)) for properties in flat]


def _settings(properties: dict[str, Value]) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for key, value in properties.items():
        if key.startswith(("spring.config.", "spring.profiles")):
            entries = filter(None, map(str.strip, spring_text(value).split(",")))
            found.setdefault(relaxed(re.sub(r"\[\d+\]$", "", key)), []).extend(entries)
    return found


def spring_text(value: Value) -> str:
    """Return a value as the text that Spring would bind."""
    return str(value).lower() if isinstance(value, bool) else str(value)


# --- properties ---------------------------------------------------------------------------


def _with_real_separators(text: str) -> str:
    """Turn each `#---` beside another comment into a comment, which it is to Spring."""
    lines = re.split(r"\r\n?|\n", text.removeprefix("\ufeff"))
    filled = [number for number, line in enumerate(lines) if line.strip()]
    comments = ["" if _SEPARATOR.fullmatch(lines[n]) else lines[n].lstrip()[0] for n in filled]
    for number, before, after in zip(filled, ["", *comments], [*comments[1:], ""], strict=False):
        if _SEPARATOR.fullmatch(lines[number]) and (
            before == lines[number][0] or after in ("#", "!")
        ):
            lines[number] = "#"
    return "\n".join(lines)


def _expanded(entries: dict[str, str]) -> Iterator[tuple[str, Value]]:
    for key, value in entries.items():
        if key.endswith("[]"):
            for index, part in enumerate(value.removesuffix(",").split(",")):
                yield f"{key[:-2]}[{index}]", part.lstrip()
        elif key:
            yield key, value


# --- YAML ---------------------------------------------------------------------------------


def _flattened(trees: list[Any]) -> list[dict[str, Value]]:
    documents: list[dict[str, Value]] = []
    chars = 0
    for tree in trees:
        documents.append({})
        for key, value in _leaves(tree, "" if isinstance(tree, dict) else "document"):
            # Each value repeats the keys above it, so a small file can stand for gigabytes.
            if (chars := chars + len(key) + len(str(value))) > _FLAT_CHARS_MAX:
                raise InvalidArgumentError(
                    f"its properties exceed {_FLAT_CHARS_MAX} characters: nest them less deeply",
                    field="content",
                )
            documents[-1][key] = value
    return documents


def _leaves(tree: Any, path: str) -> Iterator[tuple[str, Value]]:
    if isinstance(tree, dict):
        for key, child in tree.items():
            part = _scalar(key)
            part = part if isinstance(part, str) else f"[{spring_text(part)}]"
            yield from _leaves(
                child, path + part if part[:1] == "[" or not path else f"{path}.{part}"
            )
    elif isinstance(tree, list) and tree:
        for index, child in enumerate(tree):
            yield from _leaves(child, f"{path}[{index}]")
    else:
        yield path, "" if tree == [] else _scalar(tree)


def _scalar(tree: Any) -> Value:
    if is_null(tree):
        return ""
    value = _typed(tree) if isinstance(tree, PlainScalar) else tree
    if not isinstance(value, Value):
        raise InvalidArgumentError(
            "it has a YAML tag, or a list as a key, which cannot be a property: put text that"
            " starts with ! in quotes",
            field="content",
        )
    if isinstance(value, float) and not math.isfinite(value):
        return "NaN" if math.isnan(value) else "-Infinity" if value < 0 else "Infinity"
    return value


def _typed(bare: PlainScalar) -> Value:
    sign, unsigned = -1 if bare[0] == "-" else 1, bare[1:] if bare[0] in "+-" else bare
    digits = unsigned.replace("_", "")
    if len(bare) <= _NUMBER_CHARS_MAX and _WHOLE.fullmatch(unsigned):
        if digits.startswith("0"):
            return sign * int(digits, 0 if digits[1:2] in ("b", "x") else 8)
        return sign * reduce(lambda high, low: high * 60 + low, map(int, digits.split(":")))
    if len(bare) <= _NUMBER_CHARS_MAX and _FRACTION.fullmatch(unsigned):
        return sign * reduce(lambda high, low: high * 60 + low, map(float, digits.split(":")))
    return bare.value if isinstance(bare.value, bool | float) else str(bare)
