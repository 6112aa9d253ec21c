"""One replicated shard: the real replication cores inside a model environment.

Disks lag and lose unsynced writes, the network is a list, and the controller comes from
`replication_controller`. There is no clock or event loop: the caller chooses each step. Any node
can be fenced at any time, so nothing here can rely on leases.

`CommitHistory` observes all nodes, and so knows the shard's true commit position.
"""

from __future__ import annotations

import zlib
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from ssgovern.core.replication.messages import (
    ACKS_ALL,
    Appended,
    AppendEntries,
    Apply,
    Assigned,
    Commit,
    Effect,
    Fenced,
    Install,
    InstallSnapshot,
    InSyncRefused,
    LogItem,
    Member,
    Mismatch,
    Persist,
    ProposeInSync,
    Send,
    SendSnapshot,
    StepDown,
)
from ssgovern.core.replication.proposals import Proposal
from ssgovern.core.replication.replica import ReplicaLog
from ssgovern.core.replication.replicated import ReplicatedPrimary, ReplicationSettings
from ssgovern.core.replication.runs import append_of, appended_of
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.model import ORIGIN, LogPosition, NodeId, Outcome
from ssgovern.wire.pb import log_pb2
from ssgovern_sim.cores.replication_controller import (
    CONTROLLER,
    SHARD,
    HeldParcel,
    ModelController,
    Parcel,
    Register,
    RegisterReply,
    Resign,
    RunParcel,
)
from ssgovern_sim.cores.walks import ViolationError

RECORD: Final = log_pb2.Record()
VALIDATE_EVERY: Final = 8
LEASE_FOREVER: Final = 1 << 60


class NullWaiter:
    """A waiter that ignores the outcome of its proposal."""

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        """Ignore the outcome."""


NOBODY: Final = NullWaiter()


def digest_of(before: int, entry: LogItem) -> int:
    return zlib.crc32(entry.body, zlib.crc32(b"%d/%d" % (entry.epoch, entry.revision), before))


class CommitHistory:
    """Records all committed entries, and checks the nodes against them.

    `lossy` permits the loss of committed entries. It is set when `acks` is not "all".
    """

    def __init__(self, lossy: bool) -> None:
        self.lossy = lossy
        self.positions: list[LogPosition] = [ORIGIN]
        self.digests: dict[LogPosition, int] = {ORIGIN: 0}
        self.primaries: dict[int, NodeId] = {}

    @property
    def committed(self) -> LogPosition:
        return self.positions[-1]

    def on_primary(self, epoch: int, node: NodeId) -> None:
        """P1: an epoch has one primary."""
        if self.primaries.setdefault(epoch, node) != node:
            raise ViolationError(f"epoch {epoch}: {node} beside {self.primaries[epoch]}")

    def on_commit(self, entry: LogItem) -> None:
        """P2, P5: a committed entry never changes, and has no gap before it."""
        position = LogPosition(entry.epoch, entry.revision)
        if self.lossy:
            return
        if entry.revision < len(self.positions):
            if self.positions[entry.revision] != position:
                raise ViolationError(
                    f"committed {self.positions[entry.revision]} became {position}"
                )
        elif entry.revision == len(self.positions):
            self.positions.append(position)
        else:
            raise ViolationError(f"{position} committed after {self.committed}")

    def on_apply(self, node: NodeId, entry: LogItem, digest: int) -> None:
        """Check that equal positions have equal states, and that the applied entry is committed."""
        position = LogPosition(entry.epoch, entry.revision)
        if self.digests.setdefault(position, digest) != digest:
            raise ViolationError(f"node {node} has another state at {position}")
        if not self.lossy and entry.revision >= len(self.positions):
            raise ViolationError(f"node {node} applied {position} before it was committed")


