"""The Raft state machine of one node: terms, votes, roles and `Ready` batches.

Pure. Rules and names follow Ongaro's thesis: PreVote (9.6), CheckQuorum with leader stickiness
(6.2, 9.6), ReadIndex (6.4), joint consensus (4.3), leadership transfer (3.10).

The driver must run this loop:

    send(core.urgent())                  at any time, even during a sync
    batch = core.ready()                 one at a time
    write batch.snapshot, batch.hard_state, batch.entries; sync
    core.persisted(batch)
    send(batch.messages)                 only now: they rely on that sync
    restore batch.snapshot, apply batch.committed, serve batch.reads

Events may arrive between any two steps. The driver must not continue past a failed write, because
safety depends on durable state. A node that lost its disk must rejoin under a new id.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum
from typing import NamedTuple, assert_never

from ssgovern.core.raft.follower import RaftFollower
from ssgovern.core.raft.leader import Leader
from ssgovern.core.raft.log import RaftLog
from ssgovern.core.raft.messages import (
    Append,
    AppendAnswer,
    HardState,
    Heartbeat,
    HeartbeatAnswer,
    Message,
    NewerTerm,
    PreVote,
    PreVoteAnswer,
    RaftEntry,
    Snapshot,
    SnapshotAnswer,
    SnapshotPiece,
    TimeoutNow,
    Vote,
    VoteAnswer,
)
from ssgovern.core.raft.state import (
    Accepted,
    Jitter,
    RaftSettings,
    RaftState,
    Refusal,
    SafetyViolationError,
)
from ssgovern.model import NodeId

GONE_TICKS = 3
"""The number of ticks allowed for all voters to notice that their leader's process has exited."""

_EMPTY_HARD_STATE = HardState()
_EMPTY_SNAPSHOT = Snapshot()
_DEFAULTS = RaftSettings()


