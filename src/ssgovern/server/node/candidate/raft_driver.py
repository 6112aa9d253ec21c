"""Drives a candidate's Raft core with timers, storage and messages; provides the metadata log.

The driver processes the core's output in the order that `Ready` specifies. It does not interpret
entries or know how messages are delivered.

Invariants:
- One batch is written at a time, with one sync, before any message that depends on it is sent.
  Other messages are sent immediately, so a slow disk causes no election.
- The core gets one tick per wake-up. Replaying the ticks missed during an event loop stall would
  trigger an election.
- Entries reach `on_applied` in order and without gaps, before their `append` returns.
- On a full disk the batch is retried until it fits; nothing is acknowledged or lost. Meanwhile a
  leader tries to transfer leadership, since it cannot make progress.
- Any other failure ends `run`, because the core's state can no longer be trusted.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from ssgovern import limits
from ssgovern.core.controller.log import MetadataEntry
from ssgovern.core.raft import (
    Accepted,
    Message,
    Raft,
    RaftEntry,
    RaftSettings,
    Ready,
    Refusal,
    SafetyViolationError,
    Snapshot,
)
from ssgovern.core.raft.messages import Append, SnapshotPiece
from ssgovern.errors import (
    DiskFullError,
    FencedError,
    InvalidArgumentError,
    LimitExceededError,
    NotControllerError,
    OverloadedError,
    RemoteProtocolError,
    ShuttingDownError,
    UnavailableError,
)
from ssgovern.model import NodeId
from ssgovern.runtime import Runtime
from ssgovern.server.node.candidate.raft_codec import decode_messages, encode_messages
from ssgovern.server.node.candidate.raft_storage import RaftStorage

log = logging.getLogger("ssgovern.raft")

SETTINGS: Final = RaftSettings(
    append_bytes_max=limits.RAFT_MESSAGE_BYTES_MAX,
    appends_in_flight_max=limits.RAFT_APPENDS_IN_FLIGHT_MAX,
    snapshot_chunk_bytes=limits.RAFT_MESSAGE_BYTES_MAX,
)
"""With 100 ms ticks, the election timeout is 1 to 2 s and the heartbeat interval is 100 ms."""

_MARK_AFTER_S: Final = 1.0
_MESSAGE_BYTES: Final = 64
"""Approximate overhead of a message or an entry, excluding payloads."""
_TRY_AGAIN: Final = (
    Refusal.FULL,
    Refusal.TRANSFERRING,
    Refusal.CHANGE_IN_PROGRESS,
    Refusal.NOT_HEARD,
    Refusal.NOT_HELD,
)


class _Waiter(NamedTuple):
    """A caller waiting for its entry to commit. `term` is the term in which it was proposed."""

    term: int
    future: asyncio.Future[int]


class RaftDriver:
    """Owns one `Raft` core and its storage, and implements `controller.log.MetadataLog`.

    `send` transmits an encoded `RaftBatch` to one node and may drop it. `on_applied` receives
    committed entries in order; Raft's internal entries have an empty body. `on_restored` receives a
    snapshot that replaces all entries up to its index, at startup or after falling far behind.
    `on_role` is called when `term`, `leader_id` or `is_leader` changes. `snapshot` encodes the
    state as of the last applied entry. These callbacks are synchronous and must not block or raise.
    """

    def __init__(
        self,
        raft: Raft,
        storage: RaftStorage,
        runtime: Runtime,
        *,
        send: Callable[[NodeId, bytes], bool],
        on_applied: Callable[[Sequence[MetadataEntry]], None],
        on_restored: Callable[[MetadataEntry], None],
        on_role: Callable[[], None],
        snapshot: Callable[[], bytes],
        tick_ms: int = limits.RAFT_TICK_MS,
    ) -> None:
        self._raft = raft
        self._storage = storage
        self._runtime = runtime
        self._send_body = send
        self._on_applied = on_applied
        self._on_restored = on_restored
        self._on_role = on_role
        self._encode_state = snapshot
        self._tick_s = tick_ms / 1000.0
        self._loop = asyncio.get_running_loop()
        self._tick_times: deque[float] = deque(
            [self._loop.time()], maxlen=4 * raft.state.settings.election_ticks
        )
        """The loop time at which each recent tick happened. The core's current tick comes last."""
        self._role = (raft.term, raft.leader_id, False)
        self._waiters: dict[int, _Waiter] = {}
        self._reads = 0
        self._wake: asyncio.Future[None] | None = None
        self._failure: Exception | None = None
        self._closed = False
        self._busy_since: float | None = None
        """Start time of the disk write in progress, if any."""
        self._unmarked_since: float | None = None
        self._to_compact: Snapshot | None = None
        self._compact_wanted = asyncio.Event()
        self._uncompacted_entries = 0
        self._uncompacted_bytes = 0
        self.applied_index = 0
        """Index of the last entry passed to `on_applied`, or covered by a restored snapshot."""
        self.disk_full = ""
        """The disk-full error message; empty while writes succeed."""

    def __repr__(self) -> str:
        return f"<RaftDriver applied={self.applied_index} {self._raft!r}>"

    # --- state -----------------------------------------------------------------------------

    @property
    def id(self) -> NodeId:
        return self._raft.id

    @property
    def term(self) -> int:
        return self._raft.term

    @property
    def leader_id(self) -> NodeId | None:
        """The leader as known here. It may not be ready to act as controller yet."""
        return self._raft.leader_id

    @property
    def is_leader(self) -> bool:
        """Whether this node leads and has applied all entries committed in earlier terms."""
        leader = self._raft.leader
        return leader is not None and self.applied_index >= leader.term_start

    @property
    def confirmed_at(self) -> float:
        """Return the latest `loop.time()` at which this node is known to have been the leader.

        After that time, a majority still acknowledged this node as leader, so no successor can have
        been elected before it. The result relies only on the local clock, and is 0.0 if this node
        is not the leader. Another leader may have been elected since; use `confirm_read` for
        certainty.
        """
        leader = self._raft.leader
        if leader is None or not self.is_leader:
            return 0.0
        ticks_ago = self._raft.state.settings.election_ticks - leader.lease_ticks_left()
        if not 0 <= ticks_ago < len(self._tick_times):
            return 0.0
        return self._tick_times[-1 - ticks_ago]

    @property
    def candidates(self) -> tuple[NodeId, ...]:
        """The voters in the latest configuration entry, committed or not."""
        return tuple(self._raft.log.config.all_voters())

    @property
    def learners(self) -> tuple[NodeId, ...]:
        return self._raft.log.config.learners

    def story(self) -> list[str]:
        """Return this candidate's recent state transitions, oldest first."""
        return self._raft.story()

    def read(self, after: int) -> list[MetadataEntry] | None:
        """Return the applied entries after an index; None if they were compacted."""
        raft_log = self._raft.log
        if after < raft_log.base_index:
            return None
        return [_committed(entry) for entry in raft_log.entries(after + 1, self.applied_index)]

    # --- requests --------------------------------------------------------------------------

    async def append(self, body: bytes, *, after: int) -> int:
        """Commit an entry, provided that the log has no record beyond the index `after`.

        See `MetadataLog.append`.
        """
        assert body, "an empty body is reserved for Raft's internal entries"
        if len(body) > limits.METADATA_ENTRY_BYTES_MAX:
            raise LimitExceededError(
                f"an entry of {len(body)} bytes for the metadata log, "
                f"{limits.METADATA_ENTRY_BYTES_MAX} are allowed",
                limit="METADATA_ENTRY_BYTES_MAX",
            )
        if not self.is_leader:
            raise FencedError("this node is not the controller")
        if self._has_records_after(after):
            raise FencedError(f"there is another record after {after} in the metadata log")
        return await self._outcome(self._propose(body))

    async def change_members(
        self, voters: Iterable[NodeId], learners: Iterable[NodeId] = ()
    ) -> int:
        """Change the voters and learners; return the index at which the change is complete.

        A new voter must be a learner that has caught up. Raises NotControllerError,
        InvalidArgumentError, OverloadedError or UnavailableError. OverloadedError means that
        nothing changed and the call can be retried, for example when a learner still lags.
        UnavailableError means that leadership was lost. The change may then be committed,
        discarded, or completed by the next leader.
        """
        self._check_capacity()
        voters = tuple(voters)
        result = self._raft.change_members(voters, learners)
        if result is Refusal.NOT_CAUGHT_UP and set(voters) <= {*self.candidates, *self.learners}:
            raise OverloadedError("a learner has not caught up yet; nothing was done")
        index = await self._outcome(self._accepted(result))
        # With joint consensus, a change takes two entries. The final configuration is appended once
        # the joint configuration has committed, so wait for the final one too.
        raft_log = self._raft.log
        last, term = raft_log.config_index, raft_log.term_at(raft_log.config_index)
        if last > self.applied_index and term is not None:
            return await self._outcome(Accepted(last, term))
        return max(index, last)

    def leader_gone(self, node: NodeId) -> None:
        """Report that a node's process is gone; if it was the leader, stop waiting for it."""
        if self._raft.leader_id == node:
            self._raft.leader_gone(node)
            self._after_input()

    async def transfer(self, target: NodeId) -> bool:
        """Hand leadership to another voter; return whether this node no longer leads.

        Raises NotControllerError, OverloadedError, or InvalidArgumentError if the target is not a
        voter.
        """
        term = self.term
        self._refuse(self._raft.transfer(target))
        self._after_input()
        while (leader := self._raft.leader) is not None and self.term == term:
            if leader.transferee is None:
                return False
            await asyncio.sleep(self._tick_s)
        return True

    async def confirm_read(self) -> int:
        """Confirm that this node still leads, and return the log index that a read may rely on.

        That index has been applied locally, and covers everything committed before this call.
        Raises NotControllerError if this node is not the leader.
        """
        if self._closed:
            raise ShuttingDownError("this node is stopping")
        if self._reads >= limits.METADATA_WAITING_MAX:
            raise OverloadedError(f"{self._reads} reads are already awaiting confirmation")
        confirmed: asyncio.Future[int] = self._loop.create_future()
        self._refuse(self._raft.read(confirmed))
        self._reads += 1
        self._after_input()
        return await confirmed

    def _has_records_after(self, after: int) -> bool:
        raft_log = self._raft.log
        if not raft_log.base_index <= after <= raft_log.last_index:
            return True
        entries = raft_log.entries(after + 1, raft_log.last_index)
        return any(isinstance(entry.payload, bytes) for entry in entries)

    def _propose(self, body: bytes) -> Accepted:
        self._check_capacity()
        return self._accepted(self._raft.propose(body))

    def _check_capacity(self) -> None:
        if self._closed:
            raise ShuttingDownError("this node is stopping")
        if len(self._waiters) >= limits.METADATA_WAITING_MAX:
            raise OverloadedError(f"{len(self._waiters)} metadata appends are already pending")

    def _accepted(self, result: Accepted | Refusal) -> Accepted:
        if isinstance(result, Refusal):
            self._refuse(result)
            raise AssertionError("a refusal is an error")
        self._after_input()
        return result

    def _refuse(self, refusal: Refusal | None) -> None:
        if refusal is None:
            return
        if refusal is Refusal.NOT_LEADER:
            raise NotControllerError(
                "another candidate is the controller", controller=self.leader_id or 0
            )
        if refusal in _TRY_AGAIN or refusal is Refusal.TERM_NOT_COMMITTED:
            raise OverloadedError(f"{refusal}; nothing was done, try again in a moment")
        raise InvalidArgumentError(f"{refusal}; nothing was done")

    async def _outcome(self, accepted: Accepted) -> int:
        if accepted.index <= self.applied_index:
            # A sole voter may have applied the entry already.
            return accepted.index
        future: asyncio.Future[int] = self._loop.create_future()
        replaced = self._waiters.pop(accepted.index, None)
        if replaced is not None:
            # In an earlier term, this node proposed another entry at the same index. The log no
            # longer contains that entry, so it was never committed, and its caller must get an
            # error.
            _fail(replaced.future, FencedError("another controller replaced this entry"))
        self._waiters[accepted.index] = _Waiter(accepted.term, future)
        return await future

    # --- events ----------------------------------------------------------------------------

    def receive(self, source: NodeId, body: bytes) -> None:
        """Handle messages from another candidate. Raises RemoteProtocolError."""
        messages = decode_messages(body)
        if any(message.source != source for message in messages):
            raise RemoteProtocolError(
                f"node {source} sent messages that name another node as source"
            )
        if self._failure is not None:
            return
        try:
            for message in messages:
                self._raft.step(message)
        except (SafetyViolationError, AssertionError) as failure:
            # This is a failure of the local Raft core, so do not raise it to the peer's connection.
            # The core can no longer be trusted, so stop all traffic and make `run` raise.
            self._failure = failure
            self._wake_up()
            return
        self._after_input()

    def _after_input(self) -> None:
        """After an input to the core, send urgent messages and wake the log task."""
        if self._failure is not None or self._closed:
            return
        self._send(self._raft.urgent())
        self._notice_role()
        if self._raft.has_ready():
            self._wake_up()

    def _wake_up(self) -> None:
        wake = self._wake
        if wake is not None and not wake.done():
            wake.set_result(None)

    def _notice_role(self) -> None:
        role = (self.term, self.leader_id, self.is_leader)
        before, self._role = self._role, role
        if role == before:
            return
        if role[1:] != before[1:]:
            log.info("term %d: %s", role[0], _describe(self._raft.id, *role[1:]))
        if self._raft.leader is None and self._waiters:
            waiting = list(self._waiters.values())
            self._loop.call_later(limits.METADATA_UNRESOLVED_MS / 1000.0, _give_up, waiting)
        self._on_role()

    def _send(self, messages: Iterable[Message]) -> None:
        per_node: dict[NodeId, list[Message]] = {}
        for message in messages:
            per_node.setdefault(message.target, []).append(message)
        for node, batch in per_node.items():
            for part in _in_frames(batch):
                self._send_body(node, encode_messages(part))

    # --- the tasks -------------------------------------------------------------------------

    async def run(self) -> None:
        """Serve until cancelled.

        Raises an exception group containing StorageFailedError or SafetyViolationError.
        """
        snapshot = self._raft.log.snapshot
        if snapshot.index:
            self._restore(snapshot)
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._run_ticks(), name="raft-time")
                group.create_task(self._run_log(), name="raft-log")
                group.create_task(self._run_snapshots(), name="raft-snapshots")
        finally:
            self._closed = True
            for waiter in self._waiters.values():
                _fail(waiter.future, UnavailableError("this node is stopping"))
            self._waiters.clear()

    async def _run_ticks(self) -> None:
        while True:
            await asyncio.sleep(self._tick_s)
            self._raft.tick()
            now = self._loop.time()
            self._tick_times.append(now)
            if now - (self._busy_since or now) > limits.DISK_STUCK_MS / 1000.0:
                self._maybe_hand_over()
            self._after_input()

    async def _run_log(self) -> None:
        while True:
            if self._failure is not None:
                raise self._failure
            batch = self._raft.ready()
            if batch is None:
                await self._wait()
                continue
            if batch.must_sync:
                await self._write(batch)
            self._raft.persisted(batch)
            self._send(batch.messages)
            self._apply(batch)
            self._after_input()
            self._maybe_compact()

    async def _wait(self) -> None:
        """Wait for work. When idle, write a WAL mark: a record that the last batch was synced."""
        self._wake = self._loop.create_future()
        timer = None
        if self._unmarked_since is not None:
            timer = self._loop.call_at(self._unmarked_since + _MARK_AFTER_S, self._wake_up)
        await self._wake
        if timer is None or self._unmarked_since is None:
            return
        timer.cancel()
        if self._loop.time() >= self._unmarked_since + _MARK_AFTER_S:
            self._unmarked_since = None
            self._busy_since = self._loop.time()
            try:
                await self._storage.mark()
            except DiskFullError:
                # Harmless: the next batch also records how far the log was synced.
                log.warning("no disk space to record that the metadata log was synced")
            self._busy_since = None

    async def _write(self, batch: Ready) -> None:
        self._busy_since = self._loop.time()
        while True:
            self._runtime.failpoint("raft.before_write")
            try:
                await self._storage.write(batch)
            except DiskFullError as error:
                if not self.disk_full:
                    log.error("Raft writes are paused until there is disk space: %s", error)
                self.disk_full = str(error)
                self._maybe_hand_over()
                await asyncio.sleep(limits.METADATA_RETRY_MS / 1000.0)
            else:
                break
        self._busy_since = None
        self._runtime.failpoint("raft.after_write")
        self._unmarked_since = self._loop.time()
        self.disk_full = ""

    def _maybe_hand_over(self) -> None:
        """Try to transfer leadership to a recently active voter. Called on a full or stuck disk."""
        leader = self._raft.leader
        if leader is None or leader.transferee is not None:
            return
        since = self._raft.state.now - self._raft.state.settings.election_ticks // 2
        heard = [
            node
            for node, peer in leader.progress.items()
            if peer.acked_tick >= since and self._raft.log.config.is_voter(node)
        ]
        if heard:
            self._raft.transfer(heard[self._runtime.rng.randrange(len(heard))])
            self._after_input()

    # --- applying --------------------------------------------------------------------------

    def _apply(self, batch: Ready) -> None:
        if batch.snapshot is not None:
            self._restore(batch.snapshot)
        if batch.committed:
            self._uncompacted_entries += len(batch.committed)
            self._uncompacted_bytes += sum(entry.size_bytes for entry in batch.committed)
            self._on_applied([_committed(entry) for entry in batch.committed])
            self.applied_index = batch.committed[-1].index
            for entry in batch.committed:
                self._resolve(entry.index, entry.term)
        for index, context in batch.reads:
            assert isinstance(context, asyncio.Future), "`confirm_read` passes a future"
            assert index <= self.applied_index, f"a read of {index} comes early: {self!r}"
            self._reads -= 1
            if not context.done():
                context.set_result(index)
        for context in batch.lost_reads:
            assert isinstance(context, asyncio.Future), "`confirm_read` passes a future"
            self._reads -= 1
            _fail(context, NotControllerError("no longer the controller", controller=0))

    def _restore(self, snapshot: Snapshot) -> None:
        self._on_restored(MetadataEntry(snapshot.index, snapshot.payload))
        self.applied_index = snapshot.index
        self._uncompacted_entries = self._uncompacted_bytes = 0
        for index in [index for index in self._waiters if index <= snapshot.index]:
            _fail(self._waiters.pop(index).future, _unknown())

    def _resolve(self, index: int, term: int) -> None:
        waiter = self._waiters.pop(index, None)
        if waiter is None or waiter.future.done():
            return
        if waiter.term == term:
            waiter.future.set_result(index)
        else:
            waiter.future.set_exception(FencedError("another controller replaced this entry"))

    # --- snapshots -------------------------------------------------------------------------

    def _maybe_compact(self) -> None:
        if (
            self._uncompacted_entries < limits.METADATA_LOG_ENTRIES_MAX
            and self._uncompacted_bytes < limits.METADATA_LOG_BYTES_MAX
        ) or self._compact_wanted.is_set():
            return
        if self._raft.log.applied != self.applied_index:
            # A snapshot arrived from the leader during the last sync. The applied state is out of
            # date until the next batch installs that snapshot, so do not compact now.
            return
        self._to_compact = self._raft.compact(
            self.applied_index, self._encode_state(), keep=limits.METADATA_LOG_ENTRIES_KEPT
        )
        self._uncompacted_entries = self._uncompacted_bytes = 0
        self._compact_wanted.set()

    async def _run_snapshots(self) -> None:
        complained = False
        while True:
            await self._compact_wanted.wait()
            assert self._to_compact is not None, "set with the event"
            self._runtime.failpoint("raft.before_snapshot")
            try:
                freed_bytes = await self._storage.compact(self._to_compact)
            except DiskFullError as error:
                if not complained:
                    log.error("no space for a snapshot of the metadata: %s", error)
                complained = True
                await asyncio.sleep(limits.METADATA_RETRY_MS / 1000.0)
            else:
                log.debug("snapshot at %d, %d bytes freed", self._to_compact.index, freed_bytes)
                complained = False
                self._compact_wanted.clear()


