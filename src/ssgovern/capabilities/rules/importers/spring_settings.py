"""Reads the settings of a Spring Boot program, from YAML or properties, into one tree."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial
from typing import Any

from ssgovern.capabilities.rules.importers.conversion import (
    Conversion,
    ForeignFields,
    NotCarriedError,
    Plain,
)
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.sdk.configuration.placeholders import Placeholders
from ssgovern.sdk.configuration.profiles import (
    active_profiles,
    condition_of,
    filled,
    holds,
)
from ssgovern.sdk.configuration.syntax import parse_documents
from ssgovern.sdk.configuration.tree import relaxed

_STEP = re.compile(r"\[([^\]]*)\]|([^.\[]+)")
_UNITS_MS = {"ns": 1e-6, "us": 1e-3, "ms": 1, "s": 1e3, "m": 6e4, "h": 3.6e6, "d": 8.64e7}
_PROPERTY = re.compile(r"(?m)^[ \t]*[\w-]+(\.[^\s=:]+|\[\d+\])+[ \t]*=")
_SETTINGS_MAX, _DEPTH_MAX = 100_000, 30
_SECURITY = re.compile(
    r"(spring\.|[a-z]+\.)?(security|secure|satoken|jwt|auth|oauth2?|shiro|keycloak|okta)\b"
)
_Path = tuple[str | int, ...]


def values_in(file: str, text: str) -> list[Any]:
    """Return the documents of a file. Raises InvalidArgumentError."""
    is_yaml = file.lower().endswith((".yml", ".yaml", ".json")) or not _PROPERTY.search(text)
    kind = "yaml" if is_yaml and not file.lower().endswith(".properties") else "properties"
    # Maven replaces `@name@` before Spring reads the file, and YAML does not allow it.
    text = re.sub(r"(?m)(?<=[:-] )(@[\w.-]+@)[ \t]*$", r'"\1"', text) if kind == "yaml" else text
    if kind == "yaml" and text.lstrip().startswith(("[", "{")):
        text = text.replace("\t", " ")
    try:
        return filled(parse_documents(text, kind, lambda _fault: None))
    except SsGovernError as error:
        raise InvalidArgumentError(f"{file}: {error.message}", field="FILE") from None


def settings_of(documents: list[Any], conversion: Conversion) -> tuple[Plain, str]:
    """Merge documents as Spring does. Also return a setting that suggests a log-in, or ""."""
    # Nacos holds dynamic routes as a bare list.
    given = [
        {"spring.cloud.gateway.routes": document} if isinstance(document, list) else document
        for document in documents
    ]
    flattened = [_settings_in(element) for element in given]
    mappings = [element for element in given if isinstance(element, dict)]
    active = active_profiles(
        mappings, None, partial(_resolved, Placeholders({}, mappings, secret=True))
    )
    security, applied = "", []
    for document, found in zip(given, flattened, strict=True):
        names = [".".join(relaxed(str(step)) for step in path) for path, _ in found]
        security = security or next(
            (match[0] for match in map(_SECURITY.match, names) if match), ""
        )
        profiles = condition_of(document)
        is_relevant = any(name.startswith(("zuul.", "spring.cloud.gateway.")) for name in names)
        if not profiles or any(holds(profile, active) for profile in profiles):
            applied.append((document, found))
            if profiles and is_relevant:
                conversion.remark(f"took the settings for the active profile {', '.join(profiles)}")
        elif is_relevant:
            conversion.remark(
                f"left out the settings for the profile {', '.join(profiles)}: to import "
                "them, set spring.profiles.active in a file that you name last"
            )
            is_filtered = any(re.search("filters|ignoredpatterns", name) for name in names)
            security = security or f"the profile {profiles[0]}" * is_filtered
    tree: dict[Any, Any] = {}
    placeholders = Placeholders(
        {}, [setting for setting, _ in applied if isinstance(setting, dict)], secret=True
    )
    for _, found in applied:
        replaced: set[int] = set()
        for path, value in found:
            _put(tree, path, resolved := _resolved(placeholders, value), replaced)
            if {"zuul", "gateway"} & {*path[:3]} and resolved != value:
                conversion.remark(
                    "placeholders have their values in these files, or their defaults"
                )
    return _with_lists(tree) or {}, security


def _settings_in(document: Any) -> list[tuple[_Path, str]]:
    found = []
    for path, value in _flat(document, ()):
        found.append((path, value))
        if len(found) > _SETTINGS_MAX or len(path) > _DEPTH_MAX:
            raise InvalidArgumentError("it has too many settings, or too deep", field="FILE")
    return found


def _resolved(placeholders: Placeholders, text: str) -> str:
    try:
        return str(placeholders.resolved(text))
    except InvalidArgumentError, RecursionError:
        # Spring leaves it too, which `RewritePath` relies on for its `${group}`.
        return text


def _flat(tree: Any, path: _Path) -> Iterator[tuple[_Path, str]]:
    if isinstance(tree, dict) and tree and len(path) <= _DEPTH_MAX:
        for key, child in tree.items():
            steps = (int(i) if i.isdecimal() else i or name for i, name in _STEP.findall(str(key)))
            yield from _flat(child, (*path, *steps))
    elif isinstance(tree, list) and tree and len(path) <= _DEPTH_MAX:
        for index, child in enumerate(tree):
            yield from _flat(child, (*path, index))
    elif path:
        yield path, "" if tree in (None, [], {}) else str(tree)


def _put(tree: dict[Any, Any], path: _Path, value: str, replaced: set[int]) -> None:
    for at, step in enumerate(path):
        if isinstance(step, int) and id(tree) not in replaced:
            # A later document replaces a list as a whole.
            tree.clear()
            replaced.add(id(tree))
        key = step if isinstance(step, int) else _same(tree, step)
        if at == len(path) - 1:
            tree[key] = value if value or not isinstance(tree.get(key), dict) else tree[key]
            return
        if not isinstance(tree.get(key), dict):
            tree[key] = {}
        tree = tree[key]


def _same(tree: dict[Any, Any], name: str) -> str:
    if name in tree:
        return name
    return next((key for key in tree if relaxed(str(key)) == relaxed(name)), name)


def _with_lists(tree: Any) -> Any:
    if not isinstance(tree, dict):
        return tree
    if tree and all(isinstance(key, int) for key in tree):
        return [_with_lists(tree[key]) for key in sorted(tree)]
    return {str(key): _with_lists(child) for key, child in tree.items()}


def listed(value: object) -> list[str]:
    """Return the items of a setting that is a list, or text with commas."""
    items = value if isinstance(value, list) else str(value or "").split(",")
    return [text for item in items if (text := str(item).strip())]


def section(tree: Plain, name: str) -> ForeignFields:
    """Return the settings under a name with dots, which are empty if there are none."""
    for step in name.split("."):
        tree = found if isinstance(found := ForeignFields(tree).take(step), dict) else {}
    return ForeignFields(tree, f"{name}.")


def path_prefix(text: str) -> str:
    """Return a prefix with a slash at its start and none at its end, or ""."""
    return f"/{text.strip('/')}".removesuffix("/")


def milliseconds(text: str) -> float:
    """Read a duration such as `500`, `5s` or `PT1M30S`. A negative one, meaning none, is 0."""
    amount, spelled = r"[0-9]{1,12}(?:\.[0-9]+)?", text.strip().lower()
    if spelled.startswith("-"):
        return 0
    if not re.fullmatch(rf"{amount}([num]?s|[mhd])?|p({amount}d)?(t({amount}[hms])+)?", spelled):
        raise NotCarriedError(f"{text:.40} is no duration")
    parts = re.findall(f"({amount})([num]?s|[mhd])?", spelled)
    return sum(float(number) * _UNITS_MS[unit or "ms"] for number, unit in parts)
