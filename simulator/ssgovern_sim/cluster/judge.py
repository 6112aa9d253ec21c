"""A global view of a cluster: its leaders, unserved shards and lagging nodes.

Reads the replayed metadata directly from the memory of all nodes. Used to choose the targets of
faults, and to check convergence at the end.
"""

from __future__ import annotations

from collections.abc import Iterator

from ssgovern.core.controller.rows import NOBODY
from ssgovern.core.controller.state import ClusterState
from ssgovern.model import LogPosition
from ssgovern_sim.cluster.checkers import ClusterChecker, NodeWatch
from ssgovern_sim.world.process import Process


class ClusterJudge:
    """Answers questions about the state of a simulated cluster by looking at all its nodes."""

    def __init__(self, checker: ClusterChecker) -> None:
        self._checker = checker

    @property
    def _watches(self) -> list[NodeWatch]:
        return list(self._checker.watches.values())

    def newest(self) -> ClusterState | None:
        """Return the newest metadata of any running node."""
        found: ClusterState | None = None
        index = -1
        for watch in self._watches:
            metadata = watch.metadata
            if metadata is not None and metadata.index > index and not watch.is_down:
                found, index = metadata.state, metadata.index
        return found

    def _process(self, node_id: int) -> Process | None:
        for watch in self._watches:
            if watch.plan.number == node_id:
                return watch.process
        return None

    def primary_of(self, shard: int) -> Process | None:
        """Return a shard's primary according to the newest metadata."""
        state = self.newest()
        return None if state is None else self._process(state.rows[shard].primary)

    def controller(self) -> Process | None:
        """Return the leader of the highest term."""
        return self._checker.leader()

    def is_member(self, process: Process) -> bool:
        """Whether the metadata lists a node."""
        state = self.newest()
        return state is not None and self._checker.watches[process.name].plan.number in state.nodes

    def has_left(self, process: Process) -> bool:
        """Whether a node was permanently removed, and so should not be restarted."""
        state = self.newest()
        watch = self._checker.watches[process.name]
        return state is not None and watch.plan.number in state.retired

    def tail_of(self, node_id: int, shard: int) -> LogPosition | None:
        """Return a node's last log position for a shard, or None if the node is not serving."""
        process = self._process(node_id)
        node = None if process is None else self._checker.watches[process.name].node
        if node is None or not node.host.shards.session:
            return None
        return node.host.hosted[shard].log.tail

    # --- at the end --------------------------------------------------------------------------

    def unserved(self) -> str:
        """Describe the unserved shards, or return an empty string if all are served."""
        state = self.newest()
        if state is None or not state.cluster_id:
            return "no cluster has been founded"
        missing = [n for n, row in enumerate(state.rows) if row.primary == NOBODY]
        if missing:
            return f"{len(missing)} shards have no primary: {missing[:8]}"
        for shard, row in enumerate(state.rows):
            process = self._process(row.primary)
            if process is None or not process.alive:
                return f"shard {shard}'s primary {row.primary} is dead"
        return ""

    def incomplete(self) -> Iterator[str]:
        """Describe unserved or under-replicated shards, and missing nodes."""
        if self.unserved():
            yield self.unserved()
        state = self.newest()
        if state is None:
            return
        hosts = [node for node in state.nodes.values() if node.accepts_shards]
        copies = min(state.settings.copies, len(hosts))
        for shard, row in enumerate(state.rows):
            if len(row.in_sync) < copies:
                yield f"shard {shard} has {len(row.in_sync)} of {copies} copies in sync: {row}"
        for watch in self._watches:
            node = state.nodes.get(watch.plan.number)
            gone = watch.plan.number in state.retired
            if not gone and (node is None or not node.live):
                yield f"{watch.process.name} is not back in the cluster"

    def is_at_rest(self) -> bool:
        """Whether every shard has all its copies, and none is being moved or handed over."""
        state = self.newest()
        is_moving = state is None or any(row.in_flight for row in state.rows)
        return not is_moving and next(self.incomplete(), None) is None

    def lagging(self) -> Iterator[str]:
        """Describe the nodes that lag behind. Call after writes have stopped."""
        state = self.newest()
        if state is None:
            return
        for watch in self._watches:
            metadata = watch.metadata
            if metadata is None or watch.plan.number in state.retired:
                continue
            if metadata.map_version != state.map_version:
                yield (
                    f"{watch.process.name} has map {metadata.map_version}, not {state.map_version}"
                )
        for shard, ledger in self._checker.shards_used():
            for node_id in state.rows[shard].in_sync:
                process = self._process(node_id)
                node = None if process is None else self._checker.watches[process.name].node
                if node is None:
                    yield f"node {node_id}, in sync for shard {shard}, does not serve"
                elif node.states[shard].position != ledger.position:
                    yield (
                        f"{node_id} is in sync for shard {shard} and at "
                        f"{node.states[shard].position!r}, not {ledger.position!r}"
                    )
