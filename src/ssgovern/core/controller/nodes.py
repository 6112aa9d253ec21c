"""Cluster membership: registering, fencing and removing nodes. Pure.

Each incarnation of a node has a session. The old session is fenced before a new one is granted, and
fencing removes the node from every in-sync set. A delayed request that names the old session cannot
add the node back, however quickly the node restarted (KIP-966).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from ssgovern.core.controller import rows
from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState
from ssgovern.core.controller.safety import (
    Decision,
    Draft,
    SafetyRules,
    add_promotions,
    can_spare,
    counted,
    named,
)
from ssgovern.core.controller.soft import SoftState
from ssgovern.core.controller.state import (
    FORMAT_VERSION_MAX,
    FORMAT_VERSION_MIN,
    ClusterState,
    NodeMarked,
    NodeRegistered,
    NodeRemoved,
    NodeRow,
    NodesFenced,
    Record,
)
from ssgovern.errors import (
    Cause,
    FencedError,
    InvalidArgumentError,
    NotFoundError,
    OverloadedError,
    Retry,
    UnsupportedVersionError,
)
from ssgovern.model import NodeId, ShardId
from ssgovern.version import TOO_OLD


class RejectionCause(StrEnum):
    """Why a registration is rejected, besides the `Cause`s. Nodes exchange these values."""

    OTHER_CLUSTER = "other-cluster"
    TOO_OLD = "too-old"
    TOO_NEW = "too-new"
    LACKS_PACKAGE = "lacks-package"
    ID_RETIRED = "id-retired"
    COPIED = "copied"
    NAME_TAKEN = "name-taken"
    ADDRESS_TAKEN = "address-taken"


@dataclass(frozen=True, slots=True)
class NodeRegistration:
    """A node's request for a session."""

    node: NodeId
    name: str
    address: str
    zone: str
    directory_id: bytes
    boot_id: bytes
    cluster_id: bytes = b""
    """The cluster that the node is configured to join. If empty, the node accepts any cluster."""
    directory_cluster_id: bytes = b""
    """The cluster that the node's data directory belongs to; empty if it has not joined one."""
    formats: tuple[int, int] = (FORMAT_VERSION_MIN, FORMAT_VERSION_MAX)
    """The oldest and newest formats of cluster metadata that the node supports."""
    capabilities: tuple[str, ...] = ()
    """The capabilities whose entries the node can apply."""
    damaged: tuple[ShardId, ...] = ()
    """Shards whose local log is damaged or lost. The node is removed from their eligible sets."""
    candidate: bool = False
    access: AccessState = EMPTY_ACCESS
    """The node's users, tokens and roles, which are imported if it founds the cluster. This field
    is not sent over the network."""
    machine: str = ""


@dataclass(frozen=True, slots=True)
class NodeStopping:
    """A node's notice that it no longer accepts writes: it is stopping, slow or unreachable."""

    node: NodeId
    session: int
    if_spared: bool = False
    """If true, the node is fenced only if its shards stay writable without it."""
    is_unreachable: bool = False


def decide_registration(
    state: ClusterState,
    soft: SoftState,
    rules: SafetyRules,
    request: NodeRegistration,
    now_ms: float,
) -> Decision:
    """Register a node: fence its old session, and grant it a new one.

    Repeating a registration that already succeeded changes nothing. Raises InvalidArgumentError or
    UnsupportedVersionError if the node is rejected.
    """
    _check_cluster(state, request)
    _check_identity(state, soft, request, now_ms)
    known = state.nodes.get(request.node)
    if known is not None and known.live and known.boot_id == request.boot_id:
        return Decision((), f"Node {request.node} has session {known.session} already.")

    draft = Draft(state)
    if known is not None and known.live:
        add_fencing(draft, rules, [request.node], "started again")
        add_promotions(draft, soft, rules)
    session = known.session + 1 if known is not None else 1
    leaving = known is not None and known.leaving
    node = replace(node_of(request, session), leaving=leaving)
    changed = [
        (ShardId(shard), rows.without_eligible(row, request.node))
        for shard, row in enumerate(draft.state.rows)
        if shard in request.damaged and request.node in row.eligible
    ]
    summary = (
        f"granted session {session} to node {request.node} ({request.name}, {request.address})"
    )
    if changed:
        damaged = named((shard for shard, _ in changed), "shard")
        summary += f", which is no longer eligible for damaged {damaged}"
    draft.add(Record(summary, NodeRegistered(node), tuple(changed)))
    add_promotions(draft, soft, rules)
    return draft.decision()


