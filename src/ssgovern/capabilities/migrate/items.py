"""Decides whether a configuration item of the old registry may be copied into ours. Pure.

Invariant: the bridge overwrites content only if the bridge itself published that content.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from ssgovern.capabilities.configuration.sdk.values import ConfigVersion


@dataclass(frozen=True, slots=True)
class OldItem:
    """An item of the old registry, under the names that it has in ours."""

    group: str
    name: str
    content: bytes = field(repr=False)
    type: str | None = None
    """None: the type follows from the name."""
    labels: Mapping[str, str] = field(default_factory=dict)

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
    """Both sides are equal again: mark our version as a copy, so that later changes are copied."""
    CONFLICT = "conflict"


def comment_for(origin: str) -> str:
    """Return the comment that marks a version as a copy.

    The mark is a comment because later versions do not inherit comments.
    """
    return f"copied from {origin}"


def step_for(old: OldItem, ours: ConfigVersion | None, origin: str, *, on_trial: bool) -> ItemStep:
    """Compare an old item with our present version, which may be a deletion."""
    if ours is None:
        return ItemStep.CREATE
    is_copy = ours.comment == comment_for(origin) and not ours.deleted and not on_trial
    if ours.checksum == old.checksum and not ours.deleted:
        return ItemStep.NONE if is_copy or on_trial else ItemStep.ADOPT
    return ItemStep.UPDATE if is_copy else ItemStep.CONFLICT
