"""Shard placement: balanced, spread over zones, with few moves.

Pure. Moves in progress count as done. Three rules apply, in order of priority. First, a machine
holds each shard at most once. Second, a shard's copies span as many zones as possible. Third, each
node holds its fair share of copies, give or take one. Because of the first two rules, a node in a
zone or on a machine with few nodes may hold more copies than other nodes.

A move transfers one copy between two nodes. If no single move improves the balance, the planner
looks for the shortest chain of moves that does (an augmenting path, as in maximum flow). It returns
only the last move of that chain. This is safe because each move of the chain is valid by itself,
and later searches find the remaining moves.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from fractions import Fraction
from typing import NamedTuple

from ssgovern.core.controller.rows import NOBODY
from ssgovern.core.controller.state import ClusterState, MachineId
from ssgovern.model import NodeId, ShardId


class Share(NamedTuple):
    """The minimum and maximum number of shards that a node should hold."""

    least: int
    most: int


class Move(NamedTuple):
    """A transfer of one copy, or of the primary role, between two nodes."""

    shard: ShardId
    source: NodeId
    target: NodeId


def shares(
    zones: Mapping[str, list[NodeId]],
    shards: int,
    copies: int,
    machine_of: Callable[[NodeId], MachineId] = lambda node: node,
) -> dict[NodeId, Share]:
    """Return how many copies of shards each node should hold.

    The numbers are as even as they can be while each shard is spread over zones and machines.
    """
    machines: list[list[list[NodeId]]] = []
    for nodes in zones.values():
        by_machine: dict[MachineId, list[NodeId]] = {}
        for node in nodes:
            by_machine.setdefault(machine_of(node), []).append(node)
        machines.append(list(by_machine.values()))
    in_one_zone = copies - min(copies, len(zones)) + 1
    zone_loads = _divided(
        Fraction(shards * copies),
        sizes=[len(nodes) for nodes in zones.values()],
        least=shards if len(zones) <= copies else 0,
        most=[shards * min(len(of_zone), in_one_zone) for of_zone in machines],
    )
    result: dict[NodeId, Share] = {}
    for of_zone, zone_load in zip(machines, zone_loads, strict=True):
        sizes = [len(nodes) for nodes in of_zone]
        loads = _divided(zone_load, sizes=sizes, least=0, most=[shards] * len(sizes))
        for nodes, load in zip(of_zone, loads, strict=True):
            average = load / len(nodes)
            result |= dict.fromkeys(nodes, Share(average.__floor__(), average.__ceil__()))
    return result


def _divided(
    total: Fraction, *, sizes: Sequence[int], least: int, most: Sequence[int]
) -> list[Fraction]:
    """Divide `total` among groups in proportion to their sizes, within each group's bounds."""
    load: dict[int, Fraction] = {}
    while len(load) < len(sizes):
        rest = [group for group in range(len(sizes)) if group not in load]
        even = (total - sum(load.values())) / sum(sizes[group] for group in rest)
        over = {group: even * sizes[group] - most[group] for group in rest}
        under = {group: least - even * sizes[group] for group in rest}
        excess = sum(amount for amount in over.values() if amount > 0)
        lack = sum(amount for amount in under.values() if amount > 0)
        if excess == lack == 0:
            load |= {group: even * sizes[group] for group in rest}
        elif excess >= lack:
            load |= {group: Fraction(most[group]) for group in rest if over[group] > 0}
        else:
            load |= {group: Fraction(least) for group in rest if under[group] > 0}
    return [load[group] for group in range(len(sizes))]