class RaftRole(Enum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class Ready(NamedTuple):
    """A batch of work for the driver, to be done in field order."""

    snapshot: Snapshot | None
    """A snapshot from the leader. It replaces the log on disk, and then the application's state."""
    hard_state: HardState | None
    entries: tuple[RaftEntry, ...]
    """Entries to append. Any entries on disk at or after `entries[0].index` are deleted first."""
    messages: tuple[Message, ...]
    """Messages to send once the fields above are synced."""
    last: tuple[int, int]
    """The index and term of the last entry on disk after this batch."""
    committed: tuple[RaftEntry, ...]
    reads: tuple[tuple[int, object], ...]
    """The reads to serve after applying `committed`, each as (read index, caller's context)."""
    lost_reads: tuple[object, ...]
    """Contexts of reads that this node can no longer confirm; retry them at the next leader."""

    @property
    def must_sync(self) -> bool:
        return bool(self.entries or self.hard_state is not None or self.snapshot is not None)


class Raft:
    """The Raft state machine of one node. It does no I/O, and only one task may use it."""

    leader_type: type[Leader] = Leader
    follower_type: type[RaftFollower] = RaftFollower
    log_type: type[RaftLog] = RaftLog

    def __init__(
        self,
        cluster: bytes,
        node: NodeId,
        jitter: Jitter,
        *,
        hard_state: HardState = _EMPTY_HARD_STATE,
        snapshot: Snapshot = _EMPTY_SNAPSHOT,
        entries: Iterable[RaftEntry] = (),
        settings: RaftSettings = _DEFAULTS,
    ) -> None:
        """Start from the persisted state.

        To bootstrap a group, give every voter the same `Snapshot(config=...)` at index 0. A joining
        node starts empty and learns the membership from the leader.
        """
        assert node > 0, "ids of nodes begin at 1"
        self.state = RaftState(
            cluster, node, settings, hard_state, self.log_type(snapshot, entries)
        )
        self.role = RaftRole.FOLLOWER
        self.leader_id: NodeId | None = None
        self.leader: Leader | None = None
        """The leader's state, or None if this node is not the leader."""
        self.dropped = 0
        """The number of messages dropped because they were for another cluster or node."""
        self._follower = self.follower_type(self.state)
        self._jitter = jitter
        self._granted: dict[NodeId, bool] = {}
        self._durable_term = hard_state.term
        self._batch: Ready | None = None
        self._timer_start = 0
        self._timeout_ticks = 0
        self._reset_timer()

    def __repr__(self) -> str:
        vote = self.state.hard.vote or "-"
        return (
            f"<Raft node={self.state.id} {self.role.value} term={self.term} vote={vote} "
            f"leader={self.leader_id or '-'} {self.state.log!r}>"
        )

    @property
    def id(self) -> NodeId:
        return self.state.id

    @property
    def term(self) -> int:
        return self.state.hard.term

    @property
    def log(self) -> RaftLog:
        return self.state.log

    def story(self) -> list[str]:
        """Return recent notable events, oldest first."""
        return self.state.story()

    # --- time ------------------------------------------------------------------------------

    def tick(self) -> None:
        """Advance the clock by one tick."""
        self.state.now += 1
        if self.leader is not None:
            self.leader.on_tick()
            self._step_down_if_finished()
        elif self._elapsed() >= self._timeout_ticks:
            # Do not campaign until the current term is on disk. A node that cannot persist its vote
            # cannot win, and its rising terms would disrupt the other candidates.
            is_able = self._durable_term == self.term
            if is_able and self.state.log.may_campaign(self.id):
                self._pre_campaign()
            else:
                self._reset_timer()
                self.leader_id = None

    def _elapsed(self) -> int:
        return self.state.now - self._timer_start

    def _reset_timer(self) -> None:
        """Restart the election timer with a timeout between one and two times `election_ticks`.

        That range is split into one band per voter. The highest id gets the earliest band, so the
        winner is predictable when the logs are equal. Jitter within the band keeps nodes from
        timing out in lockstep.
        """
        self._timer_start = self.state.now
        voters = self.state.log.config.all_voters()
        place = sum(node > self.id for node in voters)
        ticks = self.state.settings.election_ticks
        band = max(1, ticks // max(1, len(voters)))
        self._timeout_ticks = ticks + place * band + self._jitter(band)

    # --- elections -------------------------------------------------------------------------

    def campaign(self) -> None:
        """Start an election now if this node is a voter and not the leader."""
        if self.leader is None and self.state.log.may_campaign(self.id):
            self._pre_campaign()

    def leader_gone(self, node: NodeId) -> None:
        """Shorten the election timeout because the leader's process is known to have exited.

        This is only a hint: another message from the leader resets the timer. Each follower waits
        briefly, so that the others can notice the exit too. The followers then campaign one after
        another, the highest id first.
        """
        if self.role is not RaftRole.FOLLOWER or self.leader_id != node:
            return
        self.leader_id = None
        place = sum(other not in (self.id, node) and other > self.id for other in self._voters())
        ticks = GONE_TICKS * (1 + place) + self._jitter(GONE_TICKS)
        self._timeout_ticks = min(self._timeout_ticks, self._elapsed() + ticks)
        self.state.note(f"leader {node} is gone")

    def _voters(self) -> list[NodeId]:
        return self.state.log.config.all_voters()

    def _pre_campaign(self) -> None:
        state, log = self.state, self.state.log
        self.role, self.leader_id = RaftRole.PRE_CANDIDATE, None
        self._granted = {self.id: True}
        self._reset_timer()
        for node in log.config.all_voters():
            if node != self.id:
                state.send_now(
                    PreVote(
                        state.cluster,
                        state.id,
                        node,
                        state.term + 1,
                        log.last_index,
                        log.last_term,
                    )
                )
        self._count_votes()

    def _campaign(self, *, transfer: bool) -> None:
        state, log = self.state, self.state.log
        self.role, self.leader_id = RaftRole.CANDIDATE, None
        # Do not count our own vote yet. Like any other vote, it counts only once it is on disk.
        self._granted = {}
        state.promise(state.term + 1, self.id)
        self._reset_timer()
        state.note("stands for election")
        for node in log.config.all_voters():
            if node != self.id:
                state.send_after_sync(
                    Vote(
                        state.cluster,
                        state.id,
                        node,
                        state.term,
                        log.last_index,
                        log.last_term,
                        transfer,
                    )
                )

    def _count_votes(self) -> None:
        if not self.state.log.config.has_majority(self._granted):
            return
        if self.role is RaftRole.PRE_CANDIDATE:
            self._campaign(transfer=False)
        else:
            assert self.role is RaftRole.CANDIDATE, f"only candidates count votes: {self!r}"
            self._become_leader()

    def _become_leader(self) -> None:
        self.role, self.leader_id = RaftRole.LEADER, self.id
        self.leader = self.leader_type(self.state)
        self.state.note("leads")

    def _become_follower(self, term: int, leader: NodeId | None) -> None:
        state = self.state
        if self.leader is not None:
            state.lost_reads += self.leader.reads.take_all()
            state.note("no longer leads")
            self.leader = None
        if term > state.term:
            state.promise(term, None)
        if self.role is not RaftRole.FOLLOWER or leader is not None:
            # Seeing a higher term is not enough to reset the election timer. Otherwise a candidate
            # that cannot win would keep delaying the candidates that can.
            self._reset_timer()
        self.role, self.leader_id = RaftRole.FOLLOWER, leader

    def _step_down_if_finished(self) -> None:
        if self.leader is not None and self.leader.finished:
            self.state.note(f"steps down: {self.leader.finished}")
            self._become_follower(self.term, None)

    def _has_active_leader(self) -> bool:
        """Whether to ignore vote requests because a leader was recently active (thesis 6.2)."""
        return self.leader is not None or (
            self.leader_id is not None and self._elapsed() < self.state.settings.election_ticks
        )

    # --- messages --------------------------------------------------------------------------

    def step(self, message: Message) -> None:
        """Handle one message from a peer."""
        state = self.state
        if message.cluster != state.cluster or message.target != state.id:
            self.dropped += 1
            return
        if message.term > state.term:
            if not self._adopt_term(message):
                return
        elif message.term < state.term:
            self._reject_stale_term(message)
            return
        self._dispatch(message)
        self._step_down_if_finished()

    def _dispatch(self, message: Message) -> None:
        match message:
            case Append() | Heartbeat() | SnapshotPiece():
                self._step_follower(message)
            case AppendAnswer() | HeartbeatAnswer() | SnapshotAnswer():
                self._step_leader(message)
            case PreVote():
                self._on_pre_vote(message)
            case PreVoteAnswer():
                self._on_pre_vote_answer(message)
            case Vote():
                self._on_vote(message)
            case VoteAnswer():
                self._on_vote_answer(message)
            case TimeoutNow():
                self._on_timeout_now(message)
            case NewerTerm():
                pass  # This message only carries a term, which was handled above.
            case _:
                assert_never(message)

    def _adopt_term(self, message: Message) -> bool:
        """Move to the higher term of a message. Return False if the message must be ignored.

        A pre-vote only proposes a term, so its term is not adopted.
        """
        match message:
            case PreVote():
                return not self._has_active_leader()
            case PreVoteAnswer(granted=True):
                return True
            case Vote(transfer=False) if self._has_active_leader():
                return False
            case Append() | Heartbeat() | SnapshotPiece():
                self._become_follower(message.term, message.source)
            case _:
                self._become_follower(message.term, None)
        return True

    def _reject_stale_term(self, message: Message) -> None:
        """Reply with the current term to a stale leader or pre-candidate."""
        state = self.state
        match message:
            case Append() | Heartbeat() | SnapshotPiece():
                state.send_now(NewerTerm(state.cluster, state.id, message.source, state.term))
            case PreVote():
                state.send_now(
                    PreVoteAnswer(
                        state.cluster, state.id, message.source, state.term, granted=False
                    )
                )
            case _:
                pass

    def _on_pre_vote(self, message: PreVote) -> None:
        state = self.state
        granted = message.term > state.term and self._is_up_to_date(message)
        term = message.term if granted else state.term
        state.send_now(PreVoteAnswer(state.cluster, state.id, message.source, term, granted))

    def _is_up_to_date(self, message: PreVote | Vote) -> bool:
        return self.state.log.is_up_to_date(message.last_index, message.last_term)

    def _on_pre_vote_answer(self, message: PreVoteAnswer) -> None:
        is_current = message.term == self.term + 1
        if self.role is RaftRole.PRE_CANDIDATE and message.granted and is_current:
            self._granted[message.source] = True
            self._count_votes()

    def _on_vote(self, message: Vote) -> None:
        # Do not check whether the candidate or this node is a voter. Our config may be older than
        # the candidate's, and a learner may not know yet that it was promoted.
        state = self.state
        free = state.hard.vote == message.source or (
            state.hard.vote is None and self.leader_id is None
        )
        granted = free and self._is_up_to_date(message)
        if granted:
            state.promise(state.term, message.source)
            self.role = RaftRole.FOLLOWER if self.role is RaftRole.PRE_CANDIDATE else self.role
            self._reset_timer()
        answer = VoteAnswer(state.cluster, state.id, message.source, state.term, granted)
        (state.send_after_sync if granted else state.send_now)(answer)

    def _on_vote_answer(self, message: VoteAnswer) -> None:
        if self.role is RaftRole.CANDIDATE and message.granted:
            self._granted[message.source] = True
            self._count_votes()

    def _step_follower(self, message: Append | Heartbeat | SnapshotPiece) -> None:
        if self.leader is not None:
            raise SafetyViolationError(
                f"node {message.source} claims to lead in this leader's term: {self!r}"
            )
        if self.leader_id not in (None, message.source):
            raise SafetyViolationError(f"node {message.source} is the second leader: {self!r}")
        self.role, self.leader_id = RaftRole.FOLLOWER, message.source
        self._reset_timer()
        match message:
            case Append():
                self._follower.on_append(message)
            case Heartbeat():
                self._follower.on_heartbeat(message)
            case SnapshotPiece():
                self._follower.on_install(message)

    def _step_leader(self, message: AppendAnswer | HeartbeatAnswer | SnapshotAnswer) -> None:
        if self.leader is None:
            return
        match message:
            case AppendAnswer():
                self.leader.on_append_answer(message)
            case HeartbeatAnswer():
                self.leader.on_heartbeat_answer(message)
            case SnapshotAnswer():
                self.leader.on_snapshot_answer(message)

    def _on_timeout_now(self, message: TimeoutNow) -> None:
        if self.role is RaftRole.FOLLOWER and self.state.log.may_campaign(self.id):
            self._campaign(transfer=True)

    # --- requests --------------------------------------------------------------------------

    def propose(self, payload: bytes) -> Accepted | Refusal:
        """Propose an entry. An accepted entry can still be lost if leadership changes."""
        return Refusal.NOT_LEADER if self.leader is None else self.leader.propose(payload)

    def change_members(
        self, voters: Iterable[NodeId], learners: Iterable[NodeId] = ()
    ) -> Accepted | Refusal:
        """Propose a new membership. New voters must be learners that have caught up."""
        if self.leader is None:
            return Refusal.NOT_LEADER
        return self.leader.change_members(voters, learners)

    def read(self, context: object) -> Refusal | None:
        """Request a linearizable read (ReadIndex).

        The context is returned in `Ready.reads` or `Ready.lost_reads`.
        """
        if self.leader is None:
            return Refusal.NOT_LEADER
        self.leader.read(context)
        return None

    def transfer(self, target: NodeId) -> Refusal | None:
        """Transfer leadership. Proposals are rejected until the transfer completes or times out."""
        return Refusal.NOT_LEADER if self.leader is None else self.leader.transfer(target)

    def compact(self, index: int, payload: bytes, *, keep: int = 0) -> Snapshot:
        """Replace the log up to the applied `index` with a snapshot.

        The driver must persist the returned snapshot before it deletes entries on disk.
        """
        self.state.log.compact(index, payload, keep)
        return self.state.log.snapshot

    # --- effects ---------------------------------------------------------------------------

    def urgent(self) -> list[Message]:
        """Return the messages that can be sent without waiting for a sync."""
        if self.leader is not None:
            self.leader.flush()
        messages, self.state.immediate = self.state.immediate, []
        return messages

    def has_ready(self) -> bool:
        """Whether `ready` would return a batch."""
        state, log = self.state, self.state.log
        return bool(
            state.hard_changed
            or state.after_sync
            or log.handed < log.last_index
            or log.applied < log.commit
            or state.reads
            or state.lost_reads
        )

    def ready(self) -> Ready | None:
        """Return the next batch, or None if there is nothing to do.

        The previous batch must have been passed to `persisted` first.
        """
        assert self._batch is None, "the previous batch was not reported as persisted"
        state, log = self.state, self.state.log
        if not self.has_ready():
            return None
        snapshot = log.take_installed()
        entries = tuple(log.entries(log.handed + 1, log.last_index))
        log.handed = log.last_index
        self._batch = Ready(
            snapshot,
            state.hard if state.hard_changed else None,
            entries,
            tuple(state.after_sync),
            (log.last_index, log.last_term),
            log.take_committed(),
            tuple(state.reads),
            tuple(state.lost_reads),
        )
        state.hard_changed = False
        state.after_sync.clear()
        state.reads.clear()
        state.lost_reads.clear()
        return self._batch

    def persisted(self, batch: Ready) -> None:
        """Report that all writes of `batch` are durable."""
        assert batch is self._batch, "batches are reported in order, once"
        self._batch = None
        if batch.hard_state is not None:
            self._durable_term = batch.hard_state.term
        self.state.log.persisted(*batch.last)
        if self.role is RaftRole.CANDIDATE and self._durable_term == self.term:
            self._granted[self.id] = True
            self._count_votes()
        if self.leader is not None:
            self.leader.maybe_commit()
            self._step_down_if_finished()

    def validate(self) -> None:
        """Assert every invariant. A failure means a bug in this implementation."""
        state = self.state
        state.log.validate()
        state.log.config.validate()
        assert (self.role is RaftRole.LEADER) == (self.leader is not None), repr(self)
        assert self._durable_term <= state.term, f"durable {self._durable_term}: {self!r}"
        assert state.log.last_term <= state.term, f"an entry of a later term: {self!r}"
        if self.role in (RaftRole.CANDIDATE, RaftRole.LEADER):
            assert state.hard.vote == self.id, f"not its own vote: {self!r}"
        if self.leader is not None:
            assert self.leader_id == self.id, repr(self)
            assert self._durable_term == state.term, f"leads an unsynced term: {self!r}"
            self.leader.validate()
