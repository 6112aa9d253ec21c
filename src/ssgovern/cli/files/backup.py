"""`backup` and `restore`: save all shards to one file, and create a data directory from it."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import click

from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.files.credentials import CLOCKS_DIFFER_S, current_access
from ssgovern.cli.files.stopped import Stopped
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import Cell, bytes_text, counted, print_facts, print_json
from ssgovern.cli.progress import ProgressLine
from ssgovern.core.controller.access import EMPTY_ACCESS
from ssgovern.core.controller.access_codec import change_from_wire
from ssgovern.core.storage.backup import Backup, BackupWriter, Manifest, remove_leftovers
from ssgovern.errors import (
    ConfigError,
    DiskFullError,
    InvalidArgumentError,
    NotFoundError,
    PermissionDeniedError,
    Retry,
    SsGovernError,
)
from ssgovern.model import SHARDS, NodeId
from ssgovern.runtime.container import check_writable
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.sdk.client.admin.all_nodes import ask_nodes, split_errors
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.values import ClusterStatus
from ssgovern.server.health.restores import RESTORE_MARK
from ssgovern.server.node.config.processes import directory_of, find_directories
from ssgovern.server.node.offline.backup import finish, longest_of, write_states
from ssgovern.server.node.offline.backup_access import (
    AccessFound,
    latest_of,
    read_access,
    write_access,
)
from ssgovern.server.node.offline.backup_settings import as_flags, settings_in, settings_of
from ssgovern.server.node.offline.restore import restore_backup
from ssgovern.server.node.shards.recovery import StartProgress
from ssgovern.wire.pb import health_pb2

_SHARD_TIMEOUT_S = 60.0
"""How long to retry a shard that is moving or has no primary before the backup fails."""
_RETRY_PAUSE_S = 0.2
_ALSO_IN_IT = "overrides, configuration, rules, consumers, silences, rollouts"
_OPTIONAL = ("transactions",)
"""A backup that may not read these still saves everything else."""
_NO_TRANSACTIONS = (
    "transactions are NOT in it: that takes the right transactions-read, as the role"
    " transactions-operator has it"
)
_REPORT_S = 5.0
_NOT_IN_IT = "configuration files, certificates, keys, the cluster secret, audit files, telemetry"

_BACKUP_HELP = """\b
Examples:
  ss-govern backup monday.ssgb                          of a running node or cluster
  ss-govern backup monday.ssgb --server 10.0.0.1:7420
  ss-govern backup monday.ssgb --data-dir ss-govern-data        of a stopped node
  ss-govern backup all.ssgb --data-dir n1 --data-dir n2         of several nodes of a cluster
  ss-govern backup monday.ssgb --verify                 read it back, change nothing
Each shard is a snapshot at one committed revision; shards are read at different times.
Users, tokens and roles are included if you have the admin right, with passwords and
tokens as hashes. Only its owner can read the file. An existing file is never overwritten.
Transactions are included if you have the right transactions-read.
If the backup lacks either, or a shard, the file is kept and the exit code is 1.
A node with backup.dir writes such a backup itself every day.
"""

_RESTORE_HELP = """\b
Examples:
  ss-govern restore monday.ssgb --data-dir new-data --access-from old-data
  ss-govern restore monday.ssgb --data-dir new-data --revive-credentials    old-data is lost
  ss-govern server --data-dir new-data
