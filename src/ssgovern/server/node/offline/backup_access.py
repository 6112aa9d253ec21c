"""Reads users, tokens, roles and cluster settings from a stopped node, for a backup.

Passwords and tokens are stored only as hashes. If the access state cannot be read, the backup
records why and continues, because the instances matter more.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState
from ssgovern.core.controller.access_codec import change_from_wire, change_to_wire
from ssgovern.core.storage.backup import Backup, BackupWriter
from ssgovern.core.storage.overlay import OverlayDisk
from ssgovern.errors import (
    ConfigError,
    CorruptionError,
    InvalidArgumentError,
    StorageFailedError,
    UnsupportedVersionError,
)
from ssgovern.server.node.access import store as access_store
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.offline.backup_settings import restored_cluster, settings_of
from ssgovern.server.node.offline.raft_recovery import inspect_candidate
from ssgovern.server.node.offline.repair import OpenDisk
from ssgovern.wire.codec import decode, encode
from ssgovern.wire.pb import access_pb2


class AccessFound(NamedTuple):
    """The users, tokens and roles that were read, or the reason why none could be."""

    state: AccessState | None
    missing: str = ""
    position: tuple[int, int] = (0, 0)
    """Term and index of the last entry in the metadata log that `state` was read from."""
    cluster: Mapping[str, object] | None = None
    """The candidates and settings in the same log, for the manifest."""


async def read_access(open_disk: OpenDisk, data_dir: str) -> AccessFound:
    """Read users, tokens and roles from a stopped node's directory without changing it.

    `open_disk` opens existing directories for reading.
    """
    identity = identities.read(open_disk(data_dir))
    try:
        if not identity.clustered:
            root = open_disk(data_dir)
            return AccessFound(access_store.load(root), cluster=restored_cluster(root))
        if not identity.candidate:
            return AccessFound(None, "only the directories of candidates have them")
        known = await inspect_candidate(lambda path: OverlayDisk(open_disk(path)), data_dir)
    except (ConfigError, CorruptionError, StorageFailedError, UnsupportedVersionError) as error:
        return AccessFound(None, f"they cannot be read: {error.message}")
    entries = known.recovered.entries
    term = entries[-1].term if entries else known.recovered.snapshot.term
    candidates = [node.id for node in known.state.nodes.values() if node.candidate]
    cluster = {**settings_of(known.state.settings), "candidates": sorted(candidates)}
    return AccessFound(known.state.access, position=(term, known.index), cluster=cluster)


def latest_of(found: Sequence[AccessFound]) -> AccessFound:
    """Given the results from several nodes, choose the one with the most recent metadata log."""
    there = [result for result in found if result.state is not None]
    return max(there, key=lambda result: result.position) if there else found[0]


async def write_access(writer: BackupWriter, found: AccessFound) -> None:
    """Add the users, tokens and roles, if found, to a backup in progress."""
    state = found.state
    if state is not None:
        await writer.add_access(
            encode(change_to_wire(state.whole())),
            users=len(state.users),
            tokens=len(state.tokens),
            roles=len(state.roles),
        )


def access_in(backup: Backup) -> AccessState | None:
    """Return a backup's users, tokens and roles, or None. Raises CorruptionError."""
    encoded = backup.access()
    if encoded is None:
        return None
    try:
        return EMPTY_ACCESS.changed(change_from_wire(decode(access_pb2.AccessChanged, encoded)))
    except InvalidArgumentError as error:
        raise CorruptionError(
            f"not users, tokens and roles: {error.message}", segment="backup", offset=0, shard=None
        ) from error
