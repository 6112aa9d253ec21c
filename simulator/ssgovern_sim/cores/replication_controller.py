"""A model of the controller that decides one shard's placement atomically.

In production this state is replicated by Raft; here it is one object, so decisions commit
immediately. It may fence any node at any time: safety must not depend on failure detection.

Invariants: epochs and versions rise; every promotable node has all committed entries.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from ssgovern.core.replication.messages import (
    Assigned,
    InSyncRefused,
    Member,
    Message,
    ProposeInSync,
)
from ssgovern.core.replication.runs import Run, RunAck
from ssgovern.model import NodeId, ShardId

SHARD: Final = ShardId(7)
CONTROLLER: Final = NodeId(0)


@dataclass(slots=True)
class Register:
    """A node's registration after a start. `intact` means that no synced entry was lost."""

    source: NodeId
    life: int
    intact: bool


@dataclass(slots=True)
class RegisterReply:
    life: int
    node_epoch: int


@dataclass(slots=True)
class Resign:
    """A node's request for a new epoch after it has stepped down as primary.

    The node repeats the request until the shard map no longer lists it as the old epoch's primary.
    """

    shard: ShardId
    source: NodeId
    epoch: int


@dataclass(slots=True)
class RunParcel:
    """A message that carries one run: consecutive entries in the short form of an append."""

    source: NodeId
    run: Run


@dataclass(slots=True)
class HeldParcel:
    """A message that carries a replica's acknowledgement of one run."""

    source: NodeId
    node_epoch: int
    held: RunAck


type Parcel = (
    Message
    | RunParcel
    | HeldParcel
    | Assigned
    | InSyncRefused
    | ProposeInSync
    | Resign
    | Register
    | RegisterReply
)


class ModelController:
    """Decides the placement of one shard. `choose` picks the node to promote.

    If removing a node leaves the in-sync set smaller than the minimum, the node is added to
    `eligible` (KIP-966). Nothing commits while the set is that small, so such a node still has all
    committed entries. It may be promoted if no in-sync node is available.
    """

    def __init__(
        self,
        nodes: Sequence[NodeId],
        min_in_sync: int,
        *,
        send: Callable[[NodeId, Parcel], None],
        choose: Callable[[Sequence[NodeId]], NodeId],
        changed: Callable[[], None],
    ) -> None:
        self.send = send
        self.choose = choose
        self.changed = changed
        self.min_in_sync = min_in_sync
        self.nodes = tuple(nodes)
        self.epoch = 0
        self.version = 0
        self.primary: NodeId | None = None
        self.in_sync: list[NodeId] = list(nodes)
        self.eligible: list[NodeId] = []
        self.alive: list[NodeId] = list(nodes)
        self.node_epochs = dict.fromkeys(nodes, 0)
        self.lives = dict.fromkeys(nodes, 0)

    def row(self) -> Assigned:
        return Assigned(
            SHARD,
            self.epoch,
            self.version,
            self.primary,
            tuple(Member(node, self.node_epochs[node]) for node in sorted(self.in_sync)),
            tuple(node for node in self.nodes if node != self.primary),
        )

    def publish(self) -> None:
        """Increment the version of the shard's placement row, and send the row to every node."""
        self.version += 1
        self.repeat()
        self.changed()

    def repeat(self) -> None:
        row = self.row()
        for node in self.nodes:
            self.send(node, row)

    def candidates(self) -> list[NodeId]:
        """Return the promotable nodes; each has all committed entries."""
        in_sync = [node for node in self.in_sync if node in self.alive]
        return in_sync or [node for node in self.eligible if node in self.alive]

    def promote(self, node: NodeId) -> None:
        self.epoch += 1
        self.primary = node
        if node not in self.in_sync:
            self.in_sync.append(node)
        self._settle_eligible()

    def elect(self) -> None:
        self.primary = None
        candidates = self.candidates()
        if candidates:
            self.promote(self.choose(candidates))

    def fence(self, node: NodeId) -> None:
        """Declare a node dead."""
        if node not in self.alive:
            return
        self.alive.remove(node)
        self._leave(node)
        if self.primary == node:
            self.elect()
        self.publish()

    def unfence(self, node: NodeId) -> None:
        """Handle a heartbeat from a fenced node."""
        if node in self.alive or self.node_epochs[node] == 0:
            return
        self.alive.append(node)
        if self.primary is None:
            self.elect()
        self.publish()

    def transfer(self, node: NodeId) -> None:
        """Promote an in-sync replica while the primary is still alive."""
        if node in self.in_sync and node in self.alive and node != self.primary:
            self.promote(node)
            self.publish()

    def on_resign(self, event: Resign) -> None:
        if (event.source, event.epoch) == (self.primary, self.epoch):
            self.elect()
            self.publish()

    def on_register(self, event: Register) -> None:
        node = event.source
        if event.life > self.lives[node]:
            self.lives[node] = event.life
            self.leave_life(node, intact=event.intact)
            self.node_epochs[node] += 1
            if node not in self.alive:
                self.alive.append(node)
            if self.primary is None:
                self.elect()
            self.publish()
        if event.life == self.lives[node]:
            answer = RegisterReply(event.life, self.node_epochs[node])
            self.send(node, answer)
            self.send(node, self.row())

    def leave_life(self, node: NodeId, *, intact: bool) -> None:
        """Remove a restarted node from the in-sync set, and from `eligible` if it lost data."""
        if self.lives[node] == 1:
            return
        self.fence(node)
        if not intact and node in self.eligible:
            self.eligible.remove(node)

    def on_propose(self, event: ProposeInSync) -> None:
        if event.epoch != self.epoch or event.source != self.primary:
            return
        if self.is_current(event) and self.is_acceptable(event):
            chosen = [member.node for member in event.in_sync]
            for node in [node for node in self.in_sync if node not in chosen]:
                self._leave(node)
            self.in_sync = chosen
            self._settle_eligible()
            self.publish()
        else:
            refused = InSyncRefused(SHARD, self.epoch, event.version)
            self.send(event.source, refused)

    def is_current(self, event: ProposeInSync) -> bool:
        return event.version == self.version

    def is_acceptable(self, event: ProposeInSync) -> bool:
        return all(
            member.node in self.alive and self.is_same_life(member) for member in event.in_sync
        )

    def is_same_life(self, member: Member) -> bool:
        return self.node_epochs[member.node] == member.node_epoch

    def _leave(self, node: NodeId) -> None:
        if node in self.in_sync:
            self.in_sync.remove(node)
            if len(self.in_sync) < self.min_in_sync:
                self.eligible.append(node)

    def _settle_eligible(self) -> None:
        enough = len(self.in_sync) >= self.min_in_sync
        self.eligible = [node for node in self.eligible if not enough and node not in self.in_sync]
