"""Events and effects of the replication cores, independent of the wire format.

Events come from peers and the controller. The driver must perform effects in list order. One core
emits a message in a `Send` effect, and the receiving core handles it as an event.

Invariant: every message carries the sender's shard epoch. A replica's responses also carry its node
epoch (its node session), so that the primary can ignore responses that the replica sent before it
restarted.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol

from ssgovern.core.replication.proposals import Proposal
from ssgovern.model import LogPosition, NodeId, ShardId


class LogItem(Protocol):
    """A log entry: a `ShardEntry` or a `Proposal`."""

    @property
    def epoch(self) -> int: ...
    @property
    def revision(self) -> int: ...
    @property
    def body(self) -> bytes: ...


class ShardEntry:
    """An entry received by a replica. Only `registry` interprets the body."""

    __slots__ = ("body", "epoch", "revision")

    def __init__(self, epoch: int, revision: int, body: bytes) -> None:
        self.epoch = epoch
        self.revision = revision
        self.body = body

    def __repr__(self) -> str:
        return f"<Entry {self.epoch}/{self.revision}>"


class Member(NamedTuple):
    """One incarnation of a node: a restart gives it a new node epoch."""

    node: NodeId
    node_epoch: int


# --- from the controller --------------------------------------------------------------------


@dataclass(slots=True)
class Assigned:
    """The shard's row in the shard map. `version` increases with every change of the row.

    `replicas` excludes the primary; `in_sync` includes it.
    """

    shard: ShardId
    epoch: int
    version: int
    primary: NodeId | None
    in_sync: tuple[Member, ...]
    replicas: tuple[NodeId, ...]


@dataclass(slots=True)
class InSyncRefused:
    """The controller rejected a proposed in-sync set; the primary may propose another."""

    shard: ShardId
    epoch: int
    version: int


# --- from primary to replica ----------------------------------------------------------------


@dataclass(slots=True)
class AppendEntries:
    """Carries the entries that follow position `prev`, and the primary's commit point.

    The list of entries may be empty.
    """

    shard: ShardId
    source: NodeId
    epoch: int
    prev: LogPosition
    entries: Sequence[LogItem]
    committed: int


@dataclass(slots=True)
class InstallSnapshot:
    """The shard's whole state at a committed position, reassembled by the driver.

    `replaces` is normally None. It is set if the snapshot must overwrite committed entries of the
    replica that conflict with the primary's log, and then holds the replica's commit position. Such
    a conflict is impossible with `ACKS_ALL`.
    """

    shard: ShardId
    source: NodeId
    epoch: int
    position: LogPosition
    state: bytes
    replaces: LogPosition | None = None


# --- from replica to primary ----------------------------------------------------------------


@dataclass(slots=True)
class Appended:
    """Acknowledges that the replica's log is durable and matches the primary's up to `held`."""

    shard: ShardId
    source: NodeId
    node_epoch: int
    epoch: int
    held: int
    version: int = 0
    """The latest version of the shard's row that the replica has seen.

    A shard may be moved away from a node and then back to it. The version lets the primary ignore
    responses that refer to the node's earlier copy, which has been deleted.
    """


@dataclass(slots=True)
class Mismatch:
    """A replica's rejection of an append, because its log does not contain position `prev`.

    `hint` is the replica's highest position that may match the primary's log. `floor` is the
    replica's commit position; entries up to it cannot be truncated.
    """

    shard: ShardId
    source: NodeId
    node_epoch: int
    epoch: int
    prev: LogPosition
    hint: LogPosition
    floor: LogPosition
    version: int = 0


@dataclass(slots=True)
class Fenced:
    """Tells an outdated primary that the replica has already adopted the newer `epoch`."""

    shard: ShardId
    source: NodeId
    epoch: int


type Message = AppendEntries | InstallSnapshot | Appended | Mismatch | Fenced


# --- effects --------------------------------------------------------------------------------


@dataclass(slots=True)
class Send:
    target: NodeId
    message: Message


@dataclass(slots=True)
class SendSnapshot:
    """Capture the shard's state at the commit position and send it as an `InstallSnapshot`."""

    target: NodeId
    shard: ShardId
    epoch: int
    replaces: LogPosition | None


@dataclass(slots=True)
class Persist:
    """Write a replica's log changes to disk, and sync them before performing any later effect.

    The driver writes three things in order. First comes a promise to reject epochs below `epoch`,
    unless `epoch` is 0. Then the log is truncated after revision `keep`, unless `keep` is None.
    Last come the entries.

    `mark` identifies this write. The driver passes it to `on_persisted` after the sync.
    """

    shard: ShardId
    epoch: int
    keep: int | None
    entries: Sequence[LogItem]
    mark: int


@dataclass(slots=True)
class Install:
    """Durably replace the shard's state and log with a snapshot."""

    snapshot: InstallSnapshot


@dataclass(slots=True)
class Apply:
    """Apply these committed entries in order. No sync is needed."""

    shard: ShardId
    entries: Sequence[LogItem]


@dataclass(slots=True)
class Commit:
    """Apply these committed proposals, then notify their waiters."""

    shard: ShardId
    proposals: Sequence[Proposal]


@dataclass(slots=True)
class StepDown:
    """Stop acting as primary. The proposals in `unknown` may still commit in a later epoch."""

    shard: ShardId
    epoch: int
    reason: str
    unknown: Sequence[Proposal]


@dataclass(slots=True)
class ProposeInSync:
    """Ask the controller to change the in-sync set, if the row still has this epoch and version."""

    shard: ShardId
    source: NodeId
    epoch: int
    version: int
    in_sync: tuple[Member, ...]


type Effect = Send | SendSnapshot | Persist | Install | Apply | Commit | StepDown | ProposeInSync

ACKS_ALL: Final = 0
"""The `acks` value with which an entry commits only once every in-sync member holds it."""