Creates the data directory of a single node, which you can then grow into a cluster. It
gets a new cluster id and new epochs, so that clients treat their cached state as stale.
Unless the backup has no credentials, you must choose one of the two options above.
Instances are unhealthy until their processes register again, and expire after a minute.
Meanwhile, subscribers keep the instances that they had.
"""


@click.command(epilog=_BACKUP_HELP)
@click.argument("file", metavar="FILE", type=click.Path(path_type=Path))
@click.option(
    "-d",
    "--data-dir",
    "data_dirs",
    multiple=True,
    type=click.Path(path_type=Path),
    help="Read a stopped node's data directory; repeat for several nodes of one cluster.",
)
@click.option("--verify", is_flag=True, help="Verify the existing backup FILE and summarize it.")
@click.option(
    "--accept",
    multiple=True,
    type=click.Choice(("no-users", "no-transactions", "missing-shards")),
    help="Succeed although the backup has this gap. Repeatable.",
)
@client_command
async def backup(
    target: Target, file: Path, data_dirs: tuple[Path, ...], verify: bool, accept: tuple[str, ...]
) -> int:
    """Back up a node or cluster to FILE."""
    with_progress = ProgressLine(sys.stderr)
    stopped = Stopped()
    began_s = time.monotonic()
    try:
        if verify:
            found = open_backup(stopped, file)
            found.verify()
            manifest, size_bytes = found.manifest, found.size_bytes
        else:
            manifest, size_bytes = await _write(
                target, file, data_dirs, accept, stopped, with_progress
            )
    finally:
        with_progress.end()
        await stopped.close()
    if target.json:
        print_json({"file": str(file), "bytes": size_bytes, **manifest.document()})
        if manifest.access is None:
            click.echo(access_text(manifest), err=True)
        if manifest.left_out:
            click.echo(_NO_TRANSACTIONS, err=True)
    else:
        facts = facts_of(file, manifest, size_bytes)
        facts["verified" if verify else "took"] = f"{time.monotonic() - began_s:.1f} s"
        print_facts(facts)
    if not verify and (gaps := _gaps_of(manifest, accept)):
        options = " ".join(f"--accept {gap}" for gap in gaps)
        click.echo(
            f"Error: {file} is a partial backup. If you intend this, pass {options}", err=True
        )
        return EXIT_FAILED
    return EXIT_OK


def _gaps_of(manifest: Manifest, accepted: tuple[str, ...]) -> list[str]:
    """Return the code of each part that a backup lacks, unless it is accepted."""
    lacks = {
        "no-users": manifest.access is None,
        "no-transactions": bool(manifest.left_out),
        "missing-shards": len(manifest.shards) < SHARDS,
    }
    return [code for code, is_lacking in lacks.items() if is_lacking and code not in accepted]


def open_backup(stopped: Stopped, file: Path) -> Backup:
    """Open a backup. Raises ConfigError if there is none."""
    if not file.is_file():
        raise ConfigError(f"there is no backup {file}")
    return Backup(stopped.look_into(file.parent), file.name)


def facts_of(file: Path, manifest: Manifest, size_bytes: int) -> dict[str, str | Cell]:
    """Return a backup's summary as labelled values."""
    taken = datetime.fromtimestamp(manifest.taken_at_ms / 1000, UTC)
    missing = SHARDS - len(manifest.shards)
    return {
        "backup": f"{file}, {bytes_text(size_bytes)}",
        "taken": f"{taken:%Y-%m-%d %H:%M:%S} UTC",
        "of": f"{manifest.source}, cluster {manifest.cluster_id.hex() or '(none)'}",
        "shards": Cell(f"{len(manifest.shards)} of {SHARDS}", "warn" if missing else ""),
        "instances": f"{manifest.instances:,}",
        "access": Cell(access_text(manifest), "warn" if manifest.access is None else ""),
        "settings": as_flags(settings_in(manifest.cluster))
        or "none: only a cluster's candidates have cluster settings",
        "also in it": _ALSO_IN_IT if manifest.left_out else f"{_ALSO_IN_IT}, transactions",
        **({"left out": Cell(_NO_TRANSACTIONS, "warn")} if manifest.left_out else {}),
        "not in it": _NOT_IN_IT,
    }


def access_text(manifest: Manifest) -> str:
    """Summarize a backup's users, tokens and roles, or explain why they are missing."""
    saved = manifest.access
    if saved is None:
        why = manifest.access_missing or "an older version took the backup"
        return f"users, tokens and roles are NOT in it: {why}"
    if not saved.users and not saved.tokens:
        return "no users or tokens"
    counts = ((saved.users, "user"), (saved.tokens, "token"), (saved.roles, "role"))
    return ", ".join(counted(*count) for count in counts)


