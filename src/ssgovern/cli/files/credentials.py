"""Chooses the users and tokens with which a restored node starts.

Invariant: a credential that was revoked after the backup works again only if the operator has
accepted that. The choice comes before the first start, because suspending all credentials
afterwards would stop the running services.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

from ssgovern.cli.components import CommandComponents
from ssgovern.cli.files.stopped import Stopped
from ssgovern.components import with_component
from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState
from ssgovern.core.registry.state import ShardState
from ssgovern.core.storage.backup import Backup, Manifest
from ssgovern.errors import ConfigError, CorruptionError
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.offline import markers
from ssgovern.server.node.offline.backup import longest_of
from ssgovern.server.node.offline.backup_access import access_in, latest_of, read_access
from ssgovern.server.node.offline.restore import state_of, with_restore_mark

CLOCKS_DIFFER_S = 60
_ACCEPT = "--revive-credentials"


async def current_access(
    backup: Backup, old_dirs: Sequence[Path], stopped: Stopped, *, may_revive: bool
) -> AccessState | None:
    """Return the users, tokens and roles of the old directories; None to use the backup's.

    Raises ConfigError if the restore could revive a credential, unless `may_revive` is set.
    """
    saved = access_in(backup)
    if not old_dirs:
        # Without users and tokens, a cluster goes back to those of `access.founding_file`.
        if not may_revive and (saved is None or saved or _revived_keys(backup, ())):
            raise ConfigError(
                "tokens, passwords, users and API keys that were revoked or changed after the"
                " backup would work again. Pass --access-from OLD_DATA_DIR to keep the current"
                f" users and tokens. If that directory is lost, pass {_ACCEPT}"
            )
        return None
    current = await _read(backup.manifest, saved or EMPTY_ACCESS, old_dirs, stopped)
    if not (names := _revived_keys(backup, ())):
        return current
    try:
        read = [await stopped.read_directory(path, lambda _progress: None) for path in old_dirs]
        names, why = _revived_keys(backup, longest_of(read).states), "have revoked or lack"
    except (ConfigError, CorruptionError) as error:
        why = f"cannot be checked for ({error.message})"
    if names and not may_revive:
        raise ConfigError(
            f"the backup has API keys that the old directories {why}, of these consumers:"
            f" {', '.join(names)}. Pass {_ACCEPT} too, and revoke these keys after the start"
        )
    return with_restore_mark(current, backup.manifest) if names and current else current


async def _read(
    manifest: Manifest, saved: AccessState, old_dirs: Sequence[Path], stopped: Stopped
) -> AccessState:
    found = []
    for path in old_dirs:
        root = stopped.open_existing(path)
        # An earlier restore has given the cluster a new id.
        is_ours = identities.read(root).cluster_id == manifest.cluster_id
        if not is_ours and markers.RESTORED not in root.names():
            raise ConfigError(f"{path} is not of the cluster that the backup was taken from")
        found.append(await read_access(lambda name: stopped.look_into(Path(name)), str(path)))
    latest = latest_of(found)
    if latest.state is None:
        raise ConfigError(f"--access-from found no users and tokens: {latest.missing}")
    before_ms = manifest.taken_at_ms - CLOCKS_DIFFER_S * 1000
    if missed := next(_missed_changes(latest.state, saved, before_ms), ""):
        raise ConfigError(
            f"--access-from is older than the backup, and lacks a change of {missed}: name the"
            " data directory of the node that stopped last"
        )
    return latest.state


def _missed_changes(old: AccessState, saved: AccessState, before_ms: int) -> Iterator[str]:
    """Name what shows that a node had stopped, or was cut off, when the backup was taken."""
    if saved and not old:
        yield "access control"
    for name, user in old.users.items():
        later = saved.users.get(name)
        was_removed = saved and later is None and 0 < user.created_at_ms < before_ms
        if was_removed or (later is not None and later.login_stamp > user.login_stamp):
            yield f"user {name}"
    for id_, token in old.tokens.items():
        if id_ in saved.tokens and saved.tokens[id_].revoked and not token.revoked:
            yield f"token {id_}"


def _revived_keys(backup: Backup, current: Sequence[ShardState]) -> list[str]:
    return [
        name
        for _, revived in with_component(CommandComponents, lambda part: part.revived_keys)
        for name in revived((state_of(*shard) for shard in backup.shards()), current)
    ]
