"""Marker files in a data directory, for unfinished operations and unreported damage.

They are stored next to `node.json` and written atomically.

- `restore.json`: a restore has begun; the directory is unusable until `node.json` exists.
- `restored.json`: the source of the data, and how far its epochs were raised.
- `repair.json`: a repair may be half done and must be finished first.
- `damaged.json`: data loss not yet reported to the cluster (ADR 9).
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass

from ssgovern.core.storage.files import create_durably, pin_names, remove_if_there, storage_failed
from ssgovern.errors import ConfigError, CorruptionError
from ssgovern.model import SHARDS, ShardId
from ssgovern.runtime import Disk

RESTORING = "restore.json"
RESTORED = "restored.json"
REPAIRING = "repair.json"
DAMAGED = "damaged.json"


@dataclass(frozen=True, slots=True)
class Damaged:
    """Data loss that a node has not yet reported to its cluster."""

    shards: tuple[ShardId, ...] = ()
    """The shards whose copy on this node is incomplete.

    The node must fetch them from other nodes before it may become their primary.
    """
    votes: bool = False
    """Whether the node lost its Raft state.

    If it did, it can vote again only after it has been removed and added back.
    """

    def __bool__(self) -> bool:
        return bool(self.shards) or self.votes


async def write_marker(disk: Disk, name: str, fields: Mapping[str, object]) -> None:
    """Write a marker file durably. Raises DiskFullError, StorageFailedError."""
    await create_durably(disk, name, [json.dumps(fields, indent=2).encode()])


def read_marker(disk: Disk, name: str) -> dict[str, object]:
    """Return a marker file's fields. Raises CorruptionError if it is malformed."""
    try:
        fields = json.loads(disk.read(name))
    except ValueError as error:
        raise CorruptionError(
            f"not a valid marker file: {error}", segment=name, offset=0, shard=None
        ) from error
    if not isinstance(fields, dict):
        raise CorruptionError("not a valid marker file", segment=name, offset=0, shard=None)
    return fields


async def remove_marker(disk: Disk, name: str) -> None:
    """Remove a marker file durably, if it exists. Raises StorageFailedError."""
    try:
        await remove_if_there(disk, name)
    except OSError as error:
        raise storage_failed(f"removing {name}", error) from error
    await pin_names(disk)


def check_finished(disk: Disk, *, has_identity: bool) -> None:
    """Raise ConfigError if the directory has an unfinished repair or restore."""
    names = disk.names()
    if REPAIRING in names:
        raise ConfigError(
            "a repair of the data directory was not finished: run `ss-govern fsck --repair` again"
        )
    if RESTORING in names and not has_identity:
        raise ConfigError(
            "a restore into the data directory was not finished: run `ss-govern restore` again"
        )


def read_damaged(disk: Disk) -> Damaged:
    """Return the unreported data loss. Raises CorruptionError."""
    if DAMAGED not in disk.names():
        return Damaged()
    fields = read_marker(disk, DAMAGED)
    shards = fields.get("shards", [])
    votes = fields.get("votes", False)
    sane = (
        isinstance(shards, list)
        and all(type(shard) is int and 0 <= shard < SHARDS for shard in shards)
        and type(votes) is bool
    )
    if not sane:
        raise CorruptionError("not a valid marker file", segment=DAMAGED, offset=0, shard=None)
    assert isinstance(shards, list), "checked above"
    return Damaged(tuple(map(ShardId, sorted(shards))), votes=votes is True)


async def write_damaged(disk: Disk, damaged: Damaged) -> None:
    """Record the data loss durably, or remove the file if there is none."""
    if damaged:
        fields = {"shards": list(damaged.shards), "votes": damaged.votes}
        await write_marker(disk, DAMAGED, fields)
    else:
        await remove_marker(disk, DAMAGED)
