"""Finds the keys whose value changes when a repository's folders become one group. Pure.

Config Server ranks files by profile, then by folder, and then by name. Items have no folder.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from ssgovern.capabilities.configuration.content.spring_files import (
    EXTENSIONS,
    SpringDocument,
)
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.profiles import holds
from ssgovern.sdk.configuration.tree import relaxed

_SHARED = "application"


class RankedFile(NamedTuple):
    """A file of a repository."""

    path: str
    rank: tuple[int, tuple[str, ...], bool]
    """Its search path's number, its folder, and whether it is an application's own. High wins."""
    documents: Sequence[SpringDocument]


def changed_winners(files: Mapping[str, RankedFile]) -> list[str]:
    """Describe each key that an application with at most one profile gets from another file.

    `files` are by item name. Values are left out, because they may be secret.
    """
    stems = {name.rpartition(".")[0] for name in files}
    shared = {stem for stem in stems if stem.partition("-")[0] == _SHARED}
    conditions = (
        c for file in files.values() for document in file.documents for c in document.condition
    )
    profiles = {name.partition("-")[2] for name in shared} - {""}
    profiles |= {"default", *re.findall(r"[\w.-]+", " ".join(conditions))}
    # A name does not show whether orders-eu is an application, so it is one unless eu is a profile.
    applications = {
        min(stem.removesuffix(f"-{profile}") for profile in profiles) for stem in stems - shared
    }
    changes = {
        change
        for application in (_SHARED, *applications)
        for profile in profiles
        for change in _changes(files, application, profile)
    }
    return sorted(changes)


def _changes(files: Mapping[str, RankedFile], application: str, profile: str) -> Iterator[str]:
    ours: list[RankedFile] = []
    theirs: list[RankedFile] = []
    for suffix in (f"-{profile}", ""):
        names = (
            stem + suffix + extension for stem in (application, _SHARED) for extension in EXTENSIONS
        )
        level = [files[name] for name in dict.fromkeys(names) if name in files]
        ours += level
        theirs += sorted(level, key=lambda file: file.rank, reverse=True)
    if ours == theirs:
        return
    platforms = {
        platform for file in ours for document in file.documents for platform in document.platforms
    }
    for platform in ("", *platforms):
        before = _winners(theirs, profile, platform)
        for name, (path, key, value) in _winners(ours, profile, platform).items():
            if value != before[name][2]:
                yield f"{key} now comes from {path}, not {before[name][0]}"


def _winners(
    strongest_first: Sequence[RankedFile], profile: str, platform: str
) -> dict[str, tuple[str, str, str]]:
    """Return the path, spelling and value of each key. Spring takes a list whole from one file."""
    winners: dict[str, tuple[str, str, str]] = {}
    for file in reversed(strongest_first):
        for document in (
            spring_document
            for spring_document in file.documents
            if _may_apply(spring_document, profile, platform)
        ):
            whole: dict[str, list[tuple[str, str]]] = {}
            for key, value in document.properties.items():
                head = re.split(r"\[\d+\]", key)[0]
                whole.setdefault(head, []).append((key[len(head) :], str(value)))
            winners |= {relaxed(k): (file.path, k, str(sorted(v))) for k, v in whole.items()}
    return winners


def _may_apply(document: SpringDocument, profile: str, platform: str) -> bool:
    if document.platforms and platform not in document.platforms:
        return False
    try:
        return not document.condition or any(
            holds(condition, [profile]) for condition in document.condition
        )
    except InvalidArgumentError:
        # A placeholder may make the condition valid.
        return True
