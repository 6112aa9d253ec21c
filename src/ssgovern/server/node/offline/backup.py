"""Backs up the data directories of stopped nodes, and completes the manifest of any backup.

A directory is read by the node's normal recovery, but all writes stay in memory, so the directory
is unchanged. While a cluster node is stopped, there is no way to know which of its entries are
committed. The backup therefore includes the node's whole log, in order to miss no acknowledged
write. If the directories of several nodes of one cluster are given, the longest log of each shard
is used.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from ssgovern.core.registry.snapshot import capture, encode_chunks
from ssgovern.core.registry.state import ShardState
from ssgovern.core.storage.backup import BackupWriter, Manifest
from ssgovern.core.storage.overlay import OverlayDisk
from ssgovern.errors import ConfigError
from ssgovern.model import ORIGIN, ShardId
from ssgovern.runtime import Disk
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.membership.identity import Identity
from ssgovern.server.node.offline import markers
from ssgovern.server.node.offline.backup_access import AccessFound, write_access
from ssgovern.server.node.shards.recovery import OnRecovered, recover
from ssgovern.version import __version__

_SEGMENT_BYTES = 1 << 30

OnShard = Callable[[int, int], None]
"""Called with the number of finished shards and the total."""


class DirectoryRead(NamedTuple):
    """The content of a data directory, with all log entries applied."""

    identity: Identity
    states: list[ShardState]
    epoch_max: int


async def read_directory(
    root: Disk, wal: Disk, snapshots: Disk, on_progress: OnRecovered
) -> DirectoryRead:
    """Read a stopped node's directory without changing it.

    Raises ConfigError if it is not a data directory or has an unfinished repair, CorruptionError if
    it is damaged.
    """
    identity = identities.read(root)
    markers.check_finished(root, has_identity=True)
    lost = markers.read_damaged(root).shards
    found = await recover(
        OverlayDisk(wal),
        OverlayDisk(snapshots),
        identity.node_uuid,
        _SEGMENT_BYTES,
        on_progress,
        apply_all=True,
    )
    epochs = [*found.wal.promises.values(), *(state.position.epoch for state in found.states)]
    # Skip damaged shards: only a prefix of their log is left.
    states = [state for state in found.states if state.shard not in lost]
    return DirectoryRead(identity, states, max(epochs, default=0))


class BestCopies(NamedTuple):
    """The best copy of each shard among several directories of one cluster."""

    cluster_id: bytes
    states: list[ShardState]
    epoch_max: int
    clustered: bool
    directories: int


def longest_of(read: Sequence[DirectoryRead]) -> BestCopies:
    """Choose each shard's longest log. Raises ConfigError if the directories' clusters differ."""
    assert read, "at least one directory"
    first = read[0].identity
    best: dict[ShardId, ShardState] = {}
    for directory in read:
        identity = directory.identity
        if len(read) > 1 and not (
            identity.clustered and identity.cluster_id and identity.cluster_id == first.cluster_id
        ):
            raise ConfigError(
                "these data directories are not of nodes of one cluster: back each one up by itself"
            )
        for state in directory.states:
            known = best.get(state.shard)
            if state.position != ORIGIN and (known is None or known.position < state.position):
                best[state.shard] = state
    return BestCopies(
        first.cluster_id,
        [best[shard] for shard in sorted(best)],
        max(directory.epoch_max for directory in read),
        first.clustered,
        len(read),
    )


def source_of(found: BestCopies) -> str:
    """Describe the source of an offline backup and its limitations."""
    if not found.clustered:
        return "the data directory of a single node"
    of = "one node" if found.directories == 1 else f"{found.directories} nodes"
    return (
        f"the data directories of {of} of a cluster: may hold writes that were never "
        "acknowledged, and lacks what only other nodes had"
    )


async def write_states(
    writer: BackupWriter,
    found: BestCopies,
    access: AccessFound,
    taken_at_ms: int,
    on_shard: OnShard,
) -> Manifest:
    """Write the given shard states as a backup, and return its manifest."""
    await writer.begin()
    await write_access(writer, access)
    for number, state in enumerate(found.states):
        await writer.begin_shard(state.shard, state.position)
        for chunk in encode_chunks(capture(state)):
            await writer.add(chunk)
        writer.end_shard(state.instances)
        on_shard(number + 1, len(found.states))
    return await finish(
        writer,
        cluster_id=found.cluster_id,
        source=source_of(found),
        taken_at_ms=taken_at_ms,
        epoch_max=found.epoch_max,
        access_missing=access.missing,
        cluster=access.cluster,
    )


async def finish(
    writer: BackupWriter,
    *,
    cluster_id: bytes,
    source: str,
    taken_at_ms: int,
    epoch_max: int,
    access_missing: str,
    cluster: Mapping[str, object] | None = None,
    left_out: Iterable[str] = (),
) -> Manifest:
    """Complete a backup whose shards are all written."""
    highest = max((saved.position.epoch for saved in writer.saved), default=0)
    manifest = Manifest(
        writer.backup_id,
        taken_at_ms,
        cluster_id,
        source,
        f"ss-govern {__version__}",
        tuple(writer.saved),
        max(epoch_max, highest),
        cluster or {},
        writer.access,
        access_missing,
        tuple(sorted(left_out)),
    )
    await writer.finish(manifest)
    return manifest
