"""Raft's messages and persistent values.

Every message carries the cluster, source, target and term. The core drops messages addressed to
another cluster or node.
"""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.core.raft.membership import RaftConfig
from ssgovern.model import NodeId

type Payload = bytes | RaftConfig | None
"""A command, a membership change, or None for a new leader's no-op entry."""


class RaftEntry(NamedTuple):
    """One log entry. Two logs that share an (index, term) are identical up to that entry."""

    index: int  # type: ignore[assignment]  # not tuple.index
    term: int
    payload: Payload = None

    @property
    def size_bytes(self) -> int:
        return len(self.payload) if isinstance(self.payload, bytes) else 0


class HardState(NamedTuple):
    """The current term and vote. Must be durable before any message that depends on them."""

    term: int = 0
    vote: NodeId | None = None


class Snapshot(NamedTuple):
    """The state at `index`, replacing all entries up to it. Index 0 is the initial state."""

    index: int = 0  # type: ignore[assignment]  # not tuple.index
    term: int = 0
    config: RaftConfig = RaftConfig()
    payload: bytes = b""


class PreVote(NamedTuple):
    """Asks whether the target would vote for the sender in `term`.

    The target changes no state when it answers (Ongaro's thesis, section 9.6).
    """

    cluster: bytes
    source: NodeId
    target: NodeId
    term: int
    last_index: int
    last_term: int


class PreVoteAnswer(NamedTuple):
    """The response to a `PreVote`.

    `term` is the requested term if the vote is granted, and otherwise the responder's current term.
    """

    cluster: bytes
    source: NodeId
    target: NodeId
    term: int
    granted: bool


class Vote(NamedTuple):
    cluster: bytes
    source: NodeId
    target: NodeId
    term: int
    last_index: int
    last_term: int
    transfer: bool
    """Whether the election is part of a leadership transfer. If so, nodes vote even though they
    still hear from their leader.
    """


class VoteAnswer(NamedTuple):
    cluster: bytes
    source: NodeId
    target: NodeId
    term: int
    granted: bool


class Append(NamedTuple):
    cluster: bytes
    source: NodeId
    target: NodeId
    term: int
    prev_index: int
    prev_term: int
    entries: tuple[RaftEntry, ...]
    commit: int


class AppendAnswer(NamedTuple):
    """A follower's response to an append or to a complete snapshot.

    If `ok` is true, the follower's log is durable and matches the leader's up to `index`. Otherwise
    the logs do not match at `index`, and the hint fields give the follower's last position that may
    match.
    """

    cluster: bytes
    source: NodeId
    target: NodeId
    term: int
    ok: bool
    index: int  # type: ignore[assignment]  # not tuple.index
    hint_index: int
    hint_term: int


class Heartbeat(NamedTuple):
    """A leader's heartbeat.

    The follower echoes `round` and `tick`. The leader uses `round` to confirm reads and `tick` to
    extend its lease.
    """

    cluster: bytes
    source: NodeId
    target: NodeId
    term: int
    commit: int
    round: int
    tick: int


class HeartbeatAnswer(NamedTuple):
    cluster: bytes
    source: NodeId
    target: NodeId
    term: int
    round: int
    tick: int


class SnapshotPiece(NamedTuple):
    """A piece of the snapshot at (index, snapshot_term), from `offset` bytes on."""

    cluster: bytes
    source: NodeId
    target: NodeId
    term: int
    index: int  # type: ignore[assignment]  # not tuple.index
    snapshot_term: int
    config: RaftConfig
    offset: int
    chunk: bytes
    done: bool


class SnapshotAnswer(NamedTuple):
    """A follower's response to a snapshot piece, which asks for the next piece, at byte `offset`.

    Once the snapshot is complete, the follower sends an `AppendAnswer` instead.
    """

    cluster: bytes
    source: NodeId
    target: NodeId
    term: int
    index: int  # type: ignore[assignment]  # not tuple.index
    offset: int


class NewerTerm(NamedTuple):
    """Informs a stale leader of the current term, so that it steps down."""

    cluster: bytes
    source: NodeId
    target: NodeId
    term: int


class TimeoutNow(NamedTuple):
    """Makes the target start an election immediately (Ongaro's thesis, section 3.10)."""

    cluster: bytes
    source: NodeId
    target: NodeId
    term: int


type Message = (
    PreVote
    | PreVoteAnswer
    | Vote
    | VoteAnswer
    | Append
    | AppendAnswer
    | Heartbeat
    | HeartbeatAnswer
    | SnapshotPiece
    | SnapshotAnswer
    | NewerTerm
    | TimeoutNow
)


def describe_entry(entry: RaftEntry) -> str:
    payload = entry.payload
    if payload is None:
        text = "no-op"
    elif isinstance(payload, RaftConfig):
        text = repr(payload)
    elif len(payload) <= 16:
        text = payload.decode("ascii", "backslashreplace")
    else:
        text = f"{len(payload)} bytes"
    return f"{entry.term}/{entry.index} {text}"


def describe(message: Message) -> str:
    """Format a message as one readable line, with log positions written as term/index."""
    head = f"{message.source}->{message.target} {type(message).__name__} term={message.term}"
    match message:
        case PreVote() | Vote():
            tail = f"last={message.last_term}/{message.last_index}"
            if isinstance(message, Vote) and message.transfer:
                tail += " transfer"
        case PreVoteAnswer() | VoteAnswer():
            tail = "granted" if message.granted else "refused"
        case Append():
            entries = ", ".join(map(describe_entry, message.entries))
            tail = f"prev={message.prev_term}/{message.prev_index} commit={message.commit}"
            tail += f" [{entries}]"
        case AppendAnswer(ok=True):
            tail = f"ok index={message.index}"
        case AppendAnswer():
            tail = f"refused index={message.index} hint={message.hint_term}/{message.hint_index}"
        case Heartbeat():
            tail = f"commit={message.commit} round={message.round}"
        case HeartbeatAnswer():
            tail = f"round={message.round}"
        case SnapshotPiece():
            tail = f"at={message.snapshot_term}/{message.index} offset={message.offset}"
            tail += f" {len(message.chunk)} bytes{' done' if message.done else ''}"
        case SnapshotAnswer():
            tail = f"index={message.index} offset={message.offset}"
        case NewerTerm() | TimeoutNow():
            tail = ""
    return f"{head} {tail}".rstrip()
