"""Finds the differences between the two sides of one item. Pure.

Invariant: if either side is secret, the result has no value and no line of either side.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Literal, NamedTuple

from ssgovern.capabilities.configuration.content.difference import Diff, shown_difference
from ssgovern.capabilities.configuration.environments.keys import KeyValue, keys_of, syntax_of
from ssgovern.capabilities.configuration.environments.problems import KeyProblem
from ssgovern.errors import InvalidArgumentError

HIDDEN = "******"
_CREDENTIAL = re.compile(
    r"(pass(wor)?d|pwd|secret|token|credentials?|(access|api|private|secret).?key)$"
)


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

    @property
    def rank(self) -> int:
        """Orders items by urgency: 0 if the target lacks something, and 1 if it may."""
        ranks = (
            self.status == "missing" or self.missing,
            self.problem,
            self.status == "extra" or self.extra,
        )
        return next((rank for rank, applies in enumerate(ranks) if applies), len(ranks))


def differences(pairs: Sequence[tuple[str, ItemContent, ItemContent]]) -> list[ItemDifference]:
    """Compare each (group, source, target)."""
    return [_difference(*each) for each in pairs]


def _difference(group: str, source: ItemContent, target: ItemContent) -> ItemDifference:
    is_secret = source.is_secret or target.is_secret
    result = ItemDifference(group, source.name, "different", is_secret=is_secret)
    if source.content == target.content:
        return result._replace(status="same")
    sides = []
    for each, invalid in ((source, KeyProblem.INVALID_SOURCE), (target, KeyProblem.INVALID_TARGET)):
        syntax = syntax_of(each.name, each.type)
        try:
            sides.append(keys_of(syntax, each.content) if syntax else None)
        except InvalidArgumentError as error:
            # The parser's own message may quote a secret.
            sides.append(None)
            result = result._replace(
                problem=invalid(syntax=syntax, line=error.fields.get("line", 1))
            )
    ours, theirs = sides
    if ours is None or theirs is None:
        old, new = (each.content.replace(b"\r\n", b"\n") for each in (target, source))
        if old.rstrip(b"\n") == new.rstrip(b"\n"):
            return result._replace(status="same", problem="")
        return result if is_secret else result._replace(lines=shown_difference(old, new))

    def row(own: KeyValue | None, other: KeyValue | None) -> KeyDifference:
        values = (each and (HIDDEN if is_secret else _shown(each)) for each in (own, other))
        return KeyDifference(_encodable(next(filter(None, (own, other))).label), *values)

    missing = [row(each, None) for id_, each in ours.items() if id_ not in theirs]
    extra = [row(None, each) for id_, each in theirs.items() if id_ not in ours]
    both = ((each, theirs[id_]) for id_, each in ours.items() if id_ in theirs)
    changed = [row(own, other) for own, other in both if own.meaning != other.meaning]
    status: Literal["different", "same"] = "different" if missing or extra or changed else "same"
    return result._replace(status=status, missing=missing, extra=extra, changed=changed)


def _shown(key: KeyValue) -> str:
    """Return a value for display. Pipelines keep their logs, so passwords are always hidden."""
    owner = key.key
    lines = []
    for flat, value in key.entries:
        is_hidden = value and any(_CREDENTIAL.search(each.lower()) for each in (flat, owner))
        inner = flat.removeprefix(owner)
        lines.append((f"{inner}: " if inner else "") + (HIDDEN if is_hidden else value))
    return _encodable("\n".join(lines))


def _encodable(text: str) -> str:
    """Escape the halves of surrogate pairs, which JSON and properties can spell alone."""
    return text.encode(errors="backslashreplace").decode()