def _committed(entry: RaftEntry) -> MetadataEntry:
    payload = entry.payload
    return MetadataEntry(entry.index, payload if isinstance(payload, bytes) else b"")


def _in_frames(messages: Sequence[Message]) -> Iterator[list[Message]]:
    """Split the messages into batches of about one frame each."""
    part: list[Message] = []
    part_bytes = 0
    for message in messages:
        size_bytes = _MESSAGE_BYTES
        if isinstance(message, Append):
            size_bytes += sum(_MESSAGE_BYTES + entry.size_bytes for entry in message.entries)
        elif isinstance(message, SnapshotPiece):
            size_bytes += len(message.chunk)
        if part and part_bytes + size_bytes > limits.FRAME_CHUNK_BYTES:
            yield part
            part, part_bytes = [], 0
        part.append(message)
        part_bytes += size_bytes
    if part:
        yield part


def _describe(me: NodeId, leader_id: NodeId | None, is_leader: bool) -> str:
    if is_leader:
        return "this candidate is the controller"
    if leader_id == me:
        return "this candidate is elected"
    return f"node {leader_id} leads" if leader_id else "no known leader"


def _give_up(waiting: Sequence[_Waiter]) -> None:
    for waiter in waiting:
        _fail(waiter.future, _unknown())


def _unknown() -> UnavailableError:
    return UnavailableError("no longer the controller; the entry may or may not be committed")


def _fail(future: asyncio.Future[int], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)
