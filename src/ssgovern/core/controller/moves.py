"""Plan and advance shard moves and hand-overs. Pure.

A move adds a node to the row (`incoming`), waits until that node is in sync, and then drops the
`outgoing` node. If the outgoing node is the primary, it hands the shard over first. Each step is
logged as a record, and the next step follows from the row alone, so a new controller resumes where
the old one stopped.

An in-sync copy is dropped only when all other copies are in sync. No node is added to a shard
without a primary. At most `moves_max` rows have a move or hand-over in progress.
"""

from __future__ import annotations

from ssgovern.core.controller import rows
from ssgovern.core.controller.attempts import ALONE_MS, COPY_TIMEOUT_MS, MoveAttempts
from ssgovern.core.controller.placement import CopyBalance, Move, PrimaryBalance
from ssgovern.core.controller.rows import NOBODY, PlacementRow
from ssgovern.core.controller.safety import Draft, SafetyRules, counted, named
from ssgovern.core.controller.soft import SoftState
from ssgovern.core.controller.state import ClusterState
from ssgovern.model import NodeId, ShardId


def add_first_placement(draft: Draft, epoch: int) -> None:
    """Place new, empty shards once `nodes_initial` nodes have registered."""
    state = draft.state
    fresh = [
        ShardId(shard) for shard, row in enumerate(state.rows) if not row.holders and not row.epoch
    ]
    available = sum(node.accepts_shards for node in state.nodes.values())
    if not fresh or available < max(1, state.settings.nodes_initial):
        return
    placement = CopyBalance(state)
    for shard in fresh:
        placement.movable[shard] = True
        while len(placement.holders[shard]) < placement.copies:
            target = placement.best_target(shard)
            if target == NOBODY:
                break
            placement.add(shard, target)
    while (move := placement.next_move()) is not None:
        placement.remove(move.shard, move.source)
        placement.add(move.shard, move.target)

    tried = state.copy()
    count = dict.fromkeys(sorted(state.nodes), 0)
    for shard in fresh:
        holders = placement.holders[shard]
        primary = min(holders, key=lambda node: (count[node], node))
        count[primary] += 1
        tried.rows[shard] = rows.placed(state.rows[shard], holders, primary, epoch)
    primaries = PrimaryBalance(tried)
    while (move := primaries.next_move()) is not None:
        primaries.apply(move)
        holders = placement.holders[move.shard]
        tried.rows[move.shard] = rows.placed(state.rows[move.shard], holders, move.target, epoch)
    draft.change_rows(
        f"placed {counted(len(fresh), 'empty shard')} on {counted(available, 'node')}, "
        f"{placement.copies} of each",
        [(shard, tried.rows[shard]) for shard in fresh],
    )


def add_progress(draft: Draft, soft: SoftState, rules: SafetyRules, now_ms: float) -> None:
    """Advance every move and hand-over whose next step is possible."""
    state = draft.state
    done: dict[str, list[tuple[ShardId, PlacementRow]]] = {}
    for number, row in enumerate(state.rows):
        if row.in_flight:
            shard = ShardId(number)
            why, changed = _next_step(state, soft, rules, shard, row, now_ms)
            if changed is not None:
                done.setdefault(why, []).append((shard, changed))
    for why, changed_rows in done.items():
        draft.change_rows(f"{why} {named((s for s, _ in changed_rows), 'shard')}", changed_rows)


def _next_step(
    state: ClusterState,
    soft: SoftState,
    rules: SafetyRules,
    shard: ShardId,
    row: PlacementRow,
    now_ms: float,
) -> tuple[str, PlacementRow | None]:
    if row.primary == NOBODY:
        # The move cannot progress, so end it, which frees one of the `moves_max` slots. Keep the
        # move's target as a holder, because it may have the only remaining copy of some entries.
        return "aborted the move (there is no primary) of", rows.move_ended(row)
    if row.successor != NOBODY:
        if not state.nodes[row.successor].accepts_shards:
            return (
                "cancelled the hand-over (its successor is down or leaving) of",
                rows.handover_cancelled(row),
            )
        waited_ms = soft.attempts.handover_ms(shard, row.version, now_ms)
        if waited_ms >= state.settings.handover_timeout_ms:
            soft.attempts.pause_hand_over(shard, now_ms)
            return "cancelled the hand-over (no answer) of", rows.handover_cancelled(row)
        return "", None
    if not state.nodes[row.incoming].accepts_shards:
        return "aborted the move (its target is gone) of", _without_incoming(row)
    if not rules.caught_up(row, row.incoming):
        if soft.attempts.copying_ms(shard, row.incoming, now_ms) < COPY_TIMEOUT_MS:
            return "", None
        soft.attempts.copy_failed(row.incoming, now_ms)
        return "aborted the move (its target does not catch up) of", _without_incoming(row)
    soft.attempts.copy_done(row.incoming)
    gone = [node for node in row.holders if state.nodes[node].lost and node not in row.in_sync]
    outgoing = gone[0] if gone else row.outgoing
    if outgoing == NOBODY:
        return "added a copy of", rows.move_ended(row)
    if outgoing == row.primary:
        if not soft.attempts.may_hand_over(shard):
            return "", None
        return "began to hand over", rows.handover_begun(row, row.incoming)
    if may_drop(row, outgoing):
        return "finished the move of", rows.dropped(row, outgoing)
    # The outgoing copy cannot be dropped yet. End the move so that another can start;
    # `_drop_surplus` drops the copy later.
    return "added a copy of", rows.move_ended(row)


