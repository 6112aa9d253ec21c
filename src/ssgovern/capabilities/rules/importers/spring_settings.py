"""Reads the settings of a Spring Boot program, from YAML or properties, into one tree."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from ssgovern.capabilities.configuration.sdk.profiles import condition_of, filled
from ssgovern.capabilities.configuration.sdk.syntax import parse_documents
from ssgovern.capabilities.configuration.sdk.tree import relaxed
from ssgovern.capabilities.rules.importers.conversion import Conversion, Plain
from ssgovern.errors import InvalidArgumentError, SsGovernError

_STEP = re.compile(r"\[([^\]]*)\]|([^.\[]+)")
_WITH_DEFAULT = re.compile(r"\$\{[\w.-]+:([^${}]*)\}")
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
    tree: dict[Any, Any] = {}
    security = ""
    for document in documents:
        # Nacos holds dynamic routes as a bare list.
        given = (
            {"spring.cloud.gateway.routes": document} if isinstance(document, list) else document
        )
        found = []
        for path, value in _flat(given, ()):
            found.append((path, value))
            if len(found) > _SETTINGS_MAX or len(path) > _DEPTH_MAX:
                raise InvalidArgumentError("it has too many settings, or too deep", field="FILE")
        names = [".".join(relaxed(str(step)) for step in path) for path, _ in found]
        security = security or next((e[0] for e in map(_SECURITY.match, names) if e), "")
        if profiles := condition_of(document):
            if any(each.startswith(("zuul.", "spring.cloud.gateway.")) for each in names):
                conversion.remark(
                    f"left out the settings for the profile {', '.join(profiles)}: to import "
                    "them, save them without their condition, and name that file last"
                )
                is_filtered = any(re.search("filters|ignoredpatterns", each) for each in names)
                security = security or f"the profile {profiles[0]}" * is_filtered
            continue
        replaced: set[int] = set()
        for path, value in found:
            _put(tree, path, _WITH_DEFAULT.sub(r"\1", value), replaced)
            if {"zuul", "gateway"} & {*path[:3]} and _WITH_DEFAULT.search(value):
                conversion.remark("placeholders such as ${NAME:default} have their defaults")
    return _with_lists(tree) or {}, security


def _flat(tree: Any, path: _Path) -> Iterator[tuple[_Path, str]]:
    if isinstance(tree, dict) and tree and len(path) <= _DEPTH_MAX:
        for key, each in tree.items():
            steps = (int(i) if i.isdecimal() else i or name for i, name in _STEP.findall(str(key)))
            yield from _flat(each, (*path, *steps))
    elif isinstance(tree, list) and tree and len(path) <= _DEPTH_MAX:
        for index, each in enumerate(tree):
            yield from _flat(each, (*path, index))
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
    return next((each for each in tree if relaxed(str(each)) == relaxed(name)), name)


def _with_lists(tree: Any) -> Any:
    if not isinstance(tree, dict):
        return tree
    if tree and all(isinstance(each, int) for each in tree):
        return [_with_lists(tree[each]) for each in sorted(tree)]
    return {str(key): _with_lists(each) for key, each in tree.items()}


def listed(value: object) -> list[str]:
    """Return the items of a setting that is a list, or text with commas."""
    items = value if isinstance(value, list) else str(value or "").split(",")
    return [text for each in items if (text := str(each).strip())]
