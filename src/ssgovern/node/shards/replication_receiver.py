"""What other nodes say of the shards here, brought to the core that has the role for it.

Messages come in batches, whole shards in pieces. Refuses to know who gives the roles and what
becomes of effects. Invariant: nothing is fed to a core while its role is being switched; what
comes then is kept for the role that follows, as far as there is room.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

from ssgovern import limits
from ssgovern.model import NodeId
from ssgovern.node.shards.hosted import HostedShard
from ssgovern.replication.codec import SnapshotAssembler, decode_batch
from ssgovern.replication.messages import (
    Appended,
    AppendEntries,
    Effect,
    Fenced,
    InstallSnapshot,
    Message,
    Mismatch,
)

log = logging.getLogger("ssgovern.shards")

Do = Callable[[HostedShard, list[Effect]], None]


class ReplicationReceiver:
    """The counterpart of `Outbox`."""

    def __init__(
        self,
        node: NodeId,
        hosted: Sequence[HostedShard],
        send: Callable[[NodeId, Message], None],
        *,
        do_primary: Do,
        do_replica: Do,
    ) -> None:
        self._node = node
        self._hosted = hosted
        self._send = send
        self._do_primary = do_primary
        self._do_replica = do_replica
        self._assemblers: dict[NodeId, SnapshotAssembler] = {}
        self.hears = True
        """Messages of other nodes are taken. Not while the log ends: they would never let it."""

    def on_replication(self, source: NodeId, body: bytes) -> None:
        """Take a batch of messages. Raises RemoteProtocolError."""
        if not self.hears:
            return
        for message in decode_batch(source, body):
            self._on_message(self._hosted[message.shard], message)

    def on_snapshot_piece(self, source: NodeId, body: bytes) -> None:
        """Take a piece of a shard's state. Raises RemoteProtocolError."""
        if not self.hears:
            return
        assembler = self._assemblers.get(source)
        if assembler is None:
            assembler = self._assemblers[source] = SnapshotAssembler(source)
        dropped = assembler.dropped
        snapshot = assembler.add(body)
        if snapshot is not None:
            self._on_message(self._hosted[snapshot.shard], snapshot)
        elif assembler.dropped > dropped:
            log.warning(
                "no room for a shard's state from node %d, which will send it again: no more than "
                "%d MiB of them are taken at once. If this repeats, a shard is too large to be "
                "copied: let its services have fewer instances",
                source,
                limits.REPLICATION_SNAPSHOT_BYTES_MAX >> 20,
            )

    def on_lost(self, node: NodeId) -> None:
        """The node's own link to this one is gone, and what it was sending with it."""
        self._assemblers.pop(node, None)

    def drain(self, hosted: HostedShard) -> None:
        """Take what peers said while there was no role to take it in."""
        backlog, hosted.backlog = hosted.backlog, type(hosted.backlog)(maxlen=hosted.backlog.maxlen)
        for message in backlog:
            self._on_message(hosted, message)

    def _on_message(self, hosted: HostedShard, message: Message) -> None:
        if hosted.switching or (hosted.primary is None and hosted.replica is None):
            # The map that gives this node its role may be a moment behind.
            hosted.remember(message)
            return
        primary = hosted.primary
        match message:
            case AppendEntries() | InstallSnapshot():
                self._on_primary_says(hosted, message)
                return
            case _ if primary is None:
                return
            case Appended():
                effects = primary.on_appended(message)
            case Mismatch():
                effects = primary.on_mismatch(message)
            case Fenced():
                effects = primary.on_fenced(message)
        self._do_primary(hosted, effects)

    def _on_primary_says(
        self, hosted: HostedShard, message: AppendEntries | InstallSnapshot
    ) -> None:
        primary, replica = hosted.primary, hosted.replica
        if replica is not None:
            if hosted.installing or hosted.writes >= limits.REPLICATION_BACKLOG_MAX:
                # It is sent again, each second, for as long as the disk may hang.
                return
            if isinstance(message, AppendEntries):
                effects = replica.on_append(message)
            else:
                effects = replica.on_snapshot(message)
            self._do_replica(hosted, effects)
        elif primary is not None:
            if message.epoch > primary.epoch:
                fenced = Fenced(hosted.shard, message.source, message.epoch)
                self._do_primary(hosted, primary.on_fenced(fenced))
                # It would be sent again, but not before it is missed, and writes wait for that.
                hosted.remember(message)
            else:
                fenced = Fenced(hosted.shard, self._node, primary.epoch)
                self._send(message.source, fenced)