def _without_incoming(row: PlacementRow) -> PlacementRow:
    holds_it_all = row.incoming in (*row.in_sync, *row.eligible)
    return rows.move_ended(row) if holds_it_all else rows.dropped(row, row.incoming)


def may_drop(row: PlacementRow, node: NodeId) -> bool:
    """Whether a node's copy may be dropped.

    An in-sync copy may be dropped only if all other copies are in sync too.
    """
    if node == row.primary or node in row.eligible:
        return False
    return node not in row.in_sync or all(
        other in row.in_sync for other in row.holders if other != node
    )


def add_moves(draft: Draft, soft: SoftState, rules: SafetyRules, now_ms: float) -> None:
    """Start moves and hand-overs in priority order, up to `moves_max`."""
    attempts = soft.attempts
    _replace_isolated_primaries(draft, soft, rules, now_ms)
    _empty_leaving_primaries(draft, attempts, rules)
    _restore_copies(draft, attempts, rules)
    _drop_surplus(draft, attempts, rules)
    if rules.balances(draft.state):
        _balance_copies(draft, attempts, rules)
        if not any(row.incoming != NOBODY for row in draft.state.rows):
            _balance_primaries(draft, attempts, rules)


def _replace_isolated_primaries(
    draft: Draft, soft: SoftState, rules: SafetyRules, now_ms: float
) -> None:
    """Replace a primary whose in-sync set stays too small although eligible replicas are live.

    Eligible replicas have every committed entry, so they could rejoin the set at once. If they do
    not rejoin, the primary probably cannot reach them: a link may be down, or may drop large
    packets.
    """
    state, attempts = draft.state, soft.attempts
    room = rules.room(state)
    begun: list[tuple[ShardId, PlacementRow]] = []
    for number, row in enumerate(state.rows):
        if len(begun) >= room:
            break
        if not row.eligible or row.primary == NOBODY or row.successor != NOBODY:
            continue
        shard = ShardId(number)
        if attempts.alone_ms(shard, row.version, now_ms) < ALONE_MS:
            continue
        able = [
            node
            for node in row.eligible
            if state.nodes[node].accepts_shards
            and attempts.may_copy_to(node)
            and not soft.is_full(node)
        ]
        if able and attempts.may_hand_over(shard):
            attempts.pause_hand_over(shard, now_ms)
            successor = max(able, key=lambda node: (soft.position(node, shard), node))
            begun.append((shard, rows.handover_begun(row, successor)))
    draft.change_rows(
        f"began to hand over {named((shard for shard, _ in begun), 'shard') if begun else ''}, "
        "because the primary reaches too few replicas",
        begun,
    )


def _successor(
    state: ClusterState, attempts: MoveAttempts, row: PlacementRow, count: dict[NodeId, int]
) -> NodeId:
    """Pick the in-sync replica that is primary of the fewest shards.

    Leaving nodes are excluded, and nodes in backoff are picked last.
    """
    able = [
        node for node in row.in_sync if node != row.primary and state.nodes[node].accepts_shards
    ]
    return min(
        able,
        key=lambda node: (not attempts.may_copy_to(node), count.get(node, 0), node),
        default=NOBODY,
    )


def _primaries(state: ClusterState) -> dict[NodeId, int]:
    count: dict[NodeId, int] = {}
    for row in state.rows:
        primary = row.successor if row.successor != NOBODY else row.primary
        count[primary] = count.get(primary, 0) + 1
    return count


def _empty_leaving_primaries(draft: Draft, attempts: MoveAttempts, rules: SafetyRules) -> None:
    """Move the primary role off leaving nodes first, so that clients stop depending on them."""
    state = draft.state
    if not any(node.leaving and node.live for node in state.nodes.values()):
        return
    room = rules.room(state)
    count = _primaries(state)
    begun: list[tuple[ShardId, PlacementRow]] = []
    for number, row in enumerate(state.rows):
        if len(begun) >= room:
            break
        if row.primary == NOBODY or row.in_flight or not state.nodes[row.primary].leaving:
            continue
        if not attempts.may_hand_over(ShardId(number)):
            continue
        successor = _successor(state, attempts, row, count)
        if successor != NOBODY:
            count[successor] = count.get(successor, 0) + 1
            begun.append((ShardId(number), rows.handover_begun(row, successor)))
    draft.change_rows(
        f"began to hand over {counted(len(begun), 'shard')}, because their primary is leaving",
        begun,
    )


