"""How long copies and hand-overs have been under way, and who is to wait after one that failed.

Soft state, like `soft`: a new controller starts all times again and knows of no failure. Each
piece errs to the safe side: what is tried too often costs work, and nothing else.

A node that did not finish a copy (its disk is full, its link is slow) gets no other for a while,
twice as long each time: the copies it was to have go to others, and what is under way at once is
not all waiting for it. The same goes for one that gave a shard back instead of leading it: it is
given no more to lead for the sake of balance.
"""

from __future__ import annotations

from typing import Final

from ssgovern.controller.rows import NOBODY
from ssgovern.controller.state import ClusterState
from ssgovern.model import NodeId, ShardId

COPY_TIMEOUT_MS: Final = 60_000
COPY_PAUSE_MS: Final = 30_000
COPY_PAUSE_MS_MAX: Final = 600_000
HANDOVER_PAUSE_MS: Final = 10_000
GIVEN_BACK_PAUSE_MS: Final = 3_000
ALONE_MS: Final = 1_500
"""Longer than the dead are taken for living, once their primary has noticed that they are gone."""


class MoveAttempts:
    """Owned by one controller, from its election to its end. Times are the loop's, in ms."""

    __slots__ = (
        "_alone_since",
        "_copies_failed",
        "_copies_paused",
        "_copying_since",
        "_given_back",
        "_handover_since",
        "_handovers_paused",
    )

    def __init__(self) -> None:
        self._copying_since: dict[ShardId, tuple[NodeId, float]] = {}
        self._handover_since: dict[ShardId, tuple[int, float]] = {}
        self._alone_since: dict[ShardId, tuple[int, float]] = {}
        self._handovers_paused: dict[ShardId, float] = {}
        self._copies_failed: dict[NodeId, int] = {}
        """In a row."""
        self._copies_paused: dict[NodeId, float] = {}
        self._given_back: dict[ShardId, NodeId] = {}
        """Since the last pass, and by whom."""

    # --- copies ----------------------------------------------------------------------------

    def copying_ms(self, shard: ShardId, incoming: NodeId, now_ms: float) -> float:
        """Return for how long a copy has been under way; the first to ask starts it."""
        known = self._copying_since.get(shard)
        if known is None or known[0] != incoming:
            known = self._copying_since[shard] = incoming, now_ms
        return now_ms - known[1]

    def copy_done(self, node: NodeId) -> None:
        """Note that a node finished a copy, or begins a new life."""
        self._copies_failed.pop(node, None)
        self._copies_paused.pop(node, None)

    def copy_failed(self, node: NodeId, now_ms: float) -> None:
        """Note that a node did not finish a copy."""
        failed = self._copies_failed.get(node, 0)
        self._copies_failed[node] = failed + 1
        self._copies_paused[node] = now_ms + min(COPY_PAUSE_MS << failed, COPY_PAUSE_MS_MAX)

    def given_back(self, shard: ShardId, node: NodeId) -> None:
        """Note that a node stopped to lead a shard unasked. Pauses begin with the next pass."""
        self._given_back[shard] = node

    def may_copy_to(self, node: NodeId) -> bool:
        """Whether a node is not waiting because of what it did not finish, or gave back."""
        return node not in self._copies_paused

    # --- hand-overs ------------------------------------------------------------------------

    def handover_ms(self, shard: ShardId, version: int, now_ms: float) -> float:
        """Return for how long a hand-over has been under way; the first to ask starts it."""
        return _since(self._handover_since, shard, version, now_ms)

    def alone_ms(self, shard: ShardId, version: int, now_ms: float) -> float:
        """Return for how long a primary has had too few in sync; the first to ask starts it."""
        return _since(self._alone_since, shard, version, now_ms)

    def pause_hand_over(self, shard: ShardId, now_ms: float) -> None:
        """Begin no hand-over of a shard for a while: the last was taken back, or is to help."""
        self._handovers_paused[shard] = now_ms + HANDOVER_PAUSE_MS

    def may_hand_over(self, shard: ShardId) -> bool:
        """Whether a shard is not waiting because of a hand-over that was taken back, or because
        it was given back."""
        return shard not in self._handovers_paused

    # --- time ------------------------------------------------------------------------------

    def end_pauses(self, now_ms: float) -> bool:
        """End the pauses that are over; whether there were any, so that something may begin."""
        for shard, node in self._given_back.items():
            self._handovers_paused[shard] = now_ms + GIVEN_BACK_PAUSE_MS
            if self.may_copy_to(node):
                self.copy_failed(node, now_ms)
        self._given_back.clear()
        nodes = [node for node, until in self._copies_paused.items() if until <= now_ms]
        shards = [shard for shard, until in self._handovers_paused.items() if until <= now_ms]
        for node in nodes:
            del self._copies_paused[node]
        for shard in shards:
            del self._handovers_paused[shard]
        return bool(nodes or shards)

    def prune(self, state: ClusterState) -> None:
        """Forget what belongs to nodes, copies and hand-overs that are no more."""
        for node in [node for node in self._copies_failed if node not in state.nodes]:
            self.copy_done(node)
        for shard in [s for s in self._copying_since if state.rows[s].incoming == NOBODY]:
            del self._copying_since[shard]
        for shard in [s for s in self._handover_since if state.rows[s].successor == NOBODY]:
            del self._handover_since[shard]
        for shard in [s for s in self._alone_since if not state.rows[s].eligible]:
            del self._alone_since[shard]


def _since(
    known: dict[ShardId, tuple[int, float]], shard: ShardId, version: int, now_ms: float
) -> float:
    if shard not in known or known[shard][0] != version:
        known[shard] = version, now_ms
    return now_ms - known[shard][1]