def node_of(request: NodeRegistration, session: int) -> NodeRow:
    """Build a node's row from its registration."""
    return NodeRow(
        request.node,
        request.name,
        request.address,
        request.zone,
        request.directory_id,
        request.boot_id,
        session,
        candidate=request.candidate,
        machine=request.machine,
    )


def _check_cluster(state: ClusterState, request: NodeRegistration) -> None:
    ours = state.cluster_id.hex()
    if request.cluster_id and request.cluster_id != state.cluster_id:
        raise InvalidArgumentError(
            f"node {request.node} is configured for cluster {request.cluster_id.hex()}, "
            f"this is cluster {ours}: check its seed addresses and its cluster id",
            field="cluster_id",
            cause=RejectionCause.OTHER_CLUSTER,
        )
    if request.directory_cluster_id and request.directory_cluster_id != state.cluster_id:
        raise InvalidArgumentError(
            f"the data directory of node {request.node} belongs to cluster "
            f"{request.directory_cluster_id.hex()}, this is cluster {ours}: "
            "give it an empty data directory (and a new id, if its id has been used here), "
            "or join the cluster it came from",
            field="data_directory",
        )
    oldest, newest = request.formats
    if newest < FORMAT_VERSION_MIN:
        raise UnsupportedVersionError(
            f"node {request.node} {TOO_OLD}",
            format=state.settings.format_version,
            cause=RejectionCause.TOO_OLD,
        )
    # A cluster whose nodes were all stopped for the upgrade still has its earlier format.
    if not oldest <= max(state.settings.format_version, FORMAT_VERSION_MIN) <= newest:
        older = newest < state.settings.format_version
        raise UnsupportedVersionError(
            f"node {request.node} understands cluster format {oldest} to {newest}, the cluster "
            f"uses {state.settings.format_version}: the node is too {'old' if older else 'new'}",
            format=state.settings.format_version,
            cause=RejectionCause.TOO_OLD if older else RejectionCause.TOO_NEW,
        )
    lacking = [
        capability
        for capability in state.settings.capabilities
        if capability not in request.capabilities
    ]
    if lacking:
        raise UnsupportedVersionError(
            f"node {request.node} lacks {', '.join(lacking)}, which the cluster uses: install the "
            "same packages as on the other nodes",
            lacking=",".join(lacking),
            cause=RejectionCause.LACKS_PACKAGE,
        )


def _check_identity(
    state: ClusterState, soft: SoftState, request: NodeRegistration, now_ms: float
) -> None:
    if request.node < 1:
        raise InvalidArgumentError("a node id must be at least 1", field="node_id")
    if request.node in state.retired:
        raise InvalidArgumentError(
            f"node id {request.node} left the cluster for good: choose an id that was never used",
            field="node_id",
            left=1,
            cause=RejectionCause.ID_RETIRED,
        )
    known = state.nodes.get(request.node)
    if known is not None and known.directory_id != request.directory_id:
        where = f"alive at {known.address}" if known.live else f"away, last at {known.address}"
        raise InvalidArgumentError(
            f"node id {request.node} belongs to another data directory ({known.name}, {where}): "
            "check that its disk is mounted, and that no other node has this id. "
            "If the node lost its directory, give it a new id and remove "
            "the old id from the cluster",
            field="node_id",
            cause=Cause.ID_TAKEN,
            node=request.node,
        )
    if (
        known is not None
        and known.live
        and known.boot_id != request.boot_id
        and known.address != request.address
        and soft.silence_ms(request.node, now_ms) < state.settings.fence_after_ms
    ):
        # Only one process can listen on an address, so a new process at the same address means that
        # the node restarted. But a new process at another address, while the old one still sends
        # heartbeats, means that the data directory was copied.
        error = InvalidArgumentError(
            f"node {request.node} is alive at {known.address}, and {request.address} claims the "
            "same id: a copied data directory? If the node moved, retry after its old session "
            "expires",
            field="node_id",
            cause=RejectionCause.COPIED,
        )
        error.retry = Retry.SAME_NODE
        raise error
    for other in state.sorted_nodes():
        if other.id != request.node and other.name == request.name:
            raise InvalidArgumentError(
                f"the name {request.name} is taken by node {other.id} at {other.address}. If that"
                f" node has lost its data, run `ss-govern cluster leave {other.id}`",
                field="name",
                cause=RejectionCause.NAME_TAKEN,
            )
        if other.id != request.node and other.live and other.address == request.address:
            raise InvalidArgumentError(
                f"the address {request.address} is taken by node {other.id} ({other.name})",
                field="address",
                cause=RejectionCause.ADDRESS_TAKEN,
            )