def _departing_holder(state: ClusterState, row: PlacementRow) -> NodeId:
    """Return a node whose copy of the shard must be replaced, or NOBODY if there is none.

    A lost node is chosen before a node that is leaving.
    """
    going = [node for node in row.holders if not state.nodes[node].stays]
    return min(going, key=lambda node: (not state.nodes[node].lost, node), default=NOBODY)


def _restore_copies(draft: Draft, attempts: MoveAttempts, rules: SafetyRules) -> None:
    """Add a copy to each under-replicated shard, replacing a lost or leaving holder.

    The shards with the fewest in-sync copies go first, because they may be unable to serve.
    """
    state = draft.state
    room = rules.room(state)
    placement = CopyBalance(state, attempts.may_copy_to)
    begun: list[tuple[ShardId, PlacementRow]] = []
    for number, row in sorted(enumerate(state.rows), key=lambda entry: len(entry[1].in_sync)):
        shard = ShardId(number)
        if len(begun) >= room:
            break
        if not placement.movable[shard] or len(placement.staying(shard)) >= placement.copies:
            continue
        target = placement.best_target(shard)
        if target == NOBODY:
            continue
        begun.append((shard, rows.move_begun(row, target, _departing_holder(state, row))))
        placement.add(shard, target)
    draft.change_rows(
        f"began to copy {named((shard for shard, _ in begun), 'shard') if begun else ''}, "
        "because copies are missing or leaving",
        begun,
    )


def _drop_surplus(draft: Draft, attempts: MoveAttempts, rules: SafetyRules) -> None:
    """Drop copies beyond the configured number, starting with lost and leaving nodes."""
    state = draft.state
    room = rules.room(state)
    placement = CopyBalance(state, attempts.may_copy_to)
    count = _primaries(state)
    changed = []
    for number, row in enumerate(state.rows):
        shard = ShardId(number)
        if not placement.movable[shard] or len(row.holders) <= placement.copies:
            continue
        staying = placement.staying(shard)
        if len(staying) < placement.copies:
            continue
        outgoing = _departing_holder(state, row) or _least_wanted(placement, row, staying)
        if outgoing == row.primary:
            successor = _successor(state, attempts, row, count)
            if successor != NOBODY and room > 0 and attempts.may_hand_over(shard):
                room -= 1
                changed.append((shard, rows.handover_begun(row, successor)))
        elif may_drop(row, outgoing):
            placement.remove(shard, outgoing)
            changed.append((shard, rows.dropped(row, outgoing)))
    draft.change_rows(
        f"dropped copies of {named((s for s, _ in changed), 'shard') if changed else ''}, "
        "which had more than wanted",
        changed,
    )


def _least_wanted(placement: CopyBalance, row: PlacementRow, staying: list[NodeId]) -> NodeId:
    zones = [placement.zone_of[node] for node in staying]

    def unwanted(node: NodeId) -> tuple[bool, bool, bool, bool, int, int]:
        beside = placement.is_on_machine_of(node, staying)
        doubled = zones.count(placement.zone_of[node]) > 1
        excess = placement.load(node) - placement.shares[node].most
        return beside, doubled, node != row.primary, node not in row.in_sync, excess, node

    return max(staying, key=unwanted)


def _balance_copies(draft: Draft, attempts: MoveAttempts, rules: SafetyRules) -> None:
    state = draft.state
    room = rules.room(state)
    if room <= 0:
        return
    placement = CopyBalance(state, attempts.may_copy_to)
    begun: list[tuple[ShardId, PlacementRow]] = []
    while len(begun) < room and (move := placement.next_move()) is not None:
        placement.remove(move.shard, move.source)
        placement.add(move.shard, move.target)
        placement.movable[move.shard] = False
        row = state.rows[move.shard]
        begun.append((move.shard, rows.move_begun(row, move.target, move.source)))
    targets = sorted({row.incoming for _, row in begun})
    draft.change_rows(
        f"began to move {named((shard for shard, _ in begun), 'shard') if begun else ''} to "
        f"{named(targets, 'node') if targets else ''} for balance",
        begun,
    )


def _balance_primaries(draft: Draft, attempts: MoveAttempts, rules: SafetyRules) -> None:
    state = draft.state
    room = rules.room(state)
    if room <= 0:
        return
    primaries = PrimaryBalance(state, attempts.may_hand_over, attempts.may_lead)
    begun: list[Move] = []
    while len(begun) < room and (move := primaries.next_move()) is not None:
        primaries.apply(move)
        # Record the hand-over in the shard's row at once, so that the next move cannot pick the
        # same shard.
        begun.append(move)
        state.rows[move.shard] = rows.handover_begun(state.rows[move.shard], move.target)
    draft.change_rows(
        f"began to hand over {named((move.shard for move in begun), 'shard') if begun else ''} "
        "for balance",
        [(move.shard, state.rows[move.shard]) for move in begun],
    )