async def _write(
    target: Target,
    file: Path,
    data_dirs: tuple[Path, ...],
    accepted: tuple[str, ...],
    stopped: Stopped,
    line: ProgressLine,
) -> tuple[Manifest, int]:
    if not file.parent.is_dir():
        raise ConfigError(f"there is no directory {file.parent}")
    if file.exists():
        raise ConfigError(f"{file} already exists; choose another file")
    check_writable(file.parent)
    runtime = stopped.runtime
    disk = stopped.open_for_backup(file.parent)
    await remove_leftovers(disk, disk.is_being_written)
    writer = BackupWriter(disk, file.name, runtime.random_bytes(16))
    try:
        if data_dirs:
            manifest = await _of_directories(data_dirs, writer, stopped, line)
        else:
            async with connected(target) as registry:
                manifest = await back_up(registry, writer, runtime.wall_ms(), line.show)
                # A failed backup must not silence the warning that backups are overdue.
                if not _gaps_of(manifest, accepted) and (fault := await report_taken(registry)):
                    click.echo(fault, err=True)
    except (SsGovernError, asyncio.CancelledError) as error:
        await writer.abort()
        if isinstance(error, DiskFullError):
            raise _no_space(file.parent, "no backup was written") from error
        raise
    return manifest, writer.size_bytes


def _no_space(directory: Path, outcome: str) -> DiskFullError:
    path = str(directory.absolute())
    return DiskFullError(
        f"the disk of {path} is full, and {outcome}: free space there, or choose another disk",
        path=path,
    )


def _with_processes(data_dirs: tuple[Path, ...]) -> list[Path]:
    """Add the directories of extra nodes (`server --processes`), which hold other shards."""
    paths = (
        directory_of(path, number)
        for path in data_dirs
        for number in (0, *find_directories(path).present)
    )
    return list(dict.fromkeys(paths))


async def _of_directories(
    data_dirs: tuple[Path, ...], writer: BackupWriter, stopped: Stopped, line: ProgressLine
) -> Manifest:
    read, access = [], []
    for path in _with_processes(data_dirs):

        def on_progress(progress: StartProgress, path: Path = path) -> None:
            share = f" {100 * progress.done // progress.total} %" if progress.total else ""
            line.show(f"reading {progress.what} of {path}{share}")

        read.append(await stopped.read_directory(path, on_progress))
        access.append(await read_access(lambda name: stopped.look_into(Path(name)), str(path)))
    return await write_states(
        writer,
        longest_of(read),
        latest_of(access),
        stopped.runtime.wall_ms(),
        lambda done, total: line.show(f"{done} of {total} shards written"),
    )


# --- online backup ---------------------------------------------------------------------------


async def back_up(
    registry: Registry, writer: BackupWriter, taken_at_ms: int, show: Callable[[str], None]
) -> Manifest:
    """Back up the node or cluster that `registry` is connected to; return the manifest.

    Each shard is read from its primary, and restarted from the beginning if the read fails.
    """
    await writer.begin()
    access = await _access(registry)
    await write_access(writer, access)
    status = await registry.status()
    cluster = await _cluster(registry)
    instances, left_out = 0, set[str]()
    for shard in range(SHARDS):
        instances += await read_shard(registry, writer, shard, left_out)
        size = bytes_text(writer.size_bytes)
        show(f"{shard + 1} of {SHARDS} shards, {counted(instances, 'instance')}, {size}")
    of = (
        "a single node"
        if cluster is None
        else f"a cluster of {counted(len(cluster.nodes), 'node')}"
    )
    return await finish(
        writer,
        cluster_id=status.cluster_id if cluster is None else cluster.cluster_id,
        source=f"{of}, while it ran",
        taken_at_ms=taken_at_ms,
        access_missing=access.missing,
        epoch_max=max((row.epoch for row in cluster.shards), default=0) if cluster else 0,
        cluster=None if cluster is None else _cluster_document(cluster),
        left_out=left_out,
    )


