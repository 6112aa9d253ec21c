"""Reads YAML, properties and JSON as the keys that Spring Boot sees. Pure.

Spellings that Spring binds to the same property are one key. A list is one key with one value,
because Spring never merges two lists.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple

from ssgovern.capabilities.configuration.content.spring_files import (
    Value,
    spring_documents,
    spring_text,
)
from ssgovern.sdk.configuration.content import type_of
from ssgovern.sdk.configuration.tree import relaxed

_SYNTAXES = ("yaml", "properties", "json")
_ELEMENT = re.compile(r"\[[^\]]*\]|[^.\[]+")
_INDEX = re.compile(r"\[\d+\]")


class KeyId(NamedTuple):
    """Equal for all spellings of a key."""

    profile: str
    """The condition of the key's document; empty if it always applies."""
    path: tuple[str, ...]


class KeyValue(NamedTuple):
    """One key of an item."""

    key: str
    """As the item spells it."""
    label: str
    """The key, followed by `@PROFILE` if its document has a condition."""
    entries: tuple[tuple[str, str], ...]
    """The flat keys with their values: one, or several for a list."""
    meaning: object
    """Equal for values that Spring binds alike."""


Keys = dict[KeyId, KeyValue]


def syntax_of(name: str, type_: str) -> str:
    """Return the syntax in which an item has keys, or "". Nacos's clients type any item as text."""
    syntax = type_of(name) if type_ == "text" else type_
    return syntax if syntax in _SYNTAXES else ""


def elements(key: str) -> list[str]:
    """Split a flat key, such as `a.b[c.d]`, into its parts as they are spelled."""
    return _ELEMENT.findall(key)


def spelling_of(key: str) -> list[str]:
    """Return a flat key's parts as they are spelled, without the syntax between them."""
    return [element.removeprefix("[").removesuffix("]") for element in elements(key)]


@lru_cache(maxsize=4096)
def path_of(key: str) -> tuple[str, ...]:
    """Return what all spellings of a flat key have in common. Brackets keep a part as it is."""
    return tuple(
        element[1:-1] if element[0] == "[" else relaxed(element) for element in elements(key)
    )


def keys_of(syntax: str, content: bytes) -> Keys | None:
    """Return an item's keys; None if its top level is no mapping. Raises InvalidArgumentError."""
    keys: Keys = {}
    for document in spring_documents(f".{syntax}", content):
        profile, grouped = document.scope, _grouped(document.properties)
        if syntax != "properties" and [*grouped] == ["document"]:
            return None
        spellings: dict[tuple[str, ...], list[str]] = {}
        for key in grouped:
            spellings.setdefault(path_of(key), []).append(key)
        for path, spelled in spellings.items():
            for key in spelled:
                # Two spellings in one document are keys of a map, where Spring keeps them apart.
                id_ = KeyId(profile, path if len(spelled) == 1 else tuple(elements(key)))
                entries = tuple(grouped[key])
                label = f"{key}@{profile}" if profile else key
                keys[id_] = KeyValue(key, label, entries, _meaning(key, entries))
    return keys


def _grouped(properties: dict[str, Value]) -> dict[str, list[tuple[str, str]]]:
    # Only what starts at 0 is a list: `codes[404]` is a key of a map.
    lists = {key.partition("[0]")[0] for key in properties if "[0]" in key}
    grouped: dict[str, list[tuple[str, str]]] = {}
    for key, value in properties.items():
        starts = (key[: match.start()] for match in _INDEX.finditer(key))
        owner = next((start for start in starts if start in lists), key)
        grouped.setdefault(owner, []).append((key, spring_text(value)))
    return grouped


def _meaning(key: str, entries: tuple[tuple[str, str], ...]) -> object:
    if entries[0][0] == key and len(entries) == 1:
        return entries[0][1]
    values = {path_of(flat[len(key) :]): value for flat, value in entries}
    plain = [values.get((str(index),)) for index in range(len(values))]
    # Spring binds `a,b` to the same list as its two entries.
    is_plain = all(text is not None and "," not in text for text in plain)
    return ",".join(map(str, plain)) if is_plain else values