class CopyBalance:
    """Finds moves that spread the copies of shards evenly over the nodes.

    A move that is already in progress is counted as if it had finished.
    """

    def __init__(
        self, state: ClusterState, may_copy_to: Callable[[NodeId], bool] = lambda _node: True
    ) -> None:
        staying = [node for node in state.sorted_nodes() if node.stays]
        self.zone_of = {node.id: node.zone for node in state.sorted_nodes()}
        self.machine_of = {node.id: node.machine_id for node in state.sorted_nodes()}
        self.available = [node.id for node in staying if node.live and may_copy_to(node.id)]
        self.zones: dict[str, list[NodeId]] = {}
        for node in staying:
            self.zones.setdefault(node.zone, []).append(node.id)
        machines = len({node.machine_id for node in staying})
        self._machines_are_shared = machines < len(staying)
        self.copies = min(state.settings.copies, machines)
        self.spread = min(self.copies, len(self.zones))
        self.shares = shares(self.zones, len(state.rows), self.copies, self.machine_of.__getitem__)
        self._primary = [row.primary for row in state.rows]
        self.movable: list[bool] = []
        self.holders: list[list[NodeId]] = []
        self.held: dict[NodeId, list[ShardId]] = {node.id: [] for node in state.sorted_nodes()}
        for number, row in enumerate(state.rows):
            self.movable.append(row.primary != NOBODY and not row.in_flight)
            self.holders.append(list(row.planned))
            for holder in row.planned:
                self.held[holder].append(ShardId(number))

    def load(self, node: NodeId) -> int:
        """Return how many shards a node holds."""
        return len(self.held[node])

    def zones_of(self, holders: Iterable[NodeId]) -> int:
        """Count the distinct zones of `holders`, ignoring nodes that are leaving or lost."""
        return len({self.zone_of[node] for node in holders if node in self.shares})

    def staying(self, shard: ShardId) -> list[NodeId]:
        """Return a shard's holders that are neither leaving nor lost."""
        return [node for node in self.holders[shard] if node in self.shares]

    def is_on_machine_of(self, node: NodeId, others: Iterable[NodeId]) -> bool:
        """Whether a different node in `others` runs on the same machine as `node`."""
        machine = self.machine_of[node]
        return self._machines_are_shared and any(
            other != node and self.machine_of[other] == machine for other in others
        )

    def add(self, shard: ShardId, node: NodeId) -> None:
        """Add a copy to the plan."""
        self.holders[shard].append(node)
        self.held[node].append(shard)

    def remove(self, shard: ShardId, node: NodeId) -> None:
        """Remove a copy from the plan."""
        self.holders[shard].remove(node)
        self.held[node].remove(shard)

    def best_target(self, shard: ShardId, without: NodeId = NOBODY) -> NodeId:
        """Pick the node that should receive a new copy of a shard.

        Prefer a node in a zone that has no copy of the shard, and then the node with the most spare
        capacity. The copy on the node `without` is treated as if it were already gone.
        """
        staying = [node for node in self.staying(shard) if node != without]
        taken = {self.zone_of[node] for node in staying}
        best, best_key = NOBODY, (False, 0, 0)
        for node in self.available:
            if node not in self.holders[shard] and not self.is_on_machine_of(node, staying):
                room = self.shares[node].most - self.load(node)
                key = (self.zone_of[node] not in taken, room, _mixed(shard, node))
                if best == NOBODY or key > best_key:
                    best, best_key = node, key
        return best

    def allows(self, shard: ShardId, source: NodeId, target: NodeId) -> bool:
        """Whether a shard stays spread over machines and zones if a copy moves to `target`."""
        holders = self.holders[shard]
        if target in holders:
            return False
        if self.is_on_machine_of(target, (node for node in holders if node != source)):
            return False
        if self.zone_of[source] == self.zone_of[target]:
            return True
        before = self.zones_of(holders)
        after = self.zones_of([target, *(node for node in holders if node != source)])
        return after >= min(before, self.spread)

    def next_move(self) -> Move | None:
        """Return the most urgent move, or None if none is needed or possible."""
        return self._machine_move() or self._zone_move() or self._balance_move()

    def _machine_move(self) -> Move | None:
        """Return a move that separates two copies of a shard that are on one machine.

        Two copies can end up on one machine if, for example, a node's data directory is moved
        there.
        """
        for number in range(len(self.holders) if self._machines_are_shared else 0):
            shard = ShardId(number)
            staying = self.staying(shard) if self.movable[shard] else []
            doubled = [node for node in staying if self.is_on_machine_of(node, staying)]
            if doubled:
                source = max(doubled, key=lambda node: (self.load(node), node))
                if (target := self.best_target(shard, source)) != NOBODY:
                    return Move(shard, source, target)
        return None

    def _zone_move(self) -> Move | None:
        for number, holders in enumerate(self.holders):
            shard = ShardId(number)
            if not self.movable[shard] or self.zones_of(holders) >= self.spread:
                continue
            zones = [self.zone_of[node] for node in holders]
            doubled = [node for node in self.staying(shard) if zones.count(self.zone_of[node]) > 1]
            if not doubled:
                continue
            source = max(doubled, key=lambda node: (self.load(node), node))
            target = self.best_target(shard, source)
            if target != NOBODY and self.zone_of[target] not in zones:
                return Move(shard, source, target)
        return None

    def _balance_move(self) -> Move | None:
        nodes = [node for node in self.available if node in self.shares]
        over = [node for node in nodes if self.load(node) > self.shares[node].most]
        roomy = [node for node in nodes if self.load(node) < self.shares[node].most]
        move = shortest_chain(over, roomy, nodes, self._edge) if over and roomy else None
        if move is None:
            under = [node for node in nodes if self.load(node) < self.shares[node].least]
            able = [node for node in nodes if self.load(node) > self.shares[node].least]
            move = shortest_chain(able, under, nodes, self._edge) if able and under else None
        return move

    def _edge(self, source: NodeId, target: NodeId) -> Move | None:
        found = None
        for shard in self.held[source]:
            if self.movable[shard] and self.allows(shard, source, target):
                if self._primary[shard] != source:
                    return Move(shard, source, target)
                # Move the primary's own copy only as a last resort, because that costs one or two
                # hand-overs.
                found = found or Move(shard, source, target)
        return found