def add_fencing(draft: Draft, rules: SafetyRules, fenced: Sequence[NodeId], why: str) -> None:
    """Fence several nodes at once, in one record.

    Fencing them one by one would give a worse result. A fenced node stays eligible for promotion
    only if its removal leaves fewer than `min_in_sync` nodes in sync, so the nodes that were fenced
    first would lose their eligibility.
    """
    gone: Collection[NodeId] = frozenset(fenced)
    minimum = draft.state.settings.min_in_sync
    changed = [
        (
            ShardId(shard),
            rules.with_in_sync(row, [node for node in row.in_sync if node not in gone], minimum),
        )
        for shard, row in enumerate(draft.state.rows)
        if any(node in gone for node in row.in_sync)
    ]
    lost = sum(draft.state.rows[shard].primary in gone for shard, _ in changed)
    summary = f"fenced {named(fenced, 'node')} ({why}), primary of {counted(lost, 'shard')}"
    draft.add(Record(summary, NodesFenced(tuple(fenced)), tuple(changed)))


def decide_stopping(
    state: ClusterState, soft: SoftState, rules: SafetyRules, request: NodeStopping
) -> Decision:
    """Fence a stopping node and promote new primaries immediately.

    The node no longer accepts writes, so its lease need not expire first. Raises FencedError if the
    session has already ended, OverloadedError if `if_spared` is set and the node is needed.
    """
    if not rules.session_is_current(state.nodes.get(request.node), request.session):
        raise FencedError(
            f"session {request.session} of node {request.node} has ended", node=request.node
        )
    if request.if_spared and not can_spare(state, request.node):
        raise OverloadedError(f"the cluster cannot do without node {request.node} now")
    draft = Draft(state)
    why = "it is unfit to serve" if request.if_spared else "it stops"
    if request.is_unreachable:
        why = "most of its peers cannot reach it"
    add_fencing(draft, rules, [request.node], why)
    add_promotions(draft, soft, rules)
    return draft.decision()


def fence_silent_nodes(draft: Draft, soft: SoftState, rules: SafetyRules, now_ms: float) -> None:
    """Fence the nodes that have been silent for too long, sooner if their process is gone."""
    settings = draft.state.settings
    silent: list[NodeId] = []
    gone: list[NodeId] = []
    for node in draft.state.sorted_nodes():
        if node.live:
            silence_ms = soft.silence_ms(node.id, now_ms)
            if rules.must_fence(silence_ms, settings):
                silent.append(node.id)
            elif soft.is_gone(node.id) and rules.must_fence_gone(silence_ms):
                gone.append(node.id)
    if silent or gone:
        why = [f"silent for {settings.fence_after_ms / 1000:g} s"] if silent else []
        why += ["its process is gone"] if gone else []
        add_fencing(draft, rules, sorted([*silent, *gone]), " or ".join(why))


def remove_exited_replicas(draft: Draft, soft: SoftState, rules: SafetyRules) -> None:
    """Remove exited nodes from the in-sync sets of shards for which they are replicas.

    An exited replica blocks commits, and removing it is safe even before its lease expires. An
    exited primary is replaced only after its lease has expired.
    """
    minimum = draft.state.settings.min_in_sync
    gone = {
        node.id: None for node in draft.state.sorted_nodes() if node.live and soft.is_gone(node.id)
    }
    changed = []
    for shard, row in enumerate(draft.state.rows if gone else ()):
        remaining = [node for node in row.in_sync if node not in gone]
        if row.primary in remaining and minimum <= len(remaining) < len(row.in_sync):
            changed.append((ShardId(shard), rules.with_in_sync(row, remaining, minimum)))
    if changed:
        summary = f"took {named(gone, 'node')} (its process is gone) out of the in-sync sets of "
        draft.change_rows(f"{summary}{counted(len(changed), 'shard')} that others lead", changed)


def mark_lost_nodes(draft: Draft, soft: SoftState, now_ms: float) -> None:
    """Mark nodes as lost once they have been fenced for `lost_after_ms`.

    The shards of a lost node are then copied to other nodes.
    """
    settings = draft.state.settings
    given_up = [
        node
        for node in draft.state.sorted_nodes()
        if not node.live
        and not node.lost
        and soft.away_ms(node.id, now_ms) >= settings.lost_after_ms
    ]
    why = f"(away for {settings.lost_after_ms / 1000:g} s)"
    clause = f"gave up {named((node.id for node in given_up), 'node')} {why}" if given_up else ""
    for node in given_up:
        marked = NodeMarked(node.id, node.leaving, lost=True)
        draft.add(Record(f"gave up node {node.id} {why}", marked), clause)
        clause = ""


