"""Checks a stopped node's data directory, and describes any damage and its remedy.

The check runs the node's normal recovery, but keeps all writes in memory, so the directory is never
modified. If recovery fails, `storage.salvage` determines which data is intact.
`node.offline.repair` performs repairs.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from ssgovern.core.storage.inspect import EndSeen, LogEnding, inspect_wal
from ssgovern.core.storage.overlay import OverlayDisk
from ssgovern.core.storage.salvage import Salvage, ShardSalvaged, salvage
from ssgovern.errors import ConfigError, CorruptionError
from ssgovern.model import ShardId
from ssgovern.runtime import Disk
from ssgovern.server.node.access import store as access_store
from ssgovern.server.node.candidate.raft_storage import RaftStorage
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.membership.identity import Identity
from ssgovern.server.node.offline import markers
from ssgovern.server.node.offline.repair import METADATA
from ssgovern.server.node.shards.recovery import OnRecovered, recover

_SEGMENT_BYTES = 1 << 30
_IN_CLUSTER = "`--repair` keeps the damaged bytes aside, and the node fetches these shards anew"
_ALONE = (
    "restore a backup if it has more; or `--repair --accept-loss` continues with the entries before"
    " the damage"
)


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check."""

    where: str
    what: str
    is_damage: bool = False
    means: str = ""
    todo: str = ""


@dataclass(slots=True)
class Report:
    """The results of all checks."""

    identity: Identity | None = None
    findings: list[Finding] = field(default_factory=list)
    left: Salvage | None = None
    """The salvageable data, if the log or snapshots are damaged."""
    metadata_damaged: bool = False
    unfinished: bool = False
    """Whether an earlier repair was interrupted after it wrote its plan."""

    @property
    def is_damaged(self) -> bool:
        return any(finding.is_damage for finding in self.findings)

    @property
    def can_be_repaired(self) -> bool:
        return self.left is not None or self.metadata_damaged or self.unfinished

    @property
    def in_doubt(self) -> list[ShardSalvaged]:
        return [] if self.left is None else self.left.in_doubt()


async def check(open_directory: Callable[[str], Disk], on_progress: OnRecovered) -> Report:
    """Check a data directory. `open_directory` opens a subdirectory, or the root for "".

    Raises ConfigError for data written by a newer version.
    """
    report = Report()
    root = open_directory("")
    if not _check_root(root, report):
        return report
    assert report.identity is not None, "just read"
    await _check_shards(open_directory("wal"), open_directory("snapshots"), report, on_progress)
    if report.identity.candidate:
        await _check_metadata(open_directory(METADATA[0]), open_directory(METADATA[1]), report)
    return report


def _check_root(root: Disk, report: Report) -> bool:
    names = root.names()
    if markers.REPAIRING in names:
        report.unfinished = True
        report.findings.append(
            Finding(
                markers.REPAIRING,
                "a repair was begun and not finished",
                is_damage=True,
                means="the node refuses to start until it is",
                todo="`--repair` finishes it",
            )
        )
        return False
    if markers.RESTORING in names and identities.FILE not in names:
        report.findings.append(
            Finding(
                markers.RESTORING,
                "a restore was begun and not finished",
                is_damage=True,
                means="there is no node here yet",
                todo="run `ss-govern restore` with this directory again",
            )
        )
        return False
    try:
        report.identity = identity = identities.read(root)
        damaged = markers.read_damaged(root)
    except (CorruptionError, ConfigError) as error:
        report.findings.append(
            Finding(
                identities.FILE,
                str(error),
                is_damage=True,
                means="the data's owner is unknown; log and snapshots were not checked",
                todo="put the file back from a copy; its node_uuid is in every segment's"
                " header, and `ss-govern wal inspect` shows what the log holds",
            )
        )
        return False
    part = "candidate" if identity.candidate else "node of a cluster"
    alone = "single node" if not identity.clustered else part
    whose = f"node {identity.node_id}, {alone}, cluster {identity.cluster_id.hex() or '(none yet)'}"
    report.findings.append(Finding(identities.FILE, whose))
    if not identity.clustered:
        _check_access(root, report)
    if damaged:
        lost = _named(list(damaged.shards)) if damaged.shards else "its votes"
        report.findings.append(
            Finding(markers.DAMAGED, f"{lost} lost; the cluster is told when the node starts")
        )
    return True


