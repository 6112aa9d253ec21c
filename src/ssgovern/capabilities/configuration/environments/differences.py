"""Finds the differences between the two sides of one item. Pure.

Invariants: if either side is secret, the result has no value and no line of either side. Otherwise
passwords are hidden before anything is marked or shortened, because pipelines keep their logs.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import starmap
from typing import Literal, NamedTuple

from ssgovern.capabilities.configuration.content.difference import Diff, previewed_difference
from ssgovern.capabilities.configuration.content.inline_diff import Marked, marked
from ssgovern.capabilities.configuration.environments.keys import (
    KeyValue,
    keys_of,
    path_of,
    spelling_of,
    syntax_of,
)
from ssgovern.capabilities.configuration.environments.ordering import misplaced
from ssgovern.capabilities.configuration.environments.problems import KeyProblem
from ssgovern.errors import InvalidArgumentError
from ssgovern.model.passwords import HIDDEN, is_credential, passwords_in, without_passwords


class ItemContent(NamedTuple):
    """One side of an item."""

    name: str
    type: str
    content: bytes
    is_secret: bool


class KeyDifference(NamedTuple):
    """A key with its values as they may be shown; None where it is absent."""

    key: str
    source: str | None
    target: str | None


class ItemDifference(NamedTuple):
    """How an item differs. `missing` means that the target lacks it, and `extra` the source."""

    group: str
    name: str
    status: Literal["missing", "extra", "different", "same", "unknown"]
    missing: Sequence[KeyDifference] = ()
    extra: Sequence[KeyDifference] = ()
    changed: Sequence[KeyDifference] = ()
    lines: Diff | None = None
    """From the target to the source, if the item was compared by line."""
    is_secret: bool = False
    problem: str = ""
    """Why it is unknown whether keys are missing."""
    respelled: Sequence[KeyDifference] = ()
    """Keys that count as one, with each side's spelling. They leave the status `same`."""
    marks: Sequence[tuple[Marked, Marked]] = ()
    """The two values of each of `changed`, with their differences marked."""
    reordered: Sequence[str] = ()
    """Keys of a map that are on the other side of a pattern. They leave the status `same`."""
    hidden_changed: Sequence[str] = ()
    """The keys of `changed` that differ in a password."""

    @property
    def rank(self) -> int:
        """Orders items by urgency: 0 if the target lacks something, and 1 if it may."""
        ranks = (
            self.status == "missing" or self.missing,
            self.problem,
            self.status == "extra" or self.extra,
            self.status != "same",
        )
        return next((rank for rank, applies in enumerate(ranks) if applies), len(ranks))


def differences(pairs: Sequence[tuple[str, ItemContent, ItemContent]]) -> list[ItemDifference]:
    """Compare each (group, source, target)."""
    return [_difference(*pair) for pair in pairs]


def _difference(group: str, source: ItemContent, target: ItemContent) -> ItemDifference:
    is_secret = source.is_secret or target.is_secret
    result = ItemDifference(group, source.name, "different", is_secret=is_secret)
    if source.content == target.content:
        return result._replace(status="same")
    sides = []
    for content, invalid in (
        (source, KeyProblem.INVALID_SOURCE),
        (target, KeyProblem.INVALID_TARGET),
    ):
        syntax = syntax_of(content.name, content.type)
        try:
            sides.append(keys_of(syntax, content.content) if syntax else None)
        except InvalidArgumentError as error:
            # The parser's own message may quote a secret.
            sides.append(None)
            result = result._replace(
                problem=invalid(syntax=syntax, line=error.fields.get("line", 1))
            )
    ours, theirs = sides
    if ours is None or theirs is None:
        old, new = (content.content.replace(b"\r\n", b"\n") for content in (target, source))
        if old.rstrip(b"\n") == new.rstrip(b"\n"):
            return result._replace(status="same", problem="")
        return result if is_secret else result._replace(lines=previewed_difference(old, new))

    def row(own: KeyValue | None, other: KeyValue | None) -> KeyDifference:
        values = (
            attribute and (HIDDEN if is_secret else _shown(attribute)) for attribute in (own, other)
        )
        return KeyDifference(_encodable(next(filter(None, (own, other))).label), *values)

    missing = [row(attribute, None) for id_, attribute in ours.items() if id_ not in theirs]
    extra = [row(None, attribute) for id_, attribute in theirs.items() if id_ not in ours]
    both = [(attribute, theirs[id_]) for id_, attribute in ours.items() if id_ in theirs]
    changed = [row(own, other) for own, other in both if own.meaning != other.meaning]
    status: Literal["different", "same"] = "different" if missing or extra or changed else "same"
    return result._replace(
        status=status,
        missing=missing,
        extra=extra,
        changed=changed,
        respelled=[*filter(None, starmap(_respelled, both))],
        reordered=[*map(_encodable, dict.fromkeys(misplaced(ours, theirs).values()))],
        marks=[marked(difference.source or "", difference.target or "") for difference in changed],
        hidden_changed=[
            _encodable(own.label) for own, other in both if _passwords(own) != _passwords(other)
        ],
    )


def _respelled(own: KeyValue, other: KeyValue) -> KeyDifference | None:
    """Spring binds both spellings to one field, but keeps them apart as the keys of a map."""
    theirs = {path_of(flat): flat for flat, _ in ((other.key, ""), *other.entries)}
    for flat, _ in ((own.key, ""), *own.entries):
        if spelling_of(flat) != spelling_of(spelled := theirs.get(path_of(flat), flat)):
            return KeyDifference(*map(_encodable, (own.label, flat, spelled)))
    return None


def _shown(key: KeyValue) -> str:
    """Return a value for display."""
    owner = key.key
    lines = []
    for flat, value in key.entries:
        is_hidden = value and (is_credential(flat) or is_credential(owner))
        inner = flat.removeprefix(owner)
        lines.append(
            (f"{inner}: " if inner else "") + (HIDDEN if is_hidden else without_passwords(value))
        )
    return _encodable("\n".join(lines))


def _passwords(key: KeyValue) -> list[str]:
    """Return the parts of a value that `_shown` hides."""
    return [
        password
        for flat, value in key.entries
        for password in (
            [value] if is_credential(flat) or is_credential(key.key) else passwords_in(value)
        )
    ]


def _encodable(text: str) -> str:
    """Escape the halves of surrogate pairs, which JSON and properties can spell alone."""
    return text.encode(errors="backslashreplace").decode()
