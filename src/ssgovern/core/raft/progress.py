"""The leader's replication progress and flow control for one follower.

- PROBE: the match point is unknown; one append at a time.
- REPLICATE: the logs match; a bounded number of appends is pipelined.
- SNAPSHOT: the follower needs compacted entries; one snapshot piece at a time.

Invariants: `match < next`; the indexes in flight are sorted and lie in `(match, next)`.
"""

from __future__ import annotations

from collections import deque
from enum import Enum

from ssgovern.core.raft.messages import Snapshot


class FollowerMode(Enum):
    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class FollowerProgress:
    __slots__ = (
        "acked_tick",
        "commit_sent",
        "in_flight",
        "match",
        "mode",
        "needs_probe",
        "next",
        "offset",
        "round",
        "snapshot",
        "waiting",
    )

    def __init__(self, next_index: int, now: int) -> None:
        self.mode = FollowerMode.PROBE
        self.match = 0
        """The follower's log is durable and matches ours up to this index."""
        self.next = next_index
        self.waiting = False
        """Whether a probe or snapshot piece is in flight. If so, sending pauses until the follower
        responds to it or to a heartbeat."""
        self.needs_probe = False
        """Whether to send another append, even an empty one, because an earlier append or its
        response may have been lost."""
        self.in_flight: deque[int] = deque()
        """The index of the last entry in each unacknowledged append."""
        self.commit_sent = 0
        self.acked_tick = now
        """The tick at which the leader sent the latest heartbeat that the follower answered."""
        self.round = 0
        """The number of the last heartbeat round that the follower answered."""
        self.snapshot: Snapshot | None = None
        self.offset = 0

    def __repr__(self) -> str:
        waiting = " waiting" if self.waiting else ""
        return f"<Progress {self.mode.value} match={self.match} next={self.next}{waiting}>"

    def probe(self, next_index: int) -> None:
        self.mode = FollowerMode.PROBE
        self.next = max(self.match + 1, next_index)
        self.in_flight.clear()
        self.waiting = False
        self.snapshot = None

    def send_snapshot(self, snapshot: Snapshot) -> None:
        self.mode = FollowerMode.SNAPSHOT
        self.snapshot = snapshot
        self.offset = 0
        self.in_flight.clear()
        self.waiting = False

    def on_sent(self, last_index: int) -> None:
        """Record that an append with entries up to `last_index` was sent."""
        self.needs_probe = False
        if self.mode is FollowerMode.PROBE:
            self.waiting = True
        elif last_index >= self.next:
            self.in_flight.append(last_index)
            self.next = last_index + 1

    def on_matched(self, index: int) -> bool:
        """Record an acknowledgement up to `index`. Return whether `match` advanced."""
        advanced = index > self.match
        self.match = max(self.match, index)
        while self.in_flight and self.in_flight[0] <= index:
            self.in_flight.popleft()
        if self.mode is FollowerMode.PROBE and index >= self.match:
            self.mode = FollowerMode.REPLICATE
            self.next = self.match + 1
            self.waiting = False
        elif self.mode is FollowerMode.SNAPSHOT:
            assert self.snapshot is not None, "snapshot mode requires a snapshot"
            if self.match >= self.snapshot.index:
                self.probe(self.match + 1)
        self.next = max(self.next, self.match + 1)
        return advanced

    def on_mismatch(self, refused_index: int, meeting_index: int) -> bool:
        """Handle a rejected append. Return False if the rejection is stale."""
        if self.mode is FollowerMode.SNAPSHOT or refused_index <= self.match:
            return False
        if self.mode is FollowerMode.PROBE and refused_index != self.next - 1:
            return False
        self.probe(min(refused_index, meeting_index + 1))
        return True

    def on_heartbeat_answer(self, tick: int, round_: int, *, behind: bool) -> None:
        """Record a heartbeat response and resume sending."""
        self.acked_tick = max(self.acked_tick, tick)
        self.round = max(self.round, round_)
        self.waiting = False
        self.needs_probe = self.needs_probe or behind

    def validate(self) -> None:
        assert self.match < self.next, repr(self)
        assert list(self.in_flight) == sorted(self.in_flight), f"{self!r} {self.in_flight}"
        assert all(self.match < index < self.next for index in self.in_flight), repr(self)
        assert (self.mode is FollowerMode.SNAPSHOT) == (self.snapshot is not None), repr(self)
