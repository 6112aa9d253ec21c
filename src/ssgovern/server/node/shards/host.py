"""The shard host: gives each shard its role, feeds events to its core, performs the effects.

Events come from the shard map, from other nodes, from the disk and from the clock. The host calls
its parts, and no part knows the host:

    log_driver          queues and writes batches; the host runs its loop
    replica_driver      performs a replica's effects once their writes are on disk
    applier             applies committed entries and updates the registry
    replication_sender  batches messages to peers and requests to the controller
    snapshot_transfer   sends and reassembles whole shards
    hosted              the state that all of them share

It does not know how nodes are reached, how the map is decided, or what entries mean.

Invariants: those of ADR 9; a process leads an epoch at most once; a core receives no event while
its role changes (messages wait in a bounded backlog).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence

from ssgovern import limits
from ssgovern.core.controller.codec import in_sync_to_wire, resigned_to_wire
from ssgovern.core.controller.replicas import InSyncRequest, Resigned
from ssgovern.core.controller.rows import NOBODY, PlacementRow
from ssgovern.core.replication.codec import decode_batch
from ssgovern.core.replication.messages import (
    ACKS_ALL,
    Appended,
    AppendEntries,
    Commit,
    Effect,
    Fenced,
    InstallSnapshot,
    InSyncRefused,
    Member,
    Message,
    Mismatch,
    ProposeInSync,
    Send,
    SendSnapshot,
    StepDown,
)
from ssgovern.core.replication.proposals import NO_WAITER, Proposal
from ssgovern.core.replication.replica import ReplicaLog
from ssgovern.core.replication.replicated import ReplicatedPrimary, ReplicationSettings
from ssgovern.core.replication.runs import Run, RunAck, append_of, appended_of
from ssgovern.core.storage.format import cut_record
from ssgovern.errors import FencedError, InvalidArgumentError, OutcomeUnknownError, SsGovernError
from ssgovern.model import ORIGIN, NodeId, Outcome, ShardId
from ssgovern.server.node.shards.applier import Applier
from ssgovern.server.node.shards.hosted import HostedShard, HostedShards
from ssgovern.server.node.shards.log_driver import LogDriver, Write
from ssgovern.server.node.shards.replica_driver import ReplicaDriver, Snapshots
from ssgovern.server.node.shards.replication_sender import (
    AskController,
    ControllerRequests,
    Outbox,
    ReplicationLinks,
)
from ssgovern.server.node.shards.snapshot_transfer import SnapshotReceiver, SnapshotSender
from ssgovern.wire.codec import encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import log_pb2
from ssgovern.wire.records import decode_record

log = logging.getLogger("ssgovern.shards")

_ASK_TIMEOUT_S = 2.0
_INSTALL_POLL_S = 0.1
_TICK_S = limits.NODE_HEARTBEAT_MS / 1000.0


class ShardHost:
    """Drives the replication cores of this node's shards. Run `run` and `run_log` as tasks."""

    def __init__(
        self,
        shards: HostedShards,
        driver: LogDriver,
        applier: Applier,
        snapshots: Snapshots,
        *,
        links: ReplicationLinks,
        ask_controller: AskController,
        flush_replies: Callable[[], None],
        wall_ms: Callable[[], int],
        acks: int = ACKS_ALL,
    ) -> None:
        self.shards = shards
        self.hosted = shards.hosted
        self.primaries = shards.primaries
        self._node = shards.node
        self._states = shards.states
        self._flush_replies = flush_replies
        self._wall_ms = wall_ms
        self._acks = acks
        self._in_force = self._settings()
        self._loop = asyncio.get_running_loop()
        self._group = asyncio.TaskGroup()

        self._driver = driver
        self._applier = applier
        self._outbox = Outbox(shards.node, links, lambda: shards.session)
        self._requests = ControllerRequests(ask_controller, _ASK_TIMEOUT_S)
        self._replicas = ReplicaDriver(driver, self._outbox, applier, snapshots)
        self._outgoing = SnapshotSender(links, shards.states)
        self._incoming = SnapshotReceiver()

        self._unannounced: dict[ShardId, None] = {}
        """The shards whose replicas may not have been told about the latest commit yet."""
        self._announcing = False
        self._tails: dict[ShardId, int] = {}
        """Each log's last revision at the start of this period of retention."""
        self._tails_expire_ms = 0
        self._lease_until_ms = 0.0
        self.lease_given_up = False
        self.receiving = True
        """Whether peers' messages are accepted. False at shutdown, so that the log can drain."""
        self.doubts_own_network: Callable[[], bool] = lambda: False
        """While this is true, no in-sync set is changed (ADR 69)."""
        self._rows_revisited = False
        """Whether every shard's role has been checked again for the current node session.

        That check is made once, as soon as the metadata lists the session.
        """
        self.promotions = 0

    async def run(self) -> None:
        """Tick the cores until cancelled. Transfers and controller requests run as child tasks."""
        async with self._group:
            while True:
                await asyncio.sleep(_TICK_S)
                if not self.shards.exclusive:
                    self._tick()
                self._driver.retry_epochs()

    async def run_log(self) -> None:
        """Write batches until the log is drained. Raises StorageFailedError."""
        driver = self._driver
        while await driver.wait():
            batch = driver.next_batch()
            if batch.tails and not self.shards.exclusive:
                # Replicate before the local write, so that all in-sync copies write in parallel.
                self._replicate(batch.tails)
            await driver.persist(batch)
            if batch.committed:
                self._commit(batch.committed)
            for shard in batch.deposed:
                log.warning("shard %d: %s", shard, self.primaries[shard].deposed)
                self._demote(self.hosted[shard], ())
            for complete in driver.completions(batch):
                complete()
            self.flush()

    # --- messages to other nodes -----------------------------------------------------------

    def on_link(self, node: NodeId) -> None:
        """Handle a reconnected link: messages in flight were lost."""
        self._replicas.on_link(node, self.hosted)
        for shard, primary in list(self.primaries.items()):
            self._perform(self.hosted[shard], primary.on_link(node))
        self.flush()

    def flush(self) -> None:
        """Send buffered messages to peers, then responses to clients."""
        if self.shards.exclusive:
            self._flush_replies()
            return
        self._applier.flush()
        self._outbox.flush()
        self._flush_replies()
        if self._unannounced and not self._announcing:
            self._announcing = True
            self._loop.call_later(limits.COMMIT_ANNOUNCED_MS / 1000.0, self._announce)

    def _announce(self) -> None:
        """Send new commit points to the replicas, unless an append has already carried them."""
        self._announcing = False
        shards, self._unannounced = self._unannounced, {}
        self._replicate(shards)

    def _replicate(self, shards: Iterable[ShardId]) -> None:
        runs: list[tuple[Run, Sequence[NodeId]]] = []
        primaries = self.primaries
        for shard in shards:
            primary = primaries.get(shard)
            if primary is None:
                continue
            run, targets, has_others = primary.next_run()
            if run is not None:
                runs.append((run, targets))
            if has_others:
                self._perform(self.hosted[shard], primary.replicate())
        self._outbox.flush(runs)

    # --- messages from other nodes ---------------------------------------------------------

    def on_replication(self, source: NodeId, body: bytes) -> None:
        """Handle a batch of messages. Raises RemoteProtocolError."""
        if not self.receiving:
            return
        node_epoch, messages, runs, acks = decode_batch(source, body)
        for message in messages:
            self._on_message(self.hosted[message.shard], message)
        if runs:
            for run in self._replicas.on_runs(self._group, source, runs, self.hosted):
                self._on_message(self.hosted[run[0]], append_of(source, run))
        if acks:
            self._on_run_acks(source, node_epoch, acks)

    def _on_run_acks(self, source: NodeId, node_epoch: int, acknowledgements: list[RunAck]) -> None:
        """Handle a replica's acknowledgements of runs; apply the resulting commits all at once."""
        committed: list[Proposal] = []
        others: list[RunAck] = []
        for acknowledgement in acknowledgements:
            shard, epoch, held, version = acknowledgement
            hosted = self.hosted[shard]
            primary = hosted.primary
            if (
                primary is None
                or hosted.switching
                or (proposals := primary.on_run_ack(source, node_epoch, epoch, held, version))
                is None
            ):
                others.append(acknowledgement)
            else:
                committed += proposals
        if committed:
            self._driver.committed(committed)
            self._commit(committed)
        for acknowledgement in others:
            self._on_message(
                self.hosted[acknowledgement[0]], appended_of(source, node_epoch, acknowledgement)
            )

    def on_snapshot_piece(self, source: NodeId, body: bytes) -> None:
        """Handle a piece of a shard's state. Raises RemoteProtocolError."""
        if self.receiving and (snapshot := self._incoming.add(source, body)) is not None:
            self._on_message(self.hosted[snapshot.shard], snapshot)

    def on_peer_lost(self, source: NodeId) -> None:
        """Handle the loss of the inbound connection from a peer."""
        self._incoming.discard(source)

    def _replay_backlog(self, hosted: HostedShard) -> None:
        """Handle the messages that arrived while the shard had no role."""
        backlog, hosted.backlog = hosted.backlog, type(hosted.backlog)(maxlen=hosted.backlog.maxlen)
        for message in backlog:
            self._on_message(hosted, message)

    def _on_message(self, hosted: HostedShard, message: Message) -> None:
        if hosted.switching or (hosted.primary is None and hosted.replica is None):
            # Buffer the message: the map that assigns this node's role may be about to arrive.
            hosted.remember(message)
            return
        primary = hosted.primary
        match message:
            case AppendEntries() | InstallSnapshot():
                self._on_primary_message(hosted, message)
                return
            case _ if primary is None:
                return
            case Appended():
                effects = primary.on_appended(message)
            case Mismatch():
                # A new replica's first response only tells the primary its session, which discards
                # the probe. Probe again now, or every copy of a shard would wait for a tick.
                effects = primary.on_mismatch(message) or primary.replicate()
            case Fenced():
                effects = primary.on_fenced(message)
        self._perform(hosted, effects)

    def _on_primary_message(
        self, hosted: HostedShard, message: AppendEntries | InstallSnapshot
    ) -> None:
        primary, replica = hosted.primary, hosted.replica
        if replica is not None:
            if hosted.installing or hosted.writes >= limits.REPLICATION_BACKLOG_MAX:
                # Drop the message instead of queueing it. The primary resends every second, so a
                # queue would keep growing for as long as this disk hangs.
                return
            if isinstance(message, AppendEntries):
                effects = replica.on_append(message)
            else:
                effects = replica.on_snapshot(message)
            self._replicas.do(self._group, hosted, effects)
        elif primary is not None:
            if message.epoch > primary.epoch:
                fenced = Fenced(hosted.shard, message.source, message.epoch)
                self._perform(hosted, primary.on_fenced(fenced))
                # Buffer the message until this node is a replica. If it were dropped, writes would
                # stall until the new primary resends it.
                hosted.remember(message)
            else:
                fenced = Fenced(hosted.shard, self._node, primary.epoch)
                self._outbox.add(message.source, fenced)

    # --- events from the controller --------------------------------------------------------

    def on_session(self, session: int) -> None:
        """Handle a new node session granted by the controller; 0 means that the session ended."""
        self.shards.session = session
        self._rows_revisited = False
        if not session:
            # End the lease now, because other nodes may already have been promoted. The shard map
            # will name the new primaries.
            self._end_lease()
            return
        for hosted in self.hosted:
            if hosted.replica is not None:
                # Only the session changed. The process did not restart, so the replica still has
                # every entry that it acknowledged.
                hosted.replica.node_epoch = session
            hosted.settled = False
        self.on_rows_changed([hosted.shard for hosted in self.hosted])

    async def lead_all(self, session: int) -> None:
        """Become the primary of every shard, on a node that holds them exclusively.

        Returns once the new epochs are on disk, or a full disk has rejected them. The shards are
        readable either way, because recovery has applied the whole log.
        """
        assert self.shards.exclusive, "with peers, only the controller promotes"
        self.shards.session = session
        for hosted in self.hosted:
            self._finish_promotion(hosted)
            assert hosted.primary is not None, f"the map does not promote {hosted!r}"
            hosted.settled = hosted.serving = True
        written = asyncio.Event()
        self._driver.after_all(written.set)
        await written.wait()

    def on_lease(self, until_ms: float) -> None:
        """Extend the lease: no other node is promoted before `until_ms` on the local clock."""
        if self.lease_given_up:
            return
        self._lease_until_ms = max(self._lease_until_ms, until_ms)
        for primary in self.primaries.values():
            # Do not extend the lease of a primary that was promoted in an earlier node session. It
            # lost its role when that session ended, even if the local map does not show that yet.
            if Member(self._node, self.shards.session) in primary.in_sync:
                primary.on_lease(int(until_ms))

    def give_up_lease(self) -> None:
        """Release the lease permanently, so that other nodes can be promoted."""
        self.lease_given_up = True
        self._end_lease()

    def _end_lease(self) -> None:
        self._lease_until_ms = 0.0
        for primary in self.primaries.values():
            primary.lease_until_ms = 0

    def on_rows_changed(self, shards: Iterable[ShardId]) -> None:
        """Update this node's role for each shard whose row in the shard map has changed."""
        self._follow_settings()
        if not self.shards.session:
            return
        if not self._rows_revisited and self.shards.metadata_is_current:
            # The metadata has just caught up with this node's session. Recheck every shard, because
            # earlier role decisions may have used stale rows.
            self._rows_revisited = True
            shards = [hosted.shard for hosted in self.hosted]
        for shard in shards:
            self._follow(self.hosted[shard])
        self.flush()

    def _settings(self) -> ReplicationSettings:
        return ReplicationSettings(
            acks=self._acks,
            min_in_sync=self.shards.metadata.state.settings.min_in_sync,
            retains=not self.shards.exclusive,
        )

    def _follow_settings(self) -> None:
        # New settings must be applied before new rows of the shard map. Suppose that a row removes
        # a node from the in-sync set, which then has fewer members than the new `min_in_sync`. The
        # controller assumes that the primary stops committing, and hence that the removed node
        # keeps every committed entry. With the old settings, the primary might go on committing
        # entries that this node lacks.
        settings = self._settings()
        if settings != self._in_force:
            self._in_force = settings
            for shard, primary in list(self.primaries.items()):
                if self.shards.row(shard).epoch != primary.epoch:
                    # This primary is about to be deposed. New settings could let it commit entries
                    # that its successor lacks.
                    continue
                effects = primary.on_settings(settings)
                self._perform(self.hosted[shard], effects)

    def _follow(self, hosted: HostedShard) -> None:
        """Switch a shard to the role that the shard map assigns, as soon as possible."""
        if hosted.switching:
            return
        shard = hosted.shard
        row = self.shards.row(shard)
        mine = self.shards.metadata_is_current
        self._applier.maybe_settle(hosted)
        if self._node not in row.holders:
            # The shard map says that this node does not hold the shard. But the map may be stale,
            # and older than the shard's move to this node. So delete a replica's data only if the
            # metadata is current, which means that it lists this node's session.
            if mine or hosted.primary is not None:
                self._leave(hosted)
        elif hosted.primary is not None:
            self._perform(
                hosted, hosted.primary.on_assigned(self.shards.assigned(shard), self._now_ms())
            )
            self._maybe_resign(hosted, row)
        elif row.primary == self._node and mine and hosted.may_lead(row.epoch):
            self._begin_switch(hosted, self._finish_promotion)
        elif hosted.replica is None:
            self._become_replica(hosted)
            self._replay_backlog(hosted)
        else:
            effects = hosted.replica.on_assigned(self.shards.assigned(shard))
            self._replicas.do(self._group, hosted, effects)

    # --- changes of role -------------------------------------------------------------------

    def _begin_switch(self, hosted: HostedShard, finish: Callable[[HostedShard], None]) -> None:
        """Change the role once all pending writes are on disk."""
        hosted.switching = True
        self._driver.after_all(lambda: self._end_switch(hosted, finish))

    def _end_switch(self, hosted: HostedShard, finish: Callable[[HostedShard], None]) -> None:
        if hosted.installing:
            # Try again later, because the replica still has effects to perform once its snapshot is
            # installed.
            self._loop.call_later(_INSTALL_POLL_S, self._begin_switch, hosted, finish)
            return
        hosted.switching = False
        finish(hosted)
        # The shard map may have changed again during the switch.
        self._follow(hosted)
        self._replay_backlog(hosted)
        self.flush()

    def _become_replica(self, hosted: HostedShard) -> None:
        shard_log = hosted.log
        epoch = max(hosted.promised, shard_log.tail.epoch)
        committed = self._states[hosted.shard].position.revision
        hosted.replica = ReplicaLog(self._node, self.shards.session, epoch, shard_log, committed)
        self._replicas.do(
            self._group, hosted, hosted.replica.on_assigned(self.shards.assigned(hosted.shard))
        )

    def _finish_promotion(self, hosted: HostedShard) -> None:
        shard, row = hosted.shard, self.shards.row(hosted.shard)
        if row.primary != self._node or not hosted.may_lead(row.epoch) or not self.shards.session:
            return
        if not self.shards.metadata_is_current:
            return
        hosted.led = row.epoch
        replica, hosted.replica = hosted.replica, None
        if replica is not None:
            hosted.promised = replica.promised
        committed = self._states[shard].position.revision
        assert replica is None or replica.committed == committed, f"{replica!r}: {committed}"
        inherited = [
            Proposal(
                shard,
                entry.epoch,
                entry.revision,
                entry.body,
                entry.record if isinstance(entry, Proposal) else decode_record(entry.body),
                NO_WAITER,
            )
            for entry in hosted.log.between(committed, hosted.log.tail_revision)
        ]
        primary = ReplicatedPrimary(
            Member(self._node, self.shards.session),
            self.shards.assigned(shard),
            hosted.log,
            committed,
            inherited,
            self._settings(),
            self._now_ms(),
            lambda member: self.shards.metadata.state.is_session(*member),
        )
        primary.on_lease(int(self._lease_until_ms))
        hosted.primary = self.primaries[shard] = primary
        self._driver.inherit(inherited)
        self.promotions += 1
        record = log_pb2.Record(time_ms=self._wall_ms())
        record.epoch_started.node_id = self._node
        self._driver.begin_epoch(shard, record)

    def _demote(self, hosted: HostedShard, unknown: Sequence[Proposal]) -> None:
        """Stop acting as primary now; become a replica once pending writes are on disk."""
        self._driver.forget(unknown)
        error = OutcomeUnknownError(
            f"shard {hosted.shard} has another primary now: the entry may or may not "
            "be committed there"
        )
        for proposal in unknown:
            proposal.answer(Outcome(error=error))
        # Release the shard's sessions even if the primary was not serving yet: clients may have
        # registered instances since its promotion.
        self._applier.end_serving(hosted)
        if not hosted.switching:
            self._begin_switch(hosted, self._finish_demotion)

    def _finish_demotion(self, hosted: HostedShard) -> None:
        primary = hosted.primary
        assert primary is not None, f"{hosted!r} is no primary"
        assert primary.deposed, f"{primary!r} was not deposed"
        hosted.primary = None
        del self.primaries[hosted.shard]
        if self._node in self.shards.row(hosted.shard).holders:
            self._become_replica(hosted)

    def _leave(self, hosted: HostedShard) -> None:
        """Start removing a shard that is no longer assigned to this node."""
        if hosted.primary is not None:
            self._perform(
                hosted,
                hosted.primary.on_assigned(self.shards.assigned(hosted.shard), self._now_ms()),
            )
        elif hosted.replica is not None or hosted.log.tail != ORIGIN:
            self._begin_switch(hosted, self._finish_leaving)

    def _finish_leaving(self, hosted: HostedShard) -> None:
        if self._node in self.shards.row(hosted.shard).holders:
            return
        shard = hosted.shard
        hosted.promised = hosted.promised_now
        hosted.replica = None
        hosted.settled = False
        hosted.log.reset(ORIGIN)
        self._applier.registry.drop_shard(shard)
        self._drop_from_disk(hosted)

    def _drop_from_disk(self, hosted: HostedShard) -> None:
        # First write a log record that truncates the shard to nothing. Until that record is
        # durable, `switching` protects the shard's snapshot and log segments from deletion.
        # Otherwise, recovery would mistake a partly deleted shard for a log with a gap.
        hosted.switching = True

        def again() -> None:
            self._loop.call_later(1.0, self._drop_from_disk, hosted)

        def gone() -> None:
            hosted.switching = False
            self._follow(hosted)

        self._driver.write(Write([cut_record(hosted.shard, 0, 0)], gone, again))

    # --- effects of primaries --------------------------------------------------------------

    def _perform(self, hosted: HostedShard, effects: Sequence[Effect]) -> None:
        """Perform a primary's effects, in order. None of them has to wait for the disk."""
        for effect in effects:
            match effect:
                case Send():
                    self._outbox.add(effect.target, effect.message)
                case Commit():
                    self._driver.committed(effect.proposals)
                    self._commit(effect.proposals)
                case SendSnapshot():
                    self._outgoing.send(self._group, hosted, effect)
                case StepDown():
                    log.debug("shard %d: no longer primary: %s", hosted.shard, effect.reason)
                    self._demote(hosted, effect.unknown)
                case ProposeInSync():
                    self._ask_in_sync(hosted, effect)
                case _:
                    raise AssertionError(f"{hosted!r}: {effect} is a replica's")

    def _commit(self, proposals: Sequence[Proposal]) -> None:
        shards = self._applier.apply_proposals(proposals)
        if self.shards.exclusive:
            return
        rows = self.shards.metadata.state.rows
        for shard in shards:
            hosted = self.hosted[shard]
            if not hosted.settled:
                self._applier.maybe_settle(hosted)
            primary = hosted.primary
            if primary is None:
                continue
            self._unannounced[shard] = None
            if not hosted.serving and primary.serving:
                self._applier.begin_serving(hosted)
            row = rows[shard]
            if row.successor != NOBODY:
                self._maybe_resign(hosted, row)

    def _ask_in_sync(self, hosted: HostedShard, effect: ProposeInSync) -> None:
        if self.doubts_own_network():
            # The replicas that seem to lag may be healthy. The primary proposes again at each tick.
            return
        request = InSyncRequest(
            effect.shard,
            self._node,
            self.shards.session,
            effect.epoch,
            effect.version,
            tuple((member.node, member.node_epoch) for member in effect.in_sync),
        )

        def refused(error: SsGovernError) -> None:
            if isinstance(error, FencedError | InvalidArgumentError) and hosted.primary is not None:
                hosted.primary.on_in_sync_refused(
                    InSyncRefused(effect.shard, effect.epoch, effect.version)
                )

        self._requests.ask(
            self._group,
            MessageType.IN_SYNC_CHANGE,
            effect.shard,
            encode(in_sync_to_wire(request)),
            refused,
        )

    def _maybe_resign(self, hosted: HostedShard, row: PlacementRow) -> None:
        """Resign if the shard map lists this node as the primary, but the node no longer leads.

        In a hand-over, the primary stops leading once all its proposals have committed, or once
        they can no longer commit. This node also resigns if it cannot lead in the epoch that the
        map assigns, because it was deposed in that epoch or has promised a later one. The shard
        then needs a new epoch.
        """
        primary = hosted.primary
        if row.primary != self._node or not self.shards.session:
            return
        if primary is not None and not primary.deposed:
            handing_over = row.successor != NOBODY and row.epoch == primary.epoch
            if not handing_over or not primary.may_stop:
                return
            hosted.resigned = primary.version
        elif hosted.switching or hosted.may_lead(row.epoch):
            return
        request = Resigned(hosted.shard, self._node, self.shards.session, row.epoch, row.version)
        self._requests.ask(
            self._group,
            MessageType.SHARD_RESIGNED,
            hosted.shard,
            encode(resigned_to_wire(request)),
            lambda error: log.debug("shard %d is not handed over: %s", request.shard, error),
        )

    # --- time ------------------------------------------------------------------------------

    def _now_ms(self) -> int:
        return int(self._loop.time() * 1000.0)

    def _tick(self) -> None:
        now_ms = self._now_ms()
        for shard, primary in list(self.primaries.items()):
            self._perform(self.hosted[shard], primary.on_tick(now_ms))
        expired = self._expired_revisions(now_ms)
        for hosted in self.hosted:
            core = hosted.primary or hosted.replica
            if core is not None and not hosted.switching:
                core.release(limits.REPLICATION_ENTRIES_RETAINED, expired.get(hosted.shard, 0))
                self._applier.maybe_settle(hosted)
            row = self.shards.row(hosted.shard)
            if row.primary == self._node:
                self._maybe_resign(hosted, row)
        self._driver.note_committed(self._states)
        self.flush()

    def _expired_revisions(self, now_ms: int) -> dict[ShardId, int]:
        """Once in each period of retention, return where the logs ended a period ago."""
        if now_ms < self._tails_expire_ms:
            return {}
        expired = self._tails
        self._tails = {hosted.shard: hosted.log.tail_revision for hosted in self.hosted}
        self._tails_expire_ms = now_ms + limits.REPLICATION_RETAINED_MS
        return expired

    # --- queries ---------------------------------------------------------------------------

    def uncommitted(self) -> int:
        """Return how many entries wait for a disk, here or on a replica, in the shards led here."""
        return sum(primary.awaited for primary in self.primaries.values())

    def is_backlogged(self) -> bool:
        """Whether so many entries are waiting to commit that clients should be slowed down."""
        most = limits.CLIENT_READ_UNCOMMITTED_MAX
        # Test the driver's count first, because it is cheap. It can be too high, since it includes
        # shards that have too few copies to commit.
        return self._driver.uncommitted[0] > most and self.uncommitted() > most

    def snapshots(self) -> tuple[int, int]:
        """Return the numbers of shard snapshots sent and installed."""
        return self._outgoing.sent, self._replicas.installed
