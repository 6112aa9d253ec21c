"""The shards of this node and their roles.

This module only holds that state and answers queries about it. `ShardHost` and its helpers change
the state.

Invariants: this node is never both primary and replica of a shard, but it may be changing from one
role to the other (`switching`). A shard keeps its log across role changes. A shard's replication
core receives no events during a role change or while a snapshot is being installed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence

from ssgovern import limits
from ssgovern.core.controller.rows import NOBODY, PlacementRow
from ssgovern.core.controller.standalone import decide_shard_map
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.messages import Assigned, Effect, Member, Message
from ssgovern.core.replication.replica import ReplicaLog
from ssgovern.core.replication.replicated import ReplicatedPrimary
from ssgovern.core.replication.runs import RunAck
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.core.storage.format import LogEntry
from ssgovern.model import ORIGIN, LogPosition, NodeId, ShardId, ShardMap
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.node.shards.replication_sender import size_of


class HostedShard:
    """One shard on this node."""

    __slots__ = (
        "backlog",
        "held",
        "installing",
        "last_sent",
        "led",
        "log",
        "primary",
        "promised",
        "replica",
        "resigned",
        "serving",
        "settled",
        "shard",
        "switching",
        "writes",
    )

    def __init__(self, shard: ShardId, log: ShardLog, promised: int) -> None:
        self.shard = shard
        self.log = log
        self.promised = promised
        """The highest epoch promised on disk, as of the last role change."""
        self.primary: ReplicatedPrimary | None = None
        self.replica: ReplicaLog | None = None
        self.switching = False
        """Whether a role change is waiting for the shard's pending writes to reach the disk."""
        self.backlog: deque[Message] = deque(maxlen=limits.REPLICATION_BACKLOG_MAX)
        """Messages received during a role change. If some overflow, their sender resends them."""
        self.writes = 0
        """How many batches of the replica's effects are waiting for a disk write to finish."""
        self.last_sent: tuple[ReplicaLog | None, NodeId, Message | RunAck] | None = None
        """The replica's last message to a primary, as (sending core, target node, message)."""
        self.installing = False
        """Whether the replica has accepted a snapshot that is not installed yet."""
        self.held: deque[Effect] = deque()
        """Replica effects that wait for the snapshot to be installed."""
        self.led = 0
        """The highest epoch in which this process was primary. It never leads an epoch twice."""
        self.resigned = 0
        """The version of the shard's row in the shard map when this node resigned as its primary.

        While the row has this version, the node counts as resigned, and its successor may take over
        immediately. A later version cancels the resignation.
        """
        self.serving = False
        """Whether this node serves the shard as primary and has given its sessions a full TTL."""
        self.settled = False
        """Whether this copy is recent enough to read.

        It becomes so when two things hold together: the copy is in the in-sync set, and it has
        applied everything that was committed before the shard's current epoch. Having been in the
        set before this process started does not count.
        """

    @property
    def promised_now(self) -> int:
        """The highest epoch that this node has promised; it rejects primaries of older epochs."""
        return self.promised if self.replica is None else self.replica.promised

    @property
    def is_gone(self) -> bool:
        """Whether the shard is absent from this node, both in memory and in the WAL."""
        has_role = self.replica is not None or self.primary is not None
        return not has_role and not self.switching and self.log.tail == ORIGIN

    def may_lead(self, epoch: int) -> bool:
        """Return whether this process may become primary in `epoch`.

        The result is False if the epoch was already used on this node, or if this node has promised
        a later epoch. A later promise is possible because the shard map can be delayed: by the time
        it assigns `epoch` to this node, another primary may have begun a later epoch.
        """
        return epoch > self.led and epoch >= self.promised_now and epoch > self.log.tail.epoch

    def may_read(self, now_ms: int) -> bool:
        """Return whether this node may serve reads as the shard's primary.

        It may do so only while it is certain that no other node has been promoted in its place.
        """
        primary = self.primary
        return (
            primary is not None
            and self.serving
            and self.resigned != primary.version
            and primary.may_read(now_ms)
        )

    def remember(self, message: Message) -> None:
        """Keep a message until the role change is over; if too many wait, drop the oldest."""
        backlog = self.backlog
        backlog.append(message)
        size_bytes = sum(map(size_of, backlog))
        while size_bytes > limits.REPLICATION_BACKLOG_BYTES_MAX:
            size_bytes -= size_of(backlog.popleft())

    def __repr__(self) -> str:
        role = self.primary or self.replica or "no role"
        marks = " switching" * self.switching + " installing" * self.installing
        return f"<HostedShard {self.shard} {role!r}{marks}>"


