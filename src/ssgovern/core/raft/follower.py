"""The follower's handling of appends, heartbeats and snapshots.

The core has already checked that each message comes from the current term's leader. Invariant: the
commit index advances only over entries known to match that leader's log.
"""

from __future__ import annotations

from ssgovern.core.raft.membership import RaftConfig
from ssgovern.core.raft.messages import (
    Append,
    AppendAnswer,
    Heartbeat,
    HeartbeatAnswer,
    RaftEntry,
    Snapshot,
    SnapshotAnswer,
    SnapshotPiece,
)
from ssgovern.core.raft.state import RaftState, SafetyViolationError


class _IncomingSnapshot:
    """A partly received snapshot."""

    __slots__ = ("config", "index", "payload", "snapshot_term", "term")

    def __init__(self, message: SnapshotPiece) -> None:
        self.term = message.term
        self.index = message.index
        self.snapshot_term = message.snapshot_term
        self.config: RaftConfig = message.config
        self.payload = bytearray()

    def belongs_with(self, message: SnapshotPiece) -> bool:
        # Compare the term too, because two leaders may encode the snapshot at the same index
        # differently.
        return (self.term, self.index) == (message.term, message.index)


class RaftFollower:
    __slots__ = ("_arriving", "_state")

    def __init__(self, state: RaftState) -> None:
        self._state = state
        self._arriving: _IncomingSnapshot | None = None

    def on_append(self, message: Append) -> None:
        log = self._state.log
        prev_index, prev_term, entries = message.prev_index, message.prev_term, message.entries
        if prev_index < log.commit:
            # Skip the entries that we have committed: they match every leader's log, and we may
            # have compacted them already.
            skipped = log.commit - prev_index
            if len(entries) <= skipped:
                self._answer(message, log.commit)
                return
            prev_index, prev_term = log.commit, entries[skipped - 1].term
            entries = entries[skipped:]
        if not log.matches(prev_index, prev_term):
            self._refuse(message)
            return
        self._store(entries)
        last_new = prev_index + len(entries)
        self._follow_commit(message.commit, last_new)
        self._answer(message, last_new)

    def _store(self, entries: tuple[RaftEntry, ...]) -> None:
        """Append new entries, truncating the log only where an entry conflicts.

        A delayed append must not remove the entries that a later append has added.
        """
        log = self._state.log
        for entry in entries:
            if log.matches(entry.index, entry.term):
                continue
            if entry.index <= log.last_index:
                self._cut(entry.index)
            log.append(entry)

    def _follow_commit(self, commit: int, last_new: int) -> None:
        # Our entries after `last_new` may come from an earlier leader, so do not commit them.
        self._state.log.commit_to(min(commit, last_new))

    def _cut(self, first: int) -> None:
        """Truncate conflicting, uncommitted entries of an earlier leader from `first` on."""
        log = self._state.log
        if first <= log.commit:
            raise SafetyViolationError(f"append conflicts with committed entry {first}: {log!r}")
        self._state.note(f"drops {log.last_index - first + 1} entries from {first} on")
        log.truncate(first)

    def _answer(self, message: Append | SnapshotPiece, index: int) -> None:
        state = self._state
        state.send_after_sync(
            AppendAnswer(
                state.cluster,
                state.id,
                message.source,
                state.term,
                ok=True,
                index=index,
                hint_index=0,
                hint_term=0,
            )
        )

    def _refuse(self, message: Append) -> None:
        state, log = self._state, self._state.log
        hint = max(log.last_not_after(message.prev_index, message.prev_term), log.commit)
        state.send_after_sync(
            AppendAnswer(
                state.cluster,
                state.id,
                message.source,
                state.term,
                ok=False,
                index=message.prev_index,
                hint_index=hint,
                hint_term=log.term_at(hint) or 0,
            )
        )

    def on_heartbeat(self, message: Heartbeat) -> None:
        state, log = self._state, self._state.log
        if message.commit > log.last_index:
            # The leader never sends a commit index above the index that we acknowledged, so our
            # disk must have lost entries.
            raise SafetyViolationError(
                f"entry {message.commit} was acknowledged, and the disk lost it: {log!r}"
            )
        log.commit_to(message.commit)
        state.send_now(
            HeartbeatAnswer(
                state.cluster, state.id, message.source, state.term, message.round, message.tick
            )
        )

    def on_install(self, message: SnapshotPiece) -> None:
        state, log = self._state, self._state.log
        if message.index <= log.commit:
            self._answer(message, log.commit)
            return
        if self._holds(message):
            # The log already has the snapshot's last entry. Installing the snapshot would discard
            # later entries, which we may have acknowledged.
            log.commit_to(message.index)
            self._answer(message, message.index)
            return
        arriving = self._arriving
        if arriving is None or not arriving.belongs_with(message):
            if arriving is not None and (message.term, message.index) < (
                arriving.term,
                arriving.index,
            ):
                return
            arriving = self._arriving = _IncomingSnapshot(message)
        if message.offset == len(arriving.payload):
            arriving.payload += message.chunk
            if message.done:
                self._install(arriving)
                self._answer(message, log.commit)
                return
        state.send_now(
            SnapshotAnswer(
                state.cluster,
                state.id,
                message.source,
                state.term,
                arriving.index,
                len(arriving.payload),
            )
        )

    def _holds(self, message: SnapshotPiece) -> bool:
        return self._state.log.matches(message.index, message.snapshot_term)

    def _install(self, arriving: _IncomingSnapshot) -> None:
        snapshot = Snapshot(
            arriving.index, arriving.snapshot_term, arriving.config, bytes(arriving.payload)
        )
        self._arriving = None
        self._state.note(f"installs the snapshot at {snapshot.term}/{snapshot.index}")
        self._state.log.install(snapshot)
