"""The primary of a shard, with any number of replicas.

Pure. It gives proposals their log positions, replicates them, and commits them in order over the
in-sync set (PacificA, KIP-966). Entries are opaque, and the driver delivers messages. Time comes
with the events and is used only for reads, the lease and lag detection, never for write safety.

Invariants:
- `committed <= on_disk <= tail`; the waiting proposals are exactly those in `(committed, tail]`.
- An entry commits when every member of the maximal in-sync set holds it. That set is the union of
  the set that the controller assigned and all sets that this primary has proposed since then,
  because the controller may have accepted any of them.
- Nothing commits while the assigned set is smaller than `min_in_sync`, so members that the
  controller marked eligible still hold every committed entry.
- Reads wait until the first entry of this epoch commits. Until then, an earlier primary may have
  committed entries beyond this primary's commit position.
- A log position identifies one entry. If a local write fails for entries that were already sent,
  the primary steps down instead of reusing their revisions.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import NamedTuple

from ssgovern.core.replication.messages import (
    ACKS_ALL,
    Appended,
    AppendEntries,
    Assigned,
    Commit,
    Effect,
    Fenced,
    InSyncRefused,
    LogItem,
    Member,
    Mismatch,
    ProposeInSync,
    Send,
    SendSnapshot,
    StepDown,
)
from ssgovern.core.replication.progress import ReplicaMode, ReplicaProgress
from ssgovern.core.replication.proposals import Proposal, Waiter
from ssgovern.core.replication.runs import Run
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.errors import (
    OverloadedError,
    ShardMovedError,
    ShardUnavailableError,
    SsGovernError,
)
from ssgovern.model import LogPosition, NodeId
from ssgovern.wire.records import Record

STORY_LINES = 32
_CATCH_UP_RETENTION_FACTOR = 16
"""While a replica catches up, the primary's limit on retained log entries is multiplied by this
factor.
"""
_COMMIT_REPEAT_TICKS = 2
"""How many ticks a primary waits before it repeats a commit position that it has sent without any
entries.

