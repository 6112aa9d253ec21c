"""One row of the shard map, and the functions that change it.

Rows are immutable. Each function returns a new row, without looking at other rows, node liveness or
time.

Invariants (`row_fault`):
- The primary is in sync.
- `in_sync` and `eligible` are disjoint subsets of `holders`.
- `eligible` is empty unless fewer than `min_in_sync` nodes are in sync. Only then are commits
  stopped, which keeps the eligible nodes from falling behind.
- The version increases with every change and the epoch with every new primary.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from typing import Final

from ssgovern import limits
from ssgovern.model import NodeId

NOBODY: Final = NodeId(0)
_EPOCHS_SINCE_MS: Final = 1_735_689_600_000
"""The time from which `first_epoch` counts, 2025-01-01T00:00:00Z."""
_EPOCH_STEP_MS: Final = 500


def first_epoch(wall_ms: int) -> int:
    """Return the initial epoch of an empty log, derived from the wall clock.

    Subscribers may resume with positions from an earlier, wiped registry at the same address, so
    two logs must not share an epoch. The result therefore increases twice a second. A log uses up
    epochs more slowly than that: it needs only one for each start or new primary. The result fits
    the 32-bit field on disk until 2059.

    Logs created in the same half second still get the same epoch. If the clock was set back, the
    new log's positions compare as older than the old log's. Callers must therefore look a position
    up in the log instead of only comparing it.
    """
    steps = (wall_ms - _EPOCHS_SINCE_MS) // _EPOCH_STEP_MS
    return max(1, min(steps, limits.EPOCH_MAX // 2))


@dataclass(frozen=True, slots=True)
class PlacementRow:
    """The placement of one shard. Sets of nodes are sorted tuples."""

    epoch: int = 0
    version: int = 0
    primary: NodeId = NOBODY
    holders: tuple[NodeId, ...] = ()
    in_sync: tuple[NodeId, ...] = ()
    eligible: tuple[NodeId, ...] = ()
    incoming: NodeId = NOBODY
    """The node to which a copy of the shard is being moved, and which is catching up."""
    outgoing: NodeId = NOBODY
    """The node from which a copy is being moved. Its copy is dropped once `incoming` is in sync."""
    successor: NodeId = NOBODY
    """The target of a hand-over, promoted when the primary resigns."""

    @property
    def in_flight(self) -> bool:
        """Whether a move or a hand-over is in progress."""
        return self.incoming != NOBODY or self.successor != NOBODY

    @property
    def planned(self) -> tuple[NodeId, ...]:
        """The shard's holders after the current move completes."""
        if self.outgoing == NOBODY:
            return self.holders
        return tuple(node for node in self.holders if node != self.outgoing)


def _sorted(nodes: Iterable[NodeId]) -> tuple[NodeId, ...]:
    return tuple(sorted(nodes))


def _without(nodes: tuple[NodeId, ...], gone: Collection[NodeId]) -> tuple[NodeId, ...]:
    return tuple(node for node in nodes if node not in gone)


def _unless(gone: NodeId, successor: NodeId) -> NodeId:
    return NOBODY if successor == gone else successor


def placed(
    row: PlacementRow, holders: Iterable[NodeId], primary: NodeId, epoch: int = 1
) -> PlacementRow:
    """Place an empty shard. All holders start in sync; `epoch` comes from `first_epoch`."""
    assert row.epoch == 0, "a shard that has had a primary may not be empty"
    nodes = _sorted(holders)
    return PlacementRow(epoch, row.version + 1, primary, nodes, nodes)


def promoted(row: PlacementRow, node: NodeId, min_in_sync: int) -> PlacementRow:
    """Make a node primary in a new epoch."""
    in_sync = row.in_sync if node in row.in_sync else (node,)
    eligible: tuple[NodeId, ...] = ()
    if len(in_sync) < min_in_sync:
        eligible = _without(_sorted((*row.eligible, *row.in_sync)), in_sync)
    return replace(
        row,
        epoch=row.epoch + 1,
        version=row.version + 1,
        primary=node,
        in_sync=in_sync,
        eligible=eligible,
        successor=NOBODY,
    )


def promoted_unclean(row: PlacementRow, node: NodeId) -> PlacementRow:
    """Promote a holder that may lack committed entries. Other nodes lose their eligibility."""
    return replace(
        row,
        epoch=row.epoch + 1,
        version=row.version + 1,
        primary=node,
        in_sync=(node,),
        eligible=(),
        successor=NOBODY,
    )