async def report_taken(registry: Registry) -> str:
    """Tell all nodes that a backup is complete. Return a warning if none has recorded it."""
    client, taken = registry.capability("backup"), health_pb2.BackupTaken()
    results = await ask_nodes(
        client.live_nodes(),
        lambda node: client.ask_node(node, "taken", taken, type(taken), timeout=_REPORT_S),
    )
    answers, errors = split_errors(results)
    if answers:
        return ""
    why = next((error.message for error in errors.values()), "no node is known")
    return f"The backup is complete, but the cluster has not recorded its time: {why}"


async def _access(registry: Registry) -> AccessFound:
    try:
        answer = await AccessAdministration(registry).for_backup()
    except PermissionDeniedError:
        return AccessFound(None, "that takes the right to administer, as the role admin has it")
    return AccessFound(EMPTY_ACCESS.changed(change_from_wire(answer.state)))


async def _cluster(registry: Registry) -> ClusterStatus | None:
    try:
        return await registry.cluster_status(shards=True)
    except InvalidArgumentError:
        # A single node has no cluster status.
        return None


async def read_shard(
    registry: Registry, writer: BackupWriter, shard: int, left_out: set[str]
) -> int:
    """Copy one shard into the backup, add to `left_out`, and return the shard's instance count.

    The copy starts over after a retryable error, such as a change of primary.
    """
    deadline = time.monotonic() + _SHARD_TIMEOUT_S
    while True:
        instances = 0
        begun = False
        try:
            async for piece in registry.read_shard(shard, optional=_OPTIONAL):
                if not begun:
                    await writer.begin_shard(shard, piece.position)
                    begun, instances = True, piece.instances
                    left_out.update(piece.left_out)
                await writer.add(piece.chunk)
        except SsGovernError as error:
            await writer.drop_shard()
            if not _is_retryable(error) or time.monotonic() >= deadline:
                raise
            await asyncio.sleep(_RETRY_PAUSE_S)
        else:
            writer.end_shard(instances)
            return instances


def _is_retryable(error: SsGovernError) -> bool:
    """Return whether reading the shard again may succeed."""
    if isinstance(error, DiskFullError):
        # The error comes from writing the local backup file, so reading again would not help.
        return False
    return error.retry is not Retry.NEVER or isinstance(error, NotFoundError)


def _cluster_document(status: ClusterStatus) -> dict[str, object]:
    return {
        **settings_of(status),
        "candidates": list(status.candidates),
        "map_version": status.map_version,
        "nodes": [
            {"id": node.node_id, "name": node.name, "address": node.address, "zone": node.zone}
            for node in status.nodes
        ],
    }


# --- restore ---------------------------------------------------------------------------------