class ModelDisk:
    """The state of a node that survives a restart."""

    def __init__(self) -> None:
        self.promise = 0
        self.digest = 0
        self.log = ShardLog(SHARD, ORIGIN)

    @property
    def epoch(self) -> int:
        return max(self.promise, self.log.tail.epoch)

    def write(self, persist: Persist) -> None:
        self.promise = max(self.promise, persist.epoch)
        if persist.keep is not None:
            self.log.truncate(min(persist.keep, self.log.tail_revision))
        self.append(persist.entries)

    def append(self, entries: Sequence[LogItem]) -> None:
        """Write entries to the log.

        If the log already has an entry's revision, it is first truncated to just before it.
        """
        for entry in entries:
            self.log.truncate(min(entry.revision - 1, self.log.tail_revision))
            self.log.append(entry)

    def install(self, position: LogPosition, digest: int) -> None:
        self.log.reset(position)
        self.digest = digest


@dataclass(slots=True)
class OwnWrite:
    """A primary's proposals, queued for its own disk."""

    core: ReplicatedPrimary
    entries: list[Proposal]


@dataclass(slots=True)
class SendHeld:
    """A replica's acknowledgement of a run, which waits until the run is on disk."""

    target: NodeId
    parcel: HeldParcel


@dataclass(frozen=True, slots=True)
class Cores:
    """The core classes to run, which are either the real ones or variants with a planted bug."""

    replica: type[ReplicaLog] = ReplicaLog
    primary: type[ReplicatedPrimary] = ReplicatedPrimary


