"""Creates the data directory of a new node from a backup.

The original cluster may have kept running after the backup. The revisions, epochs and cached lists
that clients got from it must not be mistaken for current ones:
- The directory gets a **new cluster id**, so clients drop their positions and fetch whole lists.
- Every shard starts a **new epoch**. Take the backup's highest epoch or, if it is higher, the epoch
  with which a log created now would start. Then add `limits.EPOCH_JUMP`, which is more epochs than
  a cluster ever uses. So no epoch is reused, even by two nodes restored from one backup. The start
  of the epoch counts as an entry, so each shard advances one revision.

`restored.json` records the change. Instances that had an owner are restored as unclaimed
(`model/restores.py`). Users, tokens and roles go into the single node's access file, and from there
into any cluster that it founds, as do the cluster settings.

Crash-safe: until `node.json` exists, `restore.json` marks the directory as unusable. An interrupted
restore can be run again in the same directory.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.controller.access import AccessChange, AccessState, Role
from ssgovern.core.controller.rows import first_epoch
from ssgovern.core.registry.entries import StoredInstance, entry_of
from ssgovern.core.registry.snapshot import capture, encode_chunks, restore
from ssgovern.core.registry.state import ShardState
from ssgovern.core.storage.backup import Backup, Manifest, ShardSaved
from ssgovern.core.storage.files import TEMPORARY_SUFFIX, pin_names, remove_if_there, storage_failed
from ssgovern.core.storage.format import epoch_promise
from ssgovern.core.storage.snapshot import write_snapshot
from ssgovern.core.storage.wal import Wal
from ssgovern.errors import ConfigError, CorruptionError
from ssgovern.model import SHARDS, LogPosition, NodeId, ShardId
from ssgovern.model.restores import RESTORE_LEASE
from ssgovern.runtime import Disk, Runtime
from ssgovern.server.components import make_part
from ssgovern.server.health.restores import RESTORE_MARK
from ssgovern.server.node.access import store as access_store
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.membership.identity import Identity
from ssgovern.server.node.offline import markers
from ssgovern.server.node.offline.backup import OnShard
from ssgovern.server.node.offline.backup_access import access_in
from ssgovern.wire.codec import MALFORMED
from ssgovern.wire.pb import model_pb2


class Restored(NamedTuple):
    """The result of a restore."""

    identity: Identity
    epoch: int
    """The new epoch of every shard."""
    instances: int
    missing: tuple[ShardId, ...]
    """Shards that the backup does not have; they are empty."""
    access: AccessState | None
    """The restored users, tokens and roles; None if the backup has none."""
    held: Mapping[str, int]
    """By capability, how many things wait for an operator, such as unfinished transactions."""


async def restore_backup(
    backup: Backup,
    open_disk: Callable[[str], Disk],
    data_dir: str,
    node_id: NodeId,
    runtime: Runtime,
    on_shard: OnShard,
    current_access: AccessState | None = None,
) -> Restored:
    """Restore a backup into `data_dir`, as a new single node.

    `current_access` replaces the backup's users, tokens and roles.

    Raises ConfigError if the directory holds anything but an interrupted restore, CorruptionError
    if the backup is damaged (nothing is written), DiskFullError, StorageFailedError.
    """
    manifest = backup.manifest
    epoch = max(manifest.epoch_max, first_epoch(runtime.wall_ms())) + limits.EPOCH_JUMP
    if epoch > limits.EPOCH_MAX - limits.EPOCH_JUMP:
        raise ConfigError("the epochs of this backup cannot be raised any further")
    backup.verify()
    access = _saved_access(backup) if current_access is None else current_access
    root = open_disk(data_dir)
    wal_disk = open_disk(f"{data_dir}/wal")
    snapshot_disk = open_disk(f"{data_dir}/snapshots")
    await _begin(root, wal_disk, snapshot_disk, manifest.backup_id)
    identity = Identity(
        runtime.random_bytes(16), node_id, runtime.random_bytes(16), first_epoch=epoch
    )
    instances, held = 0, Counter[str]()
    for number, (saved, chunks) in enumerate(backup.shards()):
        state = state_of(saved, chunks)
        for name, part in state.parts.items():
            held[name] += part.on_backup_restored()
        _mark_unclaimed(state)
        began = LogPosition(epoch, saved.position.revision + 1)
        state.position = began
        # Forget the older epochs: their positions refer to the original cluster's log.
        state.epoch_starts = [began]
        pieces = encode_chunks(capture(state))
        await write_snapshot(snapshot_disk, identity.node_uuid, state.shard, began, pieces)
        instances += state.instances
        on_shard(number + 1, len(manifest.shards))
    wal = await Wal.recover(wal_disk, identity=identity.node_uuid, on_record=lambda _record: None)
    await wal.append([epoch_promise(shard, epoch) for shard in range(SHARDS)])
    await markers.write_marker(
        root,
        markers.RESTORED,
        {
            "backup_id": manifest.backup_id.hex(),
            "of_cluster": manifest.cluster_id.hex(),
            "taken_at_ms": manifest.taken_at_ms,
            "restored_at_ms": runtime.wall_ms(),
            "epoch_max_before": manifest.epoch_max,
            "epoch": epoch,
            "cluster": dict(manifest.cluster),
        },
    )
    if access:
        await access_store.save(root, access)
    await identities.create(root, identity)
    await markers.remove_marker(root, markers.RESTORING)
    there = {saved.shard for saved in manifest.shards}
    missing = tuple(ShardId(shard) for shard in range(SHARDS) if shard not in there)
    return Restored(identity, epoch, instances, missing, access, dict(+held))


def _saved_access(backup: Backup) -> AccessState | None:
    if not (access := access_in(backup)):
        return access
    # Nobody could repeat a logout, and no service depends on a login token.
    logins = tuple(
        replace(token, revoked=True) for token in access.tokens.values() if token.is_login
    )
    return with_restore_mark(access.changed(AccessChange(tokens=logins)), backup.manifest)


def with_restore_mark(access: AccessState, manifest: Manifest) -> AccessState:
    """Add the role by which `doctor` reports revived credentials until an admin confirms."""
    taken_at = datetime.fromtimestamp(manifest.taken_at_ms / 1000, UTC)
    return access.changed(AccessChange(roles=(Role(f"{RESTORE_MARK}{taken_at:%Y-%m-%d}", ()),)))


def _mark_unclaimed(state: ShardState) -> None:
    """Take instances from their owners. The state is then fit only to be written as a snapshot."""
    for service in state.services.values():
        for entry in list(service.instances.values()):
            if not all(map(_registers_again, service.owners_of(entry))):
                continue
            instance = model_pb2.Instance.FromString(entry.encoded)
            if instance.foreign.protocol == "consul":
                # Its leases are the sessions of locks, which their clients cannot register again.
                continue
            instance.ClearField("checks")
            instance.unhealthy, instance.failing = True, False
            instance.lease_ms = limits.RESTORE_GRACE_MS
            # `awaits_owners` tells later changes from the backup's by this revision.
            instance.revision = service.revision
            service.instances[entry.id] = entry_of(entry.key, instance, RESTORE_LEASE, b"")
            service.owners.pop(entry.id, None)


def _registers_again(owner: StoredInstance) -> bool:
    return bool(owner.session_id) and owner.lease_ms <= limits.RESTORE_LEASE_MS_MAX


def state_of(saved: ShardSaved, chunks: Iterator[bytes]) -> ShardState:
    """Decode one shard of a backup. Raises CorruptionError."""
    state = ShardState(ShardId(saved.shard), make_part)
    try:
        restore(state, saved.position, chunks)
    except MALFORMED as error:
        raise CorruptionError(
            f"not the state of a shard: {error}", segment="backup", offset=0, shard=saved.shard
        ) from error
    if state.instances != saved.instances:
        raise CorruptionError(
            f"{state.instances} instances, the manifest says {saved.instances}",
            segment="backup",
            offset=0,
            shard=saved.shard,
        )
    return state


async def _begin(root: Disk, wal: Disk, snapshots: Disk, backup_id: bytes) -> None:
    # The file that marks an unfinished restore is first written under a temporary name. Ignore that
    # temporary file: if nothing else exists, the restore never started.
    names = [name for name in root.names() if name != markers.RESTORING + TEMPORARY_SUFFIX]
    is_ours = markers.RESTORING in names and identities.FILE not in names
    if not is_ours and (names or wal.names() or snapshots.names()):
        raise ConfigError(
            "the data directory is not empty: a restore makes a new one and replaces nothing"
        )
    await markers.write_marker(root, markers.RESTORING, {"backup_id": backup_id.hex()})
    # Remove what an interrupted restore left behind: the access file, the log and the snapshots.
    # They cannot be reused: they may come from another backup, and they belong to a node identity
    # that was never saved.
    of_access = [access_store.FILE, access_store.FILE + TEMPORARY_SUFFIX]
    left = ((root, of_access), (wal, wal.names()), (snapshots, snapshots.names()))
    for disk, names in left:
        for name in names:
            try:
                await remove_if_there(disk, name)
            except OSError as error:
                raise storage_failed(f"removing {name}", error) from error
        await pin_names(disk)
