"""Decides in which direction an item flows, from both sides and their last agreement. Pure.

Invariant: a side is overwritten only if it still holds what both sides last agreed on.
"""

from __future__ import annotations

from dataclasses import replace
from enum import Enum

from ssgovern.bridges.migrate.nacos.values import ItemState

_MASS_DELETION = 10
_ATTRIBUTES = ("description", "app", "tags", "data_key", "grey")


class ItemFlow(Enum):
    """What to do with an item."""

    NONE = "none"
    IN = "in"
    OUT = "out"
    CONFLICT = "conflict"


def flow_of(agreed: ItemState | None, theirs: ItemState | None, ours: ItemState | None) -> ItemFlow:
    """Return the direction. None stands for an item that does not exist, or for no agreement."""
    if theirs == ours:
        is_exposed = theirs is not None and ours is not None and theirs.is_secret > ours.is_secret
        return ItemFlow.IN if is_exposed else ItemFlow.NONE
    if ours == agreed:
        return ItemFlow.IN
    # An item and its beta release take two writes, and a bridge may have stopped between them.
    is_item_known = regular(theirs) in (regular(agreed), regular(ours))
    if is_item_known and _beta(theirs) in (_beta(agreed), _beta(ours)):
        return ItemFlow.OUT if theirs is not None or agreed is None else ItemFlow.CONFLICT
    if agreed is None and theirs is not None and ours is not None and _lacks_only(ours, theirs):
        return ItemFlow.IN
    return ItemFlow.CONFLICT


def regular(state: ItemState | None) -> ItemState | None:
    """Return an item without its beta release."""
    return None if state is None else replace(state, grey=None)


def difference(theirs: ItemState | None, ours: ItemState | None) -> str:
    """Say how two unequal states differ, without quoting them."""
    if theirs is None or ours is None:
        return f"it is deleted in {'Nacos' if theirs is None else 'ss-govern'}"
    words = {"app": "application", "data_key": "data key", "grey": "beta release"}
    names = [
        field
        for field in ("content", *_ATTRIBUTES)
        if getattr(theirs, field) != getattr(ours, field)
    ]
    return f"they differ in {' and '.join(words.get(name, name) for name in names)}"


def is_mass_deletion(deleted: int, agreed: int) -> bool:
    """Whether so many of the agreed items are gone at once that a side may have lost its data."""
    return deleted >= _MASS_DELETION or (deleted > 1 and 2 * deleted > agreed)


def _beta(state: ItemState | None) -> object:
    return None if state is None else state.grey


def _lacks_only(ours: ItemState, theirs: ItemState) -> bool:
    """Whether ours is an earlier import of theirs, which did not carry all attributes."""
    return ours.content == theirs.content and all(
        not getattr(ours, name) or getattr(ours, name) == getattr(theirs, name)
        for name in _ATTRIBUTES
    )
