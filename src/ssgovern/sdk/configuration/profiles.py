"""Selects and combines the documents of an item, as Spring Boot does. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.tree import is_null, merged, relaxed, walk

_CONDITIONS = ("spring.config.activate.onprofile", "spring.profiles")
_PLATFORM = "spring.config.activate.oncloudplatform"
_TOKEN = re.compile(r"[!&|()]|[^\s!&|()]+")


def is_series(documents: Sequence[Any]) -> bool:
    """Whether several documents are separate values, as Kubernetes objects are, not overrides."""
    return len(documents) > 1 and (
        not all(isinstance(document, dict) for document in documents)
        or all("apiVersion" in document and "kind" in document for document in documents)
    )


def filled(documents: Iterable[Any]) -> list[Any]:
    """Drop empty documents, such as the one after a final `---`."""
    return [document for document in documents if not is_null(document)]


def combined(documents: Iterable[Any]) -> Any:
    """Return the one value of several documents: a list of a series, and otherwise their merge."""
    found = filled(documents)
    if is_series(found):
        return found
    return merged(found) if len(found) > 1 else next(iter(found), None)


def condition_of(document: Any) -> list[str]:
    """Return the profile expressions of which one must hold; empty if the document always applies.

    A document for a cloud platform counts as one for the profile of that name.
    """
    settings = _spring_settings(document)
    profiles = [expression for key in _CONDITIONS for expression in _listed(settings, key)]
    platforms = [platform.lower() for platform in _listed(settings, _PLATFORM)]
    if profiles and platforms:
        return [f"({profile}) & {platforms[0]}" for profile in profiles]
    return profiles or platforms


def without_condition(tree: Any, path: str = "") -> Any:
    """Remove a document's condition, and the sections that held nothing else."""
    kept = {}
    for key, child in tree.items():
        here = relaxed(f"{path}{key}")
        if isinstance(child, dict) and child and f"{here}.".startswith("spring."):
            if inner := without_condition(child, f"{here}."):
                kept[key] = inner
        elif here.partition("[")[0] not in (*_CONDITIONS, _PLATFORM):
            kept[key] = child
    return kept


def active_profiles(
    documents: Iterable[Any], chosen: Sequence[str] | None, resolve: Callable[[str], str]
) -> set[str]:
    """Return the chosen profiles, or else `spring.profiles.active`, with those they include."""
    settings: dict[str, Any] = {}
    for document in documents:
        if not condition_of(document):
            settings |= _spring_settings(document)

    def listed(key: str) -> list[str]:
        return _listed(settings, f"spring.profiles.{key}", resolve)

    waiting = [*(listed("active") if chosen is None else chosen), *listed("include")]
    waiting = waiting or listed("default") or ["default"]
    active: set[str] = set()
    while waiting:
        if (name := waiting.pop()) not in active:
            active.add(name)
            waiting += listed(f"group.{relaxed(name)}")
    return active


def names_profiles(documents: Iterable[Any]) -> bool:
    """Whether the documents themselves choose the active profiles."""
    return any(
        _listed(_spring_settings(document), f"spring.profiles.{key}")
        for document in documents
        if not condition_of(document)
        for key in ("active", "default")
    )


def holds(expression: str, active: Collection[str]) -> bool:
    """Evaluate an expression such as `prod & !(eu | us)`. Raises InvalidArgumentError."""
    tokens = _TOKEN.findall(expression)[::-1]
    malformed = InvalidArgumentError(
        "a document's profiles are malformed: write them like `prod & !(eu | us)`", field="content"
    )

    def operand() -> bool:
        token = tokens.pop() if tokens else ")"
        if token in "&|)":
            raise malformed
        if token == "(":
            return group(")")
        return not operand() if token == "!" else token in active

    def group(end: str) -> bool:
        values, operators = [operand()], set()
        while tokens and tokens[-1] in "&|":
            operators.add(tokens.pop())
            values.append(operand())
        if len(operators) > 1 or (tokens.pop() if tokens else "") != end:
            raise malformed
        return all(values) if "&" in operators else any(values)

    return group("")


def _spring_settings(document: Any) -> dict[str, Any]:
    if not isinstance(document, dict):
        return {}
    spring = {key: value for key, value in document.items() if str(key).startswith("spring")}
    return {relaxed(path): value for path, value in walk(spring)}


def _listed(settings: dict[str, Any], key: str, resolve: Callable[[str], str] = str) -> list[str]:
    """Return the entries of a setting that is a list, or text with commas."""
    texts = [settings.get(key)]
    while (entry := f"{key}[{len(texts) - 1}]") in settings:
        texts.append(settings[entry])
    joined = ",".join(resolve(text) for text in texts if isinstance(text, str))
    return [part.strip() for part in joined.split(",") if part.strip()]