@click.command(epilog=_RESTORE_HELP)
@click.argument("file", metavar="FILE", type=click.Path(path_type=Path))
@click.option(
    "-d",
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path),
    help="The data directory to create; must be empty if it exists.",
)
@click.option(
    "--access-from",
    "old_dirs",
    multiple=True,
    type=click.Path(path_type=Path),
    help="Keep the users, tokens and roles of this old data directory; may be repeated.",
)
@click.option(
    "--revive-credentials",
    is_flag=True,
    help="Accept that credentials which were revoked after the backup work again.",
)
@click.option(
    "--node-id",
    type=click.IntRange(1, 2**31 - 1),
    default=1,
    show_default=True,
    help="Id of the new node.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@click.option("--debug", is_flag=True, help="Show a traceback on errors.")
def restore(
    file: Path,
    data_dir: Path,
    old_dirs: tuple[Path, ...],
    revive_credentials: bool,
    node_id: int,
    as_json: bool,
    debug: bool,  # noqa: ARG001 - read by `cli.app`
) -> int:
    """Create the data directory of a new node from the backup FILE."""
    line = ProgressLine(sys.stderr)
    with Stopped() as stopped:
        found = open_backup(stopped, file)
        check_writable(data_dir)
        current = asyncio.run(
            current_access(found, _with_processes(old_dirs), stopped, may_revive=revive_credentials)
        )
        try:
            restored = asyncio.run(
                restore_backup(
                    found,
                    stopped.open,
                    str(data_dir),
                    NodeId(node_id),
                    stopped.runtime,
                    lambda done, total: line.show(f"{done} of {total} shards"),
                    current,
                )
            )
            token_file = _own_token_file(data_dir) if restored.access else None
            if token_file:
                # Imported lazily, because only a node's installation can hash passwords.
                from ssgovern.server.node.access.first_users import add_token_file

                asyncio.run(add_token_file(stopped.open(str(data_dir)), stopped.runtime))
        except DiskFullError as error:
            raise _no_space(data_dir, "the restore must be run again") from error
        finally:
            line.end()
    # The workers' clocks date the barrier's rows, and may differ from this one.
    since = datetime.fromtimestamp(found.manifest.taken_at_ms // 1000 - CLOCKS_DIFFER_S, UTC)
    until = datetime.now(UTC) + timedelta(seconds=CLOCKS_DIFFER_S)
    if as_json:
        print_json(
            {
                "data_dir": str(data_dir),
                "node_id": node_id,
                "cluster_id": restored.identity.cluster_id.hex(),
                "epoch": restored.epoch,
                "instances": restored.instances,
                "missing_shards": list(restored.missing),
                "held": restored.held,
                "access": found.manifest.document()["access"],
                "access_from": list(map(str, old_dirs)),
                "access_missing": found.manifest.access_missing,
                "left_out": list(found.manifest.left_out),
                "token_file": token_file and str(token_file),
            }
        )
        return EXIT_OK
    facts = facts_of(file, found.manifest, found.size_bytes)
    facts["restored"] = f"into {data_dir}, for node {node_id}"
    facts["cluster"] = f"{restored.identity.cluster_id.hex()} (new)"
    facts["epochs"] = f"continue from {restored.epoch}; clients treat their cached state as stale"
    if restored.missing:
        lacking = f"{counted(len(restored.missing), 'shard')} not in the backup: they are empty"
        facts["missing"] = Cell(lacking, "warn")
    for name, count in restored.held.items():
        advice = f"{count} held until an operator releases them: see `ss-govern {name} --help`"
        facts[name] = Cell(advice, "warn")
    facts["later sagas"] = (
        "transactions that began after the backup are lost; list them for each database:"
        f" ss-govern transactions unknown URL --since {since:%FT%TZ} --until {until:%FT%TZ}"
    )
    if current:
        counts = f"{counted(len(current.users), 'user')}, {counted(len(current.tokens), 'token')}"
        facts["access"] = f"{counts}, as in {', '.join(map(str, old_dirs))}"
    elif restored.access:
        facts["access"] = f"{access_text(found.manifest)}, as of the backup"
    if restored.access and any(name.startswith(RESTORE_MARK) for name in restored.access.roles):
        facts["caution"] = Cell(
            "revoked credentials work again: repeat the revocations and password changes made since"
            " the backup, then run `ss-govern access confirm-restore`",
            "warn",
        )
    if token_file:
        facts["token"] = f"a new admin token is in {token_file}"
    print_facts(facts)
    if not restored.access:
        click.echo(f"Set up access control: ss-govern access init --data-dir {data_dir}")
    # A backup of stopped nodes lists only the candidates.
    nodes = found.manifest.cluster.get("nodes") or found.manifest.cluster.get("candidates")
    if isinstance(nodes, list) and len(nodes) > 1:
        click.echo(
            f"Start node {node_id} on {data_dir}, and the other candidates on empty data"
            " directories, each with its usual configuration: ss-govern server --config FILE"
        )
    else:
        click.echo(f"Start it: ss-govern server --data-dir {data_dir} --node-id {node_id}")
    return EXIT_OK


def _own_token_file(data_dir: Path) -> Path | None:
    """Return `admin.token` in a container's volume, unless its admin token is kept elsewhere."""
    own = data_dir.absolute() / "admin.token"
    used = Path(os.environ.get("SS_GOVERN_TOKEN_FILE") or own).absolute()
    return own if os.environ.get("SS_GOVERN_IN_CONTAINER") == "true" and used == own else None
