"""The controller's safety rules, and the building blocks of a decision. Pure.

Each rule is a small method, so a mutation test can override it with a faulty version and check that
the randomised tests detect the bug.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.controller import rows
from ssgovern.core.controller.rows import NOBODY, PlacementRow
from ssgovern.core.controller.soft import SoftState
from ssgovern.core.controller.state import (
    ClusterSettings,
    ClusterState,
    NodeRow,
    Record,
    RowsChanged,
)
from ssgovern.model import NodeId, ShardId


class Decision(NamedTuple):
    """Records to append atomically, and a one-sentence summary for operators."""

    records: tuple[Record, ...] = ()
    sentence: str = ""


class SafetyRules:
    """The controller's stateless safety rules."""

    def must_fence(self, silence_ms: float, settings: ClusterSettings) -> bool:
        """Whether a node has been silent for too long."""
        return silence_ms >= settings.fence_after_ms

    def must_fence_gone(self, silence_ms: float) -> bool:
        """Whether it is time to fence a node whose process is believed to have exited.

        The node must have been silent for longer than its lease, in case the process is in fact
        still running.
        """
        return silence_ms >= limits.NODE_GONE_AFTER_MS

    def session_is_current(self, node: NodeRow | None, session: int) -> bool:
        """Whether a request comes from the node's current, unfenced session."""
        return node is not None and node.live and node.session == session

    def candidates(self, state: ClusterState, row: PlacementRow) -> tuple[NodeId, ...]:
        """Return the live nodes that may become primary.

        These are the in-sync nodes or, if none of those is live, the nodes in `row.eligible`.
        """
        in_sync = tuple(node for node in row.in_sync if state.is_live(node))
        return in_sync or tuple(node for node in row.eligible if state.is_live(node))

    def promoted(self, row: PlacementRow, node: NodeId, min_in_sync: int) -> PlacementRow:
        """Return the row with a new primary."""
        return rows.promoted(row, node, min_in_sync)

    def with_in_sync(
        self, row: PlacementRow, in_sync: Iterable[NodeId], min_in_sync: int
    ) -> PlacementRow:
        """Return the row with a new in-sync set and the resulting eligible set."""
        return rows.with_in_sync(row, in_sync, min_in_sync)

    def caught_up(self, row: PlacementRow, node: NodeId) -> bool:
        """Whether a node has every committed entry, so that another copy may be dropped."""
        return node in row.in_sync

    def room(self, state: ClusterState) -> int:
        """Return how many moves and hand-overs may begin now."""
        return state.settings.moves_max - sum(row.in_flight for row in state.rows)

    def balances(self, state: ClusterState) -> bool:
        """Whether rebalancing is allowed. It pauses while a fenced node may still return."""
        return all(node.live or node.lost or node.leaving for node in state.nodes.values())


class Draft:
    """A decision that the controller is still putting together.

    `state` is a copy of the cluster's state, to which the decision's records so far are applied.
    """

    def __init__(self, state: ClusterState) -> None:
        self.state = state.copy()
        self.records: list[Record] = []
        self.clauses: list[str] = []

    def add(self, record: Record, clause: str | None = None) -> None:
        """Add a record. The summary uses `clause` if given, else the record's reason."""
        self.state.replay(record)
        self.records.append(record)
        summary = record.reason if clause is None else clause
        if summary:
            self.clauses.append(summary)

    def change_rows(self, reason: str, changed: Iterable[tuple[ShardId, PlacementRow]]) -> None:
        """Add a record for the changed rows, if there are any."""
        rows_changed = tuple(changed)
        if rows_changed:
            self.add(Record(reason, RowsChanged(), rows_changed))

    def decision(self) -> Decision:
        """Return the finished decision: its records, and one sentence that summarizes them."""
        if not self.clauses:
            return Decision()
        sentence = "; ".join(self.clauses)
        return Decision(tuple(self.records), sentence[0].upper() + sentence[1:] + ".")


