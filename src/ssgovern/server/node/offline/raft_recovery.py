"""Forces a new set of voters: the last resort after a majority of candidates is lost for good.

Works on a stopped candidate's directory. Its whole metadata log is treated as committed and
rewritten as a snapshot, in a new term, with the given voters. The lost majority may have committed
entries that this node never received, so all counters are raised: the term, the log index, the map
version, the shards' epochs and versions, and the node sessions. Each is raised by
`limits.EPOCH_JUMP`, which is more than the lost majority can have added to it. New decisions thus
supersede anything that a node or client has seen. All nodes are fenced and register again.

The latest decisions may be lost. If a lost decision had removed a node from an in-sync set, that
node may now be promoted although it lacks the writes made after its removal. As usual, the live
copy with the longest log is chosen.

Crash-safe: the old files are copied aside first; then the snapshot is installed as on a follower
(`RaftStorage.write`), which leaves either the old log or the new one.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.controller.codec import encode_snapshot
from ssgovern.core.controller.rows import with_in_sync
from ssgovern.core.controller.state import ClusterState
from ssgovern.core.raft import HardState, RaftConfig, Ready, Snapshot
from ssgovern.errors import ConfigError
from ssgovern.model import NodeId, ShardId
from ssgovern.runtime import Runtime
from ssgovern.server.node.candidate.raft_storage import RaftStorage, Recovered
from ssgovern.server.node.membership import identity as identities
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.node.offline.repair import METADATA, OpenDisk, copy_file

_RAISED = limits.EPOCH_JUMP


class KnownVoter(NamedTuple):
    """A candidate as this directory knows it; the address is empty if it is not known."""

    node: NodeId
    address: str


@dataclass(frozen=True, slots=True)
class CandidateState:
    """A stopped candidate's view of its cluster."""

    me: NodeId
    voters: tuple[KnownVoter, ...]
    state: ClusterState
    index: int
    term: int
    recovered: Recovered


@dataclass(frozen=True, slots=True)
class Recovery:
    """The result of a forced recovery."""

    aside: str
    voters: tuple[NodeId, ...]
    term: int
    index: int
    waiting: tuple[ShardId, ...]
    """The shards that have no copy that is known to be complete. An operator must choose their
    primaries with `cluster unclean`.
    """


async def inspect_candidate(open_disk: OpenDisk, data_dir: str) -> CandidateState:
    """Read a stopped candidate's state.

    Raises ConfigError if the node is not a candidate, or CorruptionError if its data is damaged.
    """
    _, known = await _open(open_disk, data_dir)
    return known


async def recover_alone(
    open_disk: OpenDisk, data_dir: str, runtime: Runtime, voters: Sequence[NodeId]
) -> Recovery:
    """Force `voters` to be the candidates, without consensus.

    The other voters must be former candidates that still have their data directories; they adopt
    this node's state. Raises ConfigError for invalid voters, DiskFullError, StorageFailedError.
    """
    await _keep_aside(open_disk, data_dir, aside := f"set-aside-{runtime.wall_ms()}")
    storage, known = await _open(open_disk, data_dir)
    wanted = tuple(sorted(set(voters)))
    before = {candidate.node for candidate in known.voters}
    if known.me not in wanted:
        raise ConfigError(f"node {known.me}, whose directory this is, has to be a candidate")
    strangers = [node for node in wanted if node not in before]
    if strangers:
        raise ConfigError(
            f"node {strangers[0]} was no candidate: add it when the cluster runs again "
            "(`ss-govern cluster candidates add`)"
        )
    term = known.term + _RAISED
    index = known.index + _RAISED
    if term > limits.EPOCH_MAX - _RAISED:
        raise ConfigError("the terms of this cluster cannot be raised any further")
    state = raised(known.state, wanted)
    payload = encode_snapshot(state, index)
    snapshot = Snapshot(index, term, RaftConfig(wanted), payload)
    await storage.write(Ready(snapshot, HardState(term), (), (), (index, term), (), (), ()))
    waiting = tuple(
        ShardId(shard) for shard, row in enumerate(state.rows) if row.epoch and not row.eligible
    )
    return Recovery(aside, wanted, term, index, waiting)


def raised(state: ClusterState, voters: Sequence[NodeId]) -> ClusterState:
    """Return a copy of the state in which all nodes are fenced, and all epochs, versions and node
    session numbers are increased by `EPOCH_JUMP`.
    """
    new = state.copy()
    new.map_version += _RAISED
    for node in new.sorted_nodes():
        new.nodes[node.id] = replace(
            node, live=False, session=node.session + _RAISED, candidate=node.id in voters
        )
    for shard, row in enumerate(new.rows):
        if not row.epoch:
            continue
        left = with_in_sync(row, (), max(1, new.settings.min_in_sync))
        new.rows[shard] = replace(left, epoch=row.epoch + _RAISED, version=row.version + _RAISED)
    new.validate()
    return new


async def _open(open_disk: OpenDisk, data_dir: str) -> tuple[RaftStorage, CandidateState]:
    identity = identities.read(open_disk(data_dir))
    if not identity.candidate:
        raise ConfigError("this is not the data directory of a candidate")
    log, snapshots = (open_disk(f"{data_dir}/{name}") for name in METADATA)
    storage, found = await RaftStorage.open(log, snapshots, identity.node_uuid, first=None)
    metadata = Metadata()
    if found.snapshot.payload:
        metadata.restore(found.snapshot.payload)
    # The state may be ahead of the snapshot's Raft index, because a node also fetches metadata from
    # the controller, outside Raft.
    metadata.index = max(metadata.index, found.snapshot.index)
    config = found.snapshot.config
    for entry in found.entries:
        if isinstance(entry.payload, RaftConfig):
            config = entry.payload
        body = entry.payload if isinstance(entry.payload, bytes) else b""
        metadata.apply(entry.index, body)
    if not metadata.state.cluster_id:
        raise ConfigError("this candidate knows of no founded cluster: there is nothing to recover")
    nodes = metadata.state.nodes
    voters = tuple(
        KnownVoter(node, nodes[node].address if node in nodes else "")
        for node in config.all_voters()
    )
    known = CandidateState(
        identity.node_id, voters, metadata.state, metadata.index, found.hard_state.term, found
    )
    return storage, known


async def _keep_aside(open_disk: OpenDisk, data_dir: str, aside: str) -> None:
    target = open_disk(f"{data_dir}/{aside}")
    for directory in METADATA:
        source = open_disk(f"{data_dir}/{directory}")
        for name in source.names():
            await copy_file(source, target, name, f"{directory}.{name}")
