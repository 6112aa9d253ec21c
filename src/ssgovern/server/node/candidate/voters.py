"""Adds and removes candidates, one at a time. A node votes only after it has caught up.

A new candidate is first recorded in the metadata, which makes that node start Raft. It then catches
up as a learner and is promoted to voter. Each step is idempotent, so an operator can repeat the
command after a controller failover.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Protocol

from ssgovern import limits
from ssgovern.core.controller.state import ClusterState, NodeRow
from ssgovern.errors import InvalidArgumentError, NotFoundError, OverloadedError
from ssgovern.model import NodeId
from ssgovern.server.node.candidate.commands import AddCandidate, RemoveCandidate

_TRY_AGAIN_S = 0.2


class Members(Protocol):
    """The subset of `RaftDriver` used here."""

    @property
    def candidates(self) -> tuple[NodeId, ...]: ...

    @property
    def learners(self) -> tuple[NodeId, ...]: ...

    async def change_members(
        self, voters: Iterable[NodeId], learners: Iterable[NodeId] = ()
    ) -> int: ...


async def change_candidates(
    members: Members,
    state: ClusterState,
    me: NodeId,
    wanted: AddCandidate | RemoveCandidate,
    record: Callable[[tuple[NodeId, ...]], Awaitable[None]],
    until_replayed: Callable[[NodeId], Awaitable[None]],
) -> str:
    """Add or remove one candidate; return a description of the result.

    `record` is a callback that writes a list of candidates to the metadata. `until_replayed`
    waits until a node has replayed the present metadata. Raises InvalidArgumentError or
    NotFoundError if the change is invalid or times out.
    """
    if isinstance(wanted, AddCandidate):
        return await _add(members, state, wanted.node, record, until_replayed)
    return await _remove(members, state, me, wanted.node)


async def _add(
    members: Members,
    state: ClusterState,
    node: NodeId,
    record: Callable[[tuple[NodeId, ...]], Awaitable[None]],
    until_replayed: Callable[[NodeId], Awaitable[None]],
) -> str:
    # The metadata may lack the node's registration, which a Raft follower can show first, or its
    # removal a moment ago. Recording the current candidates brings it up to date.
    await record((*members.candidates, *members.learners))
    known = _known(state, node)
    if node in members.candidates:
        return f"Node {node} is a candidate already."
    if not known.accepts_shards:
        raise InvalidArgumentError(
            f"node {node} is {'leaving' if known.leaving else 'away'}: it cannot become a "
            "candidate",
            field="node_id",
        )
    try:
        async with asyncio.timeout(limits.CANDIDATE_CATCH_UP_MS / 1000.0):
            # A node that lost its votes starts Raft only after it has seen that it is no candidate.
            await until_replayed(node)
    except TimeoutError:
        raise _not_caught_up(node) from None
    await record((*members.candidates, node))
    try:
        async with asyncio.timeout(limits.CANDIDATE_CATCH_UP_MS / 1000.0):
            await _change_members(members, members.candidates, (node,))
            await _change_members(members, (*members.candidates, node), ())
    except TimeoutError:
        await _change_members(members, [voter for voter in members.candidates if voter != node], ())
        raise _not_caught_up(node) from None
    return f"Node {node} is a candidate now."


def _not_caught_up(node: NodeId) -> InvalidArgumentError:
    # Not UnavailableError: the forwarding node would keep retrying.
    return InvalidArgumentError(
        f"node {node} did not catch up with the metadata log in time: it was not added",
        field="node_id",
    )


async def _remove(members: Members, state: ClusterState, me: NodeId, node: NodeId) -> str:
    # A learner is a node that is still being added as a candidate, so it can be removed too.
    if node not in (*members.candidates, *members.learners):
        _known(state, node)
        # Not an error: the previous controller may have removed it and failed before replying.
        return f"Node {node} is no candidate."
    if node == me:
        raise InvalidArgumentError(
            f"node {node} is the controller: hand that over first "
            "(`ss-govern cluster transfer --controller NODE`)",
            field="node_id",
        )
    try:
        async with asyncio.timeout(limits.CANDIDATE_CATCH_UP_MS / 1000.0):
            await _change_members(
                members, [voter for voter in members.candidates if voter != node], ()
            )
    except TimeoutError:
        raise InvalidArgumentError(
            f"node {node} was not removed in time: too few of the other candidates keep up "
            "(`ss-govern cluster status`; is a disk full?)",
            field="node_id",
        ) from None
    return f"Node {node} is no longer a candidate."


def _known(state: ClusterState, node: NodeId) -> NodeRow:
    known = state.nodes.get(node)
    if known is None:
        raise NotFoundError(f"there is no node {node} in this cluster", node=node)
    return known


async def _change_members(
    members: Members, voters: Iterable[NodeId], learners: Iterable[NodeId]
) -> None:
    """Change the members, retrying while another change is pending or a learner lags."""
    voters, learners = tuple(sorted(voters)), tuple(sorted(learners))
    while (members.candidates, members.learners) != (voters, learners):
        try:
            await members.change_members(voters, learners)
        except OverloadedError:
            await asyncio.sleep(_TRY_AGAIN_S)
        else:
            return


def demote_leaving(state: ClusterState, members: Members) -> NodeId | None:
    """Return a Raft member that is leaving and holds no more shards, or None if there is none.

    The last voter is never returned.
    """
    voters = members.candidates if len(members.candidates) > 1 else ()
    holding = frozenset(node for row in state.rows for node in row.holders)
    for node in (*members.learners, *voters):
        known = state.nodes.get(node)
        if known is not None and known.leaving and node not in holding:
            return node
    return None
