"""Planted bugs of replication, each a mistake that a real system has made or nearly made.

Production code has no switches for them: each is an override of one well-named method.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from ssgovern.core.replication.messages import (
    AppendEntries,
    Assigned,
    Effect,
    LogItem,
    Member,
    ProposeInSync,
)
from ssgovern.core.replication.progress import ReplicaProgress
from ssgovern.core.replication.proposals import Proposal, Waiter
from ssgovern.core.replication.replica import ReplicaLog
from ssgovern.core.replication.replicated import ReplicatedPrimary
from ssgovern.model import NodeId
from ssgovern.wire.records import Record
from ssgovern_sim.cores.replication_controller import ModelController
from ssgovern_sim.cores.replication_model import Cores


class ReplicationMutant(NamedTuple):
    cores: Cores = Cores()
    controller: type[ModelController] = ModelController
    runs: bool = False


HONEST: Final = ReplicationMutant()


class _IgnoresEpoch(ReplicaLog):
    """Accepts entries from a primary of any epoch."""

    __slots__ = ()

    def on_append(self, event: AppendEntries) -> list[Effect]:
        epoch = self.epoch
        event = AppendEntries(
            event.shard,
            event.source,
            max(event.epoch, epoch),
            event.prev,
            event.entries,
            event.committed,
        )
        return super().on_append(event)


class _RunIgnoresGap(ReplicaLog):
    """Acknowledges a batch of entries (a run) even though the previous batch was lost."""

    __slots__ = ()

    def on_run(
        self, epoch: int, after: int, committed: int, entries: Sequence[LogItem]
    ) -> Sequence[LogItem] | None:
        if epoch == self.epoch and after > self.log.tail_revision:
            return self._persist(0, None, ()).entries
        return super().on_run(epoch, after, committed, entries)


class _TruncatesToCommitted(ReplicaLog):
    """Truncates to its commit position at each new epoch (Kafka before KIP-101)."""

    __slots__ = ()

    def on_assigned(self, event: Assigned) -> list[Effect]:
        effects = super().on_assigned(event)
        if effects and self.log.tail_revision > self.committed:
            self.log.truncate(self.committed)
            self._synced = min(self._synced, self.committed)
            for write in self._pending:
                write.end = min(write.end, self.committed)
            effects.append(self._persist(0, self.committed, ()))
        return effects


class _MajorityAcknowledges(ReplicatedPrimary):
    """Commits once a majority of the in-sync set has an entry."""

    __slots__ = ()

    def _reached(self) -> int:
        if self.deposed or len(self.in_sync) < self._settings.min_in_sync:
            return self.committed
        own = self.on_disk
        held = sorted([own, *self._held()])
        return min(own, held[(len(held) - 1) // 2])


class _IgnoresMinimum(ReplicatedPrimary):
    """Commits with fewer than `min_in_sync` copies, which breaks the controller's assumption."""

    __slots__ = ()

    def _reached(self) -> int:
        settings = self._settings
        self._settings = settings._replace(min_in_sync=0)
        reached = super()._reached()
        self._settings = settings
        return reached


class _NoMaximalSet(ReplicatedPrimary):
    """Uses a proposed in-sync set before the controller has accepted it."""

    __slots__ = ()

    def _maximal(self) -> list[Member]:
        members = self._proposed[-1] if self._proposed else self.in_sync
        return [member for member in members if member.node != self.node]


class _PrimaryCountsItselfEarly(ReplicatedPrimary):
    """Counts its own proposals as persisted before the sync."""

    __slots__ = ()

    def propose(self, body: bytes, record: Record, waiter: Waiter) -> Proposal:
        proposal = super().propose(body, record, waiter)
        self.on_disk = self.tail
        return proposal


class _ServesEarly(ReplicatedPrimary):
    """Serves reads before the first entry of its epoch has committed."""

    __slots__ = ()

    @property
    def serving(self) -> bool:
        return not self.deposed


class _JoinsEarly(ReplicatedPrimary):
    """Admits a replica to the in-sync set before the epoch's first entry has committed.

    The replica only has to reach the primary's commit position, which may still be stale.
    """

    __slots__ = ()

    def _may_join(self, progress: ReplicaProgress) -> bool:
        return progress.confirmed and progress.matched >= self.committed


class _ElectsAnybody(ModelController):
    """Promotes any live node if no complete copy is available."""

    def candidates(self) -> list[NodeId]:
        return super().candidates() or sorted(self.alive)


class _ForgetsLives(ModelController):
    """Accepts a node into the in-sync set without checking whether the node has restarted."""

    def is_same_life(self, member: Member) -> bool:
        return True


class _KeepsMembership(ModelController):
    """Lets a restarted node keep its place in the in-sync set."""

    def leave_life(self, node: NodeId, *, intact: bool) -> None:
        return


class _NoCompareAndSet(ModelController):
    """Accepts an in-sync set without checking the row version."""

    def is_current(self, event: ProposeInSync) -> bool:
        return True


MUTANTS: Final = {
    "replica-ignores-epoch": ReplicationMutant(Cores(replica=_IgnoresEpoch)),
    "run-ignores-gap": ReplicationMutant(Cores(replica=_RunIgnoresGap), runs=True),
    "truncate-to-committed": ReplicationMutant(Cores(replica=_TruncatesToCommitted)),
    "majority-acknowledges": ReplicationMutant(Cores(primary=_MajorityAcknowledges)),
    "minimum-ignored": ReplicationMutant(Cores(primary=_IgnoresMinimum)),
    "no-maximal-set": ReplicationMutant(Cores(primary=_NoMaximalSet)),
    "counts-itself-before-sync": ReplicationMutant(Cores(primary=_PrimaryCountsItselfEarly)),
    "serves-before-epoch-start": ReplicationMutant(Cores(primary=_ServesEarly)),
    "joins-before-epoch-start": ReplicationMutant(Cores(primary=_JoinsEarly)),
    "unclean-election": ReplicationMutant(controller=_ElectsAnybody),
    "rejoin-without-node-epoch": ReplicationMutant(controller=_ForgetsLives),
    "restart-keeps-membership": ReplicationMutant(controller=_KeepsMembership),
    "no-compare-and-set": ReplicationMutant(controller=_NoCompareAndSet),
}
