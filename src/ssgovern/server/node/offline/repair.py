"""Repairs a damaged data directory so that a node can start, keeping all salvageable data.

Every removed file is first copied to a `set-aside-…` folder. If entries may be lost:

- A **cluster node** keeps its epoch promises and the entries before the damage, and fetches the
  rest from its peers. `damaged.json` marks the log as incomplete until the controller has answered
  (ADR 9). If no peer has the shard, an operator can promote this incomplete copy
  (`cluster unclean`).
- A **single node** continues with the entries before the damage only if the operator accepts the
  loss. Clients may have seen later entries, so the node gets a new cluster id and higher epochs, as
  after a restore.
- A **candidate** with a damaged metadata log has lost its votes. It becomes an ordinary node, and
  can be added as a candidate again after it has been removed (`damaged.json`).

Crash-safe: new files are written next to the old ones, and then `repair.json` is written, which
lists the replacements. Until that file exists, no old file is changed. Once it exists, the repair
can be resumed any number of times, and the node refuses to start until the repair is finished.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.storage.files import (
    TEMPORARY_SUFFIX,
    create_durably,
    is_disk_full,
    pin_names,
    remove_if_there,
    storage_failed,
)
from ssgovern.core.storage.format import (
    LogEntry,
    SegmentHeader,
    encode_records,
    encode_segment_header,
    epoch_promise,
    salt_of,
)
from ssgovern.core.storage.reader import segment_name
from ssgovern.core.storage.salvage import Salvage
from ssgovern.core.storage.snapshot import LIST, list_shards
from ssgovern.errors import ConfigError, CorruptionError, DiskFullError
from ssgovern.model import SHARDS, ShardId
from ssgovern.runtime import Disk, Runtime
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.membership.identity import Identity
from ssgovern.server.node.offline import markers
from ssgovern.server.node.offline.markers import Damaged

METADATA = ("metadata", "metadata-snapshots")
_NEW = ".repaired"
_BATCH = 256
_COPY_BYTES = 1 << 20

OpenDisk = Callable[[str], Disk]


class Repaired(NamedTuple):
    """The result of a repair."""

    aside: str
    """The folder in the data directory that holds the removed files."""
    shards: tuple[ShardId, ...]
    """Shards that may have lost entries."""
    votes: bool
    refetched: bool
    """Whether the node will fetch `shards` from its peers, rather than leave them truncated."""


async def repair(
    open_disk: OpenDisk,
    data_dir: str,
    runtime: Runtime,
    found: Salvage,
    *,
    accept_loss: bool,
    metadata_damaged: bool,
) -> Repaired:
    """Repair the log and the snapshots of a data directory, and a candidate's metadata.

    Raises ConfigError if a single node lost data and `accept_loss` is false. After a DiskFullError,
    nothing has changed. After a StorageFailedError, the repair must be run again.
    """
    root = open_disk(data_dir)
    identity = identities.read(root)
    lost = tuple(ShardId(shard.shard) for shard in found.in_doubt())
    if lost and not identity.clustered and not accept_loss:
        raise ConfigError(
            f"{len(lost)} shards may have lost entries, and a single node has nowhere to fetch "
            "them from: --accept-loss continues with the remaining data; a backup may have more"
        )
    aside = f"set-aside-{runtime.wall_ms()}"
    removed: dict[str, list[str]] = {}
    renamed: dict[str, dict[str, str]] = {}
    changed = identity
    if found.is_damaged:
        if lost and not identity.clustered:
            changed = identity._replace(cluster_id=runtime.random_bytes(16))
        new = segment_name(found.sequence + 1)
        wal = open_disk(f"{data_dir}/wal")
        removed["wal"] = found.segments
        removed["snapshots"] = _snapshots_to_go(open_disk(f"{data_dir}/snapshots"), found)
        renamed["wal"] = {new + _NEW: new}
    if metadata_damaged:
        changed = changed._replace(candidate=False)
        for name in METADATA:
            removed[name] = open_disk(f"{data_dir}/{name}").names()
    await _keep_aside(open_disk, data_dir, aside, removed)
    if found.is_damaged:
        await create_durably(wal, new + _NEW, _new_log(found, identity))
    refetched = identity.clustered
    marked = Damaged(lost if refetched else (), votes=metadata_damaged)
    journal: dict[str, object] = {
        "set_aside": aside,
        "remove": removed,
        "rename": renamed,
        "damaged": {"shards": list(marked.shards), "votes": marked.votes},
        "cluster_id": changed.cluster_id.hex(),
        "candidate": changed.candidate,
    }
    await markers.write_marker(root, markers.REPAIRING, journal)
    await finish_repair(open_disk, data_dir)
    return Repaired(aside, lost, metadata_damaged, refetched)


async def finish_repair(open_disk: OpenDisk, data_dir: str) -> str:
    """Carry out the repair that is planned in `repair.json`. Repeating this is safe.

    Returns the folder that holds the removed files. Raises CorruptionError if the plan cannot be
    understood, and StorageFailedError if the disk fails.
    """
    root = open_disk(data_dir)
    journal = markers.read_marker(root, markers.REPAIRING)
    identity = identities.read(root)
    try:
        damaged = journal["damaged"]
        removed = journal["remove"]
        renamed = journal["rename"]
        changed = identity._replace(
            cluster_id=bytes.fromhex(str(journal["cluster_id"])),
            candidate=journal["candidate"] is True,
        )
        if not (
            isinstance(damaged, dict) and isinstance(removed, dict) and isinstance(renamed, dict)
        ):
            raise TypeError("no tables")
        lost = [ShardId(int(shard)) for shard in damaged["shards"]]
        votes = damaged["votes"] is True
    except (KeyError, TypeError, ValueError) as error:
        raise CorruptionError(
            f"not a valid repair plan: {error}", segment=markers.REPAIRING, offset=0, shard=None
        ) from error
    before = markers.read_damaged(root)
    shards = tuple(sorted({*before.shards, *lost}))
    await markers.write_damaged(root, Damaged(shards, votes=votes or before.votes))
    await identities.change(root, identity, changed)
    for directory in sorted({*removed, *renamed}):
        disk = open_disk(f"{data_dir}/{directory}")
        await _swap(disk, renamed.get(directory, {}), removed.get(directory, []))
    if "snapshots" in removed:
        # Write an empty snapshot list. Without any list, recovery would reject a log whose first
        # segments are gone.
        await list_shards(open_disk(f"{data_dir}/snapshots"), identity.node_uuid, ())
    await markers.remove_marker(root, markers.REPAIRING)
    return str(journal["set_aside"])


async def _swap(disk: Disk, renamed: dict[str, str], removed: Sequence[str]) -> None:
    try:
        names = disk.names()
        for source, target in sorted(renamed.items()):
            if source in names:
                await disk.rename(source, target)
        await disk.sync_directory()
        for name in removed:
            await remove_if_there(disk, name)
    except OSError as error:
        raise storage_failed("putting the repaired log in place", error) from error
    await pin_names(disk)


async def _keep_aside(
    open_disk: OpenDisk, data_dir: str, aside: str, removed: dict[str, list[str]]
) -> None:
    target = open_disk(f"{data_dir}/{aside}")
    for directory, names in sorted(removed.items()):
        source = open_disk(f"{data_dir}/{directory}")
        for name in names:
            await copy_file(source, target, name, f"{directory}.{name}")
    await create_durably(target, "README.json", [_story(removed)])


def _story(removed: dict[str, list[str]]) -> bytes:
    story = {
        "what": "files that a repair took out of the data directory, named by where they were",
        "files": removed,
    }
    return json.dumps(story, indent=2).encode()


def _snapshots_to_go(disk: Disk, found: Salvage) -> list[str]:
    bad = {snapshot.name for snapshot in found.bad_snapshots}
    # Remove the snapshot list too, because it is rewritten later.
    return [name for name in disk.names() if name == LIST or name in bad]


def _new_log(found: Salvage, identity: Identity) -> Iterator[bytes]:
    """Yield a segment with the salvaged entries and the epoch promises."""
    new_life = bool(found.in_doubt()) and not identity.clustered
    least = found.epoch_max + limits.EPOCH_JUMP if new_life else 0
    records: list[LogEntry] = []
    for shard in range(SHARDS):
        epoch = max(found.promises.get(shard, 0), least)
        if epoch:
            records.append(epoch_promise(shard, epoch))
    for left in found.shards:
        records += [
            LogEntry(record.shard, record.epoch, record.revision, record.body)
            for record in left.entries
        ]
    lsn = base_lsn = found.end_lsn
    salt = salt_of(identity.node_uuid)
    batches = [records[start : start + _BATCH] for start in range(0, len(records), _BATCH)]
    end_lsn = base_lsn
    for batch in batches:
        end_lsn += len(encode_records(batch, end_lsn, base_lsn, salt))
    header = SegmentHeader(identity.node_uuid, found.sequence + 1, base_lsn, end_lsn)
    yield encode_segment_header(header)
    for batch in batches:
        encoded = encode_records(batch, lsn, base_lsn, salt)
        lsn += len(encoded)
        yield encoded


async def copy_file(source: Disk, target: Disk, name: str, to: str) -> None:
    """Copy a file durably and atomically. Raises DiskFullError, StorageFailedError."""
    temporary = to + TEMPORARY_SUFFIX
    size, offset = source.size(name), 0
    try:
        await remove_if_there(target, temporary)
        await target.append(temporary, (b"",), sync=False)
        while offset < size and (piece := source.read(name, offset, _COPY_BYTES)):
            await target.append(temporary, (piece,), sync=False)
            offset += len(piece)
            await asyncio.sleep(0)
        await target.sync(temporary)
        await target.rename(temporary, to)
    except OSError as error:
        if is_disk_full(error):
            raise DiskFullError(f"no space left to keep {name} aside") from error
        raise storage_failed(f"keeping {name} aside", error) from error
    await pin_names(target)


async def forget_votes(open_disk: OpenDisk, data_dir: str, runtime: Runtime) -> Repaired:
    """Turn a candidate into an ordinary node: set its metadata log aside, and keep its shards.

    Use this for a candidate that was left out of a forced recovery. Raises ConfigError if the node
    is not a candidate.
    """
    identity = identities.read(open_disk(data_dir))
    if not identity.clustered or not identity.candidate:
        raise ConfigError("this is not the data directory of a candidate")
    nothing = Salvage([])
    return await repair(
        open_disk, data_dir, runtime, nothing, accept_loss=False, metadata_damaged=True
    )
