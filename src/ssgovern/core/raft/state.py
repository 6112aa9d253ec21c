"""The state shared by all Raft roles: identity, hard state, log and outgoing messages.

There are two outgoing queues. `send_now` is for messages that do not depend on durable state, so
heartbeats never wait for a slow sync. `send_after_sync` holds a message until all earlier state
changes are on disk.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from enum import StrEnum
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.raft.log import RaftLog
from ssgovern.core.raft.messages import HardState, Message
from ssgovern.model import NodeId

type Jitter = Callable[[int], int]
"""Returns a random number in [0, n), like `randrange`."""

STORY_LINES_MAX = 64


class SafetyViolationError(Exception):
    """A Raft invariant is broken: two processes share an id, or a disk lost synced data.

    The node must stop and leave its files unchanged, to avoid further loss.
    """


class RaftSettings(NamedTuple):
    """Raft's timeouts and size limits.

    Times are in ticks. Keep the election timeout at least ten times the worst-case time to deliver
    a message and sync the disk.
    """

    election_ticks: int = 10
    heartbeat_ticks: int = 1
    append_bytes_max: int = limits.FRAME_CHUNK_BYTES
    append_entries_max: int = limits.BATCH_ENTRIES_MAX
    appends_in_flight_max: int = 64
    snapshot_chunk_bytes: int = limits.SNAPSHOT_CHUNK_BYTES
    uncommitted_bytes_max: int = limits.UNCOMMITTED_BYTES_MAX
    caught_up_entries: int = 64
    """A learner may become a voter only if it is at most this many entries behind the leader."""


class Refusal(StrEnum):
    """The reason why a request was rejected. A rejected request has no effect."""

    NOT_LEADER = "not the leader"
    TRANSFERRING = "leadership is being handed over"
    FULL = "too many bytes wait to be committed"
    CHANGE_IN_PROGRESS = "the last change of members is not committed"
    TERM_NOT_COMMITTED = "the leader has not committed an entry of its own term"
    NOT_CAUGHT_UP = "a new voter has to be a learner that caught up"
    NO_VOTERS = "no voters would be left"
    NOT_A_VOTER = "the node to hand over to is not a voter"
    SILENT_MAJORITY = (
        "a majority of the resulting voters is silent: bring them back or replace them first"
    )
    NOT_HEARD = "a majority of the resulting voters has not responded to this leader yet"
    NOT_HELD = "a majority of the resulting voters lacks committed entries: is a disk full?"
    NO_CHANGE = "the membership is unchanged"


class Accepted(NamedTuple):
    """The log position given to an accepted proposal.

    The proposal has committed if the entry that is later applied at `index` has this `term`.
    """

    index: int  # type: ignore[assignment]  # not tuple.index
    term: int


class RaftState:
    """A node's term, vote, log and outgoing messages.

    One `Raft` owns this object and shares it with its `Leader` and `RaftFollower`.
    """

    __slots__ = (
        "_story",
        "after_sync",
        "cluster",
        "hard",
        "hard_changed",
        "id",
        "immediate",
        "log",
        "lost_reads",
        "now",
        "reads",
        "settings",
    )

    def __init__(
        self, cluster: bytes, node: NodeId, settings: RaftSettings, hard: HardState, log: RaftLog
    ) -> None:
        self.cluster = cluster
        self.id = node
        self.settings = settings
        self.hard = hard
        self.hard_changed = False
        self.log = log
        self.now = 0
        """Ticks since this object was made."""
        self.immediate: list[Message] = []
        self.after_sync: list[Message] = []
        self.reads: deque[tuple[int, object]] = deque()
        """The reads for which a majority has confirmed our leadership, as (index, context). Each is
        served once the entry at its index has been applied.
        """
        self.lost_reads: list[object] = []
        self._story: deque[str] = deque(maxlen=STORY_LINES_MAX)

    @property
    def term(self) -> int:
        return self.hard.term

    def promise(self, term: int, vote: NodeId | None) -> None:
        """Set the term and vote, to be persisted with the next batch."""
        before = self.hard
        assert term >= before.term, f"term {term} after {before.term}"
        assert term > before.term or before.vote in (None, vote), "one vote per term"
        self.hard = HardState(term, vote)
        self.hard_changed = self.hard_changed or self.hard != before

    def send_now(self, message: Message) -> None:
        self.immediate.append(message)

    def send_after_sync(self, message: Message) -> None:
        # Drop a duplicate message. A full disk can block this queue for days, and the leader keeps
        # retrying all that time.
        if not self.after_sync or self.after_sync[-1] != message:
            self.after_sync.append(message)

    def note(self, line: str) -> None:
        self._story.append(f"tick {self.now} term {self.hard.term}: {line}")

    def story(self) -> list[str]:
        return list(self._story)
