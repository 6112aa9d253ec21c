"""Decides whether this node's own network is at fault, from its peers' reports (ADR 69). Pure.

Invariant: no member of a majority whose nodes all reach each other is ever at fault. So if a single
link is broken, or the cluster is split in halves, no node withdraws.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from typing import Final

from ssgovern.core.controller.state import ClusterState
from ssgovern.model import NodeId

_STRIKES: Final = 3
"""A node withdraws after this many checks in a row have found it at fault."""
_PROBATION_S: Final = 10.0
"""A withdrawn node returns after its checks have passed for this long."""
_PROBATION_S_MAX: Final = 40.0
"""Below the default of `lost_after_ms`, so that the wait alone does not cost a node its copies."""
_RELAPSE_S: Final = 600.0
"""If a node withdraws again this soon after its return, its probation doubles."""


def probers_of(state: ClusterState, me: NodeId) -> list[NodeId]:
    """Return one node of each other machine, a live one if possible.

    A machine counts once, because all its nodes share one network.
    """
    if me not in state.nodes:
        return []
    nodes = sorted(state.sorted_nodes(), key=lambda node: node.live)
    by_machine = {node.machine_id: node.id for node in nodes}
    del by_machine[state.nodes[me].machine_id]
    return sorted(by_machine.values())


def is_at_fault(
    peers: int, broken: Collection[NodeId], reached: Mapping[NodeId, Collection[NodeId]]
) -> bool:
    """Whether most of a node's peers cannot reach it, and belong to a well-connected majority.

    `broken` are the peers with a broken path to or from the node. `reached` has, for each peer that
    answered, the other peers that it reaches.
    """
    group = list(reached)

    def failures(node: NodeId) -> int:
        others = (other for other in group if other != node)
        return sum(other not in reached[node] or node not in reached[other] for other in others)

    while group and failures(worst := max(group, key=failures)):
        group.remove(worst)
    return 2 * len(group) > peers + 1 and 2 * sum(node in broken for node in group) > peers


class ReachDetector:
    """Turns the results of single checks into withdrawals and returns that do not flap."""

    __slots__ = ("_passing_since_s", "_probation_s", "_returned_s", "is_withdrawn", "strikes")

    def __init__(self) -> None:
        self.is_withdrawn = False
        self.strikes = 0
        self._probation_s = _PROBATION_S
        self._passing_since_s = math.inf
        self._returned_s = -math.inf

    def on_check(self, *, at_fault: bool) -> bool:
        """Record a check of a node that takes part. Return whether the node should withdraw."""
        self.strikes = self.strikes + 1 if at_fault else 0
        return self.strikes >= _STRIKES

    def withdraw(self, now_s: float) -> None:
        """Begin a withdrawal."""
        is_relapse = now_s - self._returned_s < _RELAPSE_S
        doubled_s = min(2 * self._probation_s, _PROBATION_S_MAX)
        self._probation_s = doubled_s if is_relapse else _PROBATION_S
        self.is_withdrawn, self.strikes, self._passing_since_s = True, 0, math.inf

    def on_probation_check(self, now_s: float, *, passed: bool) -> bool:
        """Record a check of a withdrawn node. Return whether the node should return."""
        self._passing_since_s = min(self._passing_since_s, now_s) if passed else math.inf
        return now_s - self._passing_since_s >= self._probation_s

    def come_back(self, now_s: float) -> None:
        """End the withdrawal."""
        self.is_withdrawn, self._returned_s = False, now_s
