"""Requests about one shard: in-sync set changes, hand-overs and promotions. Pure.

A primary's request is a compare-and-set on the row's (epoch, version). If it is stale, it is
rejected and the primary must refresh its metadata. A requested in-sync set names each node together
with its session. A node that restarts gets a new session, so a request made before the restart
cannot add that node back.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from ssgovern.core.controller import rows
from ssgovern.core.controller.rows import NOBODY, PlacementRow
from ssgovern.core.controller.safety import Decision, Draft, SafetyRules, named
from ssgovern.core.controller.soft import SoftState
from ssgovern.core.controller.state import ClusterState
from ssgovern.errors import FencedError, InvalidArgumentError, OverloadedError
from ssgovern.model import NodeId, ShardId


@dataclass(frozen=True, slots=True)
class InSyncRequest:
    """A primary's request to change the in-sync set of its shard."""

    shard: ShardId
    node: NodeId
    session: int
    epoch: int
    version: int
    in_sync: tuple[tuple[NodeId, int], ...]
    """The members of the requested set, as (node, session) pairs."""


@dataclass(frozen=True, slots=True)
class Resigned:
    """A primary has stopped accepting writes so that another node can take over.

    In a requested hand-over, the primary first commits its pending entries if it can.
    """

    shard: ShardId
    node: NodeId
    session: int
    epoch: int
    version: int


def _row_of(
    state: ClusterState, rules: SafetyRules, request: InSyncRequest | Resigned
) -> PlacementRow:
    row = _existing(state, request.shard)
    if not rules.session_is_current(state.nodes.get(request.node), request.session):
        raise FencedError(
            f"session {request.session} of node {request.node} is fenced: register again",
            node=request.node,
        )
    if (row.primary, row.epoch, row.version) != (request.node, request.epoch, request.version):
        raise FencedError(
            f"shard {request.shard} is at epoch {row.epoch}, version {row.version} with primary "
            f"{row.primary}; node {request.node} asked at epoch {request.epoch}, version "
            f"{request.version}: refresh metadata and retry",
            shard=request.shard,
        )
    return row


def decide_in_sync(state: ClusterState, rules: SafetyRules, request: InSyncRequest) -> Decision:
    """Change a shard's in-sync set.

    Raises FencedError if the row or any session in the request is stale, InvalidArgumentError if
    the set is invalid.
    """
    row = _row_of(state, rules, request)
    nodes = tuple(sorted(node for node, _ in request.in_sync))
    if request.node not in nodes or len(set(nodes)) != len(nodes):
        raise InvalidArgumentError(
            f"an in-sync set must include the primary and have no duplicates: {nodes}",
            field="in_sync",
        )
    for node, session in request.in_sync:
        if node not in row.holders:
            raise InvalidArgumentError(
                f"node {node} does not hold shard {request.shard}", field="in_sync"
            )
        if not rules.session_is_current(state.nodes.get(node), session):
            raise FencedError(
                f"node {node} restarted since session {session}: it has to catch up first",
                node=node,
            )
    draft = Draft(state)
    if nodes == row.in_sync:
        # The requested set equals the current one. A primary sends such a request after a set that
        # it proposed was rejected. While an earlier proposal might still be accepted, the primary's
        # commits must wait for the nodes in it. Raising the row version invalidates all earlier
        # proposals, which ends that waiting.
        kept = f"kept the in-sync set of shard {request.shard}, says its primary {request.node}"
        draft.change_rows(kept, [(request.shard, replace(row, version=row.version + 1))])
        return draft.decision()
    joined = sorted(set(nodes) - set(row.in_sync))
    dropped = sorted(set(row.in_sync) - set(nodes))
    summary = [f"{named(joined, 'node')} caught up"] if joined else []
    summary += [f"{named(dropped, 'node')} fell behind"] if dropped else []
    draft.change_rows(
        f"{' and '.join(summary)} in shard {request.shard}, says its primary {request.node}",
        [(request.shard, rules.with_in_sync(row, nodes, state.settings.min_in_sync))],
    )
    return draft.decision()


