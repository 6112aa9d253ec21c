"""Decides which items and documents an application gets, in Config Server's order. Pure.

Every list of items or sources here has the strongest one first, as a response does. A list of
applications or profiles has the strongest one last, as a request does.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from ssgovern.capabilities.configuration.content.spring_files import (
    EXTENSIONS,
    SpringDocument,
    Value,
)
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.placeholders import Placeholders
from ssgovern.sdk.configuration.profiles import holds
from ssgovern.sdk.configuration.tree import relaxed

SHARED, DEFAULT_PROFILE = "application", "default"

type Files = Mapping[str, Sequence[SpringDocument]]
"""The documents of each item that exists."""


class UnservableError(Exception):
    """An item cannot be turned into properties. The message quotes no secret content."""

    def __init__(self, item: str, problem: str) -> None:
        super().__init__(f"{item} cannot be served: {problem}")


def item_names(applications: Sequence[str], profiles: Sequence[str] = ("",)) -> Iterator[str]:
    """Yield the names of the items for some profiles, or by default of the general items."""
    for profile in reversed(profiles):
        for application in reversed(dict.fromkeys((SHARED, *applications))):
            stem = f"{application}-{profile}" if profile else application
            yield from (stem + extension for extension in EXTENSIONS)


def active_profiles(requested: Sequence[str], general: Files) -> list[str]:
    """Return the requested profiles, with those that the general items include or group."""
    if requested[0].lower() == DEFAULT_PROFILE:
        # The client activates the profiles that it finds, and then sends a second request.
        return list(dict.fromkeys(requested))
    waiting = list(requested)
    groups: dict[str, list[str]] = {}
    for name, documents in general.items():
        # Only the client knows its cloud platform.
        for document in (
            spring_document for spring_document in reversed(documents) if not spring_document.scope
        ):
            waiting += _resolved(name, document.included, general)
            for key, members in document.settings.items():
                if key.startswith("spring.profiles.group."):
                    groups.setdefault(key, _resolved(name, members, general))
    active: dict[str, None] = {}
    waiting.reverse()
    while waiting:
        if (profile := waiting.pop()) not in active:
            active[profile] = None
            waiting += reversed(groups.get(relaxed(f"spring.profiles.group.{profile}"), ()))
    return list(active)


def property_sources(
    specific: Files, general: Files, profiles: Collection[str]
) -> Iterator[tuple[str, dict[str, Value]]]:
    """Yield the name and properties of each active document. Raises UnservableError."""
    for name, documents in {**specific, **general}.items():
        for number, document in reversed(list(enumerate(documents))):
            condition = _resolved(name, document.condition, general)
            try:
                if condition and not any(holds(expression, profiles) for expression in condition):
                    continue
            except InvalidArgumentError as error:
                raise UnservableError(name, error.message) from None
            if document.imports:
                raise UnservableError(
                    name,
                    "spring.config.import is not followed; remove it, and add the other item to"
                    " the client's spring.cloud.config.name",
                )
            if document.included and (condition or name in specific):
                raise UnservableError(
                    name,
                    "Spring forbids spring.profiles.include in a document for a profile; use"
                    " spring.profiles.group",
                )
            yield name + f" (document #{number})" * (len(documents) > 1), document.properties


def _resolved(item: str, entries: list[str], general: Files) -> list[str]:
    """Replace the placeholders in profile names. The node's own variables are never used."""
    if not any("${" in entry for entry in entries):
        return entries
    weakest_first = [
        document.properties for name in reversed([*general]) for document in general[name]
    ]
    try:
        text = Placeholders({}, weakest_first, secret=True).resolved(",".join(entries))
    except InvalidArgumentError as error:
        raise UnservableError(item, f"in the name of a profile, {error.message}") from None
    return [part.strip() for part in text.split(",") if part.strip()]
