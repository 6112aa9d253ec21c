"""Replaces a node that was permanently lost along with its disk.

Follows the documented procedure: a node with a new id and an empty data directory joins. If the
lost node was a voter, the new node becomes one in its place. Then the lost node is removed. No data
is copied by hand and no id is reused.

Invariant: a run loses at most one node, and only if each shard has another in-sync copy and a
majority of voters remains. The documentation describes the effects of further losses; they are not
simulated.

If all other nodes lose power before the loss is detected, the lost node may be recorded as the last
in-sync copy. Its shards then have no primary until the operator promotes the replica with the
newest log, which by the invariant has every committed entry.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from ssgovern.core.controller.rows import NOBODY
from ssgovern.core.controller.state import ClusterState
from ssgovern.model import ORIGIN, NodeId
from ssgovern_sim.cluster.checkers import NodeWatch
from ssgovern_sim.cluster.judge import ClusterJudge
from ssgovern_sim.cluster.scenario import ClusterScenario, NodePlan, newcomer

_VOTERS_MIN = 3


class Step(NamedTuple):
    """The operator's next command (`unclean`, `add`, `remove` or `leave`) and its target."""

    order: str
    node: int
    shard: int = 0


class Replacement:
    """Tracks the lost node, its replacement, and the remaining steps."""

    def __init__(
        self,
        scenario: ClusterScenario,
        judge: ClusterJudge,
        add_node: Callable[[NodePlan], NodeWatch],
    ) -> None:
        self._scenario = scenario
        self._judge = judge
        self._add_node = add_node
        self._lost = self._fresh = NodeId(0)

    @property
    def is_open(self) -> bool:
        """Whether a node was lost and has not left the cluster yet."""
        return self._lost != 0 and not self.is_done

    @property
    def is_done(self) -> bool:
        state = self._judge.newest()
        return state is not None and self._lost in state.retired

    def begin(self, watch: NodeWatch) -> NodeWatch | None:
        """Add a new node to replace the one that is about to be lost, and return the new node.

        Return None instead if the loss would be unsafe.
        """
        state, node = self._judge.newest(), watch.plan.number
        if self._lost or state is None or not _can_spare(state, node):
            return None
        fresh = newcomer(self._scenario)
        self._lost, self._fresh = node, fresh.number
        return self._add_node(fresh)

    def next_step(self) -> Step | None:
        """Return the next command, or None if there is none or the new node has not joined."""
        state = self._judge.newest()
        if state is None or not self._lost:
            return None
        if (orphan := self._orphan(state)) is not None:
            return orphan
        lost, fresh = state.nodes.get(self._lost), state.nodes.get(self._fresh)
        if lost is None or fresh is None or not fresh.live:
            return None
        if lost.candidate:
            return Step("remove", lost.id) if fresh.candidate else Step("add", fresh.id)
        return None if lost.leaving else Step("leave", lost.id)

    def _orphan(self, state: ClusterState) -> Step | None:
        """Return a command that forces a new primary on a shard that only the lost node may lead.

        The command is an unclean promotion. A shard is skipped while any other node that holds it
        is down, because the logs of all those nodes must be compared first.
        """
        for shard, row in enumerate(state.rows):
            if row.primary == NOBODY and row.eligible == (self._lost,):
                others = [node for node in row.holders if node != self._lost]
                tails = {node: self._judge.tail_of(node, shard) for node in others}
                if others and None not in tails.values():
                    best = max(others, key=lambda node: tails[node] or ORIGIN)
                    return Step("unclean", best, shard)
        return None


def _can_spare(state: ClusterState, node: NodeId) -> bool:
    """Whether every shard's entries and a majority of voters would survive a node's loss."""
    known = state.nodes.get(node)
    if known is None or any(other.leaving for other in state.nodes.values()):
        return False
    voters = sum(other.candidate for other in state.nodes.values())
    if known.candidate and voters < _VOTERS_MIN:
        return False
    return all(any(other != node for other in row.in_sync) for row in state.rows)