Waiting two ticks ensures that at least one whole tick interval passes. A busy shard sends new
entries within that time, and so never needs to repeat the position.
"""
_STREAM = ReplicaMode.STREAM


class ReplicationSettings(NamedTuple):
    """The commit rule, flow control and log retention settings of a primary.

    `acks` is the number of in-sync members, including the primary, that must hold an entry before
    it commits. `ACKS_ALL` requires all of them. Requiring fewer can lose data, because a promoted
    member may lack acknowledged writes.
    """

    acks: int = ACKS_ALL
    min_in_sync: int = 1
    in_flight_max: int = 8
    """The maximum number of unacknowledged appends per replica."""
    append_entries_max: int = 512
    append_bytes_max: int = 256 << 10
    uncommitted_max: int = 65_536
    lag_ms_max: int = 4_000
    """A member that lags for longer than this is removed from the in-sync set."""
    snapshot_ticks_max: int = 20
    catch_up_ticks_max: int = 120
    """The log keeps extra entries for a replica that is catching up, but only until the replica has
    been silent for more than this many ticks.
    """
    retains: bool = True
    """Whether to keep entries in the `ShardLog`. False only if there can never be a replica."""


class ReplicatedPrimary:
    """The primary's state machine for one shard. It orders, replicates and commits proposals."""

    __slots__ = (
        "_counted",
        "_is_live",
        "_log",
        "_node_epoch",
        "_pending_change",
        "_progress",
        "_proposed",
        "_sent",
        "_settings",
        "_story",
        "_waiting",
        "committed",
        "deposed",
        "epoch",
        "epoch_start",
        "in_sync",
        "lease_until_ms",
        "node",
        "on_disk",
        "shard",
        "tail",
        "version",
    )

    def __init__(
        self,
        me: Member,
        assigned: Assigned,
        log: ShardLog,
        committed: int,
        inherited: Sequence[Proposal],
        settings: ReplicationSettings,
        now_ms: int,
        lives: Callable[[Member], bool] = lambda _: True,
    ) -> None:
        """Start as primary from an existing log, all of which must be on disk.

        `inherited` holds the log's entries after `committed`. The callback `lives` returns whether
        a member's session is current according to the local metadata.

        The first proposal must be the record that starts the epoch.
        """
        assert assigned.primary == me.node, f"{me} is not the primary: {assigned}"
        assert assigned.epoch > log.tail.epoch, f"{log!r}: epoch {assigned.epoch} was used before"
        self.shard = log.shard
        self.epoch = assigned.epoch
        self.tail = log.tail_revision
        """Revision of the last proposal."""
        self.on_disk = self.tail
        """The last revision that is durable on the local disk."""
        self.committed = committed
        self._waiting = deque(inherited)
        self.node = me.node
        self._node_epoch = me.node_epoch
        self._is_live = lives
        self._log = log
        self._settings = settings
        self.epoch_start = self.tail + 1
        """Revision of the first entry of this epoch."""
        self.version = assigned.version
        self.in_sync = assigned.in_sync
        self.deposed = ""
        """The reason why this node stepped down, or an empty string if it is still primary."""
        self.lease_until_ms = 0
        self._proposed: list[tuple[Member, ...]] = []
        """The in-sync sets that this primary has proposed at the current row version. The
        controller may already have accepted any one of them.
        """
        self._pending_change: ProposeInSync | None = None
        self._counted: list[ReplicaProgress | None] | None = None
        """Cache of the replicas that a commit waits for; None when invalidated."""
        self._sent = 0
        self._progress: dict[NodeId, ReplicaProgress] = {}
        self._story: deque[str] = deque(maxlen=STORY_LINES)
        self._apply_row(assigned, now_ms)

    def __repr__(self) -> str:
        members = ",".join(str(member.node) for member in self.in_sync)
        return (
            f"<ReplicatedPrimary shard={self.shard} epoch={self.epoch} tail={self.tail} "
            f"committed={self.committed} in_sync={members}/v{self.version}"
            f"{' deposed' if self.deposed else ''}>"
        )

    def story(self) -> list[str]:
        """Return recent notable events, oldest first."""
        return list(self._story)

    # --- status and admission --------------------------------------------------------------

    @property
    def has_begun(self) -> bool:
        """Whether the epoch's first entry was proposed, and not withdrawn since."""
        return self.tail >= self.epoch_start

    @property
    def serving(self) -> bool:
        """Whether this primary may serve: it has not stepped down, and the first entry of its epoch
        has committed. Its commit position then covers every entry committed in earlier epochs.
        """
        return not self.deposed and self.committed >= self.epoch_start

    @property
    def awaited(self) -> int:
        """The number of entries awaiting commit, or 0 if too few members are in sync to commit."""
        return self.tail - self.committed if self._has_minimum() else 0

    @property
    def may_stop(self) -> bool:
        """Whether the primary can stop without waiting for further commits.

        This is true if every proposal has committed, or if none can commit because fewer than
        `min_in_sync` members are in sync.
        """
        return not self._has_minimum() or (self.serving and self.committed == self.tail)

    def may_read(self, now_ms: int) -> bool:
        """Whether this primary is serving and holds a lease, so that local reads are current."""
        return self.serving and now_ms < self.lease_until_ms

    def refusal(self, now_ms: int) -> SsGovernError | None:
        """Return the error to reject a write with, or None. Call before `propose`."""
        if self.deposed:
            return ShardMovedError(f"shard {self.shard} has moved: {self.deposed}")
        if now_ms >= self.lease_until_ms:
            return ShardUnavailableError(
                f"the primary of shard {self.shard} has not heard from the controller in time",
                shard=self.shard,
            )
        if not self._has_minimum():
            return ShardUnavailableError(
                f"{len(self.in_sync)} nodes in sync for shard {self.shard}, "
                f"min_in_sync is {self._settings.min_in_sync}",
                shard=self.shard,
            )
        if self.tail - self.committed >= self._settings.uncommitted_max:
            return OverloadedError(f"{self.tail - self.committed} entries are waiting for replicas")
        return None

    def on_lease(self, until_ms: int) -> None:
        """Extend the lease: no other node is promoted before `until_ms` on the local clock.

        The lease counts from when the heartbeat was sent, not from when the response arrived.
        """
        self.lease_until_ms = max(self.lease_until_ms, until_ms)

    # --- the log ---------------------------------------------------------------------------

    def propose(self, body: bytes, record: Record, waiter: Waiter) -> Proposal:
        """Give an entry the next position. The caller appends it to the node's WAL."""
        assert not self.deposed, f"{self!r}: {self.deposed}"
        self.tail += 1
        proposal = Proposal(self.shard, self.epoch, self.tail, body, record, waiter)
        self._waiting.append(proposal)
        if self._settings.retains:
            self._log.append(proposal)
        return proposal

    def on_persisted(self, member: NodeId, revision: int) -> list[Proposal]:
        """Record that the local disk has reached `revision`. Return newly committed proposals."""
        assert member == self.node, f"{self!r}: replicas acknowledge through `on_appended`"
        assert revision <= self.tail or self.deposed, f"{self!r}: {revision} was never proposed"
        if revision > self.on_disk:
            self.on_disk = revision
        if revision == self.tail and not self._settings.retains and not self.deposed:
            # Fast path for a single node. There is no replica to wait for and the whole log is on
            # disk, so every waiting proposal commits.
            committed = [*self._waiting]
            self._waiting.clear()
            self.committed = revision
            return committed
        return self._advance()

    def on_append_failed(self, member: NodeId) -> list[Proposal]:
        """Withdraw and return the unpersisted proposals after a failed local write.

        If any were already sent, this primary is deposed: replicas may hold them, so their
        revisions cannot be reused and the outcome of every waiting proposal is unknown.
        """
        assert member == self.node, f"{self!r}: only a local write can fail here"
        held = self.on_disk
        if self._sent > held:
            self._depose("it failed to write entries that replicas may have")
        lowest = held if not self.deposed else self.committed
        withdrawn = [proposal for proposal in self._waiting if proposal.revision > lowest]
        for _ in withdrawn:
            self._waiting.pop()
        self.tail = held
        self._log.truncate(held)
        return withdrawn

    def replicate(self) -> list[Effect]:
        """Send pending entries. Call once per batch of proposals and shortly after commits.

        This may run before the local write completes. If there are no new entries, replicas with an
        outdated commit position get an empty append.
        """
        effects: list[Effect] = []
        if not self.deposed:
            for progress in self._progress.values():
                self._send_to(progress, effects)
        return effects

    def next_run(self) -> tuple[Run | None, Sequence[NodeId], bool]:
        """Prepare one run of new entries for all replicas that are in step. This is a fast path for
        `replicate` that creates no effect objects.

        A replica is in step if it has been sent everything that any replica has been sent. Returns
        the run, the replicas to send it to, and whether `replicate` must still be called for the
        other replicas.
        """
        after, tail, committed, settings = self._sent, self.tail, self.committed, self._settings
        if self.deposed or after < self.epoch_start or after < self._log.base.revision:
            return None, (), True
        entries: Sequence[LogItem] = ()
        if tail > after:
            entries = self._log.entries(
                after, settings.append_entries_max, settings.append_bytes_max
            )
            if len(entries) < tail - after:
                return None, (), True
        targets: list[NodeId] = []
        has_others = False
        for progress in self._progress.values():
            if (
                progress.next_revision != after + 1
                or progress.mode is not _STREAM
                or len(progress.in_flight) >= settings.in_flight_max
            ):
                has_others = True
                continue
            if entries:
                progress.in_flight.append(tail)
                progress.next_revision = tail + 1
            elif progress.commit_sent >= committed:
                continue
            progress.commit_sent = committed
            progress.commit_repeat_ticks = 0 if entries else _COMMIT_REPEAT_TICKS
            targets.append(progress.node)
        if not targets:
            return None, (), has_others
        self._sent = tail
        return (self.shard, self.epoch, after, committed, entries), targets, has_others

    def release(self, retain: int, expired: int = 0) -> None:
        """Compact committed entries except the last `retain`.

        A replica that needs a compacted entry gets a snapshot. More entries are kept while a
        replica catches up. Otherwise, on a busy shard, the entries after a snapshot would be gone
        by the time the replica installed it, and the replica would need snapshots forever.

        Entries up to the revision `expired` are compacted as soon as every replica has them.
        """
        following = [
            progress.matched
            for progress in self._progress.values()
            if progress.silent_ticks <= self._settings.catch_up_ticks_max
        ]
        behind = self.tail - min(following, default=self.tail)
        retain = max(retain, min(behind, _CATCH_UP_RETENTION_FACTOR * retain))
        for progress in self._progress.values():
            expired = min(expired, progress.matched)
        self._log.release(min(self.committed, max(expired, self.tail - retain)))

    # --- events from replicas --------------------------------------------------------------

    def on_appended(self, event: Appended) -> list[Effect]:
        progress = self._sender_progress(event)
        if progress is None:
            return self._maybe_outdated(event.epoch, event.source)
        if event.held > self.tail:
            # Ignore the response: a replica cannot hold more entries than this primary has sent.
            self._story.append(f"node {event.source} claims {event.held}, tail is {self.tail}")
            return []
        progress.on_run_ack(event.held)
        effects: list[Effect] = []
        committed = self._advance()
        if committed:
            effects.append(Commit(self.shard, committed))
        # The next append or `replicate` call carries the new commit position. Sending it now would
        # double the number of messages under load.
        self._send_to(progress, effects, allow_empty=False)
        if self._pending_change is None and self._joins(progress):
            # Propose adding the replica now, not at the next tick: a shard move may be waiting for
            # it, or writes may be blocked by `min_in_sync`.
            self._pending_change = self._propose_in_sync(
                (*self.in_sync, Member(progress.node, progress.node_epoch))
            )
            effects.append(self._pending_change)
        return effects

    def on_run_ack(
        self, source: NodeId, node_epoch: int, epoch: int, held: int, version: int
    ) -> Sequence[Proposal] | None:
        """Handle an in-sync replica's acknowledgement; return the proposals that it commits.

        This is a fast path for `on_appended` that creates no effect objects. It returns None, and
        changes nothing, if it cannot handle the acknowledgement. The driver must then call
        `on_appended`.
        """
        progress = self._progress.get(source)
        if (
            progress is None
            or epoch != self.epoch
            or node_epoch != progress.node_epoch
            or version < progress.since
            or progress.mode is not _STREAM
            or not progress.matched < held < progress.next_revision
            or self.deposed
            or self._counted is None
            or progress not in self._counted
        ):
            return None
        in_flight = progress.in_flight
        if len(in_flight) >= self._settings.in_flight_max:
            # The replica has as many appends in flight as allowed, so entries may be waiting for
            # this acknowledgement. Leave it to `on_appended`, which sends them. Below the limit
            # this is not needed, because unsent entries go out with the next batch.
            return None
        while in_flight and in_flight[0] <= held:
            in_flight.popleft()
        progress.matched, progress.answered, progress.silent_ticks = held, True, 0
        return self._advance()

    def on_mismatch(self, event: Mismatch) -> list[Effect]:
        progress = self._sender_progress(event)
        if progress is None:
            return self._maybe_outdated(event.epoch, event.source)
        progress.answered = True
        if progress.is_stale(event.prev.revision):
            return []
        if progress.confirmed and event.hint.revision < progress.matched:
            self._story.append(f"node {event.source} lost acknowledged entries")
            progress.reset(progress.node_epoch, self.tail)
        log, floor = self._log, event.floor
        agreed = log.last_up_to(event.hint)
        if log.position_at(floor.revision) != floor:
            # The replica's commit position is not in our log. Either we have compacted past it, or
            # the replica committed entries that we never had (impossible with ACKS_ALL).
            lacking = floor.revision < log.base.revision
            return [self._send_snapshot(progress, None if lacking else floor)]
        if agreed is None:
            return [self._send_snapshot(progress, None)]
        progress.probe(max(agreed.revision, floor.revision, progress.matched) + 1)
        effects: list[Effect] = []
        self._send_to(progress, effects)
        return effects

    def on_fenced(self, event: Fenced) -> list[Effect]:
        return self._maybe_outdated(event.epoch, event.source)

    def on_link(self, node: NodeId) -> list[Effect]:
        """Find out where a replica's log ends after its link has reconnected, because the messages
        that were in flight are lost.
        """
        progress = self._progress.get(node)
        if progress is None or self.deposed:
            return []
        progress.probe(progress.matched + 1 if progress.confirmed else self.tail + 1)
        effects: list[Effect] = []
        self._send_to(progress, effects)
        return effects

    # --- events from the controller --------------------------------------------------------

    def on_assigned(self, event: Assigned, now_ms: int) -> list[Effect]:
        if self.deposed or event.version <= self.version:
            return []
        me = Member(self.node, self._node_epoch)
        if event.epoch > self.epoch or event.primary != self.node or me not in event.in_sync:
            return self._step_down(f"epoch {event.epoch} belongs to node {event.primary}")
        left = [member.node for member in self.in_sync if member not in event.in_sync]
        self.version = event.version
        self.in_sync = event.in_sync
        # Proposals made at an older row version can no longer be accepted.
        self._proposed.clear()
        self._pending_change = None
        self._apply_row(event, now_ms)
        for progress in [self._progress[node] for node in left if node in self._progress]:
            # This node left the in-sync set and may be dead. Require a new response from it before
            # proposing it for the set again.
            progress.reset(progress.node_epoch, self.tail)
        members = ",".join(str(member.node) for member in event.in_sync)
        self._story.append(f"in-sync set {members} at version {event.version}")
        committed = self._advance()
        effects: list[Effect] = [Commit(self.shard, committed)] if committed else []
        return effects + self.replicate()

    def on_settings(self, settings: ReplicationSettings) -> list[Effect]:
        """Apply new settings.

        If the shard's row changed along with the settings, call this before `on_assigned`.
        """
        self._settings = settings
        committed = self._advance()
        return [Commit(self.shard, committed)] if committed else []

    def on_in_sync_refused(self, event: InSyncRefused) -> None:
        """Handle a rejected in-sync proposal, so that a new proposal can be made.

        The replicas that were to join must respond again before they are proposed again. Commits
        keep waiting for the members of the rejected set until the row version increases, because
        the controller may yet accept a duplicate of the request.
        """
        if self._pending_change is None or (event.epoch, event.version) != (
            self.epoch,
            self.version,
        ):
            return
        for member in self._pending_change.in_sync:
            progress = self._progress.get(member.node)
            if member not in self.in_sync and progress is not None:
                progress.reset(progress.node_epoch, self.tail)
        self._pending_change = None

    def on_tick(self, now_ms: int) -> list[Effect]:
        """Retransmit lost messages and propose an in-sync set based on replica lag."""
        if self.deposed:
            return []
        effects: list[Effect] = []
        for progress in self._progress.values():
            progress.on_tick(self._settings.snapshot_ticks_max)
            if self._pending_change is None and self._is_outdated(progress):
                # We know this replica only under an outdated node session. Reset its progress, so
                # that it is sent a probe and its response tells us the new session. Without the
                # probe, a replica that has all entries would receive nothing to respond to.
                progress.reset(progress.node_epoch, self.tail)
            self._send_to(progress, effects)
        desired = self._desired_in_sync(now_ms)
        if self._pending_change is None and (desired != self.in_sync or self._proposed):
            self._pending_change = self._propose_in_sync(desired)
        if self._pending_change is not None:
            effects.append(self._pending_change)
        return effects

    # --- internals -------------------------------------------------------------------------

    def _apply_row(self, row: Assigned, now_ms: int) -> None:
        self._counted = None
        node_epochs = dict(row.in_sync)
        before, self._progress = self._progress, {}
        for node in sorted({*row.replicas, *node_epochs}):
            if node == self.node:
                continue
            progress = before.get(node)
            node_epoch = node_epochs.get(node, 0)
            if progress is None:
                # `since` is the row version that a replica must have seen before its responses are
                # trusted. A replica outside the in-sync set may be behind in the metadata, and an
                # older row could still make it delete its copy. So it must have seen this row. An
                # in-sync member has kept its copy since it joined, so it is always trusted.
                since = 0 if node in node_epochs else row.version
                progress = ReplicaProgress(node, node_epoch, self.tail, now_ms, since)
            elif node_epoch > progress.node_epoch:
                progress.reset(node_epoch, self.tail)
            self._progress[node] = progress

    def _sender_progress(self, event: Appended | Mismatch) -> ReplicaProgress | None:
        """Return the progress of the replica that sent a response. Return None if the response must
        be ignored, because it comes from another epoch, an old node session or an old row version.
        """
        if self.deposed or event.epoch != self.epoch:
            return None
        progress = self._progress.get(event.source)
        if progress is None or event.node_epoch < progress.node_epoch:
            return None
        if event.version < progress.since:
            return None
        if event.node_epoch > progress.node_epoch:
            progress.reset(event.node_epoch, self.tail)
            self._counted = None
        progress.silent_ticks = 0
        return progress

    def _maybe_outdated(self, epoch: int, source: NodeId) -> list[Effect]:
        if self.deposed or epoch <= self.epoch:
            return []
        return self._step_down(f"node {source} is at epoch {epoch}")

    def _step_down(self, reason: str) -> list[Effect]:
        self._depose(reason)
        unknown = list(self._waiting)
        self._waiting.clear()
        return [StepDown(self.shard, self.epoch, reason, unknown)]

    def _depose(self, reason: str) -> None:
        self.deposed = reason
        self._story.append(f"deposed: {reason}")

    def _send_to(
        self, progress: ReplicaProgress, effects: list[Effect], *, allow_empty: bool = True
    ) -> None:
        """Send appends to a replica until it has all entries or its in-flight limit is reached.

        With `allow_empty`, an append without entries may be sent to carry the commit position.
        """
        settings = self._settings
        while progress.mode is not ReplicaMode.SNAPSHOT:
            streaming = progress.mode is ReplicaMode.STREAM
            if len(progress.in_flight) >= (settings.in_flight_max if streaming else 1):
                return
            after = progress.next_revision - 1
            if (
                streaming
                and after >= self.tail
                and (not allow_empty or progress.commit_sent >= self.committed)
            ):
                return
            append = self._append_after(after, effects)
            if append is None:
                effects.append(self._send_snapshot(progress, None))
                return
            sent = len(append.entries)
            progress.on_sent(after, sent, self.committed)
            self._sent = max(self._sent, after + sent)
            effects.append(Send(progress.node, append))

    def _append_after(self, after: int, effects: Sequence[Effect]) -> AppendEntries | None:
        """Return the append that follows a revision, or None if its entries were compacted."""
        before = effects[-1] if effects else None
        if isinstance(before, Send):
            # Replicas at the same position share one message, so it is encoded once.
            same = before.message
            if isinstance(same, AppendEntries) and same.prev.revision == after:
                return same
        log, settings = self._log, self._settings
        prev = log.position_at(after)
        if prev is None:
            return None
        entries = log.entries(after, settings.append_entries_max, settings.append_bytes_max)
        return AppendEntries(self.shard, self.node, self.epoch, prev, entries, self.committed)

    def _send_snapshot(self, progress: ReplicaProgress, replaces: LogPosition | None) -> Effect:
        progress.expect_snapshot(replaces)
        self._story.append(f"node {progress.node} needs a snapshot")
        return SendSnapshot(progress.node, self.shard, self.epoch, replaces)

    def _advance(self) -> list[Proposal]:
        reached = self._reached()
        committed: list[Proposal] = []
        if reached > self.committed:
            waiting = self._waiting
            while waiting and waiting[0].revision <= reached:
                committed.append(waiting.popleft())
            self.committed = reached
        return committed

    def _reached(self) -> int:
        """Return the highest revision that enough members hold for it to commit.

        Members of proposed in-sync sets count as well as those of the assigned set.
        """
        if self.deposed or not self._has_minimum():
            return self.committed
        own = self.on_disk
        if not self._progress:
            return own
        acks = self._settings.acks
        if acks == ACKS_ALL:
            # Hot path: a plain loop takes a third of the time of `min(self._held())`.
            for progress in self._counted or self._count():
                if progress is None or not progress.confirmed:
                    return 0
                if progress.matched < own:
                    own = progress.matched
            return own
        held = sorted(self._held(), reverse=True)
        needed = min(acks - 1, len(held))
        return min(own, held[needed - 1]) if needed else own

    def _has_minimum(self) -> bool:
        return len(self.in_sync) >= self._settings.min_in_sync

    def _held(self) -> list[int]:
        """Return the matched revision of each replica that a commit waits for."""
        return [
            0 if progress is None or not progress.confirmed else progress.matched
            for progress in self._count()
        ]

    def _count(self) -> list[ReplicaProgress | None]:
        """Return the progress of each replica that a commit waits for."""
        if self._counted is None:
            self._counted = [self._current_progress(member) for member in self._maximal()]
        return self._counted

    def _maximal(self) -> list[Member]:
        """Return the members of the assigned and proposed in-sync sets, except this node.

        KIP-966 calls this union the maximal in-sync set.
        """
        members = [*self.in_sync]
        for proposed in self._proposed:
            members += proposed
        return [member for member in dict.fromkeys(members) if member.node != self.node]

    def _current_progress(self, member: Member) -> ReplicaProgress | None:
        """Return a member's progress, or None if the member has restarted since it was listed.

        Acknowledgements from the member's new session must not count. The controller removes a
        restarted node from the in-sync set, and may have promoted another primary since.
        """
        progress = self._progress.get(member.node)
        return progress if progress and progress.node_epoch == member.node_epoch else None

    def _desired_in_sync(self, now_ms: int) -> tuple[Member, ...]:
        members = [Member(self.node, self._node_epoch)]
        current = dict(self.in_sync)
        for node, progress in self._progress.items():
            lag_ms = progress.lag_ms(self.tail, now_ms)
            if current.get(node) == progress.node_epoch:
                if lag_ms <= self._settings.lag_ms_max:
                    members.append(Member(node, progress.node_epoch))
            elif node not in current and self._may_join(progress):
                members.append(Member(node, progress.node_epoch))
        return tuple(sorted(members))

    def _joins(self, progress: ReplicaProgress) -> bool:
        """Whether to propose adding this replica to the in-sync set now."""
        if self._counted is not None and progress in self._counted:
            return False
        return (
            not self._proposed
            and all(member.node != progress.node for member in self.in_sync)
            and self._may_join(progress)
        )

    def _propose_in_sync(self, desired: Sequence[Member]) -> ProposeInSync:
        """Propose an in-sync set. Commits wait for its members from now on."""
        wanted = tuple(sorted(desired))
        if wanted not in self._proposed:
            self._proposed.append(wanted)
            self._counted = None
        return ProposeInSync(self.shard, self.node, self.epoch, self.version, wanted)

    def _may_join(self, progress: ReplicaProgress) -> bool:
        """Whether a replica is live and has every entry that any primary may have committed.

        A fenced replica must not be proposed. The controller would reject the proposal, but commits
        would wait for that replica until the row version changes.
        """
        return (
            progress.confirmed
            and progress.matched >= max(self.committed, self.epoch_start)
            and self._is_live(Member(progress.node, progress.node_epoch))
        )

    def _is_outdated(self, progress: ReplicaProgress) -> bool:
        """Whether a replica is outside the in-sync set, and its last response came from a node
        session that has since ended.
        """
        return (
            progress.confirmed
            and all(member.node != progress.node for member in self.in_sync)
            and not self._is_live(Member(progress.node, progress.node_epoch))
        )

    def replicates_to(self, node: NodeId) -> bool:
        """Whether this primary replicates to a node."""
        return not self.deposed and node in self._progress

    def lags(self) -> list[tuple[NodeId, int]]:
        """Return the number of unacknowledged entries per replica."""
        return [(node, self.tail - progress.matched) for node, progress in self._progress.items()]

    def validate(self) -> None:
        """Assert every invariant. For tests and the simulator."""
        assert self.committed <= self.tail, self
        if self.deposed:
            return
        assert self.committed <= self.on_disk <= self.tail, self
        revisions = [proposal.revision for proposal in self._waiting]
        assert revisions == list(range(self.committed + 1, self.tail + 1)), self
        self._log.validate()
        if self._settings.retains:
            assert self._log.tail_revision == self.tail, self
        else:
            assert not self._progress, self
        for progress in self._progress.values():
            assert progress.matched < progress.next_revision, (self, progress)
            assert progress.matched <= self.tail, (self, progress)
            assert len(progress.in_flight) <= self._settings.in_flight_max, (self, progress)