def _check_access(root: Disk, report: Report) -> None:
    try:
        access_store.load(root)
    except CorruptionError as error:
        report.findings.append(
            Finding(
                access_store.FILE,
                str(error),
                is_damage=True,
                means="users, tokens and roles are unreadable, so the node refuses to start",
                todo="put the file back from a copy; or set it aside, make an admin with"
                " `ss-govern access init`, and then users, tokens and roles anew",
            )
        )


async def _check_shards(
    wal: Disk, snapshots: Disk, report: Report, on_progress: OnRecovered
) -> None:
    identity = report.identity
    assert identity is not None, "checked before"
    refusal: CorruptionError | None = None
    try:
        found = await recover(
            OverlayDisk(wal),
            OverlayDisk(snapshots),
            identity.node_uuid,
            _SEGMENT_BYTES,
            on_progress,
            apply_all=True,
        )
    except CorruptionError as error:
        refusal = error
    left = salvage(
        *(wal, snapshots, identity.node_uuid),
        clustered=identity.clustered,
        has_log=identity.is_member,
    )
    if refusal is None and not left.is_damaged:
        instances = sum(state.instances for state in found.states)
        report.findings += [
            Finding("wal", _describe_log(wal, left)),
            Finding("snapshots", f"{len(found.snapshotted)} shards, all readable"),
            Finding("shards", f"{instances:,} instances after {found.entries_found:,} entries"),
        ]
        return
    report.left = left
    todo = _IN_CLUSTER if identity.clustered else _ALONE
    for hole in left.holes:
        report.findings.append(
            Finding(f"wal/{hole.segment}, offset {hole.offset}", hole.what, is_damage=True)
        )
    for bad in left.bad_snapshots:
        report.findings.append(Finding(f"snapshots/{bad.name}", bad.what, is_damage=True))
    if refusal is not None and not left.holes and not left.bad_snapshots:
        report.findings.append(Finding(refusal.segment, str(refusal), is_damage=True))
    report.findings.append(_meaning(left, todo))


def _meaning(left: Salvage, todo: str) -> Finding:
    doubted = left.in_doubt()
    if not doubted:
        return Finding(
            "shards",
            "nothing is lost: the damaged data has a copy elsewhere in the directory",
            is_damage=True,
            todo="`--repair` puts it in order",
        )
    kept = sum(shard.position.revision > 0 for shard in doubted)
    certain = len(left.shards) - len(doubted)
    return Finding(
        "shards",
        f"{_named([shard.shard for shard in doubted])} may have lost entries",
        is_damage=True,
        means=f"in {kept} of them the entries before the damage can be read; "
        f"{certain} other shards are whole",
        todo=todo,
    )


async def _check_metadata(log: Disk, snapshots: Disk, report: Report) -> None:
    identity = report.identity
    assert identity is not None, "checked before"
    try:
        storage, found = await RaftStorage.open(
            OverlayDisk(log), OverlayDisk(snapshots), identity.node_uuid, first=None
        )
    except CorruptionError as error:
        report.metadata_damaged = True
        report.findings.append(
            Finding(
                f"metadata/{error.segment}",
                str(error),
                is_damage=True,
                means="this candidate has lost the record of its votes: it must not vote",
                todo=f"`--repair`, start the node, then `ss-govern cluster candidates remove"
                f" {identity.node_id}` and `… add {identity.node_id}`; if no majority of"
                " candidates is left: `ss-govern cluster recover` on an intact one",
            )
        )
        return
    last = found.entries[-1].index if found.entries else found.snapshot.index
    report.findings.append(
        Finding(
            "metadata",
            f"{last} entries, term {found.hard_state.term}, {storage.size_bytes:,} bytes of log",
        )
    )


def _describe_log(wal: Disk, left: Salvage) -> str:
    end = EndSeen(LogEnding.CLEAN, "", 0, "there is no log")
    for item in inspect_wal(wal):
        if isinstance(item, EndSeen):
            end = item
    torn = f", {end.message} (never acknowledged)" if end.ending is LogEnding.TORN else ""
    return f"{len(left.segments)} segments, all readable{torn}"


def _named(shards: list[int] | list[ShardId]) -> str:
    if len(shards) == 1:
        return f"shard {shards[0]}"
    if len(shards) > 8:
        return f"{len(shards)} shards"
    return f"shards {', '.join(map(str, shards))}"
