"""Decides whether a configuration item of the old registry may be copied into ours. Pure.

Invariant: the bridge overwrites content only if the bridge itself published that content.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from ssgovern.sdk.configuration.values import ConfigVersion


@dataclass(frozen=True, slots=True)
class OldItem:
    """An item read from the old registry. Its group and name are already translated to ours."""

    group: str
    name: str
    content: bytes = field(repr=False)
    type: str | None = None
    """The content type, or None to derive it from the item's name."""
    labels: Mapping[str, str] = field(default_factory=dict)
    is_secret: bool = False
    """Whether the old registry treats the item as encrypted, but has sent it in clear."""
    dropped_labels: tuple[str, ...] = ()
    """The labels that the copy must not have, even if an earlier copy had them."""

    @property
    def checksum(self) -> str:
        """The content's SHA-256, comparable with `ConfigVersion.checksum`."""
        return hashlib.sha256(self.content).hexdigest()


class ItemStep(Enum):
    """The next step for one item."""

    NONE = "none"
    CREATE = "create"
    UPDATE = "update"
    ADOPT = "adopt"
    """The contents are equal, but our version is not marked as a copy.

    Mark it, so that later changes in the old registry are copied.
    """
    CONFLICT = "conflict"


def comment_for(origin: str) -> str:
    """Return the comment that marks a version as copied from the old registry.

    The mark is a comment because later versions do not inherit comments. A version that someone
    else publishes afterwards therefore does not count as a copy.
    """
    return f"copied from {origin}"


def step_for(old: OldItem, ours: ConfigVersion | None, origin: str, *, on_trial: bool) -> ItemStep:
    """Decide what to do with an item of the old registry, given our current version of it.

    `ours` is None if we never had the item. It may also be a version that records a deletion.
    """
    if ours is None:
        return ItemStep.CREATE
    is_copy = ours.comment == comment_for(origin) and not ours.deleted and not on_trial
    if ours.checksum == old.checksum and not ours.deleted:
        if is_copy and old.is_secret and not ours.secret:
            return ItemStep.UPDATE
        return ItemStep.NONE if is_copy or on_trial else ItemStep.ADOPT
    return ItemStep.UPDATE if is_copy else ItemStep.CONFLICT