class PrimaryBalance:
    """Finds hand-overs that spread the primaries evenly over the nodes.

    A hand-over that is already in progress is counted as if it had finished.
    """

    def __init__(
        self,
        state: ClusterState,
        may_hand_over: Callable[[ShardId], bool] = lambda _shard: True,
        may_lead: Callable[[NodeId], bool] = lambda _node: True,
    ) -> None:
        self._state = state
        self._may_hand_over = may_hand_over
        self._may_lead = may_lead
        self._nodes = [node.id for node in state.sorted_nodes() if node.accepts_shards]
        self._of: dict[NodeId, list[ShardId]] = {node: [] for node in self._nodes}
        for number, row in enumerate(state.rows):
            primary = row.primary if row.successor == NOBODY else row.successor
            if primary in self._of:
                self._of[primary].append(ShardId(number))
        total = sum(len(shards) for shards in self._of.values())
        count = max(1, len(self._nodes))
        self._share = Share(total // count, -(-total // count))

    def next_move(self) -> Move | None:
        """Return the hand-over that is most needed, or None."""
        least, most = self._share
        loads = {node: len(self._of[node]) for node in self._nodes}
        over = [node for node in self._nodes if loads[node] > most]
        roomy = [node for node in self._nodes if loads[node] < most]
        move = shortest_chain(over, roomy, self._nodes, self._edge) if over and roomy else None
        if move is None:
            under = [node for node in self._nodes if loads[node] < least]
            able = [node for node in self._nodes if loads[node] > least]
            move = shortest_chain(able, under, self._nodes, self._edge) if able and under else None
        return move

    def apply(self, move: Move) -> None:
        """Count a hand-over as done."""
        self._of[move.source].remove(move.shard)
        self._of[move.target].append(move.shard)

    def _edge(self, source: NodeId, target: NodeId) -> Move | None:
        if not self._may_lead(target):
            return None
        for shard in self._of[source]:
            row = self._state.rows[shard]
            if row.primary != source or row.in_flight or target not in row.in_sync:
                continue
            if self._may_hand_over(shard):
                return Move(shard, source, target)
        return None


def _mixed(shard: ShardId, node: NodeId) -> int:
    """Return a tie-breaking key that orders the nodes differently for each shard.

    Otherwise the same nodes would always share shards, and a failed node's whole load would go to
    one other node.
    """
    number = (node * 0x9E3779B1 + shard * 0x85EBCA77) & 0xFFFFFFFF
    number = ((number ^ (number >> 15)) * 0x2C1B3C6D) & 0xFFFFFFFF
    return number ^ (number >> 13)


def shortest_chain(
    sources: list[NodeId],
    targets: list[NodeId],
    nodes: list[NodeId],
    edge: Callable[[NodeId, NodeId], Move | None],
) -> Move | None:
    """Return the last move of the shortest chain from any source to any target.

    Deterministic: nodes are tried in the order given.
    """
    goal = frozenset(targets)
    ordered = [*targets, *(node for node in nodes if node not in goal)]
    seen = dict.fromkeys(sources)
    queue = deque(sources)
    while queue:
        node = queue.popleft()
        for other in ordered:
            if other in seen:
                continue
            move = edge(node, other)
            if move is None:
                continue
            if other in goal:
                return move
            seen[other] = None
            queue.append(other)
    return None