def decide_resigned(
    state: ClusterState, soft: SoftState, rules: SafetyRules, request: Resigned
) -> Decision:
    """Promote a successor for a primary that has resigned.

    A primary resigns without being asked if it fails to write entries that replicas may already
    have. Another up-to-date node is then promoted. If there is none, the same node is promoted
    again in a new epoch. A resignation for a cancelled hand-over is rejected, because its row
    version is stale.

    Raises FencedError if the row is stale or the successor is fenced. Raises OverloadedError if the
    shard and all possible successors are in backoff after recent failures. Another change of
    primary would not help then, and it is costly: each change is broadcast to all nodes and
    clients.
    """
    row = _row_of(state, rules, request)
    successor = row.successor
    if successor == NOBODY:
        attempts = soft.attempts
        able = dict.fromkeys((*rules.candidates(state, row), *filter(state.is_live, row.eligible)))
        others = [node for node in able if node != request.node]
        if not any(map(attempts.may_copy_to, others)) and not attempts.may_hand_over(request.shard):
            raise OverloadedError(
                f"all nodes in sync with shard {request.shard} recently failed to lead: retry later"
            )
        attempts.note_resigned(request.shard, request.node)
        successor = max(
            others or [request.node],
            key=lambda node: (soft.position(node, request.shard), attempts.may_copy_to(node), node),
        )
    elif not state.is_live(successor):
        raise FencedError(f"successor node {successor} is gone: refresh metadata", node=successor)
    draft = Draft(state)
    draft.change_rows(
        f"handed shard {request.shard} over from node {request.node} to node {successor}",
        [(request.shard, rules.promoted(row, successor, state.settings.min_in_sync))],
    )
    return draft.decision()


# --- operator requests --------------------------------------------------------------------


def decide_transfer(state: ClusterState, shard: ShardId, to: NodeId) -> Decision:
    """Hand a shard over to a node chosen by an operator. Rebalancing may undo this.

    Raises InvalidArgumentError if that node cannot become primary now.
    """
    row = _existing(state, shard)
    if row.primary == to:
        return Decision((), f"Node {to} is primary of shard {shard} already.")
    if row.successor == to:
        return Decision((), f"Shard {shard} is being handed to node {to} already.")
    if row.primary == NOBODY or to not in row.in_sync or row.in_flight:
        raise InvalidArgumentError(
            f"shard {shard} cannot be handed to node {to} now: in sync are {row.in_sync}"
            + (", and it is being moved" if row.in_flight else ""),
            field="node_id",
        )
    draft = Draft(state)
    summary = f"began to hand shard {shard} to node {to}, as asked"
    draft.change_rows(summary, [(shard, rows.handover_begun(row, to))])
    return draft.decision()


def decide_unclean(
    state: ClusterState, rules: SafetyRules, shard: ShardId, node: NodeId
) -> Decision:
    """Promote an out-of-sync holder on an operator's order, as a last resort.

    Acknowledged writes that are missing from the promoted node's log are lost, even if a node that
    has them comes back later. Raises InvalidArgumentError if the shard can have a primary without
    such a loss, or if `node` is not a live node that holds the shard.
    """
    row = _existing(state, shard)
    if row.primary == node:
        return Decision((), f"Node {node} is primary of shard {shard} already.")
    if row.primary != NOBODY or rules.candidates(state, row):
        raise InvalidArgumentError(
            f"shard {shard} has a primary, or is about to: no unclean promotion is needed",
            field="shard",
        )
    if node not in row.holders or not state.is_live(node):
        here = [holder for holder in row.holders if state.is_live(holder)]
        raise InvalidArgumentError(
            f"node {node} cannot be primary of shard {shard}: the live nodes with a copy are "
            f"{here}",
            field="node_id",
        )
    waited_for = named(row.eligible, "node") if row.eligible else "nobody"
    draft = Draft(state)
    draft.change_rows(
        f"promoted node {node} to primary of shard {shard} as ordered, WITHOUT what "
        f"{waited_for} had in addition",
        [(shard, rows.promoted_unclean(row, node))],
    )
    return draft.decision()


def _existing(state: ClusterState, shard: ShardId) -> PlacementRow:
    if not 0 <= shard < len(state.rows):
        raise InvalidArgumentError(f"there is no shard {shard}", field="shard")
    return state.rows[shard]