class ModelNode:
    """A model node that runs the replication cores as a production driver would."""

    def __init__(self, node: NodeId, cluster: ModelCluster) -> None:
        self.node = node
        self.cluster = cluster
        self.disk = ModelDisk()
        self.life = 0
        self.intact = True
        self.events = 0
        self.boot()

    def boot(self) -> None:
        """Start from the disk's state. The node serves nothing until it has registered."""
        self.life += 1
        self.node_epoch = 0
        self.led = 0
        self.named = 0
        self.version = 0
        self.core: ReplicaLog | ReplicatedPrimary | None = None
        self.queue: deque[Effect | OwnWrite | SendHeld] = deque()
        log = self.disk.log
        self.log = ShardLog(SHARD, log.base, log.between(log.base.revision, log.tail_revision))
        self.applied = log.base
        self.digest = self.disk.digest

    def __repr__(self) -> str:
        return f"<ModelNode {self.node}/{self.node_epoch} {self.core!r} queue={len(self.queue)}>"

    # --- messages --------------------------------------------------------------------------

    def on_parcel(self, parcel: Parcel) -> None:
        core = self.core
        if isinstance(parcel, RegisterReply):
            if parcel.life == self.life and core is None:
                self.node_epoch = parcel.node_epoch
                self.intact = True
                self._follow(self.log.base.revision)
        elif core is None:
            return
        elif isinstance(parcel, Assigned):
            self._on_row(parcel)
        elif isinstance(parcel, AppendEntries | InstallSnapshot):
            self._on_primary_message(parcel)
        elif isinstance(parcel, RunParcel):
            self._on_run(parcel)
        elif isinstance(core, ReplicatedPrimary):
            self._on_answer(core, parcel)

    def _on_run(self, parcel: RunParcel) -> None:
        core, (_, epoch, after, committed, entries) = self.core, parcel.run
        if (
            not isinstance(core, ReplicaLog)
            or (to_apply := core.on_run(epoch, after, committed, entries)) is None
        ):
            self._on_primary_message(append_of(parcel.source, parcel.run))
            return
        if entries:
            held = SHARD, epoch, after + len(entries), core.version
            self.queue.append(Persist(SHARD, 0, None, entries, core.write_number))
            self.queue.append(SendHeld(parcel.source, HeldParcel(self.node, self.node_epoch, held)))
        if to_apply:
            self.queue.append(Apply(SHARD, to_apply))
        self._validate()

    def _on_primary_message(self, parcel: AppendEntries | InstallSnapshot) -> None:
        core = self.core
        if isinstance(core, ReplicatedPrimary):
            if parcel.epoch < core.epoch:
                fenced = Fenced(SHARD, self.node, core.epoch)
                self.cluster.send(self.node, parcel.source, fenced)
                return
            if parcel.epoch == core.epoch:
                raise ViolationError(f"{core!r} has a rival in its epoch: {parcel}")
            self._perform(core.on_fenced(Fenced(SHARD, parcel.source, parcel.epoch)))
            core = self.core
        assert isinstance(core, ReplicaLog)
        if isinstance(parcel, AppendEntries):
            self.queue += core.on_append(parcel)
        else:
            self.queue += core.on_snapshot(parcel)
        self._validate()

    def _on_answer(self, core: ReplicatedPrimary, parcel: Parcel) -> None:
        if isinstance(parcel, HeldParcel):
            committed = core.on_run_ack(parcel.source, parcel.node_epoch, *parcel.held[1:])
            if committed is None:
                parcel = appended_of(parcel.source, parcel.node_epoch, parcel.held)
            elif committed:
                self._perform([Commit(SHARD, committed)])
        if isinstance(parcel, Appended):
            self._perform(core.on_appended(parcel))
        elif isinstance(parcel, Mismatch):
            self._perform(core.on_mismatch(parcel))
        elif isinstance(parcel, Fenced):
            self._perform(core.on_fenced(parcel))
        elif isinstance(parcel, InSyncRefused):
            core.on_in_sync_refused(parcel)
        self._validate()

    def _on_row(self, row: Assigned) -> None:
        if row.version <= self.version:
            return
        self.version = row.version
        self.named = row.epoch if row.primary == self.node else 0
        if isinstance(self.core, ReplicatedPrimary):
            self._perform(self.core.on_assigned(row, self.cluster.now_ms))
        core = self.core
        if isinstance(core, ReplicaLog):
            me = Member(self.node, self.node_epoch)
            mine = row.primary == self.node and me in row.in_sync
            # Never lead an epoch twice. A primary that stepped down may have forgotten some log
            # positions that it assigned, and would assign them again.
            if mine and row.epoch > self.led and row.epoch >= core.epoch:
                self._lead(core, row, me)
            else:
                self.queue += core.on_assigned(row)

    # --- roles -----------------------------------------------------------------------------

    def _follow(self, committed: int) -> None:
        self.core = self.cluster.cores.replica(
            self.node, self.node_epoch, self.disk.epoch, self.log, committed
        )

    def _lead(self, core: ReplicaLog, row: Assigned, me: Member) -> None:
        self.run_queue(len(self.queue))
        log, committed = core.log, core.committed
        inherited = [
            Proposal(SHARD, entry.epoch, entry.revision, entry.body, RECORD, NOBODY)
            for entry in log.between(committed, log.tail_revision)
        ]
        self.led = row.epoch
        self.cluster.truth.on_primary(row.epoch, self.node)
        settings, now_ms = self.cluster.settings, self.cluster.now_ms
        primary = self.cluster.cores.primary(me, row, log, committed, inherited, settings, now_ms)
        primary.on_lease(LEASE_FOREVER)
        self.core = primary
        self.propose(b"")

    def propose(self, body: bytes) -> None:
        """Accept a write as a driver would: append it, queue the disk write, and replicate."""
        core = self.core
        assert isinstance(core, ReplicatedPrimary)
        proposal = core.propose(body, RECORD, NOBODY)
        self.queue.append(OwnWrite(core, [proposal]))
        self._replicate(core)

    def _replicate(self, core: ReplicatedPrimary) -> None:
        run, targets, has_others = core.next_run() if self.cluster.runs else (None, (), True)
        if run is not None:
            for target in targets:
                self.cluster.send(self.node, target, RunParcel(self.node, run))
        if has_others:
            self._perform(core.replicate())

    def on_link(self, node: NodeId) -> None:
        """Handle a reconnect to another node."""
        if isinstance(self.core, ReplicatedPrimary):
            self._perform(self.core.on_link(node))
            self._validate()

    def tick(self) -> None:
        if isinstance(self.core, ReplicatedPrimary):
            self._perform(self.core.on_tick(self.cluster.now_ms))
            self._validate()
        elif self.core is not None and self.named and self.named == self.led:
            self.cluster.send(self.node, CONTROLLER, Resign(SHARD, self.node, self.led))

    # --- effects ---------------------------------------------------------------------------

    def run_queue(self, count: int) -> None:
        """Run up to `count` queued disk writes and dependent effects, in order."""
        for _ in range(min(count, len(self.queue))):
            effect = self.queue.popleft()
            if isinstance(effect, OwnWrite):
                self.disk.append(effect.entries)
                revision = effect.entries[-1].revision
                committed: list[Proposal] = effect.core.on_persisted(self.node, revision)
                self._commit(committed)
                if effect.core is self.core:
                    self._replicate(effect.core)
            elif isinstance(effect, SendHeld):
                self.cluster.send(self.node, effect.target, effect.parcel)
            elif isinstance(effect, Persist):
                self.disk.write(effect)
                if isinstance(self.core, ReplicaLog):
                    self.core.on_persisted(effect.mark)
            else:
                self._perform([effect])

    def _perform(self, effects: list[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Send):
                self.cluster.send(self.node, effect.target, effect.message)
            elif isinstance(effect, Commit):
                self._commit(effect.proposals)
                if isinstance(self.core, ReplicatedPrimary):
                    self._replicate(self.core)
            elif isinstance(effect, Apply):
                self._apply(effect.entries)
            elif isinstance(effect, ProposeInSync):
                self.cluster.send(self.node, CONTROLLER, effect)
            elif isinstance(effect, SendSnapshot):
                state = b"%d" % self.digest
                snapshot = InstallSnapshot(
                    SHARD, self.node, effect.epoch, self.applied, state, effect.replaces
                )
                self.cluster.send(self.node, effect.target, snapshot)
            elif isinstance(effect, Install):
                self.applied = effect.snapshot.position
                self.digest = int(effect.snapshot.state)
                self.disk.install(self.applied, self.digest)
            elif isinstance(effect, StepDown):
                self.step_down(effect.reason)

    def step_down(self, reason: str) -> None:
        core = self.core
        assert isinstance(core, ReplicatedPrimary)
        self.cluster.trace(f"{self.node} steps down from shard {SHARD}: {reason}")
        self.run_queue(len(self.queue))
        self._follow(core.committed)

    def _commit(self, proposals: Sequence[Proposal]) -> None:
        for proposal in proposals:
            self.cluster.truth.on_commit(proposal)
        self._apply(proposals)
        if proposals:
            self.cluster.check_holders()

    def _apply(self, entries: Sequence[LogItem]) -> None:
        for entry in entries:
            if entry.revision != self.applied.revision + 1:
                raise ViolationError(f"{self!r} applies {entry!r} after {self.applied}")
            self.digest = digest_of(self.digest, entry)
            self.applied = LogPosition(entry.epoch, entry.revision)
            self.cluster.truth.on_apply(self.node, entry, self.digest)

    def _validate(self) -> None:
        """Validate the core only periodically, because the cost grows with the log."""
        self.events += 1
        if self.core is not None and self.events % VALIDATE_EVERY == 0:
            self.core.validate()

    # --- snapshots and faults --------------------------------------------------------------

    def snapshot(self, retain: int) -> None:
        """Write a snapshot and release the log before it, keeping `retain` entries in memory."""
        self.disk.log.release(self.applied.revision)
        self.disk.digest = self.digest
        if self.core is not None:
            self.core.release(retain)
            self._validate()

    def fill_disk(self) -> None:
        """Fail all pending writes, as a full disk does."""
        core = self.core
        if any(isinstance(effect, Install) for effect in self.queue):
            self.crash(0, 0)
        elif isinstance(core, ReplicatedPrimary):
            self.queue.clear()
            core.on_append_failed(self.node)
            if core.deposed:
                self.step_down(core.deposed)
            else:
                core.validate()
        elif core is not None:
            while self.queue and not isinstance(self.queue[0], Persist):
                self.run_queue(1)
            self.queue.clear()
            core.on_append_failed()
            core.validate()

    def crash(self, written: int, lost: int) -> None:
        """Crash and restart.

        The first `written` pending writes still reach the disk, but are not acknowledged. The last
        `lost` entries of the log disappear although they were synced. In that case the node reports
        its log as not intact.
        """
        for effect in self.queue:
            if written and isinstance(effect, Persist | OwnWrite):
                written -= 1
                if isinstance(effect, Persist):
                    self.disk.write(effect)
                else:
                    self.disk.append(effect.entries)
            elif isinstance(effect, Install):
                break
        log = self.disk.log
        # `intact` stays False until the controller has been told, so that a second crash cannot
        # hide the loss.
        self.intact = self.intact and not lost
        log.truncate(max(log.base.revision, log.tail_revision - lost))
        self.boot()
        self.register()

    def register(self) -> None:
        """Send the registration, unless the controller has already answered it."""
        if self.core is None:
            self.cluster.send(self.node, CONTROLLER, Register(self.node, self.life, self.intact))


class ModelCluster:
    """The nodes, controller, network and commit history of one shard.

    `choose` picks the node to promote; `trace` receives trace messages. If `runs` is set, primaries
    send runs (the short form of an append) to replicas that are up to date.
    """

    def __init__(
        self,
        count: int,
        settings: ReplicationSettings,
        *,
        cores: Cores,
        controller: type[ModelController],
        choose: Callable[[Sequence[NodeId]], NodeId],
        trace: Callable[[str], None],
        runs: bool = False,
    ) -> None:
        self.runs = runs
        self.settings = settings
        self.cores = cores
        self.trace = trace
        self.now_ms = 0
        self.truth = CommitHistory(lossy=settings.acks != ACKS_ALL)
        self.parcels: list[tuple[NodeId, NodeId, Parcel]] = []
        self.cut: list[tuple[NodeId, NodeId]] = []
        ids = [NodeId(number) for number in range(1, count + 1)]
        self.nodes = {node: ModelNode(node, self) for node in ids}
        self.controller = controller(
            ids,
            settings.min_in_sync,
            send=lambda node, parcel: self.send(CONTROLLER, node, parcel),
            choose=choose,
            changed=self.check_holders,
        )
        for node in self.nodes.values():
            node.register()

    def send(self, source: NodeId, target: NodeId, parcel: Parcel) -> None:
        if (source, target) not in self.cut:
            self.parcels.append((source, target, parcel))

    def deliver(self, source: NodeId, target: NodeId, parcel: Parcel) -> None:
        if (source, target) in self.cut:
            return
        if target != CONTROLLER:
            self.nodes[target].on_parcel(parcel)
        elif isinstance(parcel, Register):
            self.controller.on_register(parcel)
        elif isinstance(parcel, ProposeInSync):
            self.controller.on_propose(parcel)
        elif isinstance(parcel, Resign):
            self.controller.on_resign(parcel)

    def check_holders(self) -> None:
        """P4: every promotable node has all committed entries.

        A node that has restarted and not yet re-registered is exempt.
        """
        truth, controller = self.truth, self.controller
        if truth.lossy:
            return
        committed = truth.committed
        for member in (*controller.in_sync, *controller.eligible):
            node = self.nodes[member]
            if node.core is None or node.node_epoch != controller.node_epochs[member]:
                continue
            log = node.disk.log
            if log.base.revision > committed.revision:
                raise ViolationError(f"{node!r} snapshotted beyond {committed}")
            if log.position_at(committed.revision) != committed:
                raise ViolationError(
                    f"node {member} may be promoted and lacks {committed}: it has {log.tail}"
                )

    def check_reads(self) -> None:
        """Check that a read at the serving primary would see every committed entry (KIP-966)."""
        controller = self.controller
        if controller.primary is None or self.truth.lossy:
            return
        node = self.nodes[controller.primary]
        core = node.core
        if (
            isinstance(core, ReplicatedPrimary)
            and core.epoch == controller.epoch
            and core.serving
            and core.committed < self.truth.committed.revision
        ):
            raise ViolationError(
                f"{core!r} serves reads at {core.committed}, committed is {self.truth.committed}"
            )

    def check(self) -> None:
        """Run the checks that are too expensive for every step, or not tied to an event."""
        self.check_holders()
        self.check_reads()
        for node in self.nodes.values():
            if node.core is not None:
                node.core.validate()