class HostedShards:
    """All shards of this node: the state that `ShardHost` and its helper objects share."""

    def __init__(
        self,
        node: NodeId,
        metadata: Metadata,
        states: Sequence[ShardState],
        logs: Sequence[ShardLog],
        promises: Mapping[int, int],
        *,
        exclusive: bool = False,
    ) -> None:
        self.node = node
        self.metadata = metadata
        self.states = states
        self.exclusive = exclusive
        """True if no other node can hold a shard while this process runs (ADR 35).

        In that case every entry on disk is committed and roles never change. No lease is needed,
        and no entries are retained for replicas.
        """
        self.hosted = [
            HostedShard(ShardId(shard), log, promises.get(shard, 0))
            for shard, log in enumerate(logs)
        ]
        self.primaries: dict[ShardId, ReplicatedPrimary] = {}
        self.session = 0
        """The node session that the controller granted to this process, or 0 if there is none."""
        self.stopping = False
        """Whether the shards are being handed over, in which case new writes are rejected."""

    def row(self, shard: ShardId) -> PlacementRow:
        """Return a shard's row of the shard map."""
        return self.metadata.state.rows[shard]

    @property
    def metadata_is_current(self) -> bool:
        """Whether this node's copy of the metadata already includes its current node session."""
        return self._session_of(self.node) == self.session

    def assigned(self, shard: ShardId) -> Assigned:
        """Return the event that tells a shard's replication core which nodes hold the shard.

        It consists of the shard's row in the shard map, and each member's current node session.
        """
        row = self.row(shard)
        return Assigned(
            shard,
            row.epoch,
            row.version,
            None if row.primary == NOBODY else row.primary,
            tuple(Member(node, self._session_of(node)) for node in row.in_sync),
            tuple(node for node in row.holders if node != row.primary),
        )

    def next_exclusive_map(self, first_epoch: int) -> ShardMap:
        """Return a map in which this node alone leads every shard, each at an unused epoch."""
        tails = [hosted.log.tail for hosted in self.hosted]
        promises: dict[int, int] = {hosted.shard: hosted.promised for hosted in self.hosted}
        return decide_shard_map(self.node, tails, promises, first_epoch)

    def _session_of(self, node: NodeId) -> int:
        found = self.metadata.state.nodes.get(node)
        return 0 if found is None else found.session

    def positions(self) -> dict[ShardId, LogPosition]:
        """Return the log tail of every hosted shard."""
        return {
            hosted.shard: hosted.log.tail
            for hosted in self.hosted
            if hosted.replica is not None or hosted.primary is not None
        }

    def is_gone(self, shard: int) -> bool:
        """Return whether a shard is absent from this node, both in memory and in the WAL."""
        return self.hosted[shard].is_gone

    def uncommitted_of(self, shard: int) -> list[LogEntry] | None:
        """Return a shard's entries that are on disk but not applied.

        Returns None if they cannot be determined now, for example during a role change.

        Call only while no write is in progress.
        """
        hosted, after = self.hosted[shard], self.states[shard].position.revision
        if hosted.switching or hosted.installing or hosted.log.base.revision > after:
            return None
        core = hosted.primary or hosted.replica
        up_to = hosted.log.tail_revision if core is None else core.on_disk
        if up_to is None:
            return None
        return [
            LogEntry(shard, entry.epoch, entry.revision, entry.body)
            for entry in hosted.log.between(after, up_to)
        ]

    def validate(self) -> None:
        """Assert every invariant of every core. For the simulator and tests."""
        for hosted in self.hosted:
            assert hosted.primary is None or hosted.replica is None, hosted
            if hosted.switching or hosted.installing:
                continue
            if hosted.primary is not None:
                hosted.primary.validate()
            if hosted.replica is not None:
                hosted.replica.validate()
                applied = self.states[hosted.shard].position.revision
                assert hosted.replica.committed >= applied, hosted
