"""Makes releases atomic for a program: it uses all versions of a release or none. Pure.

A release publishes several items, called its members. Each of its versions lists all the members,
each with the log position at which it was prepared for the release.

Before the program may use such a version, the client's copy of every member must have caught up. A
copy is behind if it is older than the listed position, or is still marked as prepared for the
release. Any other copy already reflects the release or a later change, even if it shows the item as
deleted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from ssgovern.model import LogPosition
from ssgovern.sdk.configuration.values import ConfigMember, ConfigVersion


class ItemState(NamedTuple):
    """The state of an item at a log position of its shard."""

    version: ConfigVersion | None
    at: LogPosition
    waits_for: str = ""
    """Name of the release that the item is prepared for, if any."""


def usable(
    used: Mapping[str, ItemState],
    pending: Mapping[str, ItemState],
    is_followed: Callable[[str], bool],
) -> dict[str, ItemState]:
    """Return the pending states that a program can switch to without seeing a partial release.

    If the program does not follow an item (`is_followed` returns False), the rest of the release
    does not wait for that item.
    """
    candidates = dict(pending)

    def is_incomplete(name: str) -> bool:
        state, before = candidates[name], used.get(name)
        is_new = before is None or before.version != state.version
        return is_new and any(missing_members(state, used, candidates, is_followed))

    while incomplete := [name for name in candidates if is_incomplete(name)]:
        # Holding back these items can make another release incomplete, so check again.
        for name in incomplete:
            del candidates[name]
    return candidates


def missing_members(
    state: ItemState,
    used: Mapping[str, ItemState],
    candidates: Mapping[str, ItemState],
    is_followed: Callable[[str], bool],
) -> Iterator[ConfigMember]:
    """Yield the items that must still arrive before the program may use the version in `state`.

    They are the members of that version's release that the program follows and does not have yet.
    """
    release = None if state.version is None else state.version.release
    if release is None:
        return
    for member in release.members:
        if is_followed(member.item):
            known = candidates.get(member.item) or used.get(member.item)
            if known is None or known.at < member.prepared_at or known.waits_for == release.name:
                yield member
