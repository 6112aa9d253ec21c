"""Compares the items of two places, for the command and the console.

Invariants: only items whose checksums differ are read. An item that the caller may not read on one
side is reported as unknown, never as missing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import NamedTuple

from ssgovern.capabilities.configuration.environments.differences import ItemContent, ItemDifference
from ssgovern.capabilities.configuration.environments.problems import KeyProblem
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    PermissionDeniedError,
    SsGovernError,
)
from ssgovern.model.namespaces import NAMESPACES_GROUP
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.sdk.configuration.values import ConfigVersion

_BATCH_ITEMS_MAX, _BATCH_BYTES_MAX = 64, 256 << 10

Pairs = Sequence[tuple[str, ItemContent, ItemContent]]
_Name = tuple[str, str]
"""An item's group and name in the source."""


class Place(NamedTuple):
    """One side: a namespace, a group or an item, as the caller may read it."""

    namespace: str
    group: str
    """Empty for all groups."""
    name: str
    """Empty for all items."""
    items: Configuration
    read: Callable[[str, str], Awaitable[ConfigVersion]]
    """Returns the present version of a group's item, with its content even if that is secret."""


class Comparison(NamedTuple):
    """The items that differ, the most urgent first."""

    items: list[ItemDifference]
    same: int
    """The number of equal items. Those that only spell a key differently are also in `items`."""

    @property
    def counts(self) -> dict[str, int]:
        """The numbers of items that the target lacks something of or that differ, and of keys."""
        lacking = sum(item.rank == 0 for item in self.items)
        other = sum(item.status != "same" for item in self.items) - lacking
        kinds = "missing", "extra", "changed", "respelled"
        keys = {kind: sum(len(getattr(item, kind)) for item in self.items) for kind in kinds}
        return {"lacking": lacking, "other": other, **keys}


async def compare(
    source: Place,
    target: Place,
    differences: Callable[[Pairs], Awaitable[list[ItemDifference]]],
    bytes_max: int | None = None,
) -> Comparison:
    """Compare two places. `differences` runs the function of that name, here or in a worker."""
    if source[:3] == target[:3]:
        raise InvalidArgumentError(KeyProblem.SAME_PLACE(), field="to")
    ours, listed = await _listed(source), await _listed(target)
    theirs = {
        (source.group or group, source.name or name): version
        for (group, name), version in listed.items()
    }
    names = sorted({*ours, *theirs})
    if not names:
        raise NotFoundError(KeyProblem.NOTHING(), command="compare")
    sizes = {
        name: sum(side[name].size_bytes for side in (ours, theirs) if name in side)
        for name in names
        if not _is_equal(ours.get(name), theirs.get(name))
    }
    if bytes_max is not None and sum(sizes.values()) > bytes_max:
        raise LimitExceededError(KeyProblem.TOO_LARGE(mib=bytes_max >> 20), limit=bytes_max)
    found: list[ItemDifference] = []
    for batch in _batches(sizes):
        async with asyncio.TaskGroup() as tasks:
            reads = {
                name: [tasks.create_task(_read(place, *name)) for place in (source, target)]
                for name in batch
            }
        pairs = []
        for (group, name), sides in reads.items():
            own, other = (task.result() for task in sides)
            if isinstance(own, ItemContent) and isinstance(other, ItemContent):
                pairs.append((group, own, other))
            else:
                is_secret = (group, name) in ours and ours[group, name].secret
                found.append(
                    _without_contents(group, name, own, other)._replace(is_secret=is_secret)
                )
        found += await differences(pairs)
    found = [
        difference
        for difference in found
        if difference.status != "same" or difference.respelled or difference.reordered
    ]
    found.sort(key=lambda difference: (difference.rank, difference.group, difference.name))
    return Comparison(found, len(names) - sum(difference.status != "same" for difference in found))


async def _listed(place: Place) -> dict[_Name, ConfigVersion]:
    groups = [place.group] if place.group else set(await place.items.groups()) - {NAMESPACES_GROUP}
    return {
        (group, item.name): item.version
        for group in sorted(groups)
        for item in await place.items.items(place.name, group=group)
        if place.name in ("", item.name)
    }


def _is_equal(own: ConfigVersion | None, other: ConfigVersion | None) -> bool:
    if own is None or other is None or own.secret or other.secret:
        return False
    return own.checksum == other.checksum


def _batches(sizes: dict[_Name, int]) -> Iterator[list[_Name]]:
    batch: list[_Name] = []
    filled_bytes = 0
    for name, size_bytes in sizes.items():
        if len(batch) == _BATCH_ITEMS_MAX or filled_bytes > _BATCH_BYTES_MAX:
            yield batch
            batch, filled_bytes = [], 0
        batch.append(name)
        filled_bytes += size_bytes
    yield batch


async def _read(place: Place, group: str, name: str) -> ItemContent | SsGovernError:
    try:
        version = await place.read(place.group or group, place.name or name)
    except SsGovernError as error:
        return error
    return ItemContent(place.name or name, version.type, version.content or b"", version.secret)


def _without_contents(
    group: str, name: str, own: ItemContent | SsGovernError, other: ItemContent | SsGovernError
) -> ItemDifference:
    errors = [outcome for outcome in (own, other) if isinstance(outcome, SsGovernError)]
    for error in errors:
        if not isinstance(error, NotFoundError | PermissionDeniedError):
            raise error
    if isinstance(other, NotFoundError):
        return ItemDifference(group, name, "same" if isinstance(own, NotFoundError) else "missing")
    if isinstance(own, NotFoundError):
        return ItemDifference(group, name, "extra")
    right = errors[0].fields.get("action", "config-read")
    return ItemDifference(group, name, "unknown", problem=KeyProblem.DENIED(right))
