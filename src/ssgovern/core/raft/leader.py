"""The leader role: replication, commit, reads, membership changes and leadership transfer.

A `Leader` exists for one term and sets `finished` to make the core step down. Sending is deferred
to `flush`, which batches proposals into one append and reads into one heartbeat round.

Invariants: only entries of the current term commit by counting replicas (Raft paper, Figure 8); the
leader counts its own copy of an entry only once it is durable; at most one membership change is
uncommitted.
"""

from __future__ import annotations

from collections.abc import Iterable

from ssgovern.core.raft.membership import RaftConfig
from ssgovern.core.raft.messages import (
    Append,
    AppendAnswer,
    Heartbeat,
    HeartbeatAnswer,
    Payload,
    RaftEntry,
    SnapshotAnswer,
    SnapshotPiece,
    TimeoutNow,
)
from ssgovern.core.raft.progress import FollowerMode, FollowerProgress
from ssgovern.core.raft.reads import Reads
from ssgovern.core.raft.state import Accepted, RaftState, Refusal
from ssgovern.model import NodeId


class Leader:
    def __init__(self, state: RaftState) -> None:
        self._state = state
        self.progress: dict[NodeId, FollowerProgress] = {}
        self.reads = Reads()
        self.finished: str = ""
        """Why this leader must step down. Empty as long as it may keep leading."""
        self.transferee: NodeId | None = None
        self._transfer_until = 0
        self._next_heartbeat = state.now
        self._needs_flush = True
        log = state.log
        self.term_start = log.last_index + 1
        """The index of this term's first entry."""
        self._update_peers()
        waiting = log.entries(log.commit + 1, log.last_index)
        self.uncommitted_bytes = sum(entry.size_bytes for entry in waiting)
        self._append(None)

    def __repr__(self) -> str:
        peers = " ".join(f"{node}:{peer!r}" for node, peer in self.progress.items())
        return f"<Leader term={self._state.term} commit={self._state.log.commit} {peers}>"

    # --- requests --------------------------------------------------------------------------

    def propose(self, payload: bytes) -> Accepted | Refusal:
        if self.transferee is not None:
            return Refusal.TRANSFERRING
        wanted = self.uncommitted_bytes + len(payload)
        if self.uncommitted_bytes and wanted > self._state.settings.uncommitted_bytes_max:
            return Refusal.FULL
        return self._append(payload)

    def change_members(
        self, voters: Iterable[NodeId], learners: Iterable[NodeId]
    ) -> Accepted | Refusal:
        """Start a membership change.

        If the voters change, the leader passes through a joint configuration (old and new voters
        together) without further calls.
        """
        if self.transferee is not None:
            return Refusal.TRANSFERRING
        if (refusal := self._refuse_change()) is not None:
            return refusal
        log = self._state.log
        voters = sorted(set(voters))
        if not voters:
            return Refusal.NO_VOTERS
        added = [node for node in voters if not log.config.is_voter(node)]
        if not all(map(self.is_caught_up, added)):
            return Refusal.NOT_CAUGHT_UP
        config = self._next_config(voters, set(learners) - set(voters))
        if config == log.config:
            return Refusal.NO_CHANGE
        if self._ticks_agreed(config) <= 0:
            # Refuse the change if no majority of the new config is alive, because then nothing
            # could commit, not even the change itself.
            return Refusal.SILENT_MAJORITY
        if not config.has_majority(filter(self._has_responded, config.members())):
            return Refusal.NOT_HEARD
        if config.agreed(self.match_of) < log.commit:
            # Require that a majority of the new config holds all committed entries. Answering
            # heartbeats is not enough: a node may do so and yet be unable to write, which would
            # block commits.
            return Refusal.NOT_HELD
        return self._append_config(config)

    def _next_config(self, voters: list[NodeId], learners: set[NodeId]) -> RaftConfig:
        return self._state.log.config.towards(voters, learners)

    def _refuse_change(self) -> Refusal | None:
        log = self._state.log
        if log.config_index > log.commit or log.config.is_joint:
            return Refusal.CHANGE_IN_PROGRESS
        if log.commit < self.term_start:
            # No change may start until an entry of this term has committed, because until then an
            # earlier leader's change may still be uncommitted. This rule is a later correction to
            # Raft by its author, Ongaro.
            return Refusal.TERM_NOT_COMMITTED
        return None

    def _has_responded(self, node: NodeId) -> bool:
        """Whether a node has responded in this term.

        The peer's `acked_tick` is of no use here, because it starts out as the current tick, before
        any response has arrived.
        """
        peer = self.progress.get(node)
        return node == self._state.id if peer is None else bool(peer.match or peer.round)

    def is_caught_up(self, node: NodeId) -> bool:
        """Whether a learner's lag is small enough for it to vote without delaying commits."""
        peer = self.progress.get(node)
        if peer is None or not peer.match:
            return False
        return peer.match + self._state.settings.caught_up_entries >= self._state.log.last_index

    def read(self, context: object) -> None:
        # Until the first entry of this term commits, our commit index may be lower than that of an
        # earlier leader. So the read also waits for that entry.
        self.reads.ask(max(self._state.log.commit, self.term_start), context)
        self._needs_flush = True

    def transfer(self, target: NodeId) -> Refusal | None:
        if not self._state.log.config.is_voter(target) or target not in self.progress:
            return Refusal.NOT_A_VOTER
        if self.transferee is not None and self.transferee != target:
            return Refusal.TRANSFERRING
        self.transferee = target
        self._transfer_until = self._state.now + self._state.settings.election_ticks
        self._needs_flush = True
        self._state.note(f"hands over to {target}")
        self._maybe_hand_over()
        return None

    def _append(self, payload: Payload) -> Accepted:
        log, term = self._state.log, self._state.term
        entry = RaftEntry(log.last_index + 1, term, payload)
        log.append(entry)
        self.uncommitted_bytes += entry.size_bytes
        self._needs_flush = True
        return Accepted(entry.index, term)

    def _append_config(self, config: RaftConfig) -> Accepted:
        self._state.note(f"appends {config!r}")
        accepted = self._append(config)
        self._update_peers()
        return accepted

    def _update_peers(self) -> None:
        """Update the tracked peers. A config takes effect as soon as it is appended."""
        state = self._state
        old, self.progress = self.progress, {}
        for node in state.log.config.members():
            if node != state.id:
                peer = old.get(node)
                self.progress[node] = peer or FollowerProgress(state.log.last_index + 1, state.now)
        if self.transferee not in self.progress:
            self.transferee = None

    # --- time ------------------------------------------------------------------------------

    def on_tick(self) -> None:
        state = self._state
        if self.lease_ticks_left() <= 0:
            # CheckQuorum: without a majority we cannot commit entries or confirm reads, and the
            # other nodes may have elected a new leader.
            self.finished = "a majority is silent"
            return
        if self.transferee is not None and state.now >= self._transfer_until:
            state.note(f"{self.transferee} did not take over")
            self.transferee = None
        if state.now >= self._next_heartbeat:
            self._send_heartbeats()

    def lease_ticks_left(self) -> int:
        """Return how many ticks are left of the leader's lease. While the lease lasts, a majority
        of the voters refuses to vote for another node.

        The lease counts from when the acknowledged heartbeats were sent. The result must not be
        relied on once a leadership transfer has started.
        """
        return self._ticks_agreed(self._state.log.config)

    def _ticks_agreed(self, config: RaftConfig) -> int:
        """Return the number of ticks until fewer than a majority of `config` count as responsive,
        assuming that no further response arrives.

        A node counts as responsive until it has been silent for an election timeout.
        """
        state = self._state

        def acked_tick(node: NodeId) -> int:
            peer = self.progress.get(node)
            return state.now if peer is None else peer.acked_tick

        return config.agreed(acked_tick) + state.settings.election_ticks - state.now

    def _send_heartbeats(self) -> None:
        state = self._state
        self._next_heartbeat = state.now + state.settings.heartbeat_ticks
        round_ = self.reads.begin_round()
        for node, peer in self.progress.items():
            commit = self._commit_within(peer)
            state.send_now(
                Heartbeat(state.cluster, state.id, node, state.term, commit, round_, state.now)
            )
        self._release_reads()

    def _commit_within(self, peer: FollowerProgress) -> int:
        """Return the commit index to send to a follower.

        It is capped at `peer.match`, because beyond that index the follower's log may differ from
        ours.
        """
        return min(self._state.log.commit, peer.match)

    # --- responses -------------------------------------------------------------------------

    def on_append_answer(self, message: AppendAnswer) -> None:
        peer = self.progress.get(message.source)
        log = self._state.log
        if peer is None or message.index > log.last_index:
            return
        self._needs_flush = True
        if message.ok:
            if peer.on_matched(message.index):
                self.maybe_commit()
                if message.source == self.transferee:
                    self._maybe_hand_over()
        else:
            peer.on_mismatch(
                message.index, log.last_not_after(message.hint_index, message.hint_term)
            )

    def on_heartbeat_answer(self, message: HeartbeatAnswer) -> None:
        peer = self.progress.get(message.source)
        if peer is None or message.tick > self._state.now:
            return
        behind = peer.match < self._state.log.last_index
        peer.on_heartbeat_answer(message.tick, message.round, behind=behind)
        self._needs_flush = True
        self._release_reads()

    def on_snapshot_answer(self, message: SnapshotAnswer) -> None:
        peer = self.progress.get(message.source)
        if peer is None or peer.snapshot is None or peer.snapshot.index != message.index:
            return
        if message.offset <= len(peer.snapshot.payload):
            peer.offset = message.offset
            peer.waiting = False
            self._needs_flush = True

    def _own_match(self) -> int:
        return self._state.log.durable

    def match_of(self, node: NodeId) -> int:
        if node == self._state.id:
            return self._own_match()
        peer = self.progress.get(node)
        return peer.match if peer is not None else 0

    def maybe_commit(self) -> None:
        log = self._state.log
        before = log.commit
        index = log.config.agreed(self.match_of)
        if index <= before or not self._may_count(index):
            return
        log.commit_to(index)
        self.uncommitted_bytes -= sum(entry.size_bytes for entry in log.entries(before + 1, index))
        self._needs_flush = True
        self._release_reads()
        if log.config_index <= index:
            self._on_config_committed()

    def _may_count(self, index: int) -> bool:
        """Whether an entry may be committed by counting the replicas that hold it.

        This is allowed only for entries of the current term. An older entry may be stored on a
        majority and still be replaced (Raft paper, 5.4.2).
        """
        return self._state.log.term_at(index) == self._state.term

    def _on_config_committed(self) -> None:
        state = self._state
        config = state.log.config
        if config.is_joint:
            self._append_config(config.settled())
        elif not config.is_voter(state.id):
            self.finished = "no longer a voter"
            self.flush()
            best = max(config.voters, key=lambda node: (self.match_of(node), node))
            state.send_now(TimeoutNow(state.cluster, state.id, best, state.term))

    def _release_reads(self) -> None:
        log = self._state.log
        if log.commit < self.term_start:
            return

        def answered(node: NodeId) -> int:
            peer = self.progress.get(node)
            return self.reads.round if peer is None else peer.round

        self._state.reads.extend(self.reads.take_confirmed(log.config.agreed(answered)))

    def _maybe_hand_over(self) -> None:
        target, state = self.transferee, self._state
        if target is not None and self.progress[target].match == state.log.last_index:
            state.send_now(TimeoutNow(state.cluster, state.id, target, state.term))

    # --- sending ---------------------------------------------------------------------------

    def flush(self) -> None:
        """Queue all pending heartbeats, appends and snapshot pieces."""
        if self.reads.want_round:
            self._send_heartbeats()
        if self._needs_flush:
            self._needs_flush = False
            for node, peer in self.progress.items():
                self._replicate_to(node, peer)

    def _replicate_to(self, node: NodeId, peer: FollowerProgress) -> None:
        log, settings = self._state.log, self._state.settings
        while True:
            if peer.mode is not FollowerMode.SNAPSHOT and peer.next <= log.base_index:
                self._state.note(f"sends {node} the snapshot at {log.snapshot.index}")
                peer.send_snapshot(log.snapshot)
            if peer.mode is FollowerMode.SNAPSHOT:
                self._send_piece(node, peer)
                return
            if peer.waiting:
                return
            entries: tuple[RaftEntry, ...] = ()
            if len(peer.in_flight) < settings.appends_in_flight_max:
                entries = log.batch(
                    peer.next, settings.append_bytes_max, settings.append_entries_max
                )
            unsure = peer.needs_probe or (
                peer.mode is FollowerMode.PROBE and peer.match < log.last_index
            )
            commit_is_new = peer.commit_sent < log.commit and peer.next > log.last_index
            if not (entries or unsure or commit_is_new):
                return
            self._send_append(node, peer, entries)
            if not entries:
                return

    def _send_append(
        self, node: NodeId, peer: FollowerProgress, entries: tuple[RaftEntry, ...]
    ) -> None:
        state, log = self._state, self._state.log
        prev_index = peer.next - 1
        prev_term = log.term_at(prev_index)
        assert prev_term is not None, f"{node} needs {prev_index}, which is gone: {log!r}"
        state.send_now(
            Append(
                state.cluster,
                state.id,
                node,
                state.term,
                prev_index,
                prev_term,
                entries,
                log.commit,
            )
        )
        peer.commit_sent = log.commit
        peer.on_sent(prev_index + len(entries))

    def _send_piece(self, node: NodeId, peer: FollowerProgress) -> None:
        state, snapshot = self._state, peer.snapshot
        assert snapshot is not None, "snapshot mode requires a snapshot"
        if peer.waiting:
            return
        end = peer.offset + state.settings.snapshot_chunk_bytes
        state.send_now(
            SnapshotPiece(
                state.cluster,
                state.id,
                node,
                state.term,
                snapshot.index,
                snapshot.term,
                snapshot.config,
                peer.offset,
                snapshot.payload[peer.offset : end],
                end >= len(snapshot.payload),
            )
        )
        peer.waiting = True

    def validate(self) -> None:
        state, log = self._state, self._state.log
        members = [node for node in log.config.members() if node != state.id]
        assert list(self.progress) == members, f"{list(self.progress)} != {members}"
        waiting = log.entries(log.commit + 1, log.last_index)
        size_bytes = sum(entry.size_bytes for entry in waiting)
        assert self.uncommitted_bytes == size_bytes, f"{self.uncommitted_bytes} != {size_bytes}"
        assert all(entry.term <= state.term for entry in waiting), (
            f"an entry of a later term: {log!r}"
        )
        changes = [entry for entry in waiting if isinstance(entry.payload, RaftConfig)]
        # Several changes may seem to be uncommitted at a new leader, because it does not yet know
        # which of the inherited entries are committed.
        assert len(changes) <= 1 or log.commit < self.term_start, (
            f"changes of members in flight: {changes}"
        )
        self.reads.validate()
        for peer in self.progress.values():
            peer.validate()
            assert peer.match <= log.last_index, f"{peer!r} is ahead of {log!r}"