def remove_emptied_nodes(draft: Draft) -> None:
    """Remove leaving nodes that no longer hold any shard."""
    holding = {node for row in draft.state.rows for node in row.holders}
    for node in draft.state.sorted_nodes():
        # A controller candidate is skipped until it has been removed from the Raft voters.
        if node.leaving and node.id not in holding and not node.candidate:
            summary = f"node {node.id} ({node.name}) has left: it holds nothing any more"
            draft.add(Record(summary, NodeRemoved(node.id)))


def decide_leave(state: ClusterState, node_id: NodeId) -> Decision:
    """Mark a node as leaving: its shards are moved away, then it is removed permanently.

    A candidate keeps voting until it is removed. The summary warns if the number of remaining
    candidates would be even, or if fewer nodes than `copies` would remain. Raises
    InvalidArgumentError if too few nodes would remain, and NotFoundError if the node is unknown.
    """
    node = _known(state, node_id)
    if node.leaving:
        return Decision((), f"Node {node_id} is leaving already.")
    remaining = len({n.machine_id for n in state.nodes.values() if n.stays and n.id != node_id})
    if remaining < max(1, state.settings.min_in_sync):
        raise InvalidArgumentError(
            f"without node {node_id} there would be {_machines(state, remaining)}, and "
            f"min_in_sync is {state.settings.min_in_sync}: add a node first, or lower min_in_sync",
            field="node_id",
        )
    if node.candidate and not any(
        other.candidate for other in state.nodes.values() if other.id != node_id
    ):
        raise InvalidArgumentError(
            f"node {node_id} is the only candidate: the cluster would have no controller; add "
            "another candidate first",
            field="node_id",
        )
    draft = Draft(state)
    summary = f"node {node_id} ({node.name}) was asked to leave"
    draft.add(
        Record(summary, NodeMarked(node_id, leaving=True, lost=node.lost)),
        summary + _votes_left(state, node) + _copies_left(state, remaining),
    )
    return draft.decision()


def _votes_left(state: ClusterState, going: NodeRow) -> str:
    """Return advice if a node's removal leaves an even number of candidates, else ""."""
    left = sum(node.candidate and not node.leaving for node in state.nodes.values()) - 1
    if not going.candidate or left % 2:
        return ""
    able = [node.id for node in state.sorted_nodes() if node.accepts_shards and not node.candidate]
    add = f"`ss-govern cluster candidates add {able[0] if able else 'NODE'}`"
    first = "" if able else ", once another node has joined"
    then = f"{left} candidates are left, which tolerate no more failures than {left - 1}"
    return f"; {then if left else 'no candidate is left, so it stays'}: {add}{first}"


def _copies_left(state: ClusterState, remaining: int) -> str:
    copies = state.settings.copies
    return f"; {_machines(state, remaining)} left for {copies} copies" if remaining < copies else ""


def _machines(state: ClusterState, count: int) -> str:
    are_shared = any(node.machine for node in state.nodes.values())
    return counted(count, "machine" if are_shared else "node")


def decide_candidates(state: ClusterState, voters: Collection[NodeId]) -> Decision:
    """Record the set of candidates in the metadata. Produces no records if it is unchanged."""
    draft = Draft(state)
    for node in state.sorted_nodes():
        if node.candidate != (node.id in voters):
            summary = f"node {node.id} is {'no longer' if node.candidate else 'now'} a candidate"
            changed = replace(node, candidate=not node.candidate)
            draft.add(Record(summary, NodeRegistered(changed)))
    return draft.decision()


def decide_stay(state: ClusterState, node_id: NodeId) -> Decision:
    """Cancel the removal of a leaving node. Raises NotFoundError if it has already left."""
    node = _known(state, node_id)
    if not node.leaving:
        return Decision((), f"Node {node_id} is not leaving.")
    draft = Draft(state)
    summary = f"node {node_id} ({node.name}) stays after all"
    draft.add(Record(summary, NodeMarked(node_id, leaving=False, lost=node.lost)))
    return draft.decision()


def _known(state: ClusterState, node_id: NodeId) -> NodeRow:
    node = state.nodes.get(node_id)
    if node is None:
        raise NotFoundError(f"there is no node {node_id} in this cluster", node=node_id)
    return node
