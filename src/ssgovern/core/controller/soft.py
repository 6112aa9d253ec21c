"""The controller's soft state: heartbeats, log positions and timers.

This state is not logged, so a new controller starts without it. The defaults are chosen to be safe
in that case: every node gets a full heartbeat timeout, an unreported position counts as the lowest,
and timers restart.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from ssgovern import limits
from ssgovern.core.controller.attempts import MoveAttempts
from ssgovern.core.controller.state import ClusterState
from ssgovern.model import ORIGIN, LogPosition, NodeId, ShardId

DOUBTFUL_AFTER_MS: Final = 3 * limits.NODE_HEARTBEAT_MS


class SoftState:
    """Tracks each node's heartbeats, reported log positions and timers, in memory only.

    One controller owns it for one term. Times are event loop times in ms.
    """

    __slots__ = (
        "_away_since",
        "_full",
        "_gone",
        "_heartbeat_ms",
        "_known",
        "_positions",
        "_sessions",
        "attempts",
    )

    def __init__(self, state: ClusterState, now_ms: float) -> None:
        self.attempts = MoveAttempts()
        self._heartbeat_ms: dict[NodeId, float] = {}
        self._away_since: dict[NodeId, float] = {}
        self._positions: dict[NodeId, dict[ShardId, LogPosition]] = {}
        self._sessions: dict[NodeId, int] = {}
        self._gone: dict[NodeId, None] = {}
        self._full: dict[NodeId, None] = {}
        self._known: dict[NodeId, tuple[int, frozenset[str]]] = {}
        for node in state.nodes.values():
            self._heartbeat_ms[node.id] = now_ms
            self._away_since[node.id] = now_ms
            self._sessions[node.id] = node.session

    def record_heartbeat(
        self, node: NodeId, now_ms: float, positions: Mapping[ShardId, LogPosition] | None = None
    ) -> None:
        """Record a node's heartbeat.

        `positions` holds the last log position of each shard whose log has changed since the node's
        previous heartbeat.
        """
        self._heartbeat_ms[node] = now_ms
        self._gone.pop(node, None)
        if positions:
            self._positions.setdefault(node, {}).update(positions)

    def suspend(self, ms: float) -> None:
        """Extend all node timers by the duration of a controller stall."""
        for times in (self._heartbeat_ms, self._away_since):
            for node in times:
                times[node] += ms

    def note_session(self, node: NodeId, session: int, now_ms: float) -> None:
        """Record a granted session. A new session discards the node's earlier reports."""
        if self._sessions.get(node) != session:
            self._sessions[node] = session
            self._positions.pop(node, None)
            # The node may have restarted with a different version.
            self._known.pop(node, None)
            self.attempts.copy_done(node)
            self.record_heartbeat(node, now_ms)

    def note_gone(self, node: NodeId, *, gone: bool) -> None:
        """Record whether a node's process is known to have exited. A heartbeat clears this."""
        if gone:
            self._gone[node] = None
        else:
            self._gone.pop(node, None)

    def is_gone(self, node: NodeId) -> bool:
        """Whether a node's process is known to be gone."""
        return node in self._gone

    def note_full(self, node: NodeId, *, full: bool) -> None:
        """Record whether a node's disk is full."""
        if full:
            self._full[node] = None
        else:
            self._full.pop(node, None)

    def note_known(self, node: NodeId, newest: int, capabilities: Sequence[str] = ()) -> None:
        """Record the newest format and the capabilities that a node supports."""
        self._known[node] = newest, frozenset(capabilities)

    def known_by(self, node: NodeId) -> tuple[int, frozenset[str]]:
        """Return the newest format and the capabilities that a node supports.

        Returns 0 and an empty set if the node has not reported them.
        """
        return self._known.get(node, (0, frozenset()))

    def is_full(self, node: NodeId) -> bool:
        """Whether a node last reported a full disk."""
        return node in self._full

    def note_fenced(self, node: NodeId, now_ms: float) -> None:
        """Start the timer after which a fenced node is marked lost."""
        self._away_since[node] = now_ms

    def silence_ms(self, node: NodeId, now_ms: float) -> float:
        """Return the time since a node's last heartbeat."""
        return now_ms - self._heartbeat_ms.setdefault(node, now_ms)

    def doubtful(self) -> frozenset[NodeId]:
        """Return the nodes suspected to be down.

        A node is suspected if its process exited, or if it was silent while others sent heartbeats.
        """
        latest = max(self._heartbeat_ms.values(), default=0.0)
        return frozenset(
            node
            for node, heartbeat_ms in self._heartbeat_ms.items()
            if node in self._gone or latest - heartbeat_ms > DOUBTFUL_AFTER_MS
        )

    def away_ms(self, node: NodeId, now_ms: float) -> float:
        """Return the time since a node was fenced."""
        return now_ms - self._away_since.setdefault(node, now_ms)

    def position(self, node: NodeId, shard: ShardId) -> LogPosition:
        """Return the last log position that a node reported for a shard."""
        return self._positions.get(node, {}).get(shard, ORIGIN)

    def prune(self, state: ClusterState) -> None:
        """Drop the state of removed nodes and of finished copies and hand-overs."""
        tables = (self._heartbeat_ms, self._away_since, self._positions, self._sessions, self._gone)
        for table in (*tables, self._full, self._known):
            for node in [node for node in table if node not in state.nodes]:
                del table[node]
        self.attempts.prune(state)
