"""Timeouts and backoff for shard copies and hand-overs.

This state is not logged, so a new controller restarts all timers and forgets past failures. That is
safe, since an extra attempt only costs work.

A node that fails to finish a copy (full disk, slow link) gets no new copies for an exponentially
growing time. Copies then go to other nodes, and the failing node cannot occupy all `moves_max`
slots. A node that resigned as primary without being asked gets the same backoff, so that
rebalancing does not make it a primary again right away.
"""

from __future__ import annotations

from typing import Final

from ssgovern.core.controller.rows import NOBODY
from ssgovern.core.controller.state import ClusterState
from ssgovern.model import NodeId, ShardId

COPY_TIMEOUT_MS: Final = 60_000
COPY_PAUSE_MS: Final = 30_000
COPY_PAUSE_MS_MAX: Final = 600_000
HANDOVER_PAUSE_MS: Final = 10_000
RESIGNED_PAUSE_MS: Final = 3_000
NEW_ADDRESS_PAUSE_MS: Final = 30_000
"""How long DNS may still give clients a node's old address. This is the default in Kubernetes."""
ALONE_MS: Final = 1_500
"""How long a shard must stay below `min_in_sync` before its primary is replaced.

Replacing the primary helps only if the replicas are alive and the primary cannot reach them. If the
replicas have died instead, this delay gives the controller time to notice that.
"""


class MoveAttempts:
    """Tracks how long shard copies and hand-overs have run, and backs off after failures.

    One controller owns it for one term. Times are event loop times in ms.
    """

    __slots__ = (
        "_alone_since",
        "_copies_failed",
        "_copies_paused",
        "_copying_since",
        "_handover_since",
        "_handovers_paused",
        "_leading_paused",
        "_resigned",
    )

    def __init__(self) -> None:
        self._copying_since: dict[ShardId, tuple[NodeId, float]] = {}
        self._handover_since: dict[ShardId, tuple[int, float]] = {}
        self._alone_since: dict[ShardId, tuple[int, float]] = {}
        self._handovers_paused: dict[ShardId, float] = {}
        self._copies_failed: dict[NodeId, int] = {}
        """The number of consecutive failed copies to each node."""
        self._copies_paused: dict[NodeId, float] = {}
        self._leading_paused: dict[NodeId, float] = {}
        self._resigned: dict[ShardId, NodeId] = {}
        """For each shard whose primary has resigned of its own accord, the node that resigned.

        The next `end_pauses` call starts a backoff for each entry, and clears the dict.
        """

    # --- copies ----------------------------------------------------------------------------

    def copying_ms(self, shard: ShardId, incoming: NodeId, now_ms: float) -> float:
        """Return how long the shard has been copying to node `incoming`, since the first call."""
        known = self._copying_since.get(shard)
        if known is None or known[0] != incoming:
            known = self._copying_since[shard] = incoming, now_ms
        return now_ms - known[1]

    def copy_done(self, node: NodeId) -> None:
        """Clear a node's backoff after it finished a copy or restarted."""
        self._copies_failed.pop(node, None)
        self._copies_paused.pop(node, None)

    def copy_failed(self, node: NodeId, now_ms: float) -> None:
        """Start or double a node's backoff after a failed copy."""
        failed = self._copies_failed.get(node, 0)
        self._copies_failed[node] = failed + 1
        self._copies_paused[node] = now_ms + min(COPY_PAUSE_MS << failed, COPY_PAUSE_MS_MAX)

    def note_resigned(self, shard: ShardId, node: NodeId) -> None:
        """Record that a primary resigned on its own. The next `end_pauses` starts its backoff."""
        self._resigned[shard] = node

    def may_copy_to(self, node: NodeId) -> bool:
        """Whether shards may be copied to a node, which is the case unless it is in backoff."""
        return node not in self._copies_paused

    # --- hand-overs ------------------------------------------------------------------------

    def handover_ms(self, shard: ShardId, version: int, now_ms: float) -> float:
        """Return how long a hand-over has been running. The first call starts the timer."""
        return _since(self._handover_since, shard, version, now_ms)

    def alone_ms(self, shard: ShardId, version: int, now_ms: float) -> float:
        """Return how long a shard has been below `min_in_sync`, counted from the first call."""
        return _since(self._alone_since, shard, version, now_ms)

    def pause_hand_over(self, shard: ShardId, now_ms: float) -> None:
        """Pause a shard's hand-overs, because the last one timed out or has yet to take effect."""
        self._handovers_paused[shard] = now_ms + HANDOVER_PAUSE_MS

    def may_hand_over(self, shard: ShardId) -> bool:
        """Whether a shard may be handed over now, that is, its hand-overs are not paused."""
        return shard not in self._handovers_paused

    def note_new_address(self, node: NodeId, now_ms: float) -> None:
        """Keep rebalancing from making a node a primary before clients can find it."""
        self._leading_paused[node] = now_ms + NEW_ADDRESS_PAUSE_MS

    def may_lead(self, node: NodeId) -> bool:
        """Whether rebalancing may make a node a primary. A failover always may."""
        return self.may_copy_to(node) and node not in self._leading_paused

    # --- time ------------------------------------------------------------------------------

    def end_pauses(self, now_ms: float) -> bool:
        """Start pending backoffs and end expired ones. Return whether any ended."""
        for shard, node in self._resigned.items():
            self._handovers_paused[shard] = now_ms + RESIGNED_PAUSE_MS
            if self.may_copy_to(node):
                self.copy_failed(node, now_ms)
        self._resigned.clear()
        nodes = [node for node, until in self._copies_paused.items() if until <= now_ms]
        shards = [shard for shard, until in self._handovers_paused.items() if until <= now_ms]
        for node in nodes:
            del self._copies_paused[node]
        for shard in shards:
            del self._handovers_paused[shard]
        moved = [node for node, until in self._leading_paused.items() if until <= now_ms]
        for node in moved:
            del self._leading_paused[node]
        return bool(nodes or shards or moved)

    def prune(self, state: ClusterState) -> None:
        """Drop the state of removed nodes and of finished copies and hand-overs."""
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
