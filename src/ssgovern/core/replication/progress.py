"""The primary's replication progress and flow control for one replica.

Commit decisions and in-sync sets are handled elsewhere. Invariants: `matched < next_revision`;
`matched` never decreases until a reset; the number of appends in flight is bounded.
"""

from __future__ import annotations

from collections import deque
from enum import Enum

from ssgovern.model import LogPosition, NodeId


class ReplicaMode(Enum):
    PROBE = "probe"
    """Searching for the last matching entry, one append at a time."""
    STREAM = "stream"
    """The logs match: appends are pipelined optimistically."""
    SNAPSHOT = "snapshot"
    """The entries that the replica needs were compacted: a snapshot is in flight."""


class ReplicaProgress:
    """Tracks how much of the primary's log one replica holds, and what is in flight to it."""

    __slots__ = (
        "answered",
        "commit_repeat_ticks",
        "commit_sent",
        "confirmed",
        "goal",
        "goal_ms",
        "in_flight",
        "matched",
        "mode",
        "next_revision",
        "node",
        "node_epoch",
        "probed",
        "quiet_ticks",
        "replaces",
        "silent_ticks",
        "since",
    )

    def __init__(self, node: NodeId, node_epoch: int, tail: int, now_ms: int, since: int) -> None:
        self.node = node
        self.since = since
        """The lowest version of the shard's row in the shard map that a response may carry.

        A response with an older version may describe a copy of the shard that the replica has since
        deleted.
        """
        self.goal = tail
        """The revision that the replica must reach: where the primary's log ended at `goal_ms`.

        Until the replica reaches this revision, its lag is the time elapsed since `goal_ms`.
        """
        self.goal_ms = now_ms
        self.in_flight: deque[int] = deque()
        """The last revision of each append in flight."""
        self.silent_ticks = 0
        """Ticks since the replica's last response."""
        self.reset(node_epoch, tail)

    def __repr__(self) -> str:
        return (
            f"<Progress node={self.node}/{self.node_epoch} {self.mode.value} "
            f"matched={self.matched if self.confirmed else '?'} next={self.next_revision} "
            f"in_flight={len(self.in_flight)}>"
        )

    def reset(self, node_epoch: int, tail: int) -> None:
        """Discard all of the replica's acknowledgements, for example after it restarted."""
        self.node_epoch = node_epoch
        self.matched = 0
        self.confirmed = False
        """Whether the replica has acknowledged `matched` since the last reset."""
        self.replaces: LogPosition | None = None
        self.probe(tail + 1)

    def probe(self, next_revision: int) -> None:
        """Enter probe mode, starting at `next_revision`."""
        self.mode = ReplicaMode.PROBE
        self.next_revision = next_revision
        self.probed = -1
        self.commit_sent = -1
        """The last commit position sent to the replica."""
        self.commit_repeat_ticks = 0
        """The ticks until the commit position is sent again, or 0 if there is no need.

        A commit position may be sent on its own, in a message without entries. The replica does not
        acknowledge such a message, so the position is repeated in case it was lost.
        """
        self.quiet_ticks = 0
        self.answered = False
        self.in_flight.clear()

    def expect_snapshot(self, replaces: LogPosition | None) -> None:
        self.probe(self.next_revision)
        self.mode = ReplicaMode.SNAPSHOT
        self.replaces = replaces

    def on_sent(self, prev_revision: int, count: int, committed: int) -> None:
        self.commit_sent = committed
        self.commit_repeat_ticks = 0
        self.in_flight.append(prev_revision + count)
        if self.mode is ReplicaMode.STREAM:
            self.next_revision = prev_revision + count + 1
        else:
            self.probed = prev_revision

    def on_run_ack(self, held: int) -> None:
        """Record that the replica's log matches ours up to `held`."""
        self.answered = True
        self.confirmed = True
        self.matched = max(self.matched, held)
        if self.mode is not ReplicaMode.STREAM:
            commit_sent = self.commit_sent
            self.probe(self.matched + 1)
            self.mode = ReplicaMode.STREAM
            self.commit_sent = commit_sent
            return
        self.next_revision = max(self.next_revision, self.matched + 1)
        while self.in_flight and self.in_flight[0] <= held:
            self.in_flight.popleft()

    def is_stale(self, prev_revision: int) -> bool:
        """Whether the replica's report that its log differs at `prev_revision` can be ignored.

        That is the case if the report is the response to an earlier append that no longer matters.
        """
        if self.mode is ReplicaMode.STREAM:
            return prev_revision <= self.matched
        return self.mode is ReplicaMode.SNAPSHOT or prev_revision != self.probed

    def on_tick(self, snapshot_ticks_max: int) -> None:
        """Treat messages in flight as lost if no response arrived since the last tick."""
        self.silent_ticks += 1
        if self.commit_repeat_ticks:
            self.commit_repeat_ticks -= 1
            if not self.commit_repeat_ticks:
                # Mark the commit position as unsent. It then goes out again, this time in an
                # append, and appends are resent until the replica acknowledges them.
                self.commit_sent = -1
        if self.answered or not (self.in_flight or self.mode is ReplicaMode.SNAPSHOT):
            self.answered = False
            self.quiet_ticks = 0
            return
        self.quiet_ticks += 1
        if self.mode is not ReplicaMode.SNAPSHOT:
            self.probe(self.matched + 1 if self.confirmed else self.next_revision)
        elif self.quiet_ticks > snapshot_ticks_max:
            self.probe(self.next_revision)

    def lag_ms(self, tail: int, now_ms: int) -> int:
        """Return the replica's lag: how long it has been trying to catch up with the log.

        The replica's `goal` is the revision at which the log ended when the measurement began. Once
        the replica has reached it, return 0 and make the current end, `tail`, the new goal. Kafka
        measures lag in the same way (KIP-16).
        """
        if self.confirmed and self.matched >= self.goal:
            lag_ms = 0
            self.goal = tail
            self.goal_ms = now_ms
        else:
            lag_ms = now_ms - self.goal_ms
        return lag_ms