def with_in_sync(row: PlacementRow, in_sync: Iterable[NodeId], min_in_sync: int) -> PlacementRow:
    """Replace the in-sync set. If the primary is removed, the shard has no primary.

    If the new set is smaller than `min_in_sync`, the removed members stay eligible for promotion:
    they hold every committed entry, and no further entry can commit.
    """
    now = _sorted(in_sync)
    eligible: tuple[NodeId, ...] = ()
    if len(now) < min_in_sync:
        # Only nodes that were in sync or eligible until now qualify. A node that left the set
        # earlier, while writes continued, lacks those writes.
        eligible = _sorted(node for node in (*row.eligible, *row.in_sync) if node not in now)
    return replace(
        row,
        version=row.version + 1,
        primary=row.primary if row.primary in now else NOBODY,
        in_sync=now,
        eligible=eligible,
        successor=row.successor if row.successor in now and row.primary in now else NOBODY,
    )


def without_eligible(row: PlacementRow, node: NodeId) -> PlacementRow:
    """Revoke a node's eligibility because its log of this shard is damaged."""
    return replace(
        row,
        version=row.version + 1,
        eligible=_without(row.eligible, (node,)),
        successor=_unless(node, row.successor),
    )


def move_begun(row: PlacementRow, incoming: NodeId, outgoing: NodeId) -> PlacementRow:
    """Start a move by adding `incoming` as a holder.

    It will replace `outgoing`. If `outgoing` is NOBODY, the shard gains an extra copy.
    """
    return replace(
        row,
        version=row.version + 1,
        holders=_sorted((*row.holders, incoming)),
        incoming=incoming,
        outgoing=outgoing,
    )


def dropped(row: PlacementRow, node: NodeId) -> PlacementRow:
    """Return the row without `node`'s copy of the shard, and with no move in progress."""
    assert node != row.primary, "a primary hands over before it is dropped"
    return replace(
        row,
        version=row.version + 1,
        holders=_without(row.holders, (node,)),
        in_sync=_without(row.in_sync, (node,)),
        eligible=_without(row.eligible, (node,)),
        incoming=NOBODY,
        outgoing=NOBODY,
        successor=_unless(node, row.successor),
    )


def move_ended(row: PlacementRow) -> PlacementRow:
    """End the move in progress, keeping all holders."""
    return replace(row, version=row.version + 1, incoming=NOBODY, outgoing=NOBODY)


def handover_begun(row: PlacementRow, successor: NodeId) -> PlacementRow:
    """Start a hand-over, which asks the primary to resign in favour of `successor`."""
    return replace(row, version=row.version + 1, successor=successor)


def handover_cancelled(row: PlacementRow) -> PlacementRow:
    """Cancel a hand-over.

    The primary may already have sent its resignation. That resignation will be rejected, because it
    names the previous row version.
    """
    return replace(row, version=row.version + 1, successor=NOBODY)


def row_fault(row: PlacementRow, min_in_sync: int) -> str | None:
    """Describe the invariants that a row violates, or return None."""
    held = set(row.holders)
    faults = {
        "sets of nodes are sorted": any(
            list(nodes) != sorted(set(nodes)) for nodes in (row.holders, row.in_sync, row.eligible)
        ),
        "the primary is in sync": row.primary != NOBODY and row.primary not in row.in_sync,
        "in-sync and eligible nodes are holders": not held.issuperset(
            (*row.in_sync, *row.eligible)
        ),
        "no node is both in sync and eligible": bool(set(row.in_sync) & set(row.eligible)),
        "eligible only below the minimum": bool(row.eligible) and len(row.in_sync) >= min_in_sync,
        "incoming and outgoing nodes are holders": not (held | {NOBODY}).issuperset(
            (row.incoming, row.outgoing)
        ),
        "an outgoing node requires an incoming one": row.outgoing != NOBODY
        and row.incoming == NOBODY,
        "a successor is in sync or eligible, and is not the primary": row.successor != NOBODY
        and (
            row.successor not in (*row.in_sync, *row.eligible)
            or row.primary in (NOBODY, row.successor)
        ),
        "a primary has an epoch": row.primary != NOBODY and row.epoch == 0,
    }
    broken = [rule for rule, is_broken in faults.items() if is_broken]
    return f"{'; '.join(broken)}: {row}" if broken else None