def named(things: Iterable[int], what: str) -> str:
    """Format ids for a log line, such as "node 3", "nodes 3, 4 and 7" or "87 nodes"."""
    numbers = [str(thing) for thing in things]
    if len(numbers) == 1:
        return f"{what} {numbers[0]}"
    if len(numbers) > 8:
        return f"{len(numbers)} {what}s"
    return f"{what}s {', '.join(numbers[:-1])} and {numbers[-1]}"


def counted(number: int, what: str) -> str:
    """Format a count with its noun, such as "1 node" or "3 nodes"."""
    return f"{number} {what}" if number == 1 else f"{number} {what}s"


def add_promotions(draft: Draft, soft: SoftState, rules: SafetyRules) -> None:
    """Promote a primary for each shard that lacks one, where possible.

    Any in-sync member is safe to promote. The member with the highest log position is chosen,
    because that loses the fewest unacknowledged writes. On a tie, nodes that are suspected to be
    down are avoided, because a dead primary would block the shard until it is fenced too.
    """
    state = draft.state
    doubtful = soft.doubtful()
    changed: list[tuple[ShardId, PlacementRow]] = []
    for number, row in enumerate(state.rows):
        if row.primary != NOBODY or row.epoch == 0:
            continue
        shard = ShardId(number)
        candidates = rules.candidates(state, row)
        if candidates:
            best = max(
                candidates,
                key=lambda node: (soft.position(node, shard), node not in doubtful, node),
            )
            changed.append((shard, rules.promoted(row, best, state.settings.min_in_sync)))
    if changed:
        reason = (
            f"promoted {named(sorted({row.primary for _, row in changed}), 'node')} "
            f"to primary of {named((shard for shard, _ in changed), 'shard')}"
        )
        draft.change_rows(reason, changed)


def unavailable(state: ClusterState) -> list[ShardId]:
    """Return the placed shards that have no primary and so serve neither reads nor writes."""
    return [
        ShardId(shard)
        for shard, row in enumerate(state.rows)
        if row.primary == NOBODY and row.epoch > 0
    ]


def refusing_writes(state: ClusterState) -> list[ShardId]:
    """Return the shards that are read-only because too few copies are in sync."""
    return [
        ShardId(shard)
        for shard, row in enumerate(state.rows)
        if 0 < len(row.in_sync) < state.settings.min_in_sync
    ]


def can_spare(state: ClusterState, node: NodeId) -> bool:
    """Whether every shard that has `node` in its in-sync set would stay writable without it."""
    minimum = max(1, state.settings.min_in_sync)
    return all(
        sum(map(state.is_live, row.in_sync)) > minimum for row in state.rows if node in row.in_sync
    )


def has_only_copy(state: ClusterState, node: NodeId) -> bool:
    """Whether some shard has no live node other than `node` that could be its primary."""
    complete = ((*row.in_sync, *row.eligible) for row in state.rows)
    return any(
        node in nodes and not any(state.is_live(other) for other in nodes if other != node)
        for nodes in complete
    )


def misses(state: ClusterState, node: NodeId) -> bool:
    """Whether the cluster misses a node: a shard that it holds is unavailable or read-only."""
    degraded = (*unavailable(state), *refusing_writes(state))
    return any(node in state.rows[shard].holders for shard in degraded)


def describe_unavailable(state: ClusterState) -> str:
    """Describe the shards without a primary and the nodes they wait for; empty if none."""
    without = unavailable(state)
    if not without:
        return ""
    # Many shards usually wait for the same few nodes.
    waited_for = sorted({node for shard in without for node in state.rows[shard].eligible})
    outlook = (
        f"waiting for {named(waited_for, 'node')}"
        if waited_for
        else "and no copy is known to have every acknowledged write"
    )
    return f"{named(without, 'shard')} UNAVAILABLE, {outlook}"
